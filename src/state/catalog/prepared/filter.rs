//! Decides whether an instance matches a prepared query and, if not, which criterion excludes it.

use std::collections::BTreeMap;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::prepared_query::ServiceQuery;

use crate::catalog::state::Instance;

/// The conditions that a prepared query places on service instances. Names and tags are lowercased
/// once here, instead of for every instance that is matched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstanceFilter {
    /// The case-folded service name. It is empty, which no service has, if the query selects a
    /// service outside the catalog, such as that of a cluster peer.
    pub service: String,
    /// Whether to exclude instances in the warning state, in addition to critical ones.
    only_passing: bool,
    /// Case-folded IDs of the checks to ignore.
    ignored_checks: Vec<String>,
    /// Case-folded tags that an instance must have.
    required_tags: Vec<String>,
    /// Case-folded tags that an instance must not have.
    forbidden_tags: Vec<String>,
    /// Metadata that the instance's node must have.
    node_meta: BTreeMap<String, String>,
    /// Metadata that the service instance must have.
    service_meta: BTreeMap<String, String>,
    /// Whether the query selects service mesh proxies. lictor has none, so no instance matches.
    is_mesh: bool,
}

/// Indicates whether an instance matches a filter, or why it is excluded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterVerdict {
    Included,
    /// The instance has a critical check that is not in the query's `IgnoreCheckIDs`.
    Critical,
    /// The query sets `OnlyPassing`, and the instance has a check in the warning state that is not
    /// in `IgnoreCheckIDs`.
    Warning,
    /// The node lacks required metadata.
    NodeMeta,
    ServiceMeta,
    /// The instance lacks a required tag or has a forbidden one.
    Tags,
    /// The query selects only service mesh proxies.
    Mesh,
}

impl InstanceFilter {
    #[must_use]
    pub fn new(service: &ServiceQuery) -> Self {
        let folded = |text: &String| text.to_lowercase();
        let required = service.tags.iter().filter(|tag| !tag.starts_with('!')).map(folded);
        let forbidden = service.tags.iter().filter_map(|tag| tag.strip_prefix('!'));
        let is_local = service.unsupported_scope().is_none();
        Self {
            service: if is_local { service.service.to_lowercase() } else { String::new() },
            only_passing: service.only_passing,
            ignored_checks: service.ignore_check_ids.iter().map(folded).collect(),
            required_tags: required.collect(),
            forbidden_tags: forbidden.map(str::to_lowercase).collect(),
            node_meta: service.node_meta.clone(),
            service_meta: service.service_meta.clone(),
            is_mesh: service.connect,
        }
    }

    /// Restricts the filter to service mesh proxies.
    #[must_use]
    pub fn only_mesh_proxies(self) -> Self {
        Self { is_mesh: true, ..self }
    }

    /// Returns the first criterion that excludes the instance, or `Included`. Health is evaluated
    /// last.
    #[must_use]
    pub fn evaluate(&self, instance: &Instance) -> FilterVerdict {
        if self.is_mesh {
            return FilterVerdict::Mesh;
        }
        let has_meta = |meta: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>| {
            wanted.iter().all(|(key, value)| meta.get(key) == Some(value))
        };
        if !has_meta(&instance.node.meta, &self.node_meta) {
            return FilterVerdict::NodeMeta;
        }
        if !has_meta(&instance.service.meta, &self.service_meta) {
            return FilterVerdict::ServiceMeta;
        }
        let has = |tag: &String| instance.has_tag(tag);
        if !self.required_tags.iter().all(has) || self.forbidden_tags.iter().any(has) {
            return FilterVerdict::Tags;
        }
        match self.status_without_ignored_checks(instance) {
            HealthStatus::Critical => FilterVerdict::Critical,
            HealthStatus::Warning if self.only_passing => FilterVerdict::Warning,
            HealthStatus::Passing | HealthStatus::Warning => FilterVerdict::Included,
        }
    }

    /// Returns the worst status among the instance's checks, except those that the query ignores.
    #[must_use]
    pub fn status_without_ignored_checks(&self, instance: &Instance) -> HealthStatus {
        HealthStatus::worst(
            instance.checks().filter(|check| self.is_check_included(check)).map(|c| c.status),
        )
    }

    /// Returns whether a check counts toward an instance's health, which it does unless the query
    /// lists it in `IgnoreCheckIDs`.
    #[must_use]
    pub fn is_check_included(&self, check: &Check) -> bool {
        !self.ignored_checks.iter().any(|id| check.id.folded() == id)
    }
}
