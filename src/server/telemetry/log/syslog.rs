//! Sends log lines as datagrams to the local syslog daemon, which adds the timestamp and hostname.

use std::os::unix::net::UnixDatagram;
use std::{fmt, io, process};

use lictor_base::platform::files::SYSLOG_SOCKET_PATH;
use lictor_config::SyslogFacility;
use tracing::{Event, Level};
use tracing_subscriber::Registry;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent};

use crate::telemetry::log::line::LogFormat;

/// Prefixes each log line with its syslog priority and tag (RFC 3164 §4.1).
pub(super) struct SyslogFormat(pub(super) LogFormat, pub(super) SyslogFacility);

impl FormatEvent<Registry, DefaultFields> for SyslogFormat {
    fn format_event(
        &self,
        _: &FmtContext<'_, Registry, DefaultFields>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let Self(log_format, facility) = self;
        // Use the same severities and tag as Consul, because rsyslog rules match on them.
        let severity = match *event.metadata().level() {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 5,
            Level::DEBUG => 6,
            Level::TRACE => 7,
        };
        write!(
            out,
            "<{}>consul[{}]: {}",
            facility.number * 8 + severity,
            process::id(),
            log_format.render_event(event)
        )
    }
}

/// Sends each line on an unconnected socket, so that logging resumes after the syslog daemon
/// restarts.
pub(super) struct SyslogWriter {
    socket: UnixDatagram,
    is_failing: bool,
}

impl SyslogWriter {
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self { socket: UnixDatagram::unbound()?, is_failing: false })
    }
}

impl io::Write for SyslogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let sent = self.socket.send_to(line, SYSLOG_SOCKET_PATH);
        if let (false, Err(error)) = (std::mem::replace(&mut self.is_failing, sent.is_err()), &sent)
        {
            tracing::warn!(%error, "failed to write to syslog at {SYSLOG_SOCKET_PATH}");
        }
        sent
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
