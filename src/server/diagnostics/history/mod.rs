//! Records the history of services on a server, and saves it to the data directory.
//!
//! ```text
//! apply ─ CatalogVersion ─► queue ─► EventDeriver ─► HistoryStore ─► history.log
//!                             └────► RowChange ─► recent changes, log
//! ```
//! Nothing waits for the file. Of the configured size, the events in memory may take a quarter and
//! the file a half, which leaves room for the second file during a compaction.

mod file;
mod problems;
mod state;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::history::{HistoryExtract, HistoryQuery, ServiceEvent};
use lictor_base::model::report::recent_changes::ChangeRecorder;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::{block_in_place, spawn_blocking};
use lictor_config::Config;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OnceCell};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::file::HistoryRecord;
use self::state::RecorderState;
use crate::api_backend::RunningAgentHandle;
use crate::clock;
use crate::telemetry::catalog_log::{CatalogChangeLogger, log_leader_changes};

pub(crate) struct HistoryRecorder {
    /// `None` without a data directory.
    path: Option<PathBuf>,
    bytes_max: usize,
    retention: Duration,
    /// Set once the file has been read.
    state: OnceCell<Mutex<RecorderState>>,
    /// Withdraws a dismissed alarm at once, so that a server that has missed the dismissal does not
    /// receive it.
    dismissed: Notify,
    catalog_changes: ChangeRecorder,
    logger: CatalogChangeLogger,
    /// Member and leader changes, which client agents also record.
    pub(super) member_changes: ChangeRecorder,
    reader: ViewReader,
    proposer: Arc<dyn Proposer>,
}

impl HistoryRecorder {
    pub(super) fn new(
        config: &Config,
        node: &NodeName,
        reader: ViewReader,
        proposer: Arc<dyn Proposer>,
    ) -> Self {
        Self {
            path: match &config.data_dir {
                Some(dir) if config.server => Some(dir.join(file::FILE_NAME)),
                _ => None,
            },
            bytes_max: usize::from(config.settings.history_size_mib_max.max(SIZE_MIB_MIN))
                .saturating_mul(1 << 20),
            retention: config.settings.history_retention,
            state: OnceCell::new(),
            dismissed: Notify::new(),
            catalog_changes: ChangeRecorder::default(),
            logger: CatalogChangeLogger::new(node.clone()),
            member_changes: ChangeRecorder::default(),
            reader,
            proposer,
        }
    }

    pub(crate) async fn run(&self, handle: &Arc<RunningAgentHandle>, stop: &CancellationToken) {
        let record = async {
            self.update(|_| ()).await;
            loop {
                self.reader.wait_for_queued_version().await;
                sleep(BATCH_DELAY).await;
                // Unlike `update`, this does not move the other tasks to another thread.
                let diagnostics = Arc::clone(&handle.diagnostics);
                let _ = spawn_blocking(move || _ = diagnostics.history.recent_changes()).await;
            }
        };
        let expire = async {
            loop {
                let cutoff = clock::now().before(self.retention);
                self.update(|state| state.needs_rewrite |= state.store.expire(cutoff)).await;
                sleep(self.retention.clamp(RETRY_DELAY, EXPIRY_INTERVAL)).await;
            }
        };
        let work = async {
            let log = log_leader_changes(&*self.proposer);
            let all =
                async { tokio::join!(biased; log, record, expire, self.track_problems(handle)) };
            stop.run_until_cancelled(all).await;
            sleep(FINAL_SAVE_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            () = self.save_until_stopped(&handle.problems.own, stop) => {}
            () = work => {}
        }
    }

    pub(super) async fn extract(&self, mut query: HistoryQuery) -> HistoryExtract {
        query.from = query.from.max(clock::now().before(self.retention));
        let view = self.reader.load_full();
        self.update(|it| it.store.extract(&query, |name| view.service(name.folded()).is_some()))
            .await
    }

    pub(super) fn recent_changes(&self) -> &ChangeRecorder {
        block_in_place(|| drop(self.state.get().map(|state| self.catch_up(state))));
        &self.catalog_changes
    }

    /// Records a dismissal if its service has vanished, and returns whether it has.
    pub(super) async fn dismiss(&self, event: ServiceEvent) -> bool {
        self.update(|state| {
            let has_vanished =
                event.service.as_ref().is_some_and(|it| state.store.find_vanishing(it).is_some());
            if has_vanished {
                state.record(event);
                self.dismissed.notify_one();
            }
            has_vanished
        })
        .await
    }

    pub(super) async fn find_dismissals(&self, names: &BTreeSet<ServiceName>) -> Vec<ServiceEvent> {
        self.update(|it| {
            names.iter().filter_map(|name| it.store.find_dismissal(name)).cloned().collect()
        })
        .await
    }

    /// Records the queued changes, and then calls `work`.
    async fn update<T>(&self, work: impl FnOnce(&mut RecorderState) -> T) -> T {
        let state = self.state.get_or_init(|| self.load()).await;
        block_in_place(|| work(&mut self.catch_up(state)))
    }

    fn catch_up<'a>(&self, state: &'a Mutex<RecorderState>) -> MutexGuard<'a, RecorderState> {
        let mut state = state.lock();
        for version in self.reader.take_queued_versions() {
            version.visit_changes_since(&state.deriver.previous, |node, change| {
                self.logger.log_change(&node.node.name, change, &version);
                // Otherwise, the change has another revision at the other servers.
                if version.is_successor {
                    self.catalog_changes.extend(version.describe_row(node, change));
                }
            });
            if !version.is_replayed {
                version.lost_locks.iter().for_each(|it| self.logger.log_lost_locks(it));
            }
            state.record_version(&version);
        }
        self.logger.log_suppressed_counts();
        state.record_leadership(self.proposer.leader_contact().has_leader, clock::now());
        state
    }

    async fn load(&self) -> Mutex<RecorderState> {
        let path = self.path.clone();
        let bytes_max = self.bytes_max / 4;
        let loaded = spawn_blocking(move || RecorderState::load(path.as_deref(), bytes_max)).await;
        let (state, [catalog, members]) =
            loaded.unwrap_or_else(|_| RecorderState::load(None, bytes_max));
        self.catalog_changes.extend(catalog);
        self.member_changes.prepend_saved(members);
        Mutex::new(state)
    }

    async fn save_until_stopped(&self, problems: &ProblemList, stop: &CancellationToken) {
        let Some(path) = &self.path else { return stop.cancelled().await };
        if let Some(error) = self.update(|state| state.read_error.clone()).await {
            let cause = format!(
                "the history of services cannot be read, so new events are not saved: {error}"
            );
            let next_step = "make the file readable or remove it, and restart the server";
            problems
                .raise(ProblemSource::History, AgentProblem::warning("history", &cause, next_step));
            return stop.cancelled().await;
        }
        let mut has_failed = false;
        let mut is_final = false;
        while !is_final {
            let delay = if has_failed { RETRY_DELAY } else { SAVE_INTERVAL };
            is_final = timeout(delay, stop.cancelled()).await.is_ok();
            // The remaining space is reserved for Raft.
            if self.proposer.cluster_status().is_disk_full {
                continue;
            }
            let result = self.save(path.clone(), is_final).await;
            if let Err(error) = &result {
                self.update(|state| state.needs_rewrite = true).await;
                if !has_failed {
                    tracing::warn!(%error, "cannot save the history of services, which a restart may lose");
                }
            }
            has_failed = result.is_err();
        }
    }

    async fn save(&self, path: PathBuf, is_final: bool) -> std::io::Result<()> {
        match self.update(|state| self.plan_write(state, is_final)).await {
            FileWrite::Append(lines) if lines.is_empty() => {}
            FileWrite::Append(lines) => {
                spawn_blocking(move || file::append(&path, &lines)).await??;
            }
            FileWrite::Replace(records) => {
                let size = spawn_blocking(move || file::rewrite(&path, &records)).await??;
                self.update(|state| state.room = state.room.saturating_sub(size)).await;
            }
        }
        Ok(())
    }

    fn plan_write(&self, state: &mut RecorderState, is_final: bool) -> FileWrite {
        let cutoff = clock::now().before(self.retention);
        let changes = |includes_saved| {
            let recorders = [&self.catalog_changes, &self.member_changes];
            let entries = recorders.map(|it| it.take_unsaved(includes_saved).into_iter());
            let [catalog, members] = entries.map(|all| all.filter(move |it| cutoff <= it.time));
            catalog.map(HistoryRecord::Catalog).chain(members.map(HistoryRecord::Member))
        };
        for record in changes(false) {
            state.save(&record);
        }
        let is_idle = !is_final && state.unsaved.is_empty();
        state.save_coverage(if is_idle { IDLE_SAVE_INTERVAL } else { Duration::ZERO });
        let lines = std::mem::take(&mut state.unsaved);
        if !std::mem::take(&mut state.needs_rewrite) {
            return FileWrite::Append(lines);
        }
        state.room = self.bytes_max / 2;
        let coverage =
            state.store.coverage.iter().map(|(start, end)| HistoryRecord::Coverage(*start, *end));
        let mut events: Vec<_> = state.store.events().cloned().collect();
        events.sort_by_key(|it| it.at.time);
        let events = events.into_iter().map(HistoryRecord::Event);
        FileWrite::Replace(events.chain(coverage).chain(changes(true)).collect())
    }
}

enum FileWrite {
    Append(Vec<u8>),
    Replace(Vec<HistoryRecord>),
}

const SIZE_MIB_MIN: u16 = 4;

/// Lets versions accumulate, so that not every write wakes a task. A longer delay slows writes,
/// because their memory leaves the CPU cache before it is reused.
const BATCH_DELAY: Duration = Duration::from_millis(25);

const SAVE_INTERVAL: Duration = Duration::from_secs(2);

/// After a crash, at most this much of the preceding time is unknown.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(10);

const FINAL_SAVE_TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_DELAY: Duration = Duration::from_secs(30);

const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);
