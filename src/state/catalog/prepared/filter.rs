//! Decides whether an instance matches a prepared query and, if not, which criterion excludes it.

use std::collections::BTreeMap;

use lictor_base::model::prepared_query::ServiceQuery;

use crate::catalog::selection::{HealthRule, Verdict};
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

    /// Returns the first criterion that excludes the instance, or `None`. Health is evaluated
    /// last.
    #[must_use]
    pub fn exclusion(&self, instance: &Instance) -> Option<Verdict> {
        if self.is_mesh {
            return Some(Verdict::Mesh);
        }
        let has_meta = |meta: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>| {
            wanted.iter().all(|(key, value)| meta.get(key) == Some(value))
        };
        if !has_meta(&instance.node.meta, &self.node_meta) {
            return Some(Verdict::OtherNodeMeta);
        }
        if !has_meta(&instance.service.meta, &self.service_meta) {
            return Some(Verdict::OtherServiceMeta);
        }
        let has = |tag: &String| instance.has_tag(tag);
        if !self.required_tags.iter().all(has) || self.forbidden_tags.iter().any(has) {
            return Some(Verdict::OtherTag);
        }
        self.health().exclusion(instance)
    }

    #[must_use]
    pub fn health(&self) -> HealthRule<'_> {
        HealthRule { only_passing: self.only_passing, ignored_checks: &self.ignored_checks }
    }
}
