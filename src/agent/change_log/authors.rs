//! Remembers the authors of recent definition changes until the sync has sent them to the catalog.
//!
//! The sync's token cannot name the author: a removal, for example, is synced with the agent's.

use std::time::Duration;

use imbl::OrdMap;
use lictor_base::model::check::{NODE_MAINTENANCE, is_maintenance_id};
use lictor_base::model::name::CheckId;
use lictor_base::model::report::history::{Author, ChangeSource};
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;

use crate::change_log::DefinitionId;
use crate::change_log::diff::{DefinitionChange, diff_definitions};
use crate::sync::log::SyncedItem;
use crate::{DefinitionSource, LocalView};

pub(crate) type RecentAuthors = OrdMap<DefinitionId, (Author, Now)>;

impl LocalView {
    /// Records `author` for the definitions that differ from those in `before`.
    pub(crate) fn record_author(&mut self, before: &Self, author: &Author, now: Now) {
        let changes = diff_definitions(before, self).into_iter().map(|(id, change)| {
            let has_edited_check = matches!(change, DefinitionChange::Check([Some(_), Some(_)]));
            (id, (Author { has_edited_check, ..author.clone() }, now))
        });
        let changes: Vec<_> = changes.collect();
        self.authors.extend(changes);
    }

    pub(crate) fn forget_old_authors(&mut self, now: Now) {
        let authors = std::mem::take(&mut self.authors).into_iter();
        self.authors = authors.filter(|(_, (_, time))| now.since(*time) < AUTHOR_AGE_MAX).collect();
    }

    pub(crate) fn find_author(&self, command: &Command, now: Now) -> Author {
        let recent = |id| {
            // The end of a node's maintenance also writes the maintenance checks of its instances.
            let is_ending = matches!(&id, DefinitionId::Check(it)
                if is_maintenance_id(it.as_str()) && !self.checks.contains_key(it));
            let node = if is_ending { CheckId::new(NODE_MAINTENANCE).ok() } else { None };
            let ids = node.map(DefinitionId::Check).into_iter().chain([id]);
            let (author, time) =
                ids.filter_map(|it| self.authors.get(&it)).max_by_key(|it| it.1)?;
            (now.since(*time) < AUTHOR_AGE_MAX).then(|| author.clone())
        };
        let author = SyncedItem::from_command(command).and_then(|item| match item {
            SyncedItem::Node => None,
            SyncedItem::Service(id) | SyncedItem::ServiceRemoved(id) => {
                recent(DefinitionId::Service(id.clone())).or_else(|| {
                    match self.services.get(&id)?.origin {
                        DefinitionSource::File => Some(ChangeSource::File.into()),
                        DefinitionSource::Container => Some(ChangeSource::Container.into()),
                        DefinitionSource::Http => None,
                    }
                })
            }
            SyncedItem::Checks(ids) => ids.into_iter().map(DefinitionId::Check).find_map(recent),
            SyncedItem::CheckRemoved(id) => recent(DefinitionId::Check(id)),
        });
        author.unwrap_or_default()
    }
}

/// A later write is more likely to be a repair, which the agent makes by itself.
const AUTHOR_AGE_MAX: Duration = Duration::from_secs(60);
