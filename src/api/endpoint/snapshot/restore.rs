//! A snapshot → the whole state: looked at while it arrives, then set aside in the catalog part by part, then put
//! in place by one Command.

use std::io::{self, Read as _};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use lictor_base::model::limits::{
    RESTORE_CHUNK_BYTES, SNAPSHOT_BODY_TIMEOUT, SNAPSHOT_CHUNK_TIMEOUT, SNAPSHOT_STATE_BYTES_MAX,
};
use lictor_base::model::time::parse_duration;
use lictor_config::RULE_PARSER;
use lictor_state::catalog::archive::{
    self, Archive, ArchiveError, ArchiveProvenance, SkippedRecords,
};
use lictor_state::catalog::backup::BackupEncoder;
use lictor_state::catalog::chunk_reader::ChunkReader;
use lictor_state::catalog::command::{AbortRestore, CommitRestore, StageRestorePart};
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::ProposeError;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::Api;
use crate::answer::empty;
use crate::endpoint::snapshot::mistakes::vet;
use crate::fault::Fault;
use crate::meter::time_since;
use crate::request::call::Call;
use crate::request::guard::Permission as _;

/// Puts a snapshot in the place of everything. Nothing is touched before all of it was found good.
pub(crate) async fn restore(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    call.acl.can_snapshot().or_lack("acl:write", "")?;
    call.check_datacenter(&api.options)?;
    if call.params.has("stale") {
        return Err(Fault::Refused("stale not allowed for restore".to_owned()));
    }
    let grace = call.params.stated("grace").map(parse_duration).transpose();
    let grace = grace.map_err(|fault| Fault::Invalid(format!("Invalid grace: {fault}")))?;
    let busy = || Fault::Refused("another snapshot is being restored; try again".to_owned());
    let _permit = api.gate.restores.try_acquire().map_err(|_| busy())?;
    let (sender, receiver) = mpsc::channel(PIECES_HELD_MAX);
    let (ours, is_forced) = (api.clone(), call.params.has("force"));
    let look = tokio::task::spawn_blocking(move || look(&ours, receiver, is_forced));
    let fed = feed(&api, body, sender).await;
    let looked = look.await.map_err(|fault| Fault::Bug(fault.to_string()))?;
    // What ails the body is the reason for what ails the file.
    fed?;
    let ReadSnapshot { index, provenance, parts } = looked?;
    let id = uuid::Uuid::new_v4().to_string();
    tracing::info!(index, parts = parts.len(), "restoring a snapshot");
    let begun = Instant::now();
    let restored = replace(&api, &call, &id, parts, grace).await;
    if restored.is_err() {
        // Otherwise the leader clears away what is left, after a while.
        let command = Command::DropStaged(AbortRestore { restore: id });
        let _ = api.services.propose.propose(&call.principal, command).await;
    }
    restored?;
    time_since("consul.raft.restoreUserSnapshot", begun);
    tracing::info!(index, from = %call.client, "restored user snapshot");
    let mut lines: Vec<String> =
        provenance.skipped.iter().map(|left| format!("Left out: {left}\n")).collect();
    lines.extend(global_tokens_note(&api));
    for SkippedRecords { kind, count, reason, .. } in &provenance.skipped {
        tracing::info!(kind, count, reason, "records of the snapshot were left out");
    }
    Ok(if lines.is_empty() { empty() } else { lines.concat().into_response() })
}

/// Announces that a secondary datacenter is about to drop the global tokens that it has restored.
fn global_tokens_note(api: &Api) -> Option<String> {
    let primary = api.options.primary_datacenter.as_ref()?.as_str();
    let view = api.services.reader.load();
    view.acl_tokens().iter().any(|token| view.is_restored_global_token(token)).then(|| {
        format!("Left out: global tokens other than `initial_management`, as soon as {primary} is reachable: it owns them\n")
    })
}

/// A snapshot that was found good.
struct ReadSnapshot {
    index: u64,
    provenance: ArchiveProvenance,
    /// Its catalog as a backup, in parts as large as one Command carries.
    parts: Vec<Bytes>,
}

/// Reads a snapshot from pieces. Its catalog is dropped here, before the servers make theirs of the parts.
fn look(
    api: &Api,
    mut receiver: mpsc::Receiver<io::Result<Bytes>>,
    is_forced: bool,
) -> Result<ReadSnapshot, Fault> {
    let refused = |fault: ArchiveError| Fault::Refused(fault.to_string());
    let pieces = ChunkReader::new(std::iter::from_fn(|| receiver.blocking_recv()));
    let archive = archive::read(pieces, RULE_PARSER).map_err(refused)?;
    if archive.provenance.is_from_consul && !is_forced {
        vet(&archive, &api.options.datacenter, &api.services.reader.load())?;
    }
    let Archive { meta: description, catalog, provenance } = archive;
    let (mut backup, mut parts) = (BackupEncoder::new(&catalog), Vec::new());
    loop {
        let mut part = Vec::with_capacity(RESTORE_CHUNK_BYTES);
        let read = backup.by_ref().take(RESTORE_CHUNK_BYTES as u64).read_to_end(&mut part);
        if read.map_err(ArchiveError::Io).map_err(refused)? == 0 {
            return Ok(ReadSnapshot { index: description.index, provenance, parts });
        }
        parts.push(part.into());
    }
}

/// Hands a body over piece by piece, until nobody wants more of it.
async fn feed(api: &Api, body: Body, sender: mpsc::Sender<io::Result<Bytes>>) -> Result<(), Fault> {
    let mut stream = body.into_data_stream();
    let deadline = Instant::now() + SNAPSHOT_BODY_TIMEOUT;
    let mut count: u64 = 0;
    let fault = loop {
        let patience = deadline.min(Instant::now() + SNAPSHOT_CHUNK_TIMEOUT);
        let piece = tokio::select! {
            // A stop does not wait for a slow client.
            biased;
            () = api.services.stop.cancelled() => break Fault::Propose(ProposeError::Stopping),
            piece = tokio::time::timeout_at(patience, stream.next()) => piece,
        };
        let Ok(piece) = piece else {
            break Fault::TooSlow("Request body did not arrive in time".to_owned());
        };
        let Some(piece) = piece else { return Ok(()) };
        let Ok(piece) = piece else { break Fault::Decode("unexpected EOF".to_owned()) };
        count = count.saturating_add(u64::try_from(piece.len()).unwrap_or(u64::MAX));
        if SNAPSHOT_STATE_BYTES_MAX < count {
            let text =
                format!("Request body too large, max size: {SNAPSHOT_STATE_BYTES_MAX} bytes");
            break Fault::TooLarge(text);
        }
        if sender.send(Ok(piece)).await.is_err() {
            // It was refused already.
            return Ok(());
        }
    };
    let _ = sender.send(Err(io::ErrorKind::ConnectionAborted.into())).await;
    Err(fault)
}

/// Has the parts set aside everywhere, then put in place. One after the other: each follows on the one before.
async fn replace(
    api: &Api,
    call: &Call,
    id: &str,
    parts: Vec<Bytes>,
    grace: Option<Duration>,
) -> Result<(), Fault> {
    let restore = || id.to_owned();
    let count = u32::try_from(parts.len()).unwrap_or(u32::MAX);
    for (number, bytes) in (0..).zip(parts) {
        done(api, call, Command::StagePart(StageRestorePart { restore: restore(), number, bytes }))
            .await?;
    }
    done(api, call, Command::Restore(CommitRestore { restore: restore(), parts: count, grace }))
        .await
}

async fn done(api: &Api, call: &Call, command: Command) -> Result<(), Fault> {
    match api.services.propose.propose(&call.principal, command).await? {
        Reply::Done(_) => Ok(()),
        Reply::Rejected(reject) => Err(Fault::Reject(reject)),
        other @ (Reply::CasMismatch
        | Reply::LockFailed(_)
        | Reply::Transacted(_)
        | Reply::Aborted(_)
        | Reply::Updated(_)) => Err(Fault::Bug(format!("a restore came to {other:?}"))),
    }
}

/// Pieces that arrived and are not looked at.
const PIECES_HELD_MAX: usize = 4;
