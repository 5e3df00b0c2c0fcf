//! Simulates KV clients that read and write keys through random servers and record the results.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_state::catalog::command::KvSet;
use lictor_state::catalog::{Command, Reply, View};
use lictor_state::cluster::{ProposeError, Proposer as _, ReadConsistency};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::sim::history::{ClientOperation, HistoryTimestamp, OperationResult};
use crate::sim::servers::{SimServer, SimServers};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KvRequestKind {
    /// Writes a key that other clients also write.
    Set,
    /// Writes a key that other clients also write, using check-and-set with the key's current
    /// version on the chosen server.
    Cas,
    /// Writes a new key that no other client writes.
    Put,
    /// Reads a key with `?consistent`.
    Consistent,
    /// Reads a key in the default consistency mode.
    Default,
    /// Reads a key with `?stale`.
    Stale,
}

/// All request kinds and their keywords in `.sim` scripts.
pub(super) const REQUEST_KINDS: [(&str, KvRequestKind); 6] = [
    ("set", KvRequestKind::Set),
    ("cas", KvRequestKind::Cas),
    ("put", KvRequestKind::Put),
    ("consistent", KvRequestKind::Consistent),
    ("default", KvRequestKind::Default),
    ("stale", KvRequestKind::Stale),
];

impl KvRequestKind {
    pub(super) fn is_write(self) -> bool {
        matches!(self, Self::Set | Self::Cas | Self::Put)
    }
}

impl FromStr for KvRequestKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = REQUEST_KINDS.iter().find(|(word, _)| *word == text);
        found.map(|(_, kind)| *kind).ok_or_else(|| format!("unknown request kind `{text}`"))
    }
}

impl fmt::Display for KvRequestKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = REQUEST_KINDS.iter().find(|(_, kind)| kind == self);
        out.write_str(found.map_or("", |(word, _)| word))
    }
}

/// Collects the operations of all clients. Clones share the same history.
#[derive(Clone)]
pub(super) struct HistoryRecorder {
    state: Arc<Mutex<RecorderState>>,
    started: Instant,
}

#[derive(Default)]
struct RecorderState {
    event_count: u64,
    value_count: u64,
    /// Number of keys allocated so far for `Put` requests, each of which writes a new key.
    unique_keys: u32,
    operations: Vec<ClientOperation>,
}

impl HistoryRecorder {
    pub(super) fn new() -> Self {
        Self { state: Arc::default(), started: Instant::now() }
    }

    pub(super) fn now(&self) -> HistoryTimestamp {
        let mut state = self.state.lock();
        state.event_count += 1;
        HistoryTimestamp { sequence: state.event_count, time: self.started.elapsed() }
    }

    pub(super) fn take_operations(&self) -> Vec<ClientOperation> {
        std::mem::take(&mut self.state.lock().operations)
    }

    /// Returns all keys that a client may have written.
    pub(super) fn keys(&self) -> Vec<u32> {
        let unique_keys = self.state.lock().unique_keys;
        (0..SHARED_KEYS).chain(SHARED_KEYS..SHARED_KEYS + unique_keys).collect()
    }
}

/// A simulated client that sends one request at a time.
pub(super) struct KvClient {
    pub(super) number: u8,
    pub(super) servers: SimServers,
    pub(super) recorder: HistoryRecorder,
    pub(super) kinds: Vec<KvRequestKind>,
    pub(super) rng: Rng,
}

impl KvClient {
    /// Sends random requests until `stop` is cancelled. A request in progress is completed first.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            sleep(Duration::from_millis(self.rng.u64(0..PAUSE_MS_MAX))).await;
            let running = self.servers.running_numbers();
            let (Some(number), Some(kind)) =
                (self.rng.choice(running), self.rng.choice(&self.kinds))
            else {
                continue;
            };
            let kind = *kind;
            let key = self.choose_key(kind);
            self.send_and_record_request(number, kind, key).await;
        }
    }

    fn choose_key(&mut self, kind: KvRequestKind) -> u32 {
        let mut state = self.recorder.state.lock();
        if kind == KvRequestKind::Put {
            state.unique_keys += 1;
            return SHARED_KEYS + state.unique_keys - 1;
        }
        if kind.is_write() || state.unique_keys == 0 || self.rng.bool() {
            return self.rng.u32(0..SHARED_KEYS);
        }
        // Read one of the newest keys, since recent writes are the most likely to be lost.
        SHARED_KEYS + state.unique_keys - 1 - self.rng.u32(0..state.unique_keys.min(10))
    }

    /// Sends a request to a server and records the result. Returns whether it succeeded.
    pub(super) async fn send_and_record_request(
        &mut self,
        number: u8,
        kind: KvRequestKind,
        key: u32,
    ) -> bool {
        let Some(server) = self.servers.server(number) else { return false };
        let value = {
            let mut state = self.recorder.state.lock();
            state.value_count += 1;
            state.value_count
        };
        let expected =
            (kind == KvRequestKind::Cas).then(|| version_and_value(&server.reader.load(), key).0);
        let started = self.recorder.now();
        let result = if kind.is_write() {
            let bytes = vec![b'x'; self.rng.usize(0..VALUE_BYTES_MAX)];
            let set =
                KvSet { key: key_name(key), value: bytes.into(), flags: value, cas: expected };
            write_key(&server, set).await
        } else {
            match read_key(&server, kind, key).await {
                Some(result) => result,
                None => return false,
            }
        };
        let ended = self.recorder.now();
        let operation = ClientOperation {
            client: self.number,
            server: number,
            server_started: server.control.started.saturating_duration_since(self.recorder.started),
            disk_had_failed: server.node.storage_error().is_some(),
            started,
            ended,
            kind,
            key,
            expected: expected.unwrap_or_default(),
            value,
            result,
        };
        self.recorder.state.lock().operations.push(operation);
        matches!(result, OperationResult::Written(_) | OperationResult::Read { .. })
    }
}

async fn write_key(server: &SimServer, set: KvSet) -> OperationResult {
    let proposed = server.node.propose(&Principal::Agent, Command::KvSet(set));
    match server.run_in_process(proposed).await {
        Some(Ok(Reply::Done(version))) => OperationResult::Written(version),
        Some(Ok(Reply::CasMismatch)) => OperationResult::CasMismatch,
        Some(Ok(reply)) => unreachable!("unexpected reply to a KV write: {reply:?}"),
        Some(Err(ProposeError::Unknown | ProposeError::Unconfirmed(_))) | None => {
            OperationResult::Unknown
        }
        Some(Err(_)) => OperationResult::NotApplied,
    }
}

/// Reads a key. Returns `None` if the server is killed or cannot serve the read.
async fn read_key(server: &SimServer, kind: KvRequestKind, key: u32) -> Option<OperationResult> {
    let consistency = match kind {
        KvRequestKind::Consistent => ReadConsistency::Linearizable,
        KvRequestKind::Default => ReadConsistency::Lease,
        _ => ReadConsistency::Stale,
    };
    let read = async {
        server.node.read_barrier(consistency).await.ok()?;
        let view = server.reader.load();
        let index = view.is_ready().then(|| view.revision())?;
        let (version, value) = version_and_value(&view, key);
        Some(OperationResult::Read { index, version, value })
    };
    server.run_in_process(read).await?
}

/// Returns a key's modify index and value (stored in its flags), or zeros if the key does not
/// exist.
fn version_and_value(view: &View, key: u32) -> (Revision, u64) {
    let pair = view.kv_pair(key_name(key).as_bytes());
    pair.map_or((Revision(0), 0), |pair| (pair.modify_revision, pair.flags))
}

fn key_name(number: u32) -> KvKey {
    KvKey::new(format!("k{number}")).unwrap()
}

/// The client ID under which the simulator sends its own verification requests at the end of a run.
pub(super) const CHECKER_CLIENT: u8 = 0;

/// Number of keys that all clients write to.
const SHARED_KEYS: u32 = 3;

/// Maximum pause between a client's requests.
const PAUSE_MS_MAX: u64 = 200;

const VALUE_BYTES_MAX: usize = 500;
