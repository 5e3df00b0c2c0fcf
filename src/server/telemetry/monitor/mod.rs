//! Events → the log lines of those who watch over HTTP, each at a level and in a form of its own.
//!
//! Nobody waits for a reader: each has room for [`MONITOR_LINES_MAX`] lines, what finds none is dropped, and the next
//! line that does find some is preceded by one that says how many are missing. Without watchers, no event costs more
//! than it does without this layer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use bytes::Bytes;
use lictor_api::LogSubscription;
use lictor_base::model::limits::{MONITOR_LINES_MAX, MONITORS_MAX};
use lictor_base::model::lock::lock;
use lictor_config::LogLevel;
use serde_json::json;
use tokio::sync::mpsc;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Filter};

use crate::server::telemetry::log::filter;
use crate::server::telemetry::log::line::{Fields, LineForm};

/// All who watch the log; clones are the same ones.
#[derive(Clone, Default)]
pub(in crate::server) struct Monitors {
    /// Them, for reading.
    watchers: Arc<ArcSwap<Vec<Arc<Watcher>>>>,
    /// Held while somebody comes or goes.
    changing: Arc<Mutex<()>>,
}

/// Who watches the log.
struct Watcher {
    /// What is to be seen.
    targets: Targets,
    /// The form of its lines.
    form: LineForm,
    lines: mpsc::Sender<Bytes>,
    /// Lines that found no room since one did.
    dropped: AtomicU64,
}

/// Somebody watches as long as this is there.
struct WatcherGuard {
    monitors: Monitors,
    watcher: Arc<Watcher>,
}

impl Monitors {
    /// Begins to watch.
    ///
    /// # Errors
    /// A text for people, where too many watch already.
    pub(in crate::server) fn watch(
        &self,
        level: LogLevel,
        is_json: bool,
    ) -> Result<LogSubscription, String> {
        let (sender, lines) = mpsc::channel(MONITOR_LINES_MAX);
        let form = LineForm::new(is_json);
        let targets = filter(level);
        let watcher =
            Arc::new(Watcher { targets, form, lines: sender, dropped: AtomicU64::new(0) });
        let is_room = self.change(|watchers| {
            let is_room = watchers.len() < MONITORS_MAX;
            if is_room {
                watchers.push(Arc::clone(&watcher));
            }
            is_room
        });
        if !is_room {
            return Err(format!("{MONITORS_MAX} clients watch this log already, as many as may"));
        }
        let guard = Box::new(WatcherGuard { monitors: self.clone(), watcher });
        Ok(LogSubscription { lines, guard })
    }

    fn change<T>(&self, change: impl FnOnce(&mut Vec<Arc<Watcher>>) -> T) -> T {
        let done = {
            let _changing = lock(&self.changing);
            let mut watchers = (**self.watchers.load()).clone();
            let done = change(&mut watchers);
            self.watchers.store(Arc::new(watchers));
            done
        };
        // What nobody was interested in is remembered where events arise.
        tracing::callsite::rebuild_interest_cache();
        done
    }

    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        let watchers = self.watchers.load();
        watchers.iter().any(|watcher| watcher.wants(metadata))
    }
}

impl Drop for WatcherGuard {
    fn drop(&mut self) {
        self.monitors.change(|watchers| watchers.retain(|w| !Arc::ptr_eq(w, &self.watcher)));
    }
}

impl<S: Subscriber> Layer<S> for Monitors {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (mut text, mut json) = (None, None);
        for watcher in self.watchers.load().iter().filter(|w| w.wants(event.metadata())) {
            let line = match watcher.form {
                LineForm::Text => &mut text,
                LineForm::Json => &mut json,
            };
            watcher.send(line.get_or_insert_with(|| Bytes::from(watcher.form.line(event))));
        }
    }
}

/// Lets events through that somebody wants to see, whatever the agent's own log shows.
impl<S> Filter<S> for Monitors {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        self.wants(metadata)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.wants(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        let watchers = self.watchers.load();
        let levels = watchers.iter().flat_map(|watcher| {
            watcher.targets.iter().map(|(_, level)| level).chain(watcher.targets.default_level())
        });
        Some(levels.max().unwrap_or(LevelFilter::OFF))
    }
}

impl Watcher {
    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        self.targets.would_enable(metadata.target(), metadata.level())
    }

    fn send(&self, line: &Bytes) {
        let dropped = self.dropped.load(Ordering::Relaxed);
        // Two places are taken at once, so that the line that says what is missing does not push another one out.
        let needed = if 0 < dropped { 2 } else { 1 };
        let Ok(mut places) = self.lines.try_reserve_many(needed) else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        };
        if 0 < dropped
            && let Some(place) = places.next()
        {
            self.dropped.fetch_sub(dropped, Ordering::Relaxed);
            place.send(missing(dropped, self.form));
        }
        if let Some(place) = places.next() {
            place.send(line.clone());
        }
    }
}

/// The line that stands where others are missing.
fn missing(count: u64, form: LineForm) -> Bytes {
    let message = "lines are missing here: this reader was slower than the log".to_owned();
    let fields = Fields { message, others: vec![("count", json!(count))] };
    Bytes::from(form.compose(Level::WARN, "monitor", fields))
}

#[cfg(test)]
mod tests;
