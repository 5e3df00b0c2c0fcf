//! Defines the limits for log output and the change history.

use std::time::Duration;

pub const LOG_FIELD_CHARS_MAX: usize = 1_024;

/// Maximum number of characters shown from the first line of a check's output.
pub const HEADLINE_CHARS_MAX: usize = 160;

/// Number of times that a repeating event, such as a status change of one check, is logged
/// individually. Further repetitions are only counted and summarized, until there has been none for
/// `REPEATS_QUIET_PERIOD`.
pub const REPEATS_LOGGED_MAX: u32 = 5;

/// Once a repeating event, such as the status change of a flapping check, has not occurred for this
/// long, it is logged individually again.
pub const REPEATS_QUIET_PERIOD: Duration = Duration::from_secs(60);

/// Maximum time until a summary line reports the repeated events that were not logged individually.
pub const REPEATS_SUMMARY_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum number of items, such as checks, that each have their own rate limit for repeated log
/// messages. All further items share one rate limit.
pub const REPEATS_SUBJECTS_MAX: usize = 1_024;

/// Maximum number of locks listed in the log line for an ended session.
pub const LOCKS_LISTED_MAX: usize = 8;

/// Maximum number of entries in a change history. An agent has one history for checks, one for
/// members and, on a server, one for the catalog.
pub const RECENT_CHANGES_MAX: usize = 1_000;

/// Maximum number of events in a response about the history of services.
pub const HISTORY_EVENTS_MAX: usize = 1_000;

/// Maximum number of changes of instance counts that one server adds to such a response.
pub const HISTORY_STEPS_MAX: usize = 20_000;

/// Maximum length of a key or an ID in an audit record. A longer one is truncated.
pub const AUDIT_TARGET_BYTES_MAX: usize = 1_024;

/// Maximum number of audit records of one category that wait for the disk.
pub const AUDIT_QUEUED_MAX: usize = 8_192;

/// The size of the audit records after which one server ends a page.
pub const AUDIT_PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum length of a problem's subject, cause and next step.
pub const PROBLEM_TEXT_CHARS_MAX: usize = 500;

/// Maximum number of problems that an agent reports individually. Its log has all of them.
pub const PROBLEMS_REPORTED_MAX: usize = 50;

/// Maximum total size of the strings in a report of problems, which must fit in one gossip frame.
pub const PROBLEM_REPORT_BYTES_MAX: usize = 32 * 1024;
