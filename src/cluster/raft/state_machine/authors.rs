//! Adds the description of its token to the author of each applied command.

use std::collections::BTreeMap;
use std::sync::Arc;

use lictor_base::model::number::Revision;
use lictor_base::model::report::recent_changes::Attribution;
use lictor_state::catalog::Catalog;

/// Remembers the recent authors, so that the changes of one share a single redacted description.
#[derive(Default)]
pub(super) struct AuthorCache {
    /// The revision of the ACL data from which `described` was derived.
    revision: Revision,
    described: BTreeMap<Attribution, Arc<Attribution>>,
}

impl AuthorCache {
    pub(super) fn describe(&mut self, catalog: &Catalog, by: &Attribution) -> Arc<Attribution> {
        let revision = catalog.table_revisions().acl;
        if self.revision != revision || AUTHORS_MAX <= self.described.len() {
            *self = Self { revision, described: BTreeMap::new() };
        }
        if let Some(described) = self.described.get(by) {
            return Arc::clone(described);
        }
        let described = Arc::new(catalog.add_token_description(by.clone()));
        self.described.insert(by.clone(), Arc::clone(&described));
        described
    }
}

const AUTHORS_MAX: usize = 64;
