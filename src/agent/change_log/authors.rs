//! Remembers the authors of recent definition changes, so that the sync can name them.
//!
//! The sync's token cannot name the author: a removal, for example, is synced with the agent's.
//! The history names an author for every step of a change, but the audit log only for the first.

use std::collections::BTreeMap;
use std::time::Duration;

use imbl::OrdMap;
use lictor_base::model::check::{NODE_MAINTENANCE, is_maintenance_id};
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::report::recent_changes::{Author, ChangeSource};
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::CheckRegistration;

use crate::change_log::DefinitionId;
use crate::change_log::diff::{DefinitionChange, diff_definitions};
use crate::sync::log::SyncedItem;
use crate::{DefinitionSource, LocalView};

/// The author of the latest change of each definition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecentAuthors {
    changes: OrdMap<DefinitionId, AuthoredChange>,
    last_number: ChangeNumber,
}

/// The recent changes that have reached the catalog, with their times.
#[derive(Debug, Default)]
pub(crate) struct SyncedChanges(BTreeMap<ChangeNumber, Now>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct AuthoredChange {
    author: Author,
    time: Now,
    number: ChangeNumber,
}

/// Identifies a change of one definition. A later change has a higher number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct ChangeNumber(u64);

impl LocalView {
    /// Records `author` for the definitions that differ from those in `before`.
    pub(crate) fn record_author(&mut self, before: &Self, author: &Author, now: Now) {
        let mut authors = self.authors.clone();
        for (id, change) in diff_definitions(before, self) {
            let has_edited_check = matches!(change, DefinitionChange::Check([Some(_), Some(_)]));
            let author = Author { has_edited_check, ..author.clone() };
            authors.last_number.0 += 1;
            let change = AuthoredChange { author, time: now, number: authors.last_number };
            authors.changes.insert(id, change);
        }
        self.authors = authors;
    }

    pub(crate) fn forget_old_authors(&mut self, now: Now) {
        let changes = std::mem::take(&mut self.authors.changes).into_iter();
        self.authors.changes = changes.filter(|(_, it)| is_recent(it.time, now)).collect();
    }

    /// Moves a check whose edit is not in `synced` to the front of `command`, because the servers
    /// attribute an edit to the first check.
    pub(crate) fn move_edited_check_first(
        &self,
        command: &mut Command,
        synced: &SyncedChanges,
        now: Now,
    ) {
        let is_edited = |check: &CheckRegistration| {
            let change = self.find_change(DefinitionId::Check(check.id.clone()), now);
            change.is_some_and(|it| it.author.has_edited_check && !synced.contains(it))
        };
        if let Command::Register(registration) = command
            && registration.service.is_none()
            && let Some(position) = registration.checks.iter().position(is_edited)
        {
            registration.checks.swap(0, position);
        }
    }

    pub(crate) fn find_author(
        &self,
        command: &Command,
        synced: &SyncedChanges,
        now: Now,
    ) -> Author {
        let find = |id| self.find_change(id, now);
        let change = match SyncedItem::from_command(command) {
            None | Some(SyncedItem::Node) => None,
            Some(SyncedItem::Service(id) | SyncedItem::ServiceRemoved(id)) => {
                let Some(change) = find(DefinitionId::Service(id.clone())) else {
                    return self.find_source_of_service(&id).into();
                };
                Some(change)
            }
            Some(SyncedItem::Checks(ids)) => {
                let changes = ids.into_iter().map(DefinitionId::Check).filter_map(find);
                changes.min_by_key(|it| synced.contains(it))
            }
            Some(SyncedItem::CheckRemoved(id)) => find(DefinitionId::Check(id)),
        };
        match change {
            None => Author::default(),
            Some(change) if synced.contains(change) => {
                Author { has_edited_check: false, is_already_synced: true, ..change.author.clone() }
            }
            Some(change) => change.author.clone(),
        }
    }

    /// Returns the changes that reach the catalog if `command` succeeds.
    pub(crate) fn list_changes_in(&self, command: &Command) -> SyncedChanges {
        let checks = command.registrations().flat_map(|it| &it.checks);
        let checks = checks.map(|check| DefinitionId::Check(check.id.clone()));
        let subject = SyncedItem::from_command(command).and_then(|item| match item {
            SyncedItem::Service(id) | SyncedItem::ServiceRemoved(id) => {
                Some(DefinitionId::Service(id))
            }
            SyncedItem::CheckRemoved(id) => Some(DefinitionId::Check(id)),
            SyncedItem::Node | SyncedItem::Checks(_) => None,
        });
        let changes = checks.chain(subject).filter_map(|id| self.authors.changes.get(&id));
        SyncedChanges(changes.map(|it| (it.number, it.time)).collect())
    }

    fn find_change(&self, id: DefinitionId, now: Now) -> Option<&AuthoredChange> {
        // The end of a node's maintenance also writes the maintenance checks of its instances.
        let is_ending = matches!(&id, DefinitionId::Check(it)
            if is_maintenance_id(it.as_str()) && !self.checks.contains_key(it));
        let node = if is_ending { CheckId::new(NODE_MAINTENANCE).ok() } else { None };
        let ids = node.map(DefinitionId::Check).into_iter().chain([id]);
        let latest = ids.filter_map(|it| self.authors.changes.get(&it)).max_by_key(|it| it.number);
        latest.filter(|it| is_recent(it.time, now))
    }

    fn find_source_of_service(&self, id: &ServiceId) -> ChangeSource {
        match self.services.get(id).map(|it| it.origin) {
            Some(DefinitionSource::File) => ChangeSource::File,
            Some(DefinitionSource::Container) => ChangeSource::Container,
            Some(DefinitionSource::Http) | None => ChangeSource::Agent,
        }
    }
}

impl SyncedChanges {
    /// Adds `changes`, and forgets those that are too old to have an author.
    pub(crate) fn add(&mut self, changes: Self, now: Now) {
        self.0.extend(changes.0);
        while self.0.first_key_value().is_some_and(|(_, time)| !is_recent(*time, now)) {
            self.0.pop_first();
        }
    }

    fn contains(&self, change: &AuthoredChange) -> bool {
        self.0.contains_key(&change.number)
    }
}

fn is_recent(time: Now, now: Now) -> bool {
    now.since(time) < AUTHOR_AGE_MAX
}

/// A later write is more likely to be a repair, which the agent makes by itself.
const AUTHOR_AGE_MAX: Duration = Duration::from_secs(60);
