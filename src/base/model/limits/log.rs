//! Defines the limits for log output and the change history.

use std::time::Duration;

pub const LOG_FIELD_CHARS_MAX: usize = 1_024;

/// Maximum number of characters shown from the first line of a check's output.
pub const HEADLINE_CHARS_MAX: usize = 160;

/// Number of events per subject that are logged individually. Further events are summarized until
/// there is a quiet period.
pub const REPEATS_LOGGED_MAX: u32 = 5;

/// Time without events after which a subject's events are logged individually again.
pub const REPEATS_QUIET_PERIOD: Duration = Duration::from_secs(60);

/// Maximum delay before suppressed events are summarized in the log.
pub const REPEATS_SUMMARY_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum number of subjects whose repeated events are tracked separately. All others are counted
/// as one subject.
pub const REPEATS_SUBJECTS_MAX: usize = 1_024;

/// Capacity of the queue for logging sessions that ended while holding locks. Further sessions are
/// not logged.
pub const ENDED_SESSIONS_QUEUED_MAX: usize = 1_024;

/// Maximum number of locks listed in the log line for an ended session.
pub const LOCKS_LISTED_MAX: usize = 8;

/// Capacity of each of an agent's change histories: checks, members and, on a server, the catalog.
pub const HISTORY_ENTRIES_MAX: usize = 1_000;
