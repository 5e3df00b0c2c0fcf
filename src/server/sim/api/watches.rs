//! Simulates clients that watch a key or a service with blocking queries, and a writer of that key.

use std::collections::BTreeSet;
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::View;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::sim::api::services::SERVICES;
use crate::sim::api::{Shared, audit, sleep_randomly};
use crate::sim::hosts::HostId;
use crate::sim::process::HttpResponse;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WatchQuery {
    /// The service whose passing instances are watched, or `None` for the key.
    service: Option<&'static str>,
    /// The query parameter that selects the consistency mode. Empty for the default mode.
    mode: &'static str,
}

#[derive(Default)]
pub(super) struct WatchHistory {
    /// When each acknowledged write of the key was sent, and when it was acknowledged.
    writes: Vec<(Instant, Instant)>,
    /// When the script injected its faults, and when its pauses ended.
    pub(super) faults: BTreeSet<Instant>,
    /// The latest result of each watcher, or `None` if it has none.
    watchers: Vec<(HostId, WatchQuery, Option<String>)>,
}

/// Returns one query for the key and one for a service.
pub(super) fn choose_queries(rng: &mut Rng) -> [WatchQuery; 2] {
    let service = rng.choice(SERVICES).map(|service| service.name);
    [
        WatchQuery { service: None, mode: MODES[rng.usize(..MODES.len() - 1)] },
        WatchQuery { service, mode: MODES[rng.usize(..MODES.len())] },
    ]
}

impl WatchQuery {
    fn request(self, index: u64) -> String {
        let path = match self.service {
            Some(service) => format!("health/service/{service}?passing"),
            None => format!("kv/{KEY}?raw"),
        };
        format!("GET /v1/{path}&index={index}&wait=10m&{}", self.mode)
    }

    fn allows_stale_results(self) -> bool {
        matches!(self.mode, "stale" | "cached")
    }

    /// Returns the key's value or the instances' addresses.
    fn summarize(self, response: &HttpResponse) -> String {
        if self.service.is_none() {
            return String::from_utf8_lossy(&response.body).into_owned();
        }
        let instances = response.json();
        let instances = instances.as_array().unwrap().iter();
        let addresses =
            instances.map(|it| it["Node"]["Address"].as_str().unwrap().parse().unwrap());
        format!("{:?}", addresses.collect::<BTreeSet<std::net::IpAddr>>())
    }
}

/// Repeats a blocking query at the agent of `host`. Never returns.
pub(super) async fn run_watcher(
    shared: Arc<Shared>,
    host: HostId,
    query: WatchQuery,
    mut rng: Rng,
) {
    let position = {
        let watchers = &mut shared.watches.lock().watchers;
        watchers.push((host, query, None));
        watchers.len() - 1
    };
    let mut index = 0;
    loop {
        sleep(QUERY_INTERVAL).await;
        let Some(agent) = shared.hosts.handle(host) else { continue };
        let started = Instant::now();
        let request = query.request(index);
        let Some(response) = agent.send(&request, &Value::Null).await else { continue };
        if query.service.is_none() && !query.allows_stale_results() {
            let silence = shared.watches.lock().longest_silence(started, Instant::now());
            if silence_max(host) < silence {
                let silence = GoDuration(silence);
                shared.report_violation(&format!(
                    "`{request}` at {host} has been silent for {silence} after a change"
                ));
            }
        }
        if !matches!(response.status, 200 | 404) {
            shared.record(started, &format!("`{request}` at {host}: status {}", response.status));
            continue;
        }
        let result = query.summarize(&response);
        let new_index = response.index;
        shared.record(started, &format!("`{request}` at {host}: {result} at index {new_index}"));
        index = new_index;
        shared.watches.lock().watchers[position].2 = Some(result);
        // A blocking query hides a lower index by waiting, so read it again without one.
        let should_read = !query.allows_stale_results() && rng.bool();
        if let Some(other) = shared.hosts.random_agent(&mut rng)
            && should_read
            && let Ok(Some(read)) =
                timeout(REQUEST_TIMEOUT, other.send(&query.request(0), &Value::Null)).await
            && matches!(read.status, 200 | 404)
            && read.index < index
        {
            let lower = read.index;
            let name = other.name();
            shared.report_violation(&format!(
                "the index of {query:?} fell from {index} at {host} to {lower} at {name}"
            ));
        }
    }
}

/// Writes new values to the key through random agents, until the faults end.
pub(super) async fn run_writer(shared: Arc<Shared>, mut rng: Rng) {
    audit::record_initial_gaps(&shared).await;
    for value in 1.. {
        sleep_randomly(&mut rng, WRITE_PAUSE_MS_MAX).await;
        if shared.quiet.is_cancelled() {
            return;
        }
        let Some(agent) = shared.hosts.random_agent(&mut rng) else { continue };
        let started = Instant::now();
        let path = format!("/v1/kv/{KEY}");
        let value = json!(value);
        shared.audit.lock().sent += 1;
        // Do not wait for an agent without a leader, so that the others keep seeing changes.
        if let Ok(Some(_)) = timeout(REQUEST_TIMEOUT, agent.put(&path, &value)).await {
            shared.audit.lock().acknowledged += 1;
            shared.watches.lock().writes.push((started, Instant::now()));
        }
    }
}

impl WatchHistory {
    /// Returns for how long a query from `start` to `end` has missed a write that was sent after its
    /// start. Each fault restarts that time, since it may give a server a moment of contact.
    fn longest_silence(&self, start: Instant, end: Instant) -> Duration {
        let Some((_, written)) = self.writes.iter().find(|(sent, _)| start < *sent) else {
            return Duration::ZERO;
        };
        let faults = || self.faults.iter().filter(|at| written < *at && **at < end);
        let periods = once(written).chain(faults()).zip(faults().chain(once(&end)));
        periods.map(|(from, to)| *to - *from).max().unwrap_or_default()
    }

    /// Describes each watcher whose latest result is not the final state.
    pub(super) fn find_outdated_watchers(&self, shared: &Shared, catalog: &View) -> Vec<String> {
        let value = catalog.kv_pair(KEY).map(|it| String::from_utf8_lossy(&it.value).into_owned());
        let outdated = self.watchers.iter().filter_map(|(host, query, result)| {
            let expected = match query.service {
                Some(service) => format!("{:?}", shared.passing_addresses(service)),
                None => value.clone().unwrap_or_default(),
            };
            (result.as_ref() != Some(&expected)).then(|| {
                format!("the watcher of {query:?} at {host} has {result:?}, not {expected}")
            })
        });
        outdated.collect()
    }
}

/// Returns how long a query may neither return a change nor fail. A client agent may wait for one
/// server to fail the query, and then for another.
fn silence_max(host: HostId) -> Duration {
    Duration::from_secs(match host {
        HostId::Server(_) => 10,
        HostId::Agent(_) => 20,
    })
}

/// The consistency modes. The last one does not apply to keys.
const MODES: [&str; 4] = ["", "consistent", "stale", "cached"];

pub(super) const KEY: &str = "watched";

/// The pause before each query.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);

const WRITE_PAUSE_MS_MAX: u64 = 1_500;

/// The timeout of the requests that do not block.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

#[test]
fn oracle_measures_silence_between_faults() {
    let origin = Instant::now();
    let at = |seconds| origin + Duration::from_secs(seconds);
    let writes = vec![(at(1), at(3)), (at(4), at(5))];
    let faults = [at(0), at(7), at(19)].into();
    let history = WatchHistory { writes, faults, ..WatchHistory::default() };
    let silence = |start, end| history.longest_silence(at(start), at(end)).as_secs();
    assert_eq!([silence(0, 6), silence(2, 6), silence(2, 20), silence(4, 30)], [3, 1, 12, 0]);
}
