//! Records which clients look up which services, in memory and within fixed limits.
//!
//! ```text
//! DNS thread ─ LookupRecorder ─► queue ─► ConsumerLog ◄─ HTTP reads, client agents' reports
//! ```
//! Names that the agent knows and other names have separate queues and tables, so that a flood of
//! random names displaces no real consumer.

mod table;

use std::hash::BuildHasher as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::task::Poll;
use std::time::Duration;

use foldhash::quality::FixedState;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::table::ConsumerTable;
use crate::model::limits::{CONSUMER_RECORDS_MAX, UNKNOWN_NAME_RECORDS_MAX};
use crate::model::name::{NodeName, ServiceName};
use crate::model::time::Now;

/// The subject of a lookup. Cloning it does not allocate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LookupName {
    pub name: ServiceName,
    /// Whether `name` is that of a prepared query, which a server maps to its service.
    pub is_query: bool,
    /// A case-folded tag for which DNS found no instance. Such a lookup is also recorded without the
    /// tag. The pointer is thin, because each cached answer contains this type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_tag: Option<Arc<String>>,
}

impl LookupName {
    #[must_use]
    pub fn new(name: ServiceName, is_query: bool) -> Self {
        Self { name, is_query, missing_tag: None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Consumer {
    pub origin: ConsumerOrigin,
    pub via: LookupProtocol,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConsumerOrigin {
    /// A client of this node's agent.
    Node(NodeName),
    /// A remote client of a server.
    Address(IpAddr),
}

impl ConsumerOrigin {
    /// Identifies a direct client of the server `own_node`.
    #[must_use]
    pub fn at_server(client: IpAddr, own_node: &NodeName) -> Self {
        match client.to_canonical() {
            IpAddr::V4(Ipv4Addr::LOCALHOST) | IpAddr::V6(Ipv6Addr::LOCALHOST) => {
                Self::Node(own_node.clone())
            }
            address => Self::Address(address),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum LookupProtocol {
    Dns,
    Http,
}

/// A consumer's latest lookup of a name. Agents exchange ages, because their clocks may differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerRecord {
    pub name: LookupName,
    pub consumer: Consumer,
    /// `None` while a blocking query is waiting.
    pub age: Option<Duration>,
}

/// The records of one or more servers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ConsumerRecords {
    pub records: Vec<ConsumerRecord>,
    /// The time for which all of these servers have been recording.
    pub observed: Duration,
    /// Whether a limit has caused the loss of records.
    pub is_truncated: bool,
}

/// The response of `/v1/catalog/consumers`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ConsumerReport {
    pub consumers: Vec<ReportedConsumer>,
    pub observed_seconds: u64,
    /// Sentences about what the list may lack.
    pub notes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReportedConsumer {
    pub service: String,
    pub node: Option<String>,
    pub address: Option<String>,
    pub via: LookupProtocol,
    pub seconds_ago: u64,
    pub watching: bool,
}

/// The lookups that one agent has seen.
pub struct ConsumerLog {
    known: Partition,
    unknown: Partition,
    /// Whether a lookup was queued since the last `wait_for_lookup`.
    has_queued: AtomicBool,
    waker: AtomicWaker,
}

type QueuedLookup = (LookupName, IpAddr, LookupProtocol);

struct Partition {
    sender: SyncSender<QueuedLookup>,
    /// Only polled. A blocked receiver would make senders take a lock.
    queue: Mutex<Receiver<QueuedLookup>>,
    table: Mutex<ConsumerTable>,
    is_truncated: AtomicBool,
}

impl Partition {
    fn new(queued_max: usize, records_max: usize) -> Self {
        let (sender, queue) = sync_channel(queued_max);
        let table = ConsumerTable::new(records_max);
        Self { sender, queue: queue.into(), table: table.into(), is_truncated: false.into() }
    }

    fn mark_truncated(&self) {
        // Reading first keeps the cache line shared between the DNS threads.
        if !self.is_truncated.load(Ordering::Relaxed) {
            self.is_truncated.store(true, Ordering::Relaxed);
        }
    }
}

impl Default for ConsumerLog {
    fn default() -> Self {
        Self {
            known: Partition::new(KNOWN_QUEUED_MAX, CONSUMER_RECORDS_MAX),
            unknown: Partition::new(UNKNOWN_QUEUED_MAX, UNKNOWN_NAME_RECORDS_MAX),
            has_queued: false.into(),
            waker: AtomicWaker::new(),
        }
    }
}

impl ConsumerLog {
    fn partition(&self, is_known: bool) -> &Partition {
        if is_known { &self.known } else { &self.unknown }
    }

    /// Records a lookup at `time`. `watches` is 1 when a blocking query begins, and -1 when it ends.
    pub fn record(
        &self,
        (name, is_known): (&LookupName, bool),
        consumer: &Consumer,
        time: Now,
        watches: i32,
    ) {
        let partition = self.partition(is_known);
        if partition.table.lock().record(name, consumer, time, watches) {
            partition.mark_truncated();
        }
    }

    /// Waits until a lookup has been queued. Only one task may wait.
    pub fn wait_for_lookup(&self) -> impl Future<Output = ()> {
        std::future::poll_fn(|context| {
            self.waker.register(context.waker());
            if self.has_queued.swap(false, Ordering::AcqRel) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
    }

    /// Takes the lookups that are waiting to be recorded, each with its client.
    pub fn take_queued(&self) -> Vec<QueuedLookup> {
        let mut lookups: Vec<_> =
            self.known.queue.lock().try_iter().take(KNOWN_QUEUED_MAX).collect();
        lookups.extend(self.unknown.queue.lock().try_iter().take(UNKNOWN_QUEUED_MAX));
        lookups
    }

    pub fn list(&self, is_selected: impl Fn(&LookupName) -> bool, now: Now) -> Vec<ConsumerRecord> {
        [&self.known, &self.unknown].map(|it| it.table.lock().list(&is_selected, now)).concat()
    }

    pub fn clear(&self) {
        self.known.table.lock().clear();
        self.unknown.table.lock().clear();
    }

    pub fn is_truncated(&self, is_known: bool) -> bool {
        self.partition(is_known).is_truncated.load(Ordering::Relaxed)
    }
}

/// Passes the lookups of one DNS thread, or the hits of the response cache, to the log, without
/// allocating or locking. It skips a lookup that it has already passed in the current period.
pub struct LookupRecorder {
    log: Arc<ConsumerLog>,
    via: LookupProtocol,
    /// A set-associative cache of fingerprints, the latest of each set first.
    recent: Vec<[u16; 4]>,
    /// The last millisecond in which the queue of unknown names was full.
    flooded_at: Option<Now>,
}

impl LookupRecorder {
    #[must_use]
    pub fn new(log: Arc<ConsumerLog>, via: LookupProtocol) -> Self {
        Self { log, via, recent: vec![[0; 4]; RECENT_SETS], flooded_at: None }
    }

    /// Returns whether an unknown name would be dropped, so that the caller need not parse it.
    #[must_use]
    pub fn is_flooded(&self, now: Now) -> bool {
        self.flooded_at == Some(now)
    }

    #[expect(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
    pub fn record(&mut self, name: &LookupName, is_known: bool, client: IpAddr, now: Now) {
        let hash = FixedState::default().hash_one((name, client));
        // Each pair has its own phase, so that their periods do not all end at once.
        let fingerprint = (now.0.wrapping_add(hash >> 16) / PERIOD_MS) as u16;
        let Some(set) = self.recent.get_mut(hash as usize % RECENT_SETS) else { return };
        if set.contains(&fingerprint) {
            return;
        }
        let partition = self.log.partition(is_known);
        if partition.sender.try_send((name.clone(), client, self.via)).is_ok() {
            *set = [fingerprint, set[0], set[1], set[2]];
            if !self.log.has_queued.swap(true, Ordering::AcqRel) {
                self.log.waker.wake();
            }
        } else {
            partition.mark_truncated();
            self.flooded_at = (!is_known).then_some(now);
        }
    }
}

/// The request header with which lictor's commands and web UI mark their reads.
pub const TOOL_HEADER: &str = "x-lictor-tool";

/// The EDNS option with which lictor's commands mark their queries. The code is for local use (RFC
/// 6891 §9).
pub const TOOL_EDNS_OPTION: u16 = 65_432;

const PERIOD_MS: u64 = 4_096;

const RECENT_SETS: usize = 8_192;

const KNOWN_QUEUED_MAX: usize = 8_192;

const UNKNOWN_QUEUED_MAX: usize = 512;

#[cfg(test)]
mod tests;
