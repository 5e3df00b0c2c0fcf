//! Events → log lines, to standard output and maybe a file and syslog, with a level that a reload changes. A thread for
//! each of them writes, so that nobody else waits for it.

pub(in crate::server) mod line;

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

use crate::server::clock;
use crate::server::telemetry::log::file::RotatingLogFile;
use crate::server::telemetry::log::line::LogFormat;
use crate::server::telemetry::log::queue::LogQueue;
use crate::server::telemetry::log::syslog::{SyslogFormat, SyslogWriter};
use crate::server::telemetry::monitor::LogMonitors;

/// Changes the level of a running log.
pub(in crate::server) struct LogHandle {
    /// The filter in use.
    handle: reload::Handle<Targets, Registry>,
    /// Where lines wait to be written: until this is dropped.
    queues: Vec<LogQueue>,
    /// Who watches it over HTTP, each at a level of their own.
    pub(in crate::server) monitors: LogMonitors,
}

/// Starts to log.
///
/// # Errors
/// Where the file cannot be opened; the path is in the text.
pub(in crate::server) fn start(settings: &LogSettings) -> io::Result<LogHandle> {
    let (filter, handle) = reload::Layer::new(level_filter(settings.level));
    let log_format = LogFormat::new(settings.json);
    let (writer, queue) = LogQueue::start(io::stdout(), LOG_LINES_QUEUED_MAX);
    let (mut layers, mut queues) = (vec![format_layer(log_format, writer)], vec![queue]);
    if let Some(path) = &settings.file {
        let file = RotatingLogFile::open(path, settings.rotation, clock::now())?;
        let (writer, queue) = LogQueue::start(file, LOG_LINES_QUEUED_MAX);
        layers.push(format_layer(log_format, writer));
        queues.push(queue);
    }
    if settings.enable_syslog {
        let (writer, queue) = LogQueue::start(SyslogWriter::open()?, LOG_LINES_QUEUED_MAX);
        layers.push(format_layer(SyslogFormat(log_format, settings.facility), writer));
        queues.push(queue);
    }
    // A second log in one process happens only in tests, and then the first one stays.
    let monitors = LogMonitors::default();
    let monitor_layer = monitors.clone().with_filter(monitors.clone());
    let _ = tracing_subscriber::registry()
        .with(layers.with_filter(filter))
        .with(monitor_layer)
        .try_init();
    Ok(LogHandle { handle, queues, monitors })
}

impl LogHandle {
    /// How many lines found no place, for each of what is logged to.
    pub(in crate::server) fn dropped_counters(&self) -> Vec<ErrorCounter> {
        self.queues.iter().map(LogQueue::dropped_counter).collect()
    }

    /// Shows this level from now on.
    pub(in crate::server) fn set_level(&self, level: LogLevel) {
        if let Err(error) = self.handle.reload(level_filter(level)) {
            tracing::warn!(error = %error, "the log level could not be changed");
        }
    }
}

type BoxedLayer = Box<dyn Layer<Registry> + Send + Sync>;

fn format_layer<W>(
    log_format: impl FormatEvent<Registry, DefaultFields> + Send + Sync + 'static,
    writer: W,
) -> BoxedLayer
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    format::layer().with_ansi(false).event_format(log_format).with_writer(writer).boxed()
}

/// Our own events at a level; what libraries say only from `warn` on, unless everything is traced.
pub(in crate::server) fn level_filter(level: LogLevel) -> Targets {
    // A target is a prefix, so `lictor` covers all our crates.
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
