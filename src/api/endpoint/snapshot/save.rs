//! Streams a snapshot of the current view to the client while it is being encoded.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt as _, stream};
use lictor_base::model::limits::{SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_TIMEOUT};
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_state::acl::DefaultPolicy;
use lictor_state::catalog::View;
use lictor_state::catalog::archive::{self, ArchiveMeta, ArchivedServer};
use lictor_state::cluster::{ProposeError, ReadConsistency};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::Api;
use crate::endpoint::operator::raft_servers_to_json;
use crate::error::ApiError;
use crate::read::revocation::while_allowed;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::QueryMeta;
use crate::telemetry::record_elapsed_ms;

/// Responds with a snapshot of the whole state. The read is linearizable unless `?stale` is set.
/// `?recovery` adds the gossip keys, which `acl:write` could obtain anyway.
pub(crate) async fn save_snapshot(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_save_and_restore_snapshots().or_deny("acl:write", "")?;
    call.require_local_datacenter(&api.options)?;
    // A backup job would replace the earlier cluster's snapshots with empty ones.
    if let Some(warning) = api.services.backend.duplicate_cluster_warning() {
        return Err(ApiError::Refused(warning));
    }
    let has_recovery = call.params.is_enabled("recovery");
    let is_stale = call.params.has("stale");
    let consistency = if is_stale { ReadConsistency::Stale } else { ReadConsistency::Linearizable };
    api.services.proposer.read_barrier(consistency).await?;
    let saves = Arc::clone(&api.snapshot_limiter.saves);
    let permit = saves.acquire_owned().await.map_err(|_| ProposeError::Stopping)?;
    // Load the view only after acquiring the concurrency permit, so that a queued request does not
    // keep an old view in memory.
    let view = api.services.reader.load_full();
    if !view.is_ready() {
        return Err(ApiError::Propose(ProposeError::NoLeader));
    }
    let cluster = api.services.proposer.cluster_status();
    let now = api.services.backend.now();
    let recovery = api.services.backend.recovery_settings().filter(|_| has_recovery);
    let description = ArchiveMeta { recovery, ..describe_snapshot(&api, &view) };
    let index = QueryMeta {
        revision: view.revision().max(Revision(1)),
        has_leader: cluster.leader.is_some(),
        last_contact_ms: cluster.last_contact.as_millis(),
        consistency,
        cache: None,
    };
    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS_MAX);
    let writer = SnapshotBodyWriter { sender, handle: Handle::current() };
    let datacenter = api.options.datacenter.clone();
    let produce = move || {
        let started = tokio::time::Instant::now();
        let index = view.revision().0;
        let _permit = permit;
        let mut writer = BufWriter::with_capacity(SNAPSHOT_CHUNK_BYTES, writer);
        let written = archive::write(&view, &datacenter, description, now, &mut writer)
            .and_then(|()| writer.flush());
        // Take the `BufWriter` apart, because dropping it would try to flush its buffer again.
        let (mut writer, _buffered) = writer.into_parts();
        match written.and_then(|()| writer.send_frame(SnapshotFrame::End)) {
            Ok(()) => {
                record_elapsed_ms("consul.raft.snapshot.takeSnapshot", started);
                let duration = GoDuration(started.elapsed());
                tracing::info!(index, %duration, "snapshot created");
            }
            Err(error) => tracing::warn!(error = %error, "a snapshot was not sent completely"),
        }
    };
    drop(tokio::task::spawn_blocking(produce));
    let chunks = stream::unfold(Some(receiver), |receiver| async move {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Some(SnapshotFrame::Bytes(bytes)) => Some((Ok(bytes), Some(receiver))),
            Some(SnapshotFrame::End) => None,
            // End the body with an error, so that the client does not mistake a truncated snapshot
            // for a complete one.
            None => Some((Err(io::Error::from(io::ErrorKind::BrokenPipe)), None)),
        }
    });
    let chunks = while_allowed(&api, &call, |_, acl| acl.can_save_and_restore_snapshots(), chunks)
        .map(|chunk| chunk.map_err(io::Error::other)?.0);
    let content_type = [(header::CONTENT_TYPE, HeaderValue::from_static("application/x-gzip"))];
    Ok((index.index_and_leader_headers(&call), content_type, Body::from_stream(chunks))
        .into_response())
}

/// Returns the metadata of a snapshot of `view`.
pub(super) fn describe_snapshot(api: &Api, view: &View) -> ArchiveMeta {
    let cluster = api.services.proposer.cluster_status();
    let members = raft_servers_to_json(api, &cluster, view).into_iter().map(|server| {
        ArchivedServer { suffrage: u8::from(!server.voter), id: server.id, address: server.address }
    });
    let now = api.services.backend.now();
    ArchiveMeta {
        cluster: api.services.backend.recovery_settings().map(|it| it.cluster_id),
        denies_by_default: api.services.tokens.default_policy() == DefaultPolicy::Deny,
        ..ArchiveMeta::new(view.revision().0, cluster.term, now.0, members.collect())
    }
}

/// A message from the encoding thread to the response body.
enum SnapshotFrame {
    Bytes(Bytes),
    /// Marks the snapshot as complete.
    End,
}

/// A `Write` adapter through which a blocking thread sends the response body.
struct SnapshotBodyWriter {
    sender: mpsc::Sender<SnapshotFrame>,
    /// The runtime whose timer drives the send timeout.
    handle: Handle,
}

impl SnapshotBodyWriter {
    fn send_frame(&mut self, frame: SnapshotFrame) -> io::Result<()> {
        let sent = self.handle.block_on(self.sender.send_timeout(frame, SNAPSHOT_CHUNK_TIMEOUT));
        match sent {
            Ok(()) => Ok(()),
            Err(mpsc::error::SendTimeoutError::Closed(_)) => Err(io::ErrorKind::BrokenPipe.into()),
            Err(mpsc::error::SendTimeoutError::Timeout(_)) => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

impl Write for SnapshotBodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.send_frame(SnapshotFrame::Bytes(Bytes::copy_from_slice(bytes)))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Maximum number of encoded chunks waiting to be sent.
const BUFFERED_CHUNKS_MAX: usize = 4;
