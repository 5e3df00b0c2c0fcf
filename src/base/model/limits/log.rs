//! Defines the limits for log output and the change history.

use std::time::Duration;

pub const LOG_FIELD_CHARS_MAX: usize = 1_024;

/// Maximum number of characters shown from the first line of a check's output.
pub const HEADLINE_CHARS_MAX: usize = 160;

/// Number of repeated events about one subject, such as a check, that are logged individually.
/// Further events are only summarized, until none has occurred for `REPEATS_QUIET_PERIOD`.
pub const REPEATS_LOGGED_MAX: u32 = 5;

/// Log suppression for a subject, such as a flapping check, ends after this long without a new
/// event.
pub const REPEATS_QUIET_PERIOD: Duration = Duration::from_secs(60);

/// Maximum delay before suppressed events are summarized in the log.
pub const REPEATS_SUMMARY_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum number of subjects, such as checks, whose repeated log events are rate-limited
/// separately. All further subjects share one limit.
pub const REPEATS_SUBJECTS_MAX: usize = 1_024;

/// Capacity of the queue for logging sessions that ended while holding locks. Further sessions are
/// not logged.
pub const ENDED_SESSIONS_QUEUED_MAX: usize = 1_024;

/// Maximum number of locks listed in the log line for an ended session.
pub const LOCKS_LISTED_MAX: usize = 8;

/// Maximum number of entries in a change history. An agent has one history for checks, one for
/// members and, on a server, one for the catalog.
pub const HISTORY_ENTRIES_MAX: usize = 1_000;
