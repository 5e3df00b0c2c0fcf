//! Streams log lines to HTTP clients, each with its own level and format.
//!
//! Logging never waits for a client. Each client buffers up to `MONITOR_LINES_MAX` lines, and
//! further lines are dropped. Once there is space again, the client first receives a line with the
//! number of dropped lines. Without clients, this tracing layer adds no cost to events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use bytes::Bytes;
use lictor_api::LogSubscription;
use lictor_base::model::limits::{MONITOR_LINES_MAX, MONITORS_MAX};
use lictor_config::LogLevel;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::mpsc;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Filter};

use crate::telemetry::log::level_filter;
use crate::telemetry::log::line::{EventFields, LogFormat};

/// The set of clients that are streaming the log. Clones share the same set.
#[derive(Clone, Default)]
pub(crate) struct LogMonitors {
    watchers: Arc<ArcSwap<Vec<Arc<LogWatcher>>>>,
    /// Serializes additions to and removals from `watchers`.
    update_lock: Arc<Mutex<()>>,
}

/// A client that is streaming the log.
struct LogWatcher {
    /// The client's level filter.
    targets: Targets,
    format: LogFormat,
    lines: mpsc::Sender<Bytes>,
    /// Number of lines dropped since the last one that was queued.
    dropped: AtomicU64,
}

/// Unregisters the watcher when dropped.
struct LogWatcherGuard {
    monitors: LogMonitors,
    watcher: Arc<LogWatcher>,
}

impl LogMonitors {
    /// Subscribes to the log at the given level.
    ///
    /// # Errors
    /// Returns a user-facing message if there are already too many subscribers.
    pub(crate) fn subscribe(
        &self,
        level: LogLevel,
        is_json: bool,
    ) -> Result<LogSubscription, String> {
        let (sender, lines) = mpsc::channel(MONITOR_LINES_MAX);
        let format = LogFormat::new(is_json);
        let targets = level_filter(level);
        let watcher =
            Arc::new(LogWatcher { targets, format, lines: sender, dropped: AtomicU64::new(0) });
        let has_capacity = self.update_watchers(|watchers| {
            let has_capacity = watchers.len() < MONITORS_MAX;
            if has_capacity {
                watchers.push(Arc::clone(&watcher));
            }
            has_capacity
        });
        if !has_capacity {
            return Err(format!(
                "the limit of {MONITORS_MAX} clients monitoring the log has been reached"
            ));
        }
        let guard = Box::new(LogWatcherGuard { monitors: self.clone(), watcher });
        Ok(LogSubscription { lines, guard })
    }

    fn update_watchers<T>(&self, change: impl FnOnce(&mut Vec<Arc<LogWatcher>>) -> T) -> T {
        let result = {
            let _guard = self.update_lock.lock();
            let mut watchers = (**self.watchers.load()).clone();
            let result = change(&mut watchers);
            self.watchers.store(Arc::new(watchers));
            result
        };
        // tracing caches for each log statement whether it is enabled. The set of clients and their
        // levels has changed, so rebuild that cache.
        tracing::callsite::rebuild_interest_cache();
        result
    }

    fn is_enabled_for(&self, metadata: &Metadata<'_>) -> bool {
        let watchers = self.watchers.load();
        watchers.iter().any(|watcher| watcher.is_enabled_for(metadata))
    }
}

impl Drop for LogWatcherGuard {
    fn drop(&mut self) {
        self.monitors
            .update_watchers(|watchers| watchers.retain(|w| !Arc::ptr_eq(w, &self.watcher)));
    }
}

impl<S: Subscriber> Layer<S> for LogMonitors {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = None;
        let mut json = None;
        for watcher in self.watchers.load().iter().filter(|w| w.is_enabled_for(event.metadata())) {
            let line = match watcher.format {
                LogFormat::Text => &mut text,
                LogFormat::Json => &mut json,
            };
            watcher
                .send(line.get_or_insert_with(|| Bytes::from(watcher.format.render_event(event))));
        }
    }
}

/// Enables the events that any watcher wants, regardless of the agent's own log level.
impl<S> Filter<S> for LogMonitors {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        self.is_enabled_for(metadata)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.is_enabled_for(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        let watchers = self.watchers.load();
        let levels = watchers.iter().flat_map(|watcher| {
            watcher.targets.iter().map(|(_, level)| level).chain(watcher.targets.default_level())
        });
        Some(levels.max().unwrap_or(LevelFilter::OFF))
    }
}

impl LogWatcher {
    fn is_enabled_for(&self, metadata: &Metadata<'_>) -> bool {
        self.targets.would_enable(metadata.target(), metadata.level())
    }

    fn send(&self, line: &Bytes) {
        let dropped = self.dropped.load(Ordering::Relaxed);
        // If lines were dropped, reserve space for two: the message that reports their number, and
        // this line. Otherwise that message could take the last free slot.
        let needed = if 0 < dropped { 2 } else { 1 };
        let Ok(mut permits) = self.lines.try_reserve_many(needed) else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        };
        if 0 < dropped
            && let Some(permit) = permits.next()
        {
            self.dropped.fetch_sub(dropped, Ordering::Relaxed);
            permit.send(render_dropped_lines_message(dropped, self.format));
        }
        if let Some(permit) = permits.next() {
            permit.send(line.clone());
        }
    }
}

/// Renders the log line that reports that `count` lines were dropped.
fn render_dropped_lines_message(count: u64, format: LogFormat) -> Bytes {
    let message = "lines are missing here: this reader was slower than the log".to_owned();
    let fields = EventFields { message, extra: vec![("count", json!(count))] };
    Bytes::from(format.render_line(Level::WARN, "monitor", fields))
}

#[cfg(test)]
mod tests;
