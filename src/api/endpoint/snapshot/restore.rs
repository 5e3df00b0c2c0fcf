//! Restores the whole replicated state from a snapshot.
//!
//! The snapshot is validated while it is uploaded. It is then replicated through Raft in chunks,
//! which take effect only when a final command commits the restore. Just before that command, the
//! leader saves the state that it replaces.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use lictor_base::model::failover::describe_lost_failovers;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{
    SNAPSHOT_BODY_TIMEOUT, SNAPSHOT_CHUNK_TIMEOUT, SNAPSHOT_STATE_BYTES_MAX,
};
use lictor_base::model::name::NodeName;
use lictor_base::model::report::audit::AuditCaller;
use lictor_base::model::time::parse_duration;
use lictor_base::model::uuid_text::UuidText;
use lictor_base::util::terminal::quote_for_shell;
use lictor_config::RULE_PARSER;
use lictor_state::acl::stored::{AclToken, SecretHash};
use lictor_state::audit::describe_token;
use lictor_state::catalog::archive::{
    self, Archive, ArchiveError, ArchiveMeta, ArchiveProvenance, SkippedRecords,
};
use lictor_state::catalog::chunk_reader::ChunkReader;
use lictor_state::catalog::command::{AbortRestore, RestoreSettings};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::revocation::TokenRestoreOptions;
use lictor_state::catalog::{Catalog, Command, CommandLevel, Reply, View};
use lictor_state::cluster::{ProposeError, ReadConsistency};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::endpoint::snapshot::safeguards::{
    identify_foreign_source, validate_consul_restore, validate_foreign_restore,
};
use crate::endpoint::snapshot::save::describe_snapshot;
use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::empty_ok_response;
use crate::telemetry::record_elapsed_ms;
use crate::{Api, UndoFile};

/// Replaces the whole state with the uploaded snapshot. Nothing is changed until the entire
/// snapshot has been validated.
pub(crate) async fn restore_snapshot(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    call.acl.can_save_and_restore_snapshots().or_deny("acl:write", "")?;
    call.require_local_datacenter(&api.options)?;
    if call.params.has("stale") {
        return Err(ApiError::refused("stale not allowed for restore"));
    }
    let grace = call.params.non_empty_value("grace").map(parse_duration).transpose();
    let grace = grace.map_err(|error| ApiError::Invalid(format!("Invalid grace: {error}")))?;
    let busy = || ApiError::refused("another snapshot is being restored; try again");
    let _permit = api.snapshot_limiter.restores.try_acquire().map_err(|_| busy())?;
    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS_MAX);
    let id = uuid::Uuid::new_v4().to_string();
    let revives_tokens = call.params.is_enabled("revive-tokens");
    let secret = api.services.tokens.token_secret_for_principal(&call.principal);
    let options = RestoreOptions {
        id: id.clone(),
        grace,
        is_forced: call.params.is_enabled("force"),
        revives_tokens,
        caller: secret.map(|it| SecretHash::from_secret(it.as_str())),
    };
    // The live catalog decides which tokens the restore omits, so it must have every deletion.
    api.services.proposer.read_barrier(ReadConsistency::Lease).await?;
    let task_api = api.clone();
    let decoder =
        tokio::task::spawn_blocking(move || decode_snapshot(&task_api, receiver, &options));
    let pumped = send_body_to_decoder(&api, body, sender).await;
    let decoded = decoder.await.map_err(|error| ApiError::Internal(error.to_string()))?;
    // A failed upload also makes decoding fail, so report the upload error, which is the cause,
    // first.
    pumped?;
    let ValidatedSnapshot { index, provenance, commands, query_warnings, deleted_tokens } =
        decoded?;
    tracing::info!(index, parts = commands.len() - 1, "restoring a snapshot");
    let started = Instant::now();
    let node = call.origin_agent_node(&api.options);
    let was_alive = is_alive(&api.services.reader.load(), node);
    let restored = propose_in_order(&api, &call, commands).await;
    if restored.is_err() {
        // Discard the snapshot chunks that were already replicated. If this fails too, the leader
        // discards them after a timeout.
        let command = Command::DropStaged(AbortRestore { restore: id });
        let _ = api.submit_without_rate_limit(&call, command).await;
    }
    let undo_file = restored?;
    record_elapsed_ms("consul.raft.restoreUserSnapshot", started);
    tracing::info!(index, from = %call.client(), "restored user snapshot");
    if was_alive {
        // The snapshot may lack the caller's node, which a session requires. The leader registers it again.
        let topic = Topic::Node(node.clone());
        let registered = api.services.reader.wait_until(topic, |view| is_alive(view, node));
        let _ = tokio::time::timeout(NODE_REGISTRATION_TIMEOUT, registered).await;
    }
    let mut lines: Vec<String> =
        provenance.skipped.iter().map(|skipped| format!("Left out: {skipped}\n")).collect();
    lines.extend(describe_deleted_tokens(
        &api.services.reader.load(),
        &deleted_tokens,
        revives_tokens,
    ));
    lines.extend(restored_global_tokens_warning(&api));
    let failovers = api.services.reader.load().failover_records();
    lines.extend(describe_lost_failovers(failovers.keys()).map(|line| line + "\n"));
    if !query_warnings.is_empty() {
        let count = query_warnings.len();
        tracing::warn!(
            count,
            "restored prepared queries that cannot run; `lictor snapshot inspect` names them"
        );
    }
    lines.extend(query_warnings.into_iter().map(|line| line + "\n"));
    lines.extend(undo_file.map(|file| describe_undo(&api, &file)));
    for SkippedRecords { kind, count, reason, .. } in &provenance.skipped {
        tracing::info!(kind, count, reason, "skipped records of the snapshot");
    }
    Ok(if lines.is_empty() { empty_ok_response() } else { lines.concat().into_response() })
}

fn describe_undo(api: &Api, UndoFile { server, path }: &UndoFile) -> String {
    // Until all servers record why a token was removed, those that this restore has removed would
    // count as deleted.
    let needs_revival = api.services.tokens.is_acl_enabled()
        && !api.services.reader.load().table_revisions().records_revocations;
    format!(
        "To undo this restore, run this command on the server {:?}, as root or as the agent's user:\n  \
         lictor snapshot restore {}{}\n",
        server.as_str(),
        if needs_revival { "-revive-tokens " } else { "" },
        quote_for_shell(path)
    )
}

fn is_alive(view: &View, node: &NodeName) -> bool {
    let check = view.node(node.folded()).and_then(|entry| entry.serf_health());
    check.is_some_and(|it| it.status == HealthStatus::Passing)
}

/// After a restore in a secondary datacenter, returns a warning if the snapshot contained global
/// ACL tokens. Only the primary datacenter stores those, so the restored copies are deleted as soon
/// as it is reachable.
fn restored_global_tokens_warning(api: &Api) -> Option<String> {
    let primary = api.options.primary_datacenter.as_ref()?.as_str();
    let view = api.services.reader.load();
    view.acl_tokens().iter().any(|token| view.is_restored_global_token(token)).then(|| {
        format!("Left out: global tokens other than `initial_management`. They belong to {primary}, and are deleted here once it is reachable\n")
    })
}

/// Lists the tokens of the snapshot that had been deleted in this cluster.
fn describe_deleted_tokens(
    view: &View,
    tokens: &[Arc<AclToken>],
    are_revived: bool,
) -> Option<String> {
    if tokens.is_empty() {
        return None;
    }
    let heading = if are_revived {
        "Revived: the following tokens, which had been deleted in this cluster"
    } else {
        "Left out: the following tokens, which were deleted in this cluster. To bring them back, \
         repeat the restore with `-revive-tokens` (`?revive-tokens`)"
    };
    let mut lines = vec![heading.to_owned()];
    for token in tokens.iter().take(DELETED_TOKENS_LISTED_MAX) {
        let AuditCaller { name, accessor } = describe_token(view, token);
        let accessor = accessor.as_ref().map_or("<hidden>", UuidText::as_str);
        lines.push(format!("  {accessor} {name:?}"));
    }
    if tokens.len() > DELETED_TOKENS_LISTED_MAX {
        lines.push(format!("  and {} more", tokens.len() - DELETED_TOKENS_LISTED_MAX));
    }
    Some(lines.join("\n") + "\n")
}

struct RestoreOptions {
    id: String,
    grace: Option<Duration>,
    is_forced: bool,
    revives_tokens: bool,
    caller: Option<SecretHash>,
}

struct ValidatedSnapshot {
    index: u64,
    provenance: ArchiveProvenance,
    /// The chunks of the serialized catalog, then the command that commits them.
    commands: Vec<Command>,
    query_warnings: Vec<String>,
    /// The tokens of the snapshot that were deleted in this cluster, oldest first.
    deleted_tokens: Vec<Arc<AclToken>>,
}

/// Decodes and validates an uploaded snapshot, and serializes its catalog into chunks for Raft. The
/// decoded catalog is freed on return, before each server rebuilds it from those chunks.
fn decode_snapshot(
    api: &Api,
    mut receiver: mpsc::Receiver<io::Result<Bytes>>,
    options: &RestoreOptions,
) -> Result<ValidatedSnapshot, ApiError> {
    let refused = |error: ArchiveError| ApiError::Refused(error.to_string());
    let reader = ChunkReader::new(std::iter::from_fn(|| receiver.blocking_recv()));
    let archive = archive::read(reader, RULE_PARSER).map_err(refused)?;
    let source = identify_foreign_source(api, &archive.meta);
    if !options.is_forced {
        let live = api.services.reader.load_full();
        if archive.provenance.is_from_consul {
            validate_consul_restore(&archive, &api.options.datacenter, &live)?;
        }
        if let Some(source) = source {
            validate_foreign_restore(&archive, source, options.caller, &live)?;
        }
    }
    let Archive { meta: description, mut catalog, mut provenance } = archive;
    // The leader would otherwise ignore every live agent, since none of them is a machine.
    if catalog.pki().has_machines() && !api.options.is_enrolled {
        provenance.skipped.push(SkippedRecords {
            kind: "machines, with their tokens and CA".to_owned(),
            count: catalog.pki().machines().count(),
            reason: "this cluster does not use join tokens",
            names: Vec::new(),
        });
        catalog.clear_pki();
    }
    for node in catalog.omit_removed_machines(&api.services.reader.load_full()) {
        let reason = "their machines were removed from this cluster";
        provenance.count_skipped_record("nodes", reason, Some(node.to_string()));
    }
    if source.is_some() {
        catalog.forget_failover_times();
    }
    let deleted_tokens = prepare_tokens(api, &mut catalog, &description, options);
    let RestoreOptions { grace, revives_tokens, .. } = *options;
    let can_record_source = api.services.proposer.command_level() >= CommandLevel::SAFEGUARDS;
    let source = source.filter(|_| can_record_source);
    let commands =
        catalog.plan_restore(&options.id, RestoreSettings { grace, revives_tokens, source });
    Ok(ValidatedSnapshot {
        index: description.index,
        provenance,
        commands: commands.map_err(ArchiveError::Io).map_err(refused)?,
        query_warnings: catalog.describe_unusable_queries(),
        deleted_tokens,
    })
}

/// Adds the caller's token to the snapshot's catalog, and removes the tokens that were deleted in
/// this cluster unless they are to be revived. Returns those with the oldest first, because
/// short-lived tokens matter least.
fn prepare_tokens(
    api: &Api,
    catalog: &mut Catalog,
    meta: &ArchiveMeta,
    options: &RestoreOptions,
) -> Vec<Arc<AclToken>> {
    let cluster_id = api.services.backend.recovery_settings().map(|it| it.cluster_id);
    let options = TokenRestoreOptions {
        caller: options.caller,
        is_own_backup: cluster_id.is_some() && meta.cluster_id() == cluster_id,
        revives_tokens: options.revives_tokens,
    };
    let live = api.services.reader.load_full();
    let mut deleted =
        catalog.prepare_tokens_for_restore(&live, options, &|| uuid::Uuid::new_v4().into());
    if api.services.proposer.command_level() < CommandLevel::REVOCATIONS {
        catalog.clear_revocation_records();
    }
    deleted.sort_by_key(|token| token.create_revision);
    deleted
}

/// Sends the request body to the decoder in chunks, until the body ends or the decoder stops
/// reading.
async fn send_body_to_decoder(
    api: &Api,
    body: Body,
    sender: mpsc::Sender<io::Result<Bytes>>,
) -> Result<(), ApiError> {
    let mut stream = body.into_data_stream();
    let deadline = Instant::now() + SNAPSHOT_BODY_TIMEOUT;
    let mut count: u64 = 0;
    let error = loop {
        let chunk_deadline = deadline.min(Instant::now() + SNAPSHOT_CHUNK_TIMEOUT);
        let chunk = tokio::select! {
            // Poll the shutdown signal first, so that a slow upload cannot delay shutdown.
            biased;
            () = api.services.stop.cancelled() => break ApiError::Propose(ProposeError::Stopping),
            chunk = tokio::time::timeout_at(chunk_deadline, stream.next()) => chunk,
        };
        let Ok(chunk) = chunk else {
            break ApiError::BodyTimeout("Request body did not arrive in time".to_owned());
        };
        let Some(chunk) = chunk else { return Ok(()) };
        let Ok(chunk) = chunk else { break ApiError::Decode("unexpected EOF".to_owned()) };
        count = count.saturating_add(u64::try_from(chunk.len()).unwrap_or(u64::MAX));
        if SNAPSHOT_STATE_BYTES_MAX < count {
            let message =
                format!("Request body too large, max size: {SNAPSHOT_STATE_BYTES_MAX} bytes");
            break ApiError::TooLarge(message);
        }
        if sender.send(Ok(chunk)).await.is_err() {
            // The decoder stopped reading because it rejected the snapshot. The caller reports the
            // decoder's error.
            return Ok(());
        }
    };
    let _ = sender.send(Err(io::ErrorKind::ConnectionAborted.into())).await;
    Err(error)
}

/// Returns the file with the replaced state, unless the caller has declined it or the leader has no
/// data directory.
async fn propose_in_order(
    api: &Api,
    call: &ApiCall,
    commands: Vec<Command>,
) -> Result<Option<UndoFile>, ApiError> {
    let mut undo_file = None;
    for command in commands {
        // Save as late as possible, because the file lacks the writes that follow.
        if matches!(command, Command::Restore(_)) && !call.params.is_enabled("no-undo") {
            let meta = describe_snapshot(api, &api.services.reader.load());
            undo_file = api.services.backend.save_undo_file(meta).await.map_err(|reason| {
                ApiError::Refused(format!(
                    "the leader cannot save the state that this restore would replace: {reason}. \
                     Nothing was changed; `-no-undo` (`?no-undo`) restores without that file"
                ))
            })?;
        }
        propose_restore_command(api, call, command).await?;
    }
    Ok(undo_file)
}

async fn propose_restore_command(
    api: &Api,
    call: &ApiCall,
    command: Command,
) -> Result<(), ApiError> {
    match api.submit_without_rate_limit(call, command).await? {
        Reply::Done(_) => Ok(()),
        Reply::Rejected(reject) => Err(ApiError::Rejected(reject)),
        other @ (Reply::CasMismatch
        | Reply::LockFailed(_)
        | Reply::Transacted(_)
        | Reply::Aborted(_)
        | Reply::Updated(_)) => {
            Err(ApiError::Internal(format!("unexpected reply to a restore: {other:?}")))
        }
    }
}

/// Maximum number of received chunks waiting for the decoder.
const BUFFERED_CHUNKS_MAX: usize = 4;

/// The node stays unregistered if the snapshot has reserved its name for another machine.
const NODE_REGISTRATION_TIMEOUT: Duration = Duration::from_secs(3);

const DELETED_TOKENS_LISTED_MAX: usize = 100;
