//! Implements `lictor import -follow`, which continuously copies the old cluster's nodes into the
//! new cluster.
//!
//! Invariants:
//! - Each sync round compares the full catalogs, so data that either cluster lost is copied again.
//! - The old cluster's node list is used only if it is not empty and that cluster has a leader.
//! - No imported node or service is removed while the old cluster's Raft index is below the highest
//!   one seen, because its data may then be outdated.
//! - Only one import process writes at a time: each round acquires the lock on `IMPORT_LOCK_KEY`
//!   before it writes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use lictor_base::model::imported_node::IMPORT_LOCK_KEY;
use lictor_base::model::marker::NO_LEADER;
use lictor_base::model::session::SessionBehavior;
use serde_json::Value;
use time::OffsetDateTime;
use tokio::time::sleep;

use crate::client::{AgentClient, ApiRequest, decode_json};
use crate::cluster::migration::dump::CatalogDump;
use crate::cluster::migration::import::plan::{CopyPlan, plan_import_writes};
use crate::cluster::migration::{
    AUTHORIZE_BATCH_MAX, NEW_CLUSTER_CONTEXT, OLD_CLUSTER_CONTEXT, ensure_token_can_read_all,
    ensure_token_can_read_resources,
};
use crate::coordination::session::CliSession;
use crate::error::CliError;
use crate::output::Output;
use crate::process::signals::SignalListener;

struct CatalogCopier<'a> {
    old: &'a AgentClient,
    new: &'a AgentClient,
    output: &'a mut Output,
    /// The old cluster's Raft index at the last sync, used for the next blocking query. 0 makes
    /// that query return at once.
    index: u64,
    /// The warnings of the previous sync round, kept so that they are not printed again.
    warnings: BTreeSet<String>,
}

/// Copies the catalog until a signal arrives. After startup, failures of either cluster are
/// retried.
pub(super) async fn copy_catalog_continuously(
    old: &AgentClient,
    new: &AgentClient,
    output: &mut Output,
) -> Result<(), CliError> {
    ensure_token_can_read_all(old, OLD_CLUSTER_CONTEXT, &REQUIRED_RESOURCES).await?;
    ensure_token_can_read_all(new, NEW_CLUSTER_CONTEXT, &REQUIRED_RESOURCES).await?;
    let mut signals = SignalListener::install()?;
    let mut session = create_import_session(new).await?;
    let mut copier = CatalogCopier { old, new, output, index: 0, warnings: BTreeSet::new() };
    tokio::select! {
        // A signal interrupts the current round.
        biased;
        _ = signals.wait_for_terminating_signal() => {}
        never = copier.run(&mut session) => match never {},
    }
    // Ignore a failure to release the import lock: it is also released when the session's TTL
    // expires.
    let _ = tokio::time::timeout(RELEASE_TIMEOUT, release_import_lock(new, &session)).await;
    output.print_text("Stopped. The copies stay until `lictor import -remove`")
}

/// Removes all nodes that `lictor import -follow` has imported. Fails if that command is still
/// running.
pub(super) async fn remove_imported_nodes(
    new: &AgentClient,
    output: &mut Output,
) -> Result<(), CliError> {
    ensure_token_can_read_all(new, NEW_CLUSTER_CONTEXT, &REQUIRED_RESOURCES).await?;
    let session = create_import_session(new).await?;
    let removed = async {
        acquire_import_lock(new, &session, 0).await?;
        let removals = plan_writes_to_new_cluster(new, &CatalogDump::default()).await?.removals;
        for body in &removals {
            put_json(new, DEREGISTER_PATH, body).await?;
        }
        new.send(&ApiRequest::delete(NEW_CLUSTER_CONTEXT, lock_key_path()))
            .await?
            .into_body(NEW_CLUSTER_CONTEXT)?;
        output.print_text(&format!("Copied nodes removed: {}", removals.len()))
    };
    let removed = removed.await;
    session.destroy().await;
    removed
}

impl<'a> CatalogCopier<'a> {
    async fn run(&mut self, session: &mut CliSession<'a>) -> Infallible {
        loop {
            tokio::select! {
                // Stop writing as soon as the session expires, because the import lock is lost with
                // it.
                biased;
                () = session.renew_until_expired() => {}
                never = self.sync_catalog_forever(session) => match never {},
            }
            *session = loop {
                if let Ok(next) = create_import_session(self.new).await {
                    // Release the lock of the previous session. If that session only seemed expired
                    // because the servers were unreachable, it would block the new session.
                    let _ = release_import_lock(self.new, session).await;
                    break next;
                }
                sleep(RETRY_DELAY).await;
            };
        }
    }

    async fn sync_catalog_forever(&mut self, session: &CliSession<'_>) -> Infallible {
        loop {
            let (warnings, delay) = match self.sync_once(session).await {
                Ok(warnings) => (warnings, SYNC_INTERVAL_MIN),
                Err(error) => {
                    self.index = 0;
                    (vec![format!("{error}; keeping the copies and retrying")], RETRY_DELAY)
                }
            };
            for warning in warnings.iter().filter(|warning| !self.warnings.contains(*warning)) {
                self.output.print_diagnostic(&format!("warning: {warning}"));
            }
            self.warnings = warnings.into_iter().collect();
            sleep(delay).await;
        }
    }

    /// Waits up to `BLOCKING_WAIT` for a change in the old cluster, then updates the imported nodes
    /// in the new cluster. Returns the warnings to print.
    async fn sync_once(&mut self, session: &CliSession<'_>) -> Result<Vec<String>, CliError> {
        let (source, index) = self.fetch_old_catalog().await?;
        let highest = acquire_import_lock(self.new, session, index).await?;
        let CopyPlan { registrations, mut removals, missing, mut warnings } =
            plan_writes_to_new_cluster(self.new, &source).await?;
        if index < highest {
            removals.clear();
            warnings.push(format!("the index of the old cluster fell below {highest}: nothing is removed until it catches up"));
        }
        // Before removing a node or service, verify that the token can read it in the old cluster.
        // ACLs may only be hiding it: the token may have lost permissions since startup, or have a
        // deny rule for that name.
        for resources in missing.chunks(AUTHORIZE_BATCH_MAX) {
            if let Err(error) =
                ensure_token_can_read_resources(self.old, OLD_CLUSTER_CONTEXT, resources).await
            {
                removals.clear();
                warnings.push(format!("{error}; nothing is removed"));
                break;
            }
        }
        let mut counts = [0, 0];
        for ((path, bodies), count) in [(REGISTER_PATH, registrations), (DEREGISTER_PATH, removals)]
            .into_iter()
            .zip(&mut counts)
        {
            for body in bodies {
                match put_json(self.new, path, &body).await {
                    Ok(()) => *count += 1,
                    // If the new cluster rejects one registration or removal, only warn, and
                    // continue with the others.
                    Err(CliError::HttpStatus { body: reason, .. })
                        if !reason.contains(NO_LEADER) =>
                    {
                        warnings.push(format!(
                            "node {}: {reason}",
                            body.get("Node").unwrap_or(&Value::Null)
                        ));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if std::mem::replace(&mut self.index, index) == 0 || counts != [0, 0] {
            let [written, removed] = counts;
            let nodes = source.0.len();
            // Ignore write errors, so that the import continues if stdout is closed.
            let _ = self.output.print_text(&format!(
                "index {index}, nodes {nodes}: {written} written, {removed} removed"
            ));
        }
        Ok(warnings)
    }

    async fn fetch_old_catalog(&self) -> Result<(CatalogDump, u64), CliError> {
        // Use a consistent read, so that an outdated node list cannot cause removals. It also
        // overrides the old agent's `discovery_max_stale`, which would allow stale reads.
        let request =
            ApiRequest::get(OLD_CLUSTER_CONTEXT, CatalogDump::PATH).with_param("consistent", None);
        let request = request
            .with_param("index", Some(self.index.to_string()))
            .with_param("wait", Some(BLOCKING_WAIT.to_owned()));
        let response = self.old.send(&request).await?;
        let index = response.index;
        let has_leader = response.has_leader;
        let mut source = CatalogDump::new(&decode_json(
            OLD_CLUSTER_CONTEXT,
            &response.into_body(OLD_CLUSTER_CONTEXT)?,
        )?);
        if !has_leader {
            return Err(CliError::message("the old cluster has no leader"));
        }
        if source.0.is_empty() {
            return Err(CliError::message("the old cluster lists no nodes, not even its servers"));
        }
        let request = ApiRequest::get(OLD_CLUSTER_CONTEXT, "/v1/catalog/nodes");
        let nodes = self.old.send(&request).await?.into_body(OLD_CLUSTER_CONTEXT)?;
        source.set_localities(&decode_json(OLD_CLUSTER_CONTEXT, &nodes)?);
        Ok((source, index))
    }
}

async fn create_import_session(new: &AgentClient) -> Result<CliSession<'_>, CliError> {
    CliSession::create(new, NEW_CLUSTER_CONTEXT, "lictor import", SessionBehavior::Release).await
}

/// Acquires the KV lock on `IMPORT_LOCK_KEY`, which the session may already hold, and stores the
/// current time in the key's flags.
///
/// The key's value is the highest Raft index of the old cluster that any import process has seen.
/// It is raised to `index` if that is higher, and returned.
async fn acquire_import_lock(
    new: &AgentClient,
    session: &CliSession<'_>,
    index: u64,
) -> Result<u64, CliError> {
    let highest = index.max(fetch_highest_imported_index(new).await?);
    let now_ms = OffsetDateTime::now_utc().unix_timestamp() * 1_000;
    let request =
        ApiRequest::put(NEW_CLUSTER_CONTEXT, lock_key_path(), highest.to_string().into_bytes());
    let request = request
        .with_param("acquire", Some(session.id.clone()))
        .with_param("flags", Some(now_ms.to_string()));
    if decode_json(NEW_CLUSTER_CONTEXT, &new.send(&request).await?.into_body(NEW_CLUSTER_CONTEXT)?)?
    {
        return Ok(highest);
    }
    Err(CliError::message(
        "another `lictor import -follow` is running, or was killed less than a minute ago",
    ))
}

/// Releases the lock on `IMPORT_LOCK_KEY`, preserving the key's value and flags, and destroys the
/// session. Without the explicit release, the next import would have to wait for the lock delay.
async fn release_import_lock(new: &AgentClient, session: &CliSession<'_>) -> Result<(), CliError> {
    let released = async {
        let flags =
            get_json(new, &lock_key_path()).await?.pointer("/0/Flags").map(Value::to_string);
        let request = ApiRequest::put(
            NEW_CLUSTER_CONTEXT,
            lock_key_path(),
            fetch_highest_imported_index(new).await?.to_string().into_bytes(),
        );
        new.send(
            &request.with_param("release", Some(session.id.clone())).with_param("flags", flags),
        )
        .await
    };
    let released = released.await;
    session.destroy().await;
    released.map(drop)
}

async fn fetch_highest_imported_index(new: &AgentClient) -> Result<u64, CliError> {
    let value = new
        .send(&ApiRequest::get(NEW_CLUSTER_CONTEXT, lock_key_path()).with_param("raw", None))
        .await?
        .into_optional_body(NEW_CLUSTER_CONTEXT)?;
    Ok(value.and_then(|value| serde_json::from_slice(&value).ok()).unwrap_or(0))
}

async fn plan_writes_to_new_cluster(
    new: &AgentClient,
    source: &CatalogDump,
) -> Result<CopyPlan, CliError> {
    let target = CatalogDump::new(&get_json(new, CatalogDump::PATH).await?);
    // Fetch the gossip members after the catalog, so that a node whose agent has just joined the
    // new cluster is recognized as a member and not overwritten.
    Ok(plan_import_writes(source, &target, &get_json(new, "/v1/agent/members").await?))
}

async fn get_json(new: &AgentClient, path: &str) -> Result<Value, CliError> {
    decode_json(
        NEW_CLUSTER_CONTEXT,
        &new.send(&ApiRequest::get(NEW_CLUSTER_CONTEXT, path))
            .await?
            .into_body(NEW_CLUSTER_CONTEXT)?,
    )
}

async fn put_json(new: &AgentClient, path: &str, body: &Value) -> Result<(), CliError> {
    let request = ApiRequest::put(NEW_CLUSTER_CONTEXT, path, body.to_string().into_bytes());
    new.send(&request).await?.into_body(NEW_CLUSTER_CONTEXT).map(drop)
}

fn lock_key_path() -> String {
    format!("/v1/kv/{IMPORT_LOCK_KEY}")
}

const REGISTER_PATH: &str = "/v1/catalog/register";
const DEREGISTER_PATH: &str = "/v1/catalog/deregister";

/// Resource kinds that the token must be able to read in both clusters.
const REQUIRED_RESOURCES: [&str; 2] = ["node", "service"];

/// Wait time of the blocking query on the old cluster's catalog, and thus the longest time between
/// two syncs.
const BLOCKING_WAIT: &str = "5s";

/// Minimum time between two syncs, because a busy cluster changes constantly and each sync reads
/// its whole catalog.
const SYNC_INTERVAL_MIN: Duration = Duration::from_millis(200);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Timeout for releasing the lock on shutdown.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
