//! Sets up logging to standard output and, optionally, to a file and syslog.
//!
//! A reload can change the level. Each destination has its own writer thread, so logging never
//! blocks the caller.

pub(crate) mod line;

mod file;

mod syslog;

mod queue;

use std::io;

use lictor_base::model::limits::LOG_LINES_QUEUED_MAX;
use lictor_config::{LogLevel, LogSettings};
use tracing_appender::non_blocking::ErrorCounter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::DefaultFields;
use tracing_subscriber::fmt::{FormatEvent, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt as format, reload};

use crate::clock;
use crate::telemetry::log::file::RotatingLogFile;
use crate::telemetry::log::line::LogFormat;
use crate::telemetry::log::queue::LogQueue;
use crate::telemetry::log::syslog::{SyslogFormat, SyslogWriter};
use crate::telemetry::monitor::LogMonitors;

/// Handle to the running logger, used to change its level.
pub(crate) struct LogHandle {
    /// Reload handle of the level filter.
    handle: reload::Handle<Targets, Registry>,
    /// One queue per log destination. Dropping a queue stops its writer thread.
    queues: Vec<LogQueue>,
    /// Clients that stream the log over HTTP, each at its own level.
    pub(crate) monitors: LogMonitors,
}

/// Installs the global logger.
///
/// # Errors
/// Returns an error that includes the path if the log file cannot be opened.
pub(crate) fn start(settings: &LogSettings) -> io::Result<LogHandle> {
    let (filter, handle) = reload::Layer::new(level_filter(settings.level));
    let log_format = LogFormat::new(settings.json);
    let (writer, queue) = LogQueue::start(io::stdout(), LOG_LINES_QUEUED_MAX);
    let mut layers = vec![build_formatting_layer(log_format, writer)];
    let mut queues = vec![queue];
    if let Some(path) = &settings.file {
        let file = RotatingLogFile::open(path, settings.rotation, clock::now())?;
        let (writer, queue) = LogQueue::start(file, LOG_LINES_QUEUED_MAX);
        layers.push(build_formatting_layer(log_format, writer));
        queues.push(queue);
    }
    if settings.enable_syslog {
        let (writer, queue) = LogQueue::start(SyslogWriter::open()?, LOG_LINES_QUEUED_MAX);
        layers.push(build_formatting_layer(SyslogFormat(log_format, settings.facility), writer));
        queues.push(queue);
    }
    // `try_init` fails only in tests that start a second logger in one process. The first logger
    // then stays in place.
    let monitors = LogMonitors::default();
    let monitor_layer = monitors.clone().with_filter(monitors.clone());
    let _ = tracing_subscriber::registry()
        .with(layers.with_filter(filter))
        .with(monitor_layer)
        .try_init();
    Ok(LogHandle { handle, queues, monitors })
}

impl LogHandle {
    /// Creates a handle without a logger, for an agent that shares its process with others.
    #[cfg(test)]
    pub(crate) fn detached() -> Self {
        let (_, handle) = reload::Layer::new(Targets::new());
        Self { handle, queues: Vec::new(), monitors: LogMonitors::default() }
    }

    /// Returns the counter of dropped lines for each log destination.
    pub(crate) fn dropped_line_counters(&self) -> Vec<ErrorCounter> {
        self.queues.iter().map(LogQueue::dropped_counter).collect()
    }

    pub(crate) fn set_level(&self, level: LogLevel) {
        if let Err(error) = self.handle.reload(level_filter(level)) {
            tracing::warn!(error = %error, "the log level could not be changed");
        }
    }
}

type BoxedLayer = Box<dyn Layer<Registry> + Send + Sync>;

fn build_formatting_layer<W>(
    log_format: impl FormatEvent<Registry, DefaultFields> + Send + Sync + 'static,
    writer: W,
) -> BoxedLayer
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    format::layer().with_ansi(false).event_format(log_format).with_writer(writer).boxed()
}

/// Builds a filter for lictor's events at `level`. Dependencies log only warnings and errors,
/// except at `Trace`.
pub(crate) fn level_filter(level: LogLevel) -> Targets {
    // Targets match by prefix, so `lictor` covers all workspace crates.
    let directives = match level {
        LogLevel::Trace => "trace,openraft=info,fjall=info,lsm_tree=info",
        LogLevel::Debug => "warn,lictor=debug",
        LogLevel::Info => "warn,lictor=info,openraft=error,openraft::raft=off",
        LogLevel::Warn => "warn,openraft=error,openraft::raft=off",
        LogLevel::Error => "error",
    };
    directives.parse().unwrap_or_default()
}

#[cfg(test)]
mod tests;
