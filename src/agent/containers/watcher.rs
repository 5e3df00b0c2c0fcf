//! Follows a container engine: subscribes to its events, lists its containers and inspects those
//! that changed.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lictor_base::model::container_config::ContainerConfig;
use lictor_base::model::limits::ENGINE_RESPONSE_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::GoDuration;
use lictor_base::supervise::TaskSupervisor;
use reqwest::{Response, Url};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock::AgentClock;
use crate::containers::details::{ContainerDetails, ContainerSummary, EngineEvent};
use crate::containers::inventory::ContainerInventory;
use crate::containers::labels::LabelContext;
use crate::containers::{ContainerFeed, ContainerList};
use crate::probe::engine::{DOCKER_SOCKET, EngineClient, EngineKind, join_url};

impl ContainerFeed {
    /// Follows the engine until `stop` is cancelled. Returns after the first comparison or failure,
    /// so that a restarted agent does not deregister running containers with its first sync.
    pub async fn start(
        config: ContainerConfig,
        node: NodeName,
        node_address: IpAddr,
        stop: CancellationToken,
    ) -> Self {
        let (lists, mut receiver) = watch::channel(None);
        let mut watcher = EngineWatcher {
            context: LabelContext { config, node, node_address, engine: EngineKind::Docker },
            inventory: ContainerInventory::default(),
            clock: AgentClock::start(),
            lists,
            is_connected: None,
        };
        let mut supervisor = TaskSupervisor::new("containers", &stop);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let supervised =
                async { while supervisor.run_and_back_off_on_panic(watcher.run()).await {} };
            stop.run_until_cancelled(supervised).await;
        });
        // A hung engine must not keep the agent from starting.
        let _ = timeout(STARTUP_WAIT_MAX, receiver.wait_for(Option::is_some)).await;
        Self { lists: Some(receiver), _watcher: Arc::new(task) }
    }
}

struct EngineWatcher {
    context: LabelContext,
    inventory: ContainerInventory,
    clock: AgentClock,
    lists: watch::Sender<Option<Arc<ContainerList>>>,
    /// Whether the latest connection has produced a list. `None` before the first result.
    is_connected: Option<bool>,
}

/// The requests that are due on one connection to the engine.
struct ComparisonSchedule {
    /// When to send the next list request.
    list_due: Instant,
    /// When to inspect all containers with services again.
    full_comparison_due: Instant,
    /// The containers that are waiting for an inspection.
    queue: VecDeque<String>,
}

impl ComparisonSchedule {
    fn list_within(&mut self, delay: Duration) {
        self.list_due = self.list_due.min(Instant::now() + delay);
    }
}

impl EngineWatcher {
    async fn run(&mut self) {
        loop {
            let host = find_engine(&self.context.config.host);
            let Err(error) = self.follow(&EngineClient::for_containers(&host)).await;
            let error = format!("cannot reach the container engine at {host}: {error}");
            if self.is_connected.replace(false) != Some(false) {
                tracing::warn!("{error}; its services remain registered");
            }
            self.publish(Some(error));
            sleep(RECONNECT_DELAY).await;
        }
    }

    /// Keeps the inventory up to date until the connection fails. Requests run concurrently with
    /// the event stream, so a slow one delays neither a stop signal nor another container.
    async fn follow(&mut self, client: &EngineClient) -> Result<Infallible, String> {
        let api = within_timeout(client.negotiate()).await?;
        self.context.engine = api.kind;
        // Subscribe before listing: otherwise a change between the two is missed.
        let response = within_timeout(client.get(join_url(&api.root, &["events"]))).await?;
        let mut events = EventStream { response, buffer: Vec::new() };
        self.inventory.expire_all();
        let mut schedule = ComparisonSchedule {
            list_due: Instant::now(),
            full_comparison_due: Instant::now() + FULL_COMPARISON_INTERVAL,
            queue: VecDeque::new(),
        };
        let (mut listing, mut inspections) = (FuturesUnordered::new(), FuturesUnordered::new());
        let (mut has_list, partial_list_due) = (false, Instant::now() + STARTUP_WAIT_MAX * 4 / 5);
        loop {
            tokio::select! {
                batch = events.next_batch() => {
                    if !self.record_events(&batch?) {
                        continue;
                    }
                    schedule.list_within(LIST_DELAY);
                }
                () = sleep_until(schedule.list_due), if listing.is_empty() => {
                    if schedule.full_comparison_due <= Instant::now() {
                        schedule.full_comparison_due = Instant::now() + FULL_COMPARISON_INTERVAL;
                        self.inventory.expire_registered();
                    }
                    schedule.list_due = schedule.full_comparison_due;
                    listing.push(list_containers(client, &api.root));
                }
                Some(result) = listing.next() => {
                    let (list, elapsed) = result?;
                    schedule.queue.extend(self.inventory.compare_with_list(list));
                    has_list = true;
                    // Podman sends no event when a container is asked to stop, so poll.
                    let is_in_use = self.inventory.has_services() || !schedule.queue.is_empty()
                        || !inspections.is_empty();
                    if api.kind == EngineKind::Podman && is_in_use {
                        let pause = (elapsed * POLL_IDLE_FACTOR).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX);
                        schedule.list_within(pause);
                    }
                }
                () = sleep_until(partial_list_due), if has_list && self.is_connected.is_none() => {}
                Some((id, result)) = inspections.next() => {
                    let (id, result): (String, Result<_, _>) = (id, result);
                    let delay = if result.is_ok() { LIST_DELAY } else { RECONNECT_DELAY };
                    if self.inventory.record_inspection(&id, result, &self.context) {
                        schedule.list_within(delay);
                    }
                }
            }
            while inspections.len() < INSPECTIONS_RUNNING_MAX
                && let Some(id) = schedule.queue.pop_front()
            {
                inspections.push(inspect_container(client, &api.root, id));
            }
            // The very first list replaces what the catalog has, so wait for its inspections, but
            // not for so long that one hung container makes the agent start without the others.
            let is_due = self.is_connected.is_some() || partial_list_due <= Instant::now();
            if has_list && (inspections.is_empty() || is_due) {
                if self.is_connected.replace(true) != Some(true) {
                    let engine = api.kind.as_str();
                    tracing::info!(
                        engine,
                        host = client.host(),
                        "Connected to the container engine"
                    );
                }
                self.publish(None);
            }
        }
    }

    /// Returns whether any of the events requires a comparison.
    fn record_events(&mut self, events: &[EngineEvent]) -> bool {
        let mut is_relevant = false;
        for event in events {
            is_relevant |=
                self.inventory.record_event(event, self.context.engine, self.clock.now());
        }
        is_relevant
    }

    fn publish(&self, engine_error: Option<String>) {
        let containers = self.inventory.registrations(self.clock.now());
        let list = Some(Arc::new(ContainerList { containers, engine_error }));
        if *self.lists.borrow() != list {
            self.lists.send_replace(list);
        }
    }
}

/// Returns the configured host, or else `DOCKER_HOST`, or else the first default socket that exists.
fn find_engine(configured: &str) -> String {
    let from_environment = std::env::var("DOCKER_HOST").unwrap_or_default();
    if let Some(host) = [configured, &from_environment].into_iter().find(|host| !host.is_empty()) {
        return host.to_owned();
    }
    let podman_dirs = [Some("/run".into()), std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from)];
    let podman = podman_dirs.into_iter().flatten().map(|dir| dir.join("podman/podman.sock"));
    let socket =
        std::iter::once(DOCKER_SOCKET.into()).chain(podman).find(|it: &PathBuf| it.exists());
    format!("unix://{}", socket.unwrap_or_else(|| DOCKER_SOCKET.into()).display())
}

/// Lists the running and paused containers, and returns how long the engine took.
async fn list_containers(
    client: &EngineClient,
    root: &Url,
) -> Result<(Vec<ContainerSummary>, Duration), String> {
    let mut url = join_url(root, &["containers", "json"]);
    // Podman's default omits paused containers. Without the filter, exited ones slow it down. The
    // filter has no value for stopping containers, so Podman's are deregistered at once.
    url.query_pairs_mut()
        .append_pair("all", "1")
        .append_pair("filters", r#"{"status":["running","paused"]}"#);
    let started = Instant::now();
    Ok((fetch_json(client, url).await?, started.elapsed()))
}

async fn inspect_container(
    client: &EngineClient,
    root: &Url,
    id: String,
) -> (String, Result<ContainerDetails, String>) {
    let result = fetch_json(client, join_url(root, &["containers", &id, "json"])).await;
    (id, result)
}

async fn fetch_json<T: DeserializeOwned>(client: &EngineClient, url: Url) -> Result<T, String> {
    within_timeout(async { client.read_json(client.get(url).await?).await }).await
}

async fn within_timeout<T>(request: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let result = timeout(REQUEST_TIMEOUT, request).await;
    result.unwrap_or_else(|_| Err(format!("no response within {}", GoDuration(REQUEST_TIMEOUT))))
}

/// The response to `GET /events`, which has one JSON object per line.
struct EventStream {
    response: Response,
    /// The start of the next line.
    buffer: Vec<u8>,
}

impl EventStream {
    /// Returns the events that the next chunk completes. Cancel safe.
    async fn next_batch(&mut self) -> Result<Vec<EngineEvent>, String> {
        let chunk = self.response.chunk().await.ok().flatten();
        let chunk = chunk.ok_or("it closed the event stream")?;
        self.buffer.extend_from_slice(&chunk);
        if ENGINE_RESPONSE_BYTES_MAX < self.buffer.len() {
            return Err("an event is too large".to_owned());
        }
        let Some(rest) = chunk.iter().rev().position(|byte| *byte == b'\n') else {
            return Ok(Vec::new());
        };
        let rest = self.buffer.split_off(self.buffer.len() - rest);
        let lines = std::mem::replace(&mut self.buffer, rest);
        let lines = lines.split(|byte| *byte == b'\n');
        Ok(lines.filter_map(|line| serde_json::from_slice(line).ok()).collect())
    }
}

/// Delay between an event and the list request, so that one list covers a burst of events.
const LIST_DELAY: Duration = Duration::from_millis(50);

const FULL_COMPARISON_INTERVAL: Duration = Duration::from_secs(60);

const POLL_PAUSE_MIN: Duration = Duration::from_millis(500);

/// Half of the default grace period of a stop.
const POLL_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The pause between polls as a multiple of the time that a list takes.
const POLL_IDLE_FACTOR: u32 = 10;

const INSPECTIONS_RUNNING_MAX: usize = 16;

/// Generous, because an engine that starts hundreds of containers answers slowly.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

const RECONNECT_DELAY: Duration = Duration::from_secs(1);

const STARTUP_WAIT_MAX: Duration = Duration::from_secs(5);
