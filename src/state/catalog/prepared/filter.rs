//! Instance → Ruling: whether a prepared query means it, and which of its rules says no.

use std::collections::BTreeMap;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::prepared_query::ServiceQuery;

use crate::catalog::state::Instance;

/// A service query, folded once so that each instance is compared and nothing more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstanceFilter {
    /// The service, folded.
    pub service: String,
    /// Whether instances that warn are left out too.
    only_passing: bool,
    /// Ids of checks that do not count, folded.
    ignored_checks: Vec<String>,
    /// Tags that are needed, folded.
    required_tags: Vec<String>,
    /// Tags that are forbidden, folded.
    forbidden_tags: Vec<String>,
    /// Metadata of the node.
    node_meta: BTreeMap<String, String>,
    /// Metadata of the service.
    service_meta: BTreeMap<String, String>,
    /// Whether nothing is meant: there are no proxies of a mesh.
    is_mesh: bool,
}

/// Whether an instance is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterVerdict {
    Included,
    /// A check is critical that counts.
    Critical,
    /// A check warns that counts, and `OnlyPassing` is set.
    Warning,
    /// Its node lacks metadata.
    NodeMeta,
    ServiceMeta,
    /// It lacks a tag, or carries one that is forbidden.
    Tags,
    /// The mesh's proxies are meant, and it is none.
    Mesh,
}

impl InstanceFilter {
    /// What a service query means.
    #[must_use]
    pub fn new(service: &ServiceQuery) -> Self {
        let folded = |text: &String| text.to_lowercase();
        let required = service.tags.iter().filter(|tag| !tag.starts_with('!')).map(folded);
        let forbidden = service.tags.iter().filter_map(|tag| tag.strip_prefix('!'));
        Self {
            service: service.service.to_lowercase(),
            only_passing: service.only_passing,
            ignored_checks: service.ignore_check_ids.iter().map(folded).collect(),
            required_tags: required.collect(),
            forbidden_tags: forbidden.map(str::to_lowercase).collect(),
            node_meta: service.node_meta.clone(),
            service_meta: service.service_meta.clone(),
            is_mesh: service.connect,
        }
    }

    /// The same for the mesh's proxies.
    #[must_use]
    pub fn for_mesh(self) -> Self {
        Self { is_mesh: true, ..self }
    }

    /// Judges an instance: the first rule that says no, health last.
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
        match self.status(instance) {
            HealthStatus::Critical => FilterVerdict::Critical,
            HealthStatus::Warning if self.only_passing => FilterVerdict::Warning,
            HealthStatus::Passing | HealthStatus::Warning => FilterVerdict::Included,
        }
    }

    /// The worst word of the checks that count.
    #[must_use]
    pub fn status(&self, instance: &Instance) -> HealthStatus {
        HealthStatus::worst(
            instance.checks().filter(|check| self.should_consider(check)).map(|c| c.status),
        )
    }

    /// Whether a check counts.
    #[must_use]
    pub fn should_consider(&self, check: &Check) -> bool {
        !self.ignored_checks.iter().any(|id| check.id.folded() == id)
    }
}
