//! Reads the logging settings: level, format, destinations and rotation.

use std::path::PathBuf;
use std::time::Duration;

use crate::build::set_if_some;
use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSettings {
    /// The minimum level to log.
    pub level: LogLevel,
    /// Whether each line is written as a JSON object.
    pub json: bool,
    /// A file to log to in addition to standard output.
    pub file: Option<LogPath>,
    pub rotation: LogRotation,
    /// Whether to log to syslog as well.
    pub enable_syslog: bool,
    pub facility: SyslogFacility,
}

impl LogSettings {
    /// Returns settings that log messages at `level` and above to standard output.
    pub(crate) fn with_level(level: LogLevel) -> Self {
        Self { level, ..Self::default() }
    }
}

/// A syslog facility (RFC 5424 §6.2.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyslogFacility {
    pub name: &'static str,
    pub number: u8,
}

impl SyslogFacility {
    fn parse(value: &str) -> Option<Self> {
        let system = "KERN USER MAIL DAEMON AUTH SYSLOG LPR NEWS UUCP CRON AUTHPRIV FTP".split(' ');
        let local = "LOCAL0 LOCAL1 LOCAL2 LOCAL3 LOCAL4 LOCAL5 LOCAL6 LOCAL7".split(' ');
        let mut all = system.zip(0..).chain(local.zip(16..));
        all.find(|(name, _)| name.eq_ignore_ascii_case(value))
            .map(|(name, number)| Self { name, number })
    }
}

impl Default for SyslogFacility {
    fn default() -> Self {
        Self { name: "LOCAL0", number: 16 }
    }
}

/// The directory and names of log files. A file is named `name_prefix`, its start timestamp and
/// `name_suffix`, as in `agent-TIMESTAMP.log`; only `active_file` has no timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPath {
    /// The original value of `log_file`.
    pub configured: String,
    /// Empty means the agent's working directory.
    pub dir: PathBuf,
    /// The file currently written to, or `None` if only a directory was configured.
    pub active_file: Option<PathBuf>,
    /// The part of a file name before the timestamp.
    pub name_prefix: String,
    /// The part of a file name after the timestamp.
    pub name_suffix: String,
}

impl LogPath {
    /// Parses a `log_file` value: a file such as `logs/agent.log`, or a directory such as `logs/`.
    #[must_use]
    pub fn new(configured: &str) -> Self {
        let (dir, name) = configured.split_at(configured.rfind('/').map_or(0, |slash| slash + 1));
        let pattern = if name.is_empty() { "consul.log" } else { name };
        let (stem, extension) = match pattern.rfind('.') {
            Some(dot) => pattern.split_at(dot),
            None => (pattern, ".log"),
        };
        Self {
            configured: configured.to_owned(),
            dir: PathBuf::from(dir),
            active_file: (!name.is_empty()).then(|| PathBuf::from(configured)),
            name_prefix: format!("{stem}-"),
            name_suffix: extension.to_owned(),
        }
    }
}

/// Log rotation limits. The default never rotates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogRotation {
    /// Rotate when the file reaches this size.
    pub bytes_max: Option<u64>,
    /// Rotate when the file reaches this age.
    pub age_max: Option<Duration>,
    /// Number of rotated files to keep. `None` keeps all of them.
    pub files_max: Option<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogLevel {
    Trace,
    Debug,
    #[default]
    Info,
    Warn,
    Error,
}

impl LogLevel {
    /// Returns the level's name as `tracing` spells it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Trace => "trace",
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }

    /// Parses a level name case-insensitively, including Consul's aliases `warning` and `err`.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        match value.to_ascii_lowercase().as_str() {
            "trace" => Some(Self::Trace),
            "debug" => Some(Self::Debug),
            "info" => Some(Self::Info),
            "warn" | "warning" => Some(Self::Warn),
            "err" | "error" => Some(Self::Error),
            _ => None,
        }
    }
}

pub(crate) fn read_log_settings(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    log: &mut LogSettings,
) {
    let file = read::get_str(root, "log_file");
    log.file = (!file.is_empty()).then(|| LogPath::new(file));
    log.rotation = read_log_rotation(root, log.file.as_ref());
    set_if_some(&mut log.json, read::get_bool(root, "log_json"));
    set_if_some(&mut log.enable_syslog, read::get_bool(root, "enable_syslog"));
    let facility = read::get_str(root, "syslog_facility");
    match SyslogFacility::parse(facility) {
        Some(facility) => log.facility = facility,
        None if facility.is_empty() => {}
        None => {
            let message = format!("`{facility}` is not a syslog facility; LOCAL0 is used");
            diagnostics.warn(read::key_location(root, "syslog_facility"), message);
        }
    }
    let level = read::get_str(root, "log_level");
    if !level.is_empty() {
        match LogLevel::parse(level) {
            Some(level) => log.level = level,
            None => {
                let message = format!("unknown log level `{level}`");
                let error = ConfigError::at(read::key_location(root, "log_level"), message);
                diagnostics.report(
                    error.with_hint("valid levels are trace, debug, info, warn, error"),
                    "",
                );
            }
        }
    }
}

/// Reads the log rotation settings.
///
/// If `log_file` names a file and no `log_rotate_*` key is set, lictor does not rotate it, so that
/// tools such as logrotate can. If such a key is set, or `log_file` names a directory, Consul's
/// defaults apply: rotate daily and keep all files.
fn read_log_rotation(root: &ConfigValue, file: Option<&LogPath>) -> LogRotation {
    let keys = ["log_rotate_bytes", "log_rotate_duration", "log_rotate_max_files"];
    let is_set = keys.iter().any(|key| root.get(key).is_some());
    if !is_set && file.is_none_or(|file| file.active_file.is_some()) {
        return LogRotation::default();
    }
    let age_max = read::get_duration(root, "log_rotate_duration").filter(|age| !age.is_zero());
    let bytes_max = read::get_integer(root, "log_rotate_bytes").and_then(|n| u64::try_from(n).ok());
    let files_max = read::get_integer(root, "log_rotate_max_files").filter(|files| *files != 0);
    LogRotation {
        bytes_max: bytes_max.filter(|bytes| *bytes != 0),
        age_max: Some(age_max.unwrap_or(DAY)),
        // A negative count keeps no rotated files.
        files_max: files_max.map(|files| usize::try_from(files).unwrap_or(0)),
    }
}

const DAY: Duration = Duration::from_hours(24);
