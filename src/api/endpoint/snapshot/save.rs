//! View → a snapshot, sent while it is made.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use lictor_base::model::limits::{SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_TIMEOUT};
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::archive::{self, ArchiveMeta, ArchivedServer};
use lictor_state::cluster::{ProposeError, ReadConsistency};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::Api;
use crate::answer::Index;
use crate::endpoint::operator::servers;
use crate::fault::Fault;
use crate::meter::time_since;
use crate::request::call::Call;
use crate::request::guard::Permission as _;

/// The state as a file: confirmed by a majority, unless `stale`.
pub(crate) async fn save(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_snapshot().or_lack("acl:write", "")?;
    call.check_datacenter(&api.options)?;
    let is_stale = call.params.has("stale");
    let consistency = if is_stale { ReadConsistency::Stale } else { ReadConsistency::Linearizable };
    api.services.propose.read_barrier(consistency).await?;
    let saves = Arc::clone(&api.gate.saves);
    let permit = saves.acquire_owned().await.map_err(|_| ProposeError::Stopping)?;
    // After the wait for a place: it holds what it shows for no longer than it is sent.
    let view = api.services.reader.load_full();
    if !view.is_ready() {
        return Err(Fault::Propose(ProposeError::NoLeader));
    }
    let cluster = api.services.propose.cluster_status();
    let now = api.services.program.now();
    let members = servers(&api, &cluster, &view).into_iter().map(|server| ArchivedServer {
        suffrage: u8::from(!server.voter),
        id: server.id,
        address: server.address,
    });
    let description = ArchiveMeta::new(view.revision().0, cluster.term, now.0, members.collect());
    let index = Index {
        revision: view.revision().max(Revision(1)),
        has_leader: cluster.leader.is_some(),
        last_contact_ms: cluster.last_contact.as_millis(),
        consistency,
        cache: None,
    };
    let (sender, receiver) = mpsc::channel(PIECES_HELD_MAX);
    let pipe = Pipe { sender, handle: Handle::current() };
    let make = move || {
        let (begun, index) = (tokio::time::Instant::now(), view.revision().0);
        let _permit = permit;
        let mut pipe = BufWriter::with_capacity(SNAPSHOT_CHUNK_BYTES, pipe);
        let made = archive::write(&view, &api.options.datacenter, description, now, &mut pipe)
            .and_then(|()| pipe.flush());
        // Dropping the writer would write what it holds once more.
        let (mut pipe, _held) = pipe.into_parts();
        match made.and_then(|()| pipe.send(SentPart::End)) {
            Ok(()) => {
                time_since("consul.raft.snapshot.takeSnapshot", begun);
                let duration = GoDuration(begun.elapsed());
                tracing::info!(index, %duration, "snapshot created");
            }
            Err(fault) => tracing::warn!(error = %fault, "a snapshot was not sent to its end"),
        }
    };
    drop(tokio::task::spawn_blocking(make));
    let pieces = stream::unfold(Some(receiver), |receiver| async move {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Some(SentPart::Bytes(bytes)) => Some((Ok(bytes), Some(receiver))),
            Some(SentPart::End) => None,
            // The body ends as broken: its reader must not take it for whole.
            None => Some((Err(io::Error::from(io::ErrorKind::BrokenPipe)), None)),
        }
    });
    let kind = [(header::CONTENT_TYPE, HeaderValue::from_static("application/x-gzip"))];
    Ok((index.headers(&call), kind, Body::from_stream(pieces)).into_response())
}

/// What goes to a client.
enum SentPart {
    /// So much of it.
    Bytes(Bytes),
    /// That it is whole.
    End,
}

/// The way to a client, for a thread that may block.
struct Pipe {
    sender: mpsc::Sender<SentPart>,
    /// Where the time is kept.
    handle: Handle,
}

impl Pipe {
    fn send(&mut self, piece: SentPart) -> io::Result<()> {
        let sent = self.handle.block_on(self.sender.send_timeout(piece, SNAPSHOT_CHUNK_TIMEOUT));
        match sent {
            Ok(()) => Ok(()),
            Err(mpsc::error::SendTimeoutError::Closed(_)) => Err(io::ErrorKind::BrokenPipe.into()),
            Err(mpsc::error::SendTimeoutError::Timeout(_)) => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.send(SentPart::Bytes(Bytes::copy_from_slice(bytes)))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Pieces that are made and not sent.
const PIECES_HELD_MAX: usize = 4;
