//! Follows a container engine: subscribes to its events, lists its containers and inspects those
//! that changed.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use lictor_base::http_client::{BodyError, BodyReader};
use lictor_base::model::config::containers::ContainerConfig;
use lictor_base::model::limits::ENGINE_RESPONSE_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::supervise::TaskSupervisor;
use reqwest::{StatusCode, Url};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock::AgentClock;
use crate::containers::details::{ContainerDetails, ContainerSummary, EngineEvent};
use crate::containers::inventory::{ContainerInventory, ListScope};
use crate::containers::labels::LabelContext;
use crate::containers::network::inherit_network;
use crate::containers::{ContainerFeed, ContainerList};
use crate::probe::engine::{
    DOCKER_SOCKET, EngineApi, EngineClient, EngineError, EngineKind, join_url,
};

impl ContainerFeed {
    /// Follows the engine until `stop` is cancelled. Returns after the first comparison or failure,
    /// so that a restarted agent does not deregister running containers with its first sync.
    ///
    /// The future is boxed, so that the engine's client is compiled only in this crate.
    pub fn start(
        config: ContainerConfig,
        node: NodeName,
        node_address: IpAddr,
        stop: CancellationToken,
    ) -> BoxFuture<'static, Self> {
        Box::pin(async move {
            let (lists, mut receiver) = watch::channel(None);
            let (address_sender, address_changes) = watch::channel(node_address);
            let mut watcher = EngineWatcher {
                context: LabelContext { config, node, node_address, engine: EngineKind::Docker },
                inventory: ContainerInventory::default(),
                clock: AgentClock::start(),
                lists,
                address_changes,
                outage: EngineOutage::default(),
            };
            let mut supervisor = TaskSupervisor::new("containers", &stop);
            let mut task = JoinSet::new();
            task.spawn(async move {
                let supervised =
                    async { while supervisor.run_and_back_off_on_panic(watcher.run()).await {} };
                Box::pin(stop.run_until_cancelled(supervised)).await;
            });
            // A hung engine must not keep the agent from starting.
            let _ = timeout(STARTUP_WAIT_MAX, receiver.wait_for(Option::is_some)).await;
            Self {
                lists: Some(receiver),
                node_address: Some(address_sender),
                _watcher: Arc::new(task),
            }
        })
    }
}

struct EngineWatcher {
    context: LabelContext,
    inventory: ContainerInventory,
    clock: AgentClock,
    lists: watch::Sender<Option<Arc<ContainerList>>>,
    address_changes: watch::Receiver<IpAddr>,
    outage: EngineOutage,
}

/// Decides when failed requests amount to a problem.
#[derive(Default)]
pub(super) struct EngineOutage {
    /// Whether the engine has returned a list since the agent started.
    has_listed: bool,
    /// When the first request after the latest list failed.
    failing_since: Option<Now>,
    pub(super) problem: Option<AgentProblem>,
}

impl EngineOutage {
    pub(super) fn record_failure(&mut self, host: &str, error: &EngineError, now: Now) {
        let failing_since = *self.failing_since.get_or_insert(now);
        let cause = format!("cannot reach the container engine at {host}: {error}");
        let next_step = if matches!(error, EngineError::SocketDenied(_)) {
            "give the agent the group `docker`: with the package, run `systemctl edit lictor-client` \
             (or `lictor-server`), add `SupplementaryGroups=docker` under `[Service]`, and restart it"
        } else {
            "start the engine, or correct `containers.host`"
        };
        if !self.has_listed {
            // No container is registered, so waiting would hide missing services.
            self.problem = Some(AgentProblem::critical("container engine", &cause, next_step));
        } else if OUTAGE_REPORT_DELAY <= now.since(failing_since) {
            self.problem = Some(AgentProblem::warning("container engine", &cause, next_step));
        }
    }

    /// Ends the outage, and returns whether this is the first list since the start or a failure.
    pub(super) fn record_list(&mut self) -> bool {
        let before = std::mem::replace(self, Self { has_listed: true, ..Self::default() });
        !before.has_listed || before.failing_since.is_some()
    }
}

/// The requests that are due on one connection to the engine.
struct ComparisonSchedule {
    /// When to send the next list request.
    list_due: Instant,
    scope: ListScope,
    /// When to inspect all containers with services again.
    full_comparison_due: Instant,
    /// The containers that are waiting for an inspection.
    queue: VecDeque<String>,
}

impl ComparisonSchedule {
    fn new() -> Self {
        Self {
            list_due: Instant::now() + SUBSCRIPTION_WAIT_MAX,
            scope: ListScope::All,
            full_comparison_due: Instant::now() + FULL_COMPARISON_INTERVAL,
            queue: VecDeque::new(),
        }
    }

    fn list_within(&mut self, delay: Duration) {
        self.poll_within(delay);
        self.scope = ListScope::All;
    }

    fn poll_within(&mut self, delay: Duration) {
        self.list_due = self.list_due.min(Instant::now() + delay);
    }

    /// Returns the scope of the list request that is due, and schedules the next one.
    fn start_list(&mut self, inventory: &mut ContainerInventory) -> ListScope {
        if self.full_comparison_due <= Instant::now() {
            self.full_comparison_due = Instant::now() + FULL_COMPARISON_INTERVAL;
            self.scope = ListScope::All;
            inventory.expire_registered();
        }
        self.list_due = self.full_comparison_due;
        std::mem::replace(&mut self.scope, ListScope::Running)
    }
}

/// The response to a list request.
struct Listing {
    containers: Vec<ContainerSummary>,
    scope: ListScope,
    elapsed: Duration,
}

impl EngineWatcher {
    async fn run(&mut self) {
        loop {
            let host = find_engine(&self.context.config.host);
            if let Err(error) = self.follow(&EngineClient::for_containers(&host)).await {
                self.outage.record_failure(&host, &error, self.clock.now());
                self.publish();
                sleep(RECONNECT_DELAY).await;
            }
        }
    }

    /// Keeps the inventory up to date until the event stream fails, or must be replaced. Requests
    /// run concurrently with it, so a slow one delays neither a stop signal nor another container.
    async fn follow(&mut self, client: &EngineClient) -> Result<(), EngineError> {
        let api = within_timeout(client.negotiate()).await?;
        self.context.engine = api.kind;
        self.context.node_address = *self.address_changes.borrow_and_update();
        self.inventory.expire_all();
        let mut subscription = Box::pin(subscribe(client, &api));
        let mut events = None;
        let mut schedule = ComparisonSchedule::new();
        let mut listing = FuturesUnordered::new();
        let mut inspections = FuturesUnordered::new();
        let mut has_list = false;
        let mut has_failed = false;
        let partial_list_due = Instant::now() + STARTUP_WAIT_MAX * 4 / 5;
        let mut publication_due = self.inventory.next_crash_report(self.clock.now());
        loop {
            let has_published = self.lists.borrow().is_some();
            let mut is_amid_inspections = false;
            tokio::select! {
                stream = &mut subscription, if events.is_none() => {
                    // List after subscribing: otherwise a change between the two is missed.
                    events = Some(stream?);
                    self.inventory.expire_registered();
                    schedule.list_within(Duration::ZERO);
                }
                Some(batch) = OptionFuture::from(events.as_mut().map(read_events)) => {
                    if !self.record_events(&batch?) {
                        continue;
                    }
                    schedule.list_within(LIST_DELAY);
                }
                () = sleep_until(schedule.list_due), if listing.is_empty() => {
                    listing.push(list_containers(client, &api, schedule.start_list(&mut self.inventory)));
                }
                Some(result) = listing.next() => match result {
                    // The stream may be a TCP connection that the engine's host has forgotten.
                    Ok(_) if has_failed => return Ok(()),
                    Ok(list) => {
                        has_list = true;
                        self.record_list(list, client, &mut schedule, !inspections.is_empty());
                    }
                    // Keep the stream: a stopping Docker closes its socket before it reports exits.
                    Err(error) => {
                        has_failed = true;
                        self.outage.record_failure(client.host(), &error, self.clock.now());
                        schedule.list_within(RECONNECT_DELAY);
                    }
                },
                Ok(()) = self.address_changes.changed() => return Ok(()),
                () = sleep_until(partial_list_due), if has_list && !has_published => {}
                () = self.clock.sleep_until_deadline(publication_due) => {}
                Some((id, result)) = inspections.next() => {
                    let id: String = id;
                    let result: Result<_, _> = result;
                    let delay = if result.is_ok() { LIST_DELAY } else { RECONNECT_DELAY };
                    if self.inventory.record_inspection(&id, result, &self.context, self.clock.now()) {
                        schedule.list_within(delay);
                    }
                    is_amid_inspections = !schedule.queue.is_empty();
                }
            }
            while inspections.len() < INSPECTIONS_RUNNING_MAX
                && let Some(id) = schedule.queue.pop_front()
            {
                inspections.push(inspect_container(client, &api.root, id));
            }
            // A publication visits all containers, so a series of inspections shares them.
            if is_amid_inspections {
                let soon = self.clock.now().after(LIST_DELAY);
                publication_due = Some(publication_due.map_or(soon, |due| due.min(soon)));
                continue;
            }
            publication_due = self.inventory.next_crash_report(self.clock.now());
            // The very first list replaces what the catalog has, so wait for its inspections, but
            // not for so long that one hung container makes the agent start without the others.
            let is_complete = inspections.is_empty() || partial_list_due <= Instant::now();
            if has_published || has_failed || (has_list && is_complete) {
                self.publish();
            }
        }
    }

    fn record_list(
        &mut self,
        list: Listing,
        client: &EngineClient,
        schedule: &mut ComparisonSchedule,
        is_inspecting: bool,
    ) {
        let engine = self.context.engine;
        if self.outage.record_list() {
            let engine = engine.as_str();
            let host = client.host();
            tracing::info!(engine, host, "Connected to the container engine");
        }
        schedule.queue.extend(self.inventory.compare_with_list(list.containers, list.scope));
        // Podman sends no event when a container is asked to stop, so poll.
        let is_in_use =
            self.inventory.has_services() || !schedule.queue.is_empty() || is_inspecting;
        if engine == EngineKind::Podman && is_in_use {
            schedule.poll_within(
                (list.elapsed * POLL_IDLE_FACTOR).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX),
            );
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

    fn publish(&self) {
        let mut list = self.inventory.to_list(self.context.node_address, self.clock.now());
        list.engine_problem.clone_from(&self.outage.problem);
        let list = Some(Arc::new(list));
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
    let sockets = default_sockets(std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from));
    let socket = sockets.into_iter().find(|it| it.exists());
    format!("unix://{}", socket.unwrap_or_else(|| DOCKER_SOCKET.into()).display())
}

/// Returns the usual sockets of Docker and Podman. Rootless engines use `runtime_dir`.
pub(super) fn default_sockets(runtime_dir: Option<PathBuf>) -> Vec<PathBuf> {
    let mut sockets = vec![DOCKER_SOCKET.into(), "/run/podman/podman.sock".into()];
    if let Some(dir) = runtime_dir {
        sockets.extend([dir.join("podman/podman.sock"), dir.join("docker.sock")]);
    }
    sockets
}

async fn subscribe(client: &EngineClient, api: &EngineApi) -> Result<BodyReader, EngineError> {
    let request = client.get(join_url(&api.root, &["events"]));
    let response = match api.kind {
        EngineKind::Docker => within_timeout(request).await?,
        // Podman 5.1 and 5.2 send the headers only with the first event.
        EngineKind::Podman => request.await?,
    };
    Ok(BodyReader::new(response, ENGINE_RESPONSE_BYTES_MAX))
}

async fn list_containers(
    client: &EngineClient,
    api: &EngineApi,
    scope: ListScope,
) -> Result<Listing, EngineError> {
    // Podman's default omits paused containers, and its filter rejects `restarting`. The filter has
    // no value for stopping containers, so Podman's are deregistered at once.
    let filter = match (scope, api.kind) {
        (ListScope::Running, _) => r#"{"status":["running","paused"]}"#,
        (ListScope::All, EngineKind::Podman) => r#"{"status":["running","paused","exited"]}"#,
        (ListScope::All, EngineKind::Docker) => {
            r#"{"status":["running","paused","exited","restarting"]}"#
        }
    };
    let mut url = join_url(&api.root, &["containers", "json"]);
    url.query_pairs_mut().append_pair("all", "1").append_pair("filters", filter);
    let started = Instant::now();
    let containers = fetch_json(client, url).await?;
    Ok(Listing { containers, scope, elapsed: started.elapsed() })
}

async fn inspect_container(
    client: &EngineClient,
    root: &Url,
    id: String,
) -> (String, Result<ContainerDetails, EngineError>) {
    let inspect = |id: &str| fetch_json(client, join_url(root, &["containers", id, "json"]));
    let result = async {
        let mut container: ContainerDetails = inspect(&id).await?;
        if container.is_running()
            && let Some(owner) = container.network_owner()
        {
            let owner = match inspect(owner).await {
                Err(EngineError::Status(StatusCode::NOT_FOUND, _)) => None,
                result => Some(result?),
            };
            inherit_network(&mut container, owner);
        }
        Ok(container)
    };
    let result = result.await;
    (id, result)
}

async fn fetch_json<T: DeserializeOwned>(
    client: &EngineClient,
    url: Url,
) -> Result<T, EngineError> {
    within_timeout(async { client.read_json(client.get(url).await?).await }).await
}

async fn within_timeout<T>(
    request: impl Future<Output = Result<T, EngineError>>,
) -> Result<T, EngineError> {
    let result = timeout(REQUEST_TIMEOUT, request).await;
    result.unwrap_or_else(|_| {
        Err(EngineError::Other(format!("no response within {}", GoDuration(REQUEST_TIMEOUT))))
    })
}

/// Waits for an event, and returns all that have arrived. This function is cancel safe.
async fn read_events(stream: &mut BodyReader) -> Result<Vec<EngineEvent>, EngineError> {
    let first = match stream.read_line().await {
        Ok(Some(line)) => line,
        Ok(None) | Err(BodyError::Read(_)) => return Err("it closed the event stream".into()),
        Err(BodyError::TooLarge(_)) => return Err("an event is too large".into()),
    };
    let lines = std::iter::successors(Some(first), |_| stream.take_buffered_line());
    Ok(lines.filter_map(|line| serde_json::from_slice(&line).ok()).collect())
}

/// Delay between an event and the list request, so that one list covers a burst of events.
pub(super) const LIST_DELAY: Duration = Duration::from_millis(50);

/// The services are also compared after each event and each reconnection.
const FULL_COMPARISON_INTERVAL: Duration = Duration::from_secs(60);

const POLL_PAUSE_MIN: Duration = Duration::from_millis(500);

/// Half of the default grace period of a stop.
const POLL_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The pause between polls as a multiple of the time that a list takes.
const POLL_IDLE_FACTOR: u32 = 10;

pub(super) const INSPECTIONS_RUNNING_MAX: usize = 16;

/// Generous, because an engine that starts hundreds of containers answers slowly.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Longer than a quick restart of the engine.
const OUTAGE_REPORT_DELAY: Duration = Duration::from_secs(4);

/// How long the first list request waits for the event stream's headers.
const SUBSCRIPTION_WAIT_MAX: Duration = Duration::from_millis(500);

const STARTUP_WAIT_MAX: Duration = Duration::from_secs(5);
