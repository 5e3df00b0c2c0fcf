//! Runs the configured watches. Each one queries the agent's API in-process and runs its handler on
//! every change. A handler that fails is repeated a few times, unless newer data arrives first.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use lictor_agent::WatchHandlerRunner;
use lictor_api::HttpCaller;
use lictor_api::router::HttpService;
use lictor_base::model::config::watch::{WatchDefinition, WatchProgress};
use lictor_base::model::http::{
    LIST_DENIED_MESSAGE, PREFIX_DENIED_HEADER, PREFIX_DENIED_MESSAGE, WHOLE_PREFIX_DENIED,
};
use lictor_base::model::limits::CLIENT_BODY_BYTES_MAX;
use lictor_base::model::report::problem_watch::{
    POLL_INTERVAL, POLL_TIMEOUT, build_failure_overview,
};
use lictor_base::model::time::GoDuration;
use lictor_base::supervise::TaskGroup;
use lictor_base::util::backoff::Backoff;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) struct WatchSet {
    runner: Arc<WatchRunner>,
    /// The running watches. Dropping a guard cancels its watch.
    running: Vec<(WatchDefinition, DropGuard)>,
    tasks: JoinSet<()>,
}

struct WatchRunner {
    api: Arc<dyn HttpService>,
    handlers: WatchHandlerRunner,
    failed: Arc<FailedWatches>,
}

/// The names of the watches whose handler failed in its last run. A watch owns its entry.
#[derive(Default)]
pub(crate) struct FailedWatches(Mutex<Vec<Weak<str>>>);

impl FailedWatches {
    pub(crate) fn notice(&self) -> Option<String> {
        let names = self.0.lock().iter().filter_map(Weak::upgrade).collect::<Vec<_>>().join(", ");
        (!names.is_empty())
            .then(|| format!("The last run of a watch handler failed; see the log: {names}"))
    }

    fn insert(&self, name: &str) -> Arc<str> {
        let mut all = self.0.lock();
        let name = Arc::from(name);
        all.retain(|it| 0 < it.strong_count());
        all.push(Arc::downgrade(&name));
        name
    }
}

impl WatchSet {
    pub(crate) fn start(
        api: Arc<dyn HttpService>,
        definitions: &[WatchDefinition],
        failed: Arc<FailedWatches>,
    ) -> Self {
        let runner = Arc::new(WatchRunner { api, handlers: WatchHandlerRunner::default(), failed });
        let mut watches = Self { runner, running: Vec::new(), tasks: JoinSet::new() };
        watches.apply_watch_definitions(definitions);
        watches
    }

    /// Starts new watches and stops removed ones. Unchanged watches keep running, and their
    /// handlers are not triggered.
    pub(crate) fn apply_watch_definitions(&mut self, definitions: &[WatchDefinition]) {
        let mut before = std::mem::take(&mut self.running);
        for watch in definitions {
            let existing = before.extract_if(.., |(old, _)| old == watch).next();
            let entry = existing.unwrap_or_else(|| (watch.clone(), self.spawn(watch.clone())));
            self.running.push(entry);
        }
        while self.tasks.try_join_next().is_some() {}
    }

    /// Stops all watches and kills any handler processes that are still running.
    pub(crate) async fn stop(mut self) {
        self.tasks.shutdown().await;
    }

    fn spawn(&mut self, watch: WatchDefinition) -> DropGuard {
        let runner = Arc::clone(&self.runner);
        let stop = CancellationToken::new();
        TaskGroup(&mut self.tasks, &stop)
            .spawn_with_cleanup("watch", move |stop| Arc::clone(&runner).run(watch.clone(), stop));
        stop.drop_guard()
    }
}

#[derive(Default)]
struct QueryState {
    progress: WatchProgress,
    /// Whether the last response was for a key prefix that the token may not read entirely.
    is_denied: bool,
    is_failing: bool,
}

/// The input of a handler.
#[derive(Clone)]
struct Update {
    index: u64,
    body: String,
}

/// The last run of a handler, if it failed.
struct FailedRun {
    update: Update,
    /// The number of earlier runs with this update.
    retries: u32,
    /// `None` if the handler runs again only at the next change.
    retry_at: Option<Instant>,
    /// The watch's entry in [`FailedWatches`].
    _notice: Arc<str>,
}

impl WatchRunner {
    /// Runs a watch until `stop` is cancelled. A running handler is allowed to finish, since it may
    /// itself have requested the reload that removed the watch.
    async fn run(self: Arc<Self>, watch: WatchDefinition, stop: CancellationToken) {
        let mut query = QueryState::default();
        let mut failed: Option<FailedRun> = None;
        loop {
            let (update, retries) = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                update = self.wait_for_update(&watch, &mut query) => (update, 0),
                retry = wait_for_retry(failed.as_ref()) => retry,
            };
            failed = self.deliver(&watch, update, retries).await;
        }
    }

    /// Repeats the query until its result has changed.
    async fn wait_for_update(&self, watch: &WatchDefinition, state: &mut QueryState) -> Update {
        let QueryState { progress, is_denied, is_failing } = state;
        loop {
            let answer = self.fetch_next(watch, progress, is_denied).await;
            let was_failing = std::mem::replace(is_failing, answer.is_err());
            match answer {
                Ok((index, json)) => {
                    if let Some(data) =
                        progress.advance_and_extract_changes(&watch.query, index, json)
                    {
                        return Update { index, body: data + "\n" };
                    }
                }
                Err(error) => {
                    if !was_failing {
                        tracing::warn!(watch = watch.name, error, "Watch query failed, retrying");
                    }
                    progress.index = 0;
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Runs the handler, which has been repeated `retries` times for this update. Returns `None` if
    /// it succeeds.
    async fn deliver(
        &self,
        watch: &WatchDefinition,
        update: Update,
        retries: u32,
    ) -> Option<FailedRun> {
        let started = Instant::now();
        if self.run_handler(watch, update.index, &update.body).await {
            return None;
        }
        // A handler that has timed out would probably hang again, and delay newer data.
        let has_timed_out = started.elapsed() >= watch.timeout;
        let is_repeated = watch.retries_handler && !has_timed_out && retries < HANDLER_RETRIES_MAX;
        let retry_at = is_repeated.then(|| Instant::now() + HANDLER_BACKOFF.peek(retries));
        Some(FailedRun { update, retries, retry_at, _notice: self.failed.insert(&watch.name) })
    }

    async fn fetch_next(
        &self,
        watch: &WatchDefinition,
        progress: &WatchProgress,
        is_denied: &mut bool,
    ) -> Result<(u64, String), String> {
        let query = self.run_blocking_query(watch, progress.index, is_denied);
        if !watch.query.is_for_problems() {
            return query.await;
        }
        if progress.previous.is_some() {
            sleep(POLL_INTERVAL).await;
        }
        let answer = timeout(POLL_TIMEOUT, query).await;
        let answer = answer.unwrap_or_else(|_| Err("the request timed out".to_owned()));
        answer.or_else(|error| Ok((0, build_failure_overview(&error).to_string())))
    }

    async fn run_blocking_query(
        &self,
        watch: &WatchDefinition,
        index: u64,
        is_denied: &mut bool,
    ) -> Result<(u64, String), String> {
        let query = &watch.query;
        let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let mut uri = format!("{}{}?index={index}", query.route, encode(&query.subject));
        for (name, value) in &query.params {
            // Writing to a `String` cannot fail.
            let _ = write!(uri, "&{name}={}", encode(value.as_deref().unwrap_or_default()));
        }
        let request = Request::get(uri).header("x-consul-token", &watch.token).body(Body::empty());
        let caller =
            HttpCaller { client: Ipv4Addr::LOCALHOST.into(), loopback_port: None, agent: None };
        let (head, body) = self
            .api
            .respond(request.map_err(|error| error.to_string())?, caller)
            .await
            .into_parts();
        let body =
            to_bytes(body, CLIENT_BODY_BYTES_MAX).await.map_err(|error| error.to_string())?;
        let index =
            head.headers.get("x-consul-index").and_then(|it| it.to_str().ok()?.parse().ok());
        let denied = head.headers.get(PREFIX_DENIED_HEADER);
        let was_denied = std::mem::replace(is_denied, denied.is_some());
        if *is_denied && !was_denied {
            tracing::warn!(watch = watch.name, "{PREFIX_DENIED_MESSAGE}");
        }
        let convert = |body| query.convert_response(body).map_err(|error| error.to_string());
        match (head.status, index) {
            (StatusCode::OK, Some(index)) => Ok((index, convert(Some(&body))?)),
            (StatusCode::NOT_FOUND, Some(_))
                if denied.is_some_and(|it| it == WHOLE_PREFIX_DENIED) =>
            {
                Err(LIST_DENIED_MESSAGE.to_owned())
            }
            (StatusCode::NOT_FOUND, Some(index)) => Ok((index, convert(None)?)),
            (status, _) => Err(format!("{status}: {}", String::from_utf8_lossy(&body))),
        }
    }

    async fn run_handler(&self, definition: &WatchDefinition, index: u64, body: &str) -> bool {
        let mut running = pin!(self.handlers.run(definition, index, body));
        let watch = &definition.name;
        let result = match timeout(SLOW_HANDLER_THRESHOLD, &mut running).await {
            Ok(result) => result,
            Err(_) => {
                let timeout = GoDuration(definition.timeout);
                tracing::warn!(watch, %timeout, "A watch handler is still running, and further changes wait for it");
                running.await
            }
        };
        match &result {
            // Log the handler's output only at `trace` level. Handlers often print the values that
            // they receive, which may be secret, and `lictor debug` archives everything logged at
            // `debug` level.
            Ok(output) => tracing::trace!(watch, output, "watch handler output"),
            Err(error) => tracing::error!(watch, error, "Failed to run watch handler"),
        }
        result.is_ok()
    }
}

/// Waits until a failed run is to be repeated, and returns its update and its new number of retries.
async fn wait_for_retry(failed: Option<&FailedRun>) -> (Update, u32) {
    let Some(FailedRun { update, retries, retry_at: Some(time), .. }) = failed else {
        return std::future::pending().await;
    };
    sleep_until(*time).await;
    (update.clone(), retries + 1)
}

const RETRY_DELAY: Duration = Duration::from_secs(1);

const HANDLER_RETRIES_MAX: u32 = 5;

const HANDLER_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(16));

/// A warning is logged if a handler runs longer than this.
const SLOW_HANDLER_THRESHOLD: Duration = Duration::from_secs(15);
