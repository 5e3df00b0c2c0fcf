//! Lets the next entry carry the commit index during a burst of writes.
//!
//! openraft announces each commit in an empty request. The next entry must wait for that round trip,
//! which doubles the calls of a single writer. The leader therefore holds such a request briefly,
//! and drops it if a later one supersedes it. This does not affect when an entry is committed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::raft::types::TypeConfig;

type Request = AppendEntriesRequest<TypeConfig>;

/// Clones share the same state.
#[derive(Clone, Default)]
pub(in crate::raft) struct CommitCoalescer {
    last_forwarded: Arc<Mutex<Option<Instant>>>,
}

impl CommitCoalescer {
    /// Suspends the delay, because a follower waits for the commit index before it responds to a
    /// request that it has forwarded.
    pub(in crate::raft) fn record_forwarded_request(&self) {
        *self.last_forwarded.lock() = Some(Instant::now());
    }

    pub(super) fn coalesce<S: Stream<Item = Request> + Unpin>(
        self,
        requests: S,
    ) -> impl Stream<Item = Request> {
        stream::unfold(
            (self, requests.fuse(), [None; 3]),
            |(coalescer, mut requests, mut appended)| async move {
                let mut request = requests.next().await?;
                if request.entries.is_empty()
                    && is_within(appended[0], BURST_TIME)
                    && !is_within(*coalescer.last_forwarded.lock(), SUSPENSION_TIME)
                    && let Ok(Some(later)) = timeout(DELAY_MAX, requests.next()).await
                {
                    request = later;
                }
                if !request.entries.is_empty() {
                    appended = [appended[1], appended[2], Some(Instant::now())];
                }
                Some((request, (coalescer, requests, appended)))
            },
        )
    }
}

fn is_within(time: Option<Instant>, period: Duration) -> bool {
    time.is_some_and(|it| it.elapsed() < period)
}

/// Three requests with entries within this time are a burst.
const BURST_TIME: Duration = Duration::from_millis(6);
const DELAY_MAX: Duration = Duration::from_millis(1);
const SUSPENSION_TIME: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::types::{Entry, LeaderId, LogId, Vote};

    /// `E` is a request with an entry, `c` one without, and a space is a pause.
    #[tokio::test(start_paused = true)]
    async fn only_a_superseded_commit_of_a_burst_is_dropped() {
        let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index: 1 };
        for (input, has_forwarded, expected) in [
            ("EcEcEcEcEc", false, "EcEcEEEc"),
            ("EEEc EcE", false, "EEEcEcE"),
            ("EEEcE", true, "EEEcE"),
        ] {
            let requests = stream::iter(input.chars()).filter_map(async |symbol| {
                if symbol == ' ' {
                    tokio::time::sleep(BURST_TIME).await;
                    return None;
                }
                let entries = Vec::from_iter(
                    (symbol == 'E').then_some(Entry { log_id, payload: EntryPayload::Blank }),
                );
                Some(Request {
                    vote: Vote::new_committed(1, 1),
                    prev_log_id: None,
                    entries,
                    leader_commit: None,
                })
            });
            let coalescer = CommitCoalescer::default();
            if has_forwarded {
                coalescer.record_forwarded_request();
            }
            let sent = coalescer
                .coalesce(Box::pin(requests))
                .map(|it| if it.entries.is_empty() { 'c' } else { 'E' });
            assert_eq!(sent.collect::<String>().await, expected);
        }
    }
}
