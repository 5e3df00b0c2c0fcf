//! Canonical Value → what is logged, and where to.

use std::path::PathBuf;
use std::time::Duration;

use crate::build::set_if_some;
use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::value::ConfigValue;

/// What is logged, how and where to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSettings {
    /// What is too unimportant to be logged.
    pub level: LogLevel,
    /// Whether a line is a JSON object.
    pub json: bool,
    /// A file that gets the log too.
    pub file: Option<LogPath>,
    /// When a new file begins.
    pub rotation: LogRotation,
    /// Whether syslog gets the log too.
    pub enable_syslog: bool,
    pub facility: SyslogFacility,
}

impl LogSettings {
    /// Everything from this level on, to standard output.
    pub(crate) fn with_level(level: LogLevel) -> Self {
        Self { level, ..Self::default() }
    }
}

/// A facility of syslog (RFC 5424 §6.2.1).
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

/// Where log files are. All but the one with a name of its own have the moment at which they began in theirs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPath {
    /// As it was stated.
    pub configured: String,
    /// The folder; empty for the one that the agent was started in.
    pub dir: PathBuf,
    /// The file that is written to, unless only a folder was stated.
    pub active_file: Option<PathBuf>,
    /// What stands before the moment.
    pub name_prefix: String,
    /// What stands after it.
    pub name_suffix: String,
}

impl LogPath {
    /// The files that a setting means: `logs/agent.log`, or the folder `logs/`.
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

/// When a new log file begins; never by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogRotation {
    /// When one has so many bytes.
    pub bytes_max: Option<u64>,
    /// When one is so old.
    pub age_max: Option<Duration>,
    /// How many old ones stay; all, where it is not stated.
    pub files_max: Option<usize>,
}

/// The least important thing that is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogLevel {
    Trace,
    /// What a developer wants to see.
    Debug,
    /// What an operator wants to see.
    #[default]
    Info,
    /// What may turn out badly.
    Warn,
    Error,
}

impl LogLevel {
    /// The level's word, as tracing spells it.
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

    /// The level that a word names, in Consul's spellings.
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

/// Reads what is logged, and where.
pub(crate) fn read_log_settings(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    log: &mut LogSettings,
) {
    let file = read::get_str(root, "log_file");
    log.file = (!file.is_empty()).then(|| LogPath::new(file));
    log.rotation = read_rotation(root, log.file.as_ref());
    set_if_some(&mut log.json, read::get_bool(root, "log_json"));
    set_if_some(&mut log.enable_syslog, read::get_bool(root, "enable_syslog"));
    let facility = read::get_str(root, "syslog_facility");
    match SyslogFacility::parse(facility) {
        Some(facility) => log.facility = facility,
        None if facility.is_empty() => {}
        None => {
            let message = format!("`{facility}` is no facility of syslog; LOCAL0 is used");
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
                diagnostics
                    .report(error.with_hint("known are trace, debug, info, warn, error"), "");
            }
        }
    }
}

/// A named file alone is left to programs such as logrotate; any of the settings, or a folder, means Consul's ways:
/// a file a day, all of which stay.
fn read_rotation(root: &ConfigValue, file: Option<&LogPath>) -> LogRotation {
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
        // Less than none is none.
        files_max: files_max.map(|files| usize::try_from(files).unwrap_or(0)),
    }
}

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
