//! Decides in which form a server is queried, and remembers if it needs a simpler one.
//!
//! Many routers mishandle EDNS or random letter case, so a query that fails in the full form is
//! repeated in a simpler one. That form is easier to spoof and may lack DNSSEC records. It therefore
//! becomes the first choice for a server only after several *trials*. In a trial, a query fails in
//! the full form, works in a simpler one, and then fails in the full form again. A forged reply or a
//! slow name causes the first failure, but not the second.

use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Name;
use lictor_base::model::time::Now;

use crate::forward::wire::ReplyVerdict;

/// The encoding of a query, from the best protected to the most widely understood.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::forward) enum QueryForm {
    /// With EDNS, and with random letter case (DNS 0x20), which the reply must echo.
    Full,
    /// With EDNS, in lowercase.
    Lowercase,
    /// Without EDNS, in lowercase, as the C library sends it.
    Plain,
}

impl QueryForm {
    /// Returns the form in which to repeat a query after an unusable reply, or after a timeout if
    /// `verdict` is `None`. Returns `None` if no simpler form can help.
    pub(in crate::forward) fn for_retry(
        self,
        verdict: Option<&ReplyVerdict>,
        dnssec_ok: bool,
    ) -> Option<Self> {
        let next = match verdict {
            // A flood of mismatched replies suggests spoofing, which a simpler form would assist.
            Some(ReplyVerdict::Answer(_) | ReplyVerdict::Wrong(_)) => return None,
            // The server has understood EDNS, without which it may have to truncate its answer.
            Some(ReplyVerdict::OtherCase) => Self::Lowercase,
            Some(ReplyVerdict::Error(ResponseCode::FormErr | ResponseCode::NotImp, _)) => {
                Self::Plain
            }
            // A validating client would reject an answer without signatures for its whole TTL.
            _ if dnssec_ok => Self::Lowercase,
            _ => Self::Plain,
        };
        (self < next).then_some(next)
    }
}

/// The trials of one server, and the form that they have shown it to need.
#[derive(Clone, Debug, Default)]
pub(in crate::forward) struct FormMemory {
    /// The needed form, and the time of the last trial.
    needed: Option<(QueryForm, Now)>,
    /// The trials since the last answer in the full form.
    trials: Vec<Trial>,
    /// Whether the server sends the queries in the full form back to this agent. It then relays the
    /// agent's own answers, which prove nothing, so only probes count as trials.
    is_relaying: bool,
}

#[derive(Clone, Debug)]
struct Trial {
    name: Name,
    /// The best form that has worked, or `None` while the trial is running.
    working_form: Option<QueryForm>,
}

impl FormMemory {
    pub(in crate::forward) fn needed_form(&self, now: Now) -> Option<QueryForm> {
        let (form, confirmed_at) = self.needed?;
        (now.since(confirmed_at) < NEEDED_FORM_LIFETIME).then_some(form)
    }

    /// Forgets the needed form and all trials, including those that are running.
    pub(in crate::forward) fn record_answer_in_full_form(&mut self) {
        if !self.is_relaying {
            self.record_probe_in_full_form();
        }
    }

    /// Like [`Self::record_answer_in_full_form`], for an answer that this agent cannot have supplied.
    pub(in crate::forward) fn record_probe_in_full_form(&mut self) {
        *self = Self::default();
    }

    /// Records a probe that has come back in the full form, and was answered in `working_form`. Returns
    /// the same as [`Self::finish_trial`].
    pub(in crate::forward) fn record_returned_probe(
        &mut self,
        name: &Name,
        working_form: QueryForm,
        now: Now,
    ) -> Option<QueryForm> {
        self.is_relaying = true;
        self.trials.retain(|it| it.working_form.is_some());
        self.trials.push(Trial { name: name.clone(), working_form: None });
        self.finish_trial(name, working_form, now)
    }

    pub(in crate::forward) fn cancel_trials(&mut self) {
        self.trials.clear();
    }

    /// Returns whether the caller should run a trial with `name`. Each name counts once, because
    /// the fault may be that of its authoritative server.
    pub(in crate::forward) fn begin_trial(&mut self, name: &Name) -> bool {
        let is_useful = !self.is_relaying
            && self.trials.len() < TRIALS_MIN
            && self.trials.iter().all(|it| it.name != *name);
        if is_useful {
            self.trials.push(Trial { name: name.clone(), working_form: None });
        }
        is_useful
    }

    /// Records that the full form has failed again. Returns the needed form if the server had none
    /// before. One trial suffices to renew a form that is still in use.
    pub(in crate::forward) fn finish_trial(
        &mut self,
        name: &Name,
        working_form: QueryForm,
        now: Now,
    ) -> Option<QueryForm> {
        self.trials.iter_mut().find(|it| it.name == *name)?.working_form = Some(working_form);
        let working_forms = self.trials.iter().filter_map(|it| it.working_form);
        let is_renewal = self.needed_form(now).is_some();
        if !is_renewal && working_forms.clone().count() < TRIALS_MIN {
            return None;
        }
        let form = working_forms.min()?;
        self.needed = Some((form, now));
        self.trials.clear();
        (!is_renewal).then_some(form)
    }
}

const TRIALS_MIN: usize = 3;

/// Longer than two intervals between probes, whose trials renew the form.
const NEEDED_FORM_LIFETIME: Duration = Duration::from_mins(15);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simpler_form_needs_three_uninterrupted_trials_with_different_names() {
        for (events, expected) in [
            ("a b", None),
            ("a b c", Some(QueryForm::Plain)),
            ("a a a a", None),
            ("a b full c", None),
            ("a b c full", None),
            ("a lowercase c", Some(QueryForm::Lowercase)),
            ("a b c wait", Some(QueryForm::Plain)),
            ("a b c wait wait", None),
            ("a b c wait d wait", Some(QueryForm::Plain)),
            ("a b c wait wait d", None),
        ] {
            let mut memory = FormMemory::default();
            let mut now = Now(0);
            for event in events.split(' ') {
                let name = Name::from_ascii(event).unwrap();
                let form =
                    if event == "lowercase" { QueryForm::Lowercase } else { QueryForm::Plain };
                match event {
                    "full" => memory.record_answer_in_full_form(),
                    "wait" => now = now.after(NEEDED_FORM_LIFETIME / 2),
                    _ if memory.begin_trial(&name) => _ = memory.finish_trial(&name, form, now),
                    _ => {}
                }
            }
            assert_eq!(memory.needed_form(now), expected, "{events}");
        }
    }

    #[test]
    fn relayed_answers_do_not_refute_the_probes() {
        let mut memory = FormMemory::default();
        for name in ["a", "b", "c"].map(|it| Name::from_ascii(it).unwrap()) {
            memory.record_returned_probe(&name, QueryForm::Lowercase, Now(0));
            memory.record_answer_in_full_form();
        }
        assert_eq!(memory.needed_form(Now(0)), Some(QueryForm::Lowercase));
        memory.record_probe_in_full_form();
        assert_eq!(memory.needed_form(Now(0)), None);
    }

    #[test]
    fn answer_in_full_form_cancels_the_running_trials() {
        let mut memory = FormMemory::default();
        let names = ["a", "b", "c"].map(|it| Name::from_ascii(it).unwrap());
        assert!(names.iter().all(|name| memory.begin_trial(name)));
        memory.record_answer_in_full_form();
        for name in &names {
            assert_eq!(memory.finish_trial(name, QueryForm::Plain, Now(0)), None);
        }
    }
}
