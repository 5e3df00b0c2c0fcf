//! Saves a server's audit log, and collects the records of all servers.
//!
//! ```text
//! request ─► Auditor ─ queue ─► RepeatCounter ─► SegmentedLog ─► audit/CATEGORY.NUMBER.jsonl
//! ```
//! Nothing is synced, so that Raft's syncs never wait for these files.

mod index;
pub(crate) mod recoveries;
mod repeats;
mod search;
mod segments;
mod store;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::name::NodeName;
use lictor_base::model::principal::{Principal, RemotePrincipal};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::audit::{
    AuditGap, AuditKind, AuditQuery, AuditReport, AuditResult, AuditedChange, Credential, GapCause,
    Requester,
};
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::spawn_blocking;
use lictor_config::Config;
use lictor_state::acl::{Authorizer, TokenResolver};
use lictor_state::audit::Auditor;
use lictor_state::cluster::{Proposer, RpcError};
use lictor_state::publish::ViewReader;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use self::store::{AuditStore, StoreSettings};
use crate::clock;
use crate::diagnostics::{ClusterDiagnostics, DiagnosticsRequest, authorize};

pub(crate) struct AuditLog {
    pub(crate) auditor: Arc<Auditor>,
    store: Arc<Mutex<AuditStore>>,
    proposer: Arc<dyn Proposer>,
    /// The file to delete once the records of the recoveries in it have been saved.
    recoveries_file: Mutex<Option<PathBuf>>,
}

/// The records that a token may read, and whether others were hidden from it.
type VisibleRecords = (AuditReport, bool);

impl AuditLog {
    /// Returns `None` on a client agent, and if the audit log is turned off.
    pub(super) fn new(
        config: &Config,
        node: &NodeName,
        reader: &ViewReader,
        tokens: &Arc<dyn TokenResolver>,
        proposer: Arc<dyn Proposer>,
    ) -> Option<Self> {
        let settings = &config.settings;
        if !config.server || settings.disable_audit_log {
            return None;
        }
        let store = AuditStore::new(StoreSettings {
            dir: config.data_dir.as_ref().map(|it| it.join(DIR_NAME)),
            server: node.clone(),
            bytes_max: u64::from(settings.audit_size_mib_max.max(1)) << 20,
            retention: settings.audit_retention,
            started: clock::now(),
        });
        let auditor = Auditor::new(node.clone(), reader.clone(), Arc::clone(tokens), clock::now);
        let recoveries_file =
            config.data_dir.as_ref().and_then(|dir| record_recoveries(&auditor, dir, node));
        Some(Self {
            auditor: Arc::new(auditor),
            store: Arc::new(Mutex::new(store)),
            proposer,
            recoveries_file: Mutex::new(recoveries_file),
        })
    }

    pub(crate) async fn save_continuously(&self, problems: &ProblemList) {
        let save_records = async {
            loop {
                self.save(problems, false).await;
                self.auditor.wait_for_records().await;
                sleep(SAVE_DELAY).await;
            }
        };
        let maintain = async {
            loop {
                sleep(MAINTENANCE_INTERVAL).await;
                self.save(problems, true).await;
            }
        };
        tokio::join!(biased; save_records, maintain);
    }

    /// Saves the remaining records. Call this once no more requests can arrive.
    pub(crate) async fn close(&self) {
        let can_write = self.can_write();
        let close = self.update(move |store| {
            store.close(clock::now());
            store.save(can_write)
        });
        if let Ok(Some(Err(error))) = timeout(CLOSE_TIMEOUT, close).await {
            tracing::warn!(%error, "the audit log has lost its latest records");
        }
    }

    async fn save(&self, problems: &ProblemList, is_periodic: bool) {
        let can_write = self.can_write();
        let result = self.update(move |store| {
            if is_periodic {
                store.maintain(clock::now());
            }
            store.save(can_write)
        });
        let result = result.await;
        if can_write
            && matches!(result, Some(Ok(())))
            && let Some(path) = self.recoveries_file.lock().await.take()
        {
            // After a failure, the next start repeats the records.
            let _ = fs_err::remove_file(path);
        }
        let problem = result.and_then(Result::err).map(|error| {
            let cause = format!("the audit log is kept only in memory: {error}");
            let next_step = "repair the directory `audit` in the data directory";
            AgentProblem::warning("audit", &cause, next_step)
        });
        problems.set(ProblemSource::Audit, problem);
    }

    async fn read(&self, query: AuditQuery, acl: Authorizer) -> Option<VisibleRecords> {
        let acl = acl.without_missing_rule_log();
        let can_write = self.can_write();
        let result = self.update(move |store| {
            let mut is_filtered = false;
            let report = store.read(&query, clock::now(), acl.allows_all(), |record| {
                let is_visible = acl.can_read_audited_change(&record.change);
                is_filtered |= !is_visible;
                is_visible
            });
            // The index must name the records that the read has expired. The next save reports errors.
            let _ = store.save(can_write);
            (report, is_filtered)
        });
        result.await
    }

    /// The last space on a disk is reserved for Raft.
    fn can_write(&self) -> bool {
        !self.proposer.cluster_status().is_disk_full
    }

    /// Adds the queued records to the store, and then calls `work` on a blocking thread. Returns
    /// `None` if that panics.
    async fn update<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut AuditStore) -> T + Send + 'static,
    ) -> Option<T> {
        let mut store = Arc::clone(&self.store).lock_owned().await;
        let auditor = Arc::clone(&self.auditor);
        let peers = self.proposer.cluster_status().peers;
        let result = spawn_blocking(move || {
            store.load_once();
            store.track_servers(peers.into_iter().map(|it| it.node).collect(), clock::now());
            store.add_queued(|category, batch| auditor.swap_queue(category, batch));
            work(&mut store)
        });
        result.await.ok()
    }
}

impl ClusterDiagnostics {
    /// Merges the records of all servers that `caller` may read.
    pub(crate) async fn collect_audit_records(
        &self,
        tokens: &dyn TokenResolver,
        query: AuditQuery,
        caller: &Principal,
    ) -> VisibleRecords {
        // Resolve the default token here, because the other servers' may differ.
        let secret = tokens.token_secret_for_principal(caller);
        let remote = secret.map_or(RemotePrincipal::Anonymous, RemotePrincipal::Token);
        let request = DiagnosticsRequest::Audit(query.clone(), remote);
        let now = clock::now();
        let ((mut all, mut unanswered), own) = tokio::join!(
            biased;
            self.query_all_servers::<VisibleRecords>(&self.node, &request),
            timeout(READ_TIMEOUT, self.read_audit_log(tokens, query, caller)),
        );
        match own {
            Ok(Ok(own)) => all.push(own),
            Ok(Err(_)) | Err(_) => unanswered.push(self.node.clone()),
        }
        let is_filtered = all.iter().any(|(_, is_filtered)| *is_filtered);
        let gaps = unanswered.iter().map(|it| AuditGap::new(it, GapCause::Unanswered, now));
        let missing = AuditReport { gaps: gaps.collect(), ..AuditReport::default() };
        (AuditReport::merge(all.into_iter().map(|it| it.0).chain([missing])), is_filtered)
    }

    /// Has another server record that `caller` makes this one leave, because this server's own
    /// records leave with it.
    pub(crate) async fn hand_over_leave(&self, tokens: &dyn TokenResolver, caller: &Principal) {
        if self.audit.is_some() {
            let secret = tokens.token_secret_for_principal(caller);
            let remote = secret.map_or(RemotePrincipal::Anonymous, RemotePrincipal::Token);
            self.report_to_any_server(&DiagnosticsRequest::Leave(self.node.clone(), remote)).await;
        }
    }

    pub(super) async fn record_leave(
        &self,
        tokens: &dyn TokenResolver,
        server: NodeName,
        caller: &Principal,
    ) -> Result<(), RpcError> {
        authorize(tokens, caller, |acl| acl.can_write_agent(&server)).await?;
        let is_peer = self.proposer.cluster_status().peers.iter().any(|it| it.node == server);
        let Some(log) = self.audit.as_ref().filter(|_| is_peer) else {
            return Err(RpcError::Refused("this server does not record the leave".to_owned()));
        };
        let credential = Credential::CallerToken;
        let requester = Requester { agent: Some(server), address: None, credential };
        let change = AuditedChange::new(AuditKind::Server, "leave the cluster", "");
        log.auditor.record_request(requester, caller, change, AuditResult::Ok);
        Ok(())
    }

    /// Every agent can call this, so each server checks the token itself.
    pub(super) async fn read_audit_log(
        &self,
        tokens: &dyn TokenResolver,
        query: AuditQuery,
        caller: &Principal,
    ) -> Result<VisibleRecords, RpcError> {
        let acl = authorize(tokens, caller, Authorizer::can_read_acl).await?;
        let Some(log) = &self.audit else {
            let gaps = vec![AuditGap::new(&self.node, GapCause::Disabled, clock::now())];
            return Ok((AuditReport { gaps, ..AuditReport::default() }, false));
        };
        let failed = || RpcError::Refused("the audit log cannot be read".to_owned());
        log.read(query, acl).await.ok_or_else(failed)
    }
}

/// Queues the records of the recoveries that are noted in `data_dir`. Returns the path of the note,
/// if there is one.
fn record_recoveries(auditor: &Auditor, data_dir: &Path, node: &NodeName) -> Option<PathBuf> {
    let path = data_dir.join(recoveries::UNRECORDED_RECOVERIES_FILE);
    match recoveries::load_records(data_dir, node) {
        Ok(records) if records.is_empty() => None,
        Ok(records) => {
            for record in records {
                auditor.record_earlier_change(record);
            }
            Some(path)
        }
        Err(error) => {
            tracing::warn!(%error, file = %path.display(), "cannot add a recovery to the audit log");
            None
        }
    }
}

const DIR_NAME: &str = "audit";

/// Lets records accumulate, so that not every write wakes a thread. A crash loses these records.
const SAVE_DELAY: Duration = Duration::from_millis(200);

/// Also the period over which repeats are counted, and the delay before a failed save is retried.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60);

const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A query with a filter reads all files of its period.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
