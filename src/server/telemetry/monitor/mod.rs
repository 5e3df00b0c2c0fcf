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

use crate::server::telemetry::log::level_filter;
use crate::server::telemetry::log::line::{EventFields, LogFormat};

/// All who watch the log; clones are the same ones.
#[derive(Clone, Default)]
pub(in crate::server) struct LogMonitors {
    /// Them, for reading.
    watchers: Arc<ArcSwap<Vec<Arc<LogWatcher>>>>,
    /// Held while somebody comes or goes.
    update_lock: Arc<Mutex<()>>,
}

/// Who watches the log.
struct LogWatcher {
    /// What is to be seen.
    targets: Targets,
    /// The form of its lines.
    format: LogFormat,
    lines: mpsc::Sender<Bytes>,
    /// Lines that found no room since one did.
    dropped: AtomicU64,
}

/// Somebody watches as long as this is there.
struct LogWatcherGuard {
    monitors: LogMonitors,
    watcher: Arc<LogWatcher>,
}

impl LogMonitors {
    /// Begins to watch.
    ///
    /// # Errors
    /// A text for people, where too many watch already.
    pub(in crate::server) fn subscribe(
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
            return Err(format!("{MONITORS_MAX} clients watch this log already, as many as may"));
        }
        let guard = Box::new(LogWatcherGuard { monitors: self.clone(), watcher });
        Ok(LogSubscription { lines, guard })
    }

    fn update_watchers<T>(&self, change: impl FnOnce(&mut Vec<Arc<LogWatcher>>) -> T) -> T {
        let result = {
            let _guard = lock(&self.update_lock);
            let mut watchers = (**self.watchers.load()).clone();
            let result = change(&mut watchers);
            self.watchers.store(Arc::new(watchers));
            result
        };
        // What nobody was interested in is remembered where events arise.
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
        let (mut text, mut json) = (None, None);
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

/// Lets events through that somebody wants to see, whatever the agent's own log shows.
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
        // Two places are taken at once, so that the line that says what is missing does not push another one out.
        let needed = if 0 < dropped { 2 } else { 1 };
        let Ok(mut permits) = self.lines.try_reserve_many(needed) else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        };
        if 0 < dropped
            && let Some(permit) = permits.next()
        {
            self.dropped.fetch_sub(dropped, Ordering::Relaxed);
            permit.send(dropped_lines_notice(dropped, self.format));
        }
        if let Some(permit) = permits.next() {
            permit.send(line.clone());
        }
    }
}

/// The line that stands where others are missing.
fn dropped_lines_notice(count: u64, format: LogFormat) -> Bytes {
    let message = "lines are missing here: this reader was slower than the log".to_owned();
    let fields = EventFields { message, extra: vec![("count", json!(count))] };
    Bytes::from(format.render_line(Level::WARN, "monitor", fields))
}

#[cfg(test)]
mod tests;
