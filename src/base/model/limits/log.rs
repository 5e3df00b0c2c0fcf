//! Bounds of what the log says, and of what is remembered for it.

use std::time::Duration;

/// Characters of one field of a line.
pub const LOG_FIELD_CHARS_MAX: usize = 1_024;

/// Characters that are shown of the output of a check, of which the first line is shown.
pub const HEADLINE_CHARS_MAX: usize = 160;

/// Events about one subject that are told one by one; those that follow without a calm between them are summed up.
pub const REPEATS_LOGGED_MAX: u32 = 5;

/// Time without an event after which a subject is calm again.
pub const REPEATS_QUIET_PERIOD: Duration = Duration::from_secs(60);

/// Longest time until events that were not told are summed up.
pub const REPEATS_SUMMARY_INTERVAL: Duration = Duration::from_secs(600);

/// Subjects whose events are counted one by one; all others count as one subject.
pub const REPEATS_SUBJECTS_MAX: usize = 1_024;

/// Sessions that ended while they held locks and that the log does not speak of yet; of more it says nothing.
pub const ENDED_SESSIONS_QUEUED_MAX: usize = 1_024;

/// Locks of a session that ended that are named in its line.
pub const LOCKS_LISTED_MAX: usize = 8;

/// Changes that an agent remembers of its checks, of its members, and as a server of the catalog: so many of each.
pub const HISTORY_ENTRIES_MAX: usize = 1_000;
