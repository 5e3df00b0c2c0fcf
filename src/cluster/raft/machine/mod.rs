//! The machine: agreed entries → catalog, View and Replies, in this order.
//!
//! A portion of entries is applied, one View is published for all of it, and only then do the writers get their
//! Replies: who wrote reads it. Nothing is published before [`StateMachine::open`], so that after a restart nobody
//! sees less than was seen before.

pub(in crate::raft) mod state;

pub(in crate::raft) mod mirror;

pub(in crate::raft) mod keeper;

mod log_sizes;

use std::io;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use lictor_state::catalog::Reply;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::reply::Changes;
use lictor_state::publish::ViewPublisher;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::machine::keeper::Keeper;
use crate::raft::machine::state::Replica;
pub use crate::raft::machine::state::Saved;
use crate::raft::meter::time_apply;
use crate::raft::types::{Entry, LogId, StoredMembership, TypeConfig};

/// The state machine that openraft drives; it lives in one task and needs no lock.
pub(in crate::raft) struct StateMachine {
    state: Replica,
    publisher: Arc<ViewPublisher>,
    /// Whether they go there.
    is_open: bool,
    /// The last entry that the published View contains.
    shown: watch::Sender<u64>,
    /// Who brings changes to the mirror.
    keeper: Arc<Keeper>,
}

/// A saved state with its position in the log.
type SavedState = openraft::alias::SnapshotOf<TypeConfig, Saved>;

/// Entries that were applied and are not published yet.
#[derive(Default)]
struct Portion {
    changes: Changes,
    /// Who gets which Reply.
    replies: Vec<(ApplyResponder<TypeConfig>, Reply)>,
    /// How many they are.
    entries: u64,
    /// The size of their commands.
    bytes: usize,
}

impl StateMachine {
    pub(in crate::raft) fn new(
        state: Replica,
        publisher: Arc<ViewPublisher>,
        keeper: Arc<Keeper>,
    ) -> Self {
        Self { state, publisher, is_open: false, shown: watch::Sender::new(0), keeper }
    }

    /// Follows the last log entry that the published View contains.
    pub(in crate::raft) fn shown(&self) -> watch::Receiver<u64> {
        self.shown.subscribe()
    }

    /// Publishes what was applied, and from now on everything that will be.
    pub(in crate::raft) fn open(&mut self) {
        self.is_open = true;
        self.publisher.replace(self.state.view());
        self.note_shown();
    }

    fn note_shown(&self) {
        self.shown.send_replace(self.state.position.applied.map_or(0, |applied| applied.index));
    }

    fn apply_entry(&mut self, entry: Entry, portion: &mut Portion) -> Reply {
        let revision = self.state.position.revision(entry.log_id.index);
        portion.entries += 1;
        self.state.position.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Reply::Done(revision),
            EntryPayload::Membership(membership) => {
                self.state.position.membership =
                    StoredMembership::new(Some(entry.log_id), membership);
                Reply::Done(revision)
            }
            EntryPayload::Normal(proposal) => {
                let (catalog, now) = (&mut self.state.catalog, proposal.at());
                let begun = Instant::now();
                let (reply, changes) = apply(catalog, revision, now, proposal.command());
                if let Some(names) = proposal.command().metrics() {
                    time_apply(names, begun.elapsed());
                }
                self.state.position.follow(revision, self.state.catalog.tables().applied);
                portion.changes.merge(changes);
                portion.bytes += proposal.bytes().len();
                reply
            }
        }
    }

    /// Publishes, then answers, then leaves the rows to the keeper: no writer waits for the mirror.
    fn finish(&mut self, portion: Portion) {
        let Portion { changes, replies, entries, bytes } = portion;
        let count = u32::try_from(entries).unwrap_or(u32::MAX);
        metrics::gauge!("consul.raft.commitNumLogs").set(f64::from(count));
        if self.is_open {
            self.publisher.publish_changes(self.state.view(), &changes);
            self.note_shown();
        }
        for (responder, reply) in replies {
            responder.send(reply);
        }
        self.keeper.note(self.state.clone(), changes, entries, bytes);
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Saved;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let position = &self.state.position;
        Ok((position.applied, position.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut portion = Portion::default();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            if matches!(&entry.payload, EntryPayload::Normal(proposal) if !proposal.is_supported())
            {
                // Skipping it would make this replica differ from the others permanently.
                self.finish(portion);
                let reason = format!(
                    "log entry {} was written by a newer version of lictor: upgrade this server",
                    entry.log_id.index
                );
                self.keeper.health().halt(reason.clone());
                return Err(io::Error::other(reason));
            }
            let reply = self.apply_entry(entry, &mut portion);
            if let Some(responder) = responder {
                portion.replies.push((responder, reply));
            }
            if PORTION_MAX <= portion.entries {
                self.finish(std::mem::take(&mut portion));
            }
        }
        if 0 < portion.entries {
            self.finish(portion);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { state: self.state.clone(), keeper: Arc::clone(&self.keeper) }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<crate::raft::types::LeaderId, u64, crate::raft::types::PeerNode>,
        saved: Saved,
    ) -> io::Result<()> {
        let mut state = Replica { catalog: saved.catalog, ..Replica::default() };
        state.position.applied = meta.last_log_id;
        state.position.membership = meta.last_membership.clone();
        state.position.index_base = saved.index_base;
        self.keeper.install(state.clone()).await?;
        self.state = state;
        if self.is_open {
            self.publisher.replace(self.state.view());
            self.note_shown();
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SavedState>> {
        // The state of now, whatever was saved last: keeping an old one would keep all that was deleted since.
        Ok(self.state.position.applied.is_some().then(|| self.state.clone().into_saved()))
    }
}

/// Saves a state: what it shows must be durable in the mirror before the log may forget it.
pub(in crate::raft) struct Builder {
    /// The state as it was when saving it was asked for.
    state: Replica,
    /// Who brings it to the mirror.
    keeper: Arc<Keeper>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Saved;

    async fn build_snapshot(&mut self) -> io::Result<SavedState> {
        // The mirror may get ahead of this state; never behind it.
        self.keeper.persist().await?;
        self.keeper.saved.notify_one();
        Ok(self.state.clone().into_saved())
    }
}

impl Replica {
    fn into_saved(self) -> SavedState {
        let Self { catalog, position } = self;
        let meta =
            SnapshotMeta { last_log_id: position.applied, last_membership: position.membership };
        Snapshot { meta, snapshot: Saved { catalog, index_base: position.index_base } }
    }
}

/// Entries behind one View: bounds how long the first writer of them waits.
const PORTION_MAX: u64 = 512;

#[cfg(test)]
mod tests;
