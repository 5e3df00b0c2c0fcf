//! Distinguishes the changes that client agents receive from those that only replace a check's output.
//!
//! Both advance the revision of a service, because blocking queries return the output. A client agent's
//! copy omits it, so every revision since the last other change identifies the same copy. That range
//! exists only in memory, and a server that has just started treats every change as relevant.

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::number::Revision;

use crate::catalog::excerpt::{ExcerptKey, strip_check_details};
use crate::catalog::reply::{Changes, Topic};
use crate::catalog::state::{Catalog, ServiceEntry};

/// The latest consecutive changes of a service or table that have only replaced output. Replicas may
/// remember different ranges, so all values compare as equal.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::catalog) struct OutputChanges {
    after: Revision,
    until: Revision,
}

impl Catalog {
    /// Returns whether a client agent's copy from the revision `known` is current.
    #[must_use]
    pub fn is_excerpt_current(&self, key: &ExcerptKey, known: Revision) -> bool {
        let service = match key {
            ExcerptKey::Service(name) => self.service(name.folded()),
            ExcerptKey::Node(_) | ExcerptKey::Token(_) => None,
        };
        match service {
            Some(service) => self.is_service_current(service, known),
            None => self.revision_for_cache_key(key) == known,
        }
    }

    #[must_use]
    pub fn is_service_current(&self, service: &ServiceEntry, known: Revision) -> bool {
        let oldest = self.tables.restored.max(Revision(1));
        (service.revision_without_output().max(oldest)..=service.revision.max(oldest))
            .contains(&known)
    }

    /// Returns the revision of the last change to any node, service or check. It is at least 1,
    /// because a client agent sends 0 to mean that it has prefetched nothing.
    #[must_use]
    pub fn discovery_revision(&self) -> Revision {
        self.discovery_revision_without_output().max(self.tables.checks)
    }

    /// Returns whether a client agent's copy of all services from the revision `known` is current.
    #[must_use]
    pub fn are_all_services_current(&self, known: Revision) -> bool {
        (self.discovery_revision_without_output()..=self.discovery_revision()).contains(&known)
    }

    fn discovery_revision_without_output(&self) -> Revision {
        let tables = &self.tables;
        let checks = self.output_changes.skip(self.tables.checks);
        tables.nodes.max(tables.services).max(checks).max(tables.restored).max(Revision(1))
    }

    /// Adds the topics on which client agents wait to the changes of the command at `revision`.
    pub(in crate::catalog) fn add_subscriber_topics(
        &self,
        revision: Revision,
        changes: &mut Changes,
    ) {
        let tables = [Topic::Nodes, Topic::Services, Topic::Checks];
        if !tables.iter().any(|it| changes.topics.contains(it))
            || self.discovery_revision_without_output() < revision
        {
            return;
        }
        let services = changes.topics.iter().filter_map(|topic| {
            let Topic::Service(name) = topic else { return None };
            let service = self.service(name.folded());
            let is_changed = service.is_none_or(|it| revision <= it.revision_without_output());
            is_changed.then(|| Topic::Instances(name.clone()))
        });
        let topics: Vec<_> = services.chain([Topic::Discovery]).collect();
        changes.topics.extend(topics);
    }
}

impl ServiceEntry {
    /// Returns the revision of the last change other than new output.
    #[must_use]
    pub fn revision_without_output(&self) -> Revision {
        self.output_changes.skip(self.revision)
    }
}

impl OutputChanges {
    /// Records new output at `revision`. The preceding change of any kind was at `previous`.
    pub(in crate::catalog) fn extend(&mut self, previous: Revision, revision: Revision) {
        *self = Self { after: self.skip(previous), until: revision };
    }

    /// Returns the revision that precedes the range, if `latest` is still its end.
    fn skip(self, latest: Revision) -> Revision {
        if self.until == latest { self.after } else { latest }
    }
}

impl PartialEq for OutputChanges {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for OutputChanges {}

/// Returns whether two versions of a check are the same in a client agent's copy of a service.
pub(in crate::catalog) fn differs_only_in_output(before: &Arc<Check>, after: &Arc<Check>) -> bool {
    // Names are equal in any letter case, but the digest of a service covers their spelling.
    let has_same_spelling = before.node.as_str() == after.node.as_str()
        && before.id.as_str() == after.id.as_str()
        && before.service.as_ref().map(|it| it.id.as_str())
            == after.service.as_ref().map(|it| it.id.as_str());
    before.status == after.status && has_same_spelling && {
        let before = Arc::unwrap_or_clone(strip_check_details(before));
        Check { modify_revision: after.modify_revision, ..before } == *strip_check_details(after)
    }
}

#[cfg(test)]
mod tests;
