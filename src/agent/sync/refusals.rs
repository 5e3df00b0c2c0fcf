//! Tracks the registrations that the servers refused, for the agent's notices.

use std::collections::BTreeMap;

/// The registrations that the latest sync could not write.
///
/// Every sync retries the writes that failed in the previous one. A registration therefore leaves
/// the list as soon as the servers accept it or the agent no longer has it.
#[derive(Debug, Default)]
pub(crate) struct RefusedRegistrations {
    /// The reasons by subject, such as `service web`, for the sync in progress.
    reasons: BTreeMap<String, String>,
    /// The number of refusals of the sync in progress that exceed `LISTED_MAX`.
    omitted: usize,
    /// The messages of the latest completed sync.
    messages: Vec<String>,
}

impl RefusedRegistrations {
    pub(crate) fn messages(&self) -> Vec<String> {
        self.messages.clone()
    }

    /// Records a refusal. An empty `subject` denotes a deregistration, which is only logged.
    pub(super) fn record(&mut self, subject: String, reason: String) {
        if subject.is_empty() {
            return;
        }
        self.reasons.insert(subject, reason);
        if LISTED_MAX < self.reasons.len() {
            self.reasons.pop_last();
            self.omitted += 1;
        }
    }

    /// Replaces the messages with the refusals that were recorded since the previous call.
    pub(super) fn finish_sync(&mut self) {
        self.messages = std::mem::take(&mut self.reasons)
            .into_iter()
            .map(|(subject, reason)| format!("The servers refused {subject}: {reason}"))
            .collect();
        let omitted = std::mem::take(&mut self.omitted);
        if 0 < omitted {
            self.messages.push(format!("The servers refused {omitted} more; see the agent's log"));
        }
    }
}

/// Maximum number of refusals that are listed individually.
const LISTED_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_bounded_and_last_for_one_sync() {
        let mut refused = RefusedRegistrations::default();
        for number in (0..8).rev() {
            refused.record(format!("service s{number}"), "denied".to_owned());
        }
        refused.finish_sync();
        let messages = refused.messages();
        assert_eq!(messages.len(), LISTED_MAX + 1);
        assert_eq!(messages[0], "The servers refused service s0: denied");
        assert_eq!(messages[LISTED_MAX], "The servers refused 3 more; see the agent's log");
        refused.finish_sync();
        assert_eq!(refused.messages(), Vec::<String>::new());
    }
}
