//! Omits from this agent's registrations the fields that the cluster's command level lacks, and
//! detects when the level has risen, so that a full sync sends them again.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_base::model::report::history::Author;
use lictor_base::model::time::Now;
use lictor_base::util::lock::lock;
use lictor_state::catalog::fields::{FieldFallback, VersionedField, VersionedRow};
use lictor_state::catalog::{Command, CommandLevel, Reply};
use lictor_state::cluster::{ProposeError, Proposer};
use lictor_state::publish::ViewReader;

use crate::clock::AgentClock;
use crate::sync::legacy::{self, DroppedFields};

/// Tracks the fields that this agent has set, but the catalog cannot store.
pub(crate) struct FieldMask {
    proposer: Arc<dyn Proposer>,
    reader: ViewReader,
    clock: AgentClock,
    state: Mutex<MaskState>,
}

#[derive(Debug, Default)]
struct MaskState {
    /// The fields that successful writes omitted because of the cluster's level.
    omitted: BTreeSet<VersionedField>,
    dropped: DroppedFields,
    /// The levels for which a missing field has been logged.
    warned: BTreeSet<CommandLevel>,
}

impl FieldMask {
    pub(crate) fn new(proposer: Arc<dyn Proposer>, reader: ViewReader, clock: AgentClock) -> Self {
        Self { proposer, reader, clock, state: Mutex::default() }
    }

    /// Proposes a command without the fields that the cluster's level lacks, with the first of
    /// `candidates` that is not denied.
    pub(super) async fn propose(
        &self,
        author: Author,
        candidates: &[Principal],
        command: Command,
    ) -> Result<Reply, ProposeError> {
        let proposer = &*self.proposer;
        let reader = &self.reader;
        let propose = |it| proposer.propose_until_allowed(author.clone(), candidates, it);
        let mut registration = match command {
            Command::Register(it) if it.versioned_fields().next().is_some() => it,
            other => return propose(other).await,
        };
        let level = proposer.command_level();
        // A stored priority must not be erased, so let the servers refuse such a write.
        let keeps_priority = legacy::has_stored_priority(&registration, &reader.load());
        // At this level, only the refusal shows whether a server is old or was not reached.
        let sends_priority = keeps_priority || level == legacy::UNREACHED_LEVEL;
        let is_omitted = |field: VersionedField| {
            level < field.level && !(sends_priority && field.name == "priority")
        };
        let omitted: Vec<_> =
            registration.versioned_fields().filter(|it| is_omitted(*it)).collect();
        registration.clear_fields(is_omitted);
        let register = |it| propose(Command::Register(Box::new(it)));
        let result = legacy::propose(register, &registration, keeps_priority).await;
        if matches!(result, Ok(Reply::Done(_))) {
            let mut state = lock(&self.state);
            let dropped = state.dropped.read_back(&registration, &reader.load(), self.clock.now());
            for field in omitted.iter().chain(&dropped) {
                if field.fallback != FieldFallback::Ignore && state.warned.insert(field.level) {
                    tracing::warn!("{}", describe_missing_field(*field));
                }
            }
            state.omitted.extend(omitted);
        }
        result
    }

    /// Returns the fields whose absence from the catalog is no reason for a write.
    pub(super) fn ignored_fields(&self) -> BTreeSet<VersionedField> {
        let state = lock(&self.state);
        state.omitted.iter().copied().chain(state.dropped.fields(self.clock.now())).collect()
    }

    /// Returns the time of the full sync that tests whether the servers still drop fields.
    pub(super) fn retry_at(&self) -> Option<Now> {
        lock(&self.state).dropped.retry_at()
    }

    /// Cancels that retry, because a full sync is about to send the fields.
    pub(super) fn cancel_retry(&self) {
        lock(&self.state).dropped.cancel_retry();
    }

    /// Waits until the cluster supports an omitted field. The caller must then run a full sync.
    pub(super) async fn wait_for_higher_level(&self) {
        while !lock(&self.state).omitted.is_empty() {
            let level = self.proposer.command_level();
            if lock(&self.state).forget_supported_fields(level) {
                return;
            }
            tokio::time::sleep(LEVEL_POLL_INTERVAL).await;
        }
        std::future::pending::<()>().await;
    }
}

impl MaskState {
    /// Returns whether `level` supports any of the omitted fields.
    fn forget_supported_fields(&mut self, level: CommandLevel) -> bool {
        let has_risen = self.omitted.iter().any(|field| field.level <= level);
        if has_risen {
            self.omitted.retain(|field| level < field.level);
            self.dropped = DroppedFields::default();
        }
        has_risen
    }
}

/// Returns `desired` without the `ignored` fields that `stored` lacks, for comparison with it.
pub(super) fn without_ignored_fields<'a, R: VersionedRow>(
    desired: &'a R,
    stored: &R::Stored,
    ignored: &BTreeSet<VersionedField>,
) -> Cow<'a, R> {
    let mut row = Cow::Borrowed(desired);
    for missing in desired.missing_fields(stored).into_iter().filter(|it| ignored.contains(it)) {
        row.to_mut().clear_fields(|field| field == missing);
    }
    row
}

fn describe_missing_field(field: VersionedField) -> String {
    let name = field.name;
    legacy::describe_missing_field(field).map_or_else(
        || format!("the catalog cannot store `{name}` until every server is upgraded"),
        str::to_owned,
    )
}

/// The level is polled only while fields are omitted, and reading it needs no RPC.
const LEVEL_POLL_INTERVAL: Duration = Duration::from_secs(1);
