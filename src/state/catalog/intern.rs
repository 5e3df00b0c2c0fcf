//! Interns strings that many rows repeat, such as service names, tags and node names, to save
//! memory.

use lictor_base::model::check::Check;
use lictor_base::model::service::Service;

use crate::catalog::state::Catalog;

impl Catalog {
    /// Makes `service` share its name, tags and metadata with an existing instance of the same
    /// service, or else of the preceding one. Only identical strings are shared, so letter case is
    /// preserved.
    pub(in crate::catalog) fn intern_service_strings(&self, service: &mut Service) {
        // This is the service itself if it exists.
        let Some((_, service_entry)) = self.services.get_prev(&service.name) else { return };
        if service_entry.name.as_str() == service.name.as_str() {
            service.name = service_entry.name.clone();
        }
        // Look for equal tag strings in just one existing instance. That is cheap and usually
        // enough, since the instances of a service tend to have the same tags.
        let Some((_, other)) = service_entry.instances.get_min() else { return };
        if service.locality == other.service.locality {
            service.locality.clone_from(&other.service.locality);
        }
        if service.meta == other.service.meta {
            service.meta.clone_from(&other.service.meta);
        }
        if service.tags == other.service.tags {
            service.tags.clone_from(&other.service.tags);
        }
    }

    /// Makes `check` share its settings with a check of its node or of another instance of its
    /// service. Only a few checks are searched, since most have the same interval and timeout.
    pub(in crate::catalog) fn intern_check_settings(&self, check: &mut Check) {
        if check.settings.is_none() {
            return;
        }
        let service = check.service.as_ref().and_then(|it| self.services.get(&it.name));
        let instance = service.and_then(|service| service.instances.values().next());
        let of_service = instance.into_iter().flat_map(|instance| &instance.service_checks);
        let of_node = self.nodes.get(&check.node).into_iter().flat_map(|it| it.checks.values());
        let mut others = of_service.chain(of_node).take(SETTINGS_CANDIDATES_MAX);
        if let Some(other) = others.find(|other| other.settings == check.settings) {
            check.settings.clone_from(&other.settings);
        }
    }

    /// Makes `check` share its strings with its node and its service, and interns its settings.
    pub(in crate::catalog) fn intern_check_strings(&self, check: &mut Check) {
        self.intern_check_settings(check);
        let Some(entry) = self.nodes.get(&check.node) else { return };
        if entry.node.name.as_str() == check.node.as_str() {
            check.node = entry.node.name.clone();
        }
        let Some(checked) = &mut check.service else { return };
        let Some(service) = entry.services.get(&checked.id) else { return };
        if service.name.as_str() == checked.name.as_str() {
            checked.name = service.name.clone();
        }
        if service.id.as_str() == checked.id.as_str() {
            checked.id = service.id.clone();
        }
        if checked.tags == service.tags {
            checked.tags.clone_from(&service.tags);
        }
    }
}

/// The number of checks that are searched for equal settings.
const SETTINGS_CANDIDATES_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lictor_base::model::address::Address;
    use lictor_base::model::name::NodeName;
    use lictor_base::model::number::Revision;
    use lictor_base::model::time::Now;

    use super::*;
    use crate::catalog::backup;
    use crate::catalog::command::{Command, Registration};

    /// Builds a command that registers one service instance.
    fn register(node: &str, id: &str, name: &str, tag: &str) -> Command {
        let service =
            serde_json::json!({"id": id, "name": name, "tags": [tag], "meta": {"a": "b"}});
        let node_info = serde_json::json!({"address": Address::new("10.0.0.1").unwrap()});
        Command::Register(Box::new(Registration {
            node: NodeName::new(node).unwrap(),
            node_info: Some(serde_json::from_value(node_info).unwrap()),
            service: Some(serde_json::from_value(service).unwrap()),
            checks: Vec::new(),
        }))
    }

    fn build_catalog(commands: &[Command]) -> Catalog {
        let mut catalog = Catalog::default();
        for (revision, command) in (1..).zip(commands) {
            let (reply, _) =
                crate::catalog::apply::apply(&mut catalog, Revision(revision), Now(0), command);
            assert!(matches!(reply, crate::catalog::Reply::Done(_)), "{reply:?}");
        }
        catalog
    }

    /// Returns whether the first two instances share one allocation for the string selected by
    /// `text`.
    fn is_shared(catalog: &Catalog, text: impl Fn(&Service) -> &str) -> bool {
        let services: Vec<Arc<Service>> =
            catalog.nodes.values().flat_map(|entry| entry.services.values().cloned()).collect();
        std::ptr::eq(text(&services[0]), text(&services[1]))
    }

    #[test]
    fn instances_share_repeated_strings() {
        // Short names are stored inline.
        let name = &"web".repeat(20);
        let tag = &"v1".repeat(20);
        let catalog =
            build_catalog(&[register("n1", "a", name, tag), register("n2", "b", name, tag)]);
        // Strings must also be shared after the catalog is reloaded, as on a restart.
        let restored = backup::decode(&backup::encode(&catalog)).unwrap();
        for catalog in [&catalog, &restored] {
            assert!(is_shared(catalog, |service| service.name.as_str()));
            assert!(is_shared(catalog, |service| service.tags[0].as_str()));
            assert!(is_shared(catalog, |service| &service.meta["a"]));
        }
    }

    #[test]
    fn differently_cased_strings_are_not_shared() {
        let catalog =
            build_catalog(&[register("n1", "a", "web", "v1"), register("n2", "b", "Web", "V1")]);
        let services: Vec<_> =
            catalog.nodes.values().flat_map(|entry| entry.services.values()).collect();
        assert_eq!((services[1].name.as_str(), services[1].tags[0].as_str()), ("Web", "V1"));
        assert!(!is_shared(&catalog, |service| service.name.as_str()));
    }
}
