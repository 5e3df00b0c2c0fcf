//! Instances of a service → what becomes of each, in words.

use std::sync::Arc;

use lictor_base::model::check::{Check, maintenance_reason, output_headline};
use lictor_base::model::explanation::{InstanceReport, InstanceVerdict};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::imported_node::IMPORTED_CHECK_ID;
use lictor_base::model::name::Tag;
use lictor_base::model::time::Now;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;

use crate::responder::answer::Scene;
use crate::responder::explain::data_key;
use crate::responder::instances::{InstanceFate, ServiceTerms};
use crate::responder::resolve::Outcome;
use crate::responder::text;
use crate::responder::verdict::{self, is_seen, judge};

/// An instance whose report waits for the message.
pub(super) struct ReportDraft {
    /// What is known before there is a message.
    pub(super) report: InstanceReport,
    /// The records that it may be told by.
    pub(super) records: Vec<String>,
}

/// Judges all instances of a service that the viewer may see, in the catalog's order.
pub(super) fn judge_all(
    scene: &Scene<'_>,
    outcome: &Outcome<'_>,
    (name, tag): (&str, Option<&str>),
    viewer: &Authorizer,
) -> Vec<ReportDraft> {
    let kept = match outcome {
        Outcome::Instances(service) => {
            let told = service.instances.values().filter(|instance| scene.is_told(instance));
            fates(scene, &told.collect::<Vec<_>>(), scene.terms(service))
        }
        _ => Vec::new(),
    };
    judge_by(scene, kept, (name, viewer), |instance| {
        let (verdict, reason) = match judge(instance, tag, scene.config(), scene.known.acl) {
            verdict::Verdict::Hidden => (InstanceVerdict::Hidden, why_hidden()),
            verdict::Verdict::Kept => (InstanceVerdict::Eligible, why_kept(instance)),
            verdict::Verdict::OtherTag => (InstanceVerdict::OtherTag, why_other_tag(instance)),
            verdict::Verdict::Critical => (InstanceVerdict::Critical, show_check(instance)),
            verdict::Verdict::Warning => {
                let reason = format!("{}, and `only_passing` is set", show_check(instance));
                (InstanceVerdict::Warning, reason)
            }
        };
        JudgedInstance { verdict, reason }
    })
}

/// What the rules say of an instance before there is an answer.
pub(super) struct JudgedInstance {
    /// `Kept`, or the rule that drops it.
    pub(super) verdict: InstanceVerdict,
    pub(super) reason: String,
}

/// Judges all instances of a service that the viewer may see by a rule; `kept` are those that it keeps, with what
/// became of them.
pub(super) fn judge_by(
    scene: &Scene<'_>,
    kept: Vec<KeptInstance<'_>>,
    (service, viewer): (&str, &Authorizer),
    rule: impl Fn(&Instance) -> JudgedInstance,
) -> Vec<ReportDraft> {
    let Some(service) = scene.known.view.service(service) else { return Vec::new() };
    let mut kept = kept.into_iter().peekable();
    let mut draft = |instance: &Arc<Instance>| {
        let is_next = |kept: &KeptInstance<'_>| Arc::ptr_eq(kept.instance, instance);
        let judged = rule(instance);
        let (verdict, reason, records) = match kept.next_if(is_next) {
            Some(kept) => kept.decide(judged),
            None => (judged.verdict, judged.reason, Vec::new()),
        };
        let report = InstanceReport {
            node: instance.node.name.as_str().to_owned(),
            service_id: instance.service.id.as_str().to_owned(),
            address: instance.address().to_string(),
            port: instance.service.port,
            status: instance.status(),
            check: instance
                .worst_check()
                .filter(|_| verdict == InstanceVerdict::Critical)
                .map(|check| check.id.to_string()),
            verdict,
            reason,
        };
        ReportDraft { report, records }
    };
    // All are judged, since those that are kept are met in their order.
    let drafts = service.instances.values().map(|instance| (instance, draft(instance)));
    drafts
        .filter(|(instance, _)| is_seen(instance, viewer) && scene.is_meant(instance))
        .map(|(_, draft)| draft)
        .collect()
}

/// An instance that may be told, with what became of it at the answer station.
pub(super) struct KeptInstance<'k> {
    instance: &'k Arc<Instance>,
    /// The records that tell it.
    records: Vec<String>,
    /// The rule that dropped it, or one of its addresses.
    dropped: Option<(InstanceVerdict, String)>,
}

impl KeptInstance<'_> {
    fn decide(self, judged: JudgedInstance) -> (InstanceVerdict, String, Vec<String>) {
        match self.dropped {
            Some((verdict, reason)) if self.records.is_empty() => (verdict, reason, self.records),
            Some(_) | None => (judged.verdict, judged.reason, self.records),
        }
    }
}

/// Has the answer made once more, and looks on.
pub(super) fn fates<'k>(
    scene: &Scene<'_>,
    instances: &[&'k Arc<Instance>],
    terms: ServiceTerms,
) -> Vec<KeptInstance<'k>> {
    let mut events: Vec<(Arc<Instance>, InstanceFate)> = Vec::with_capacity(instances.len());
    let all = instances.iter().copied();
    let answer = scene.answer_seen(all, terms, usize::MAX, &mut |instance, fate| {
        events.push((Arc::clone(instance), fate));
    });
    let record = |number: usize| {
        let offer = answer.answers.get(number);
        offer.map(|offer| data_key(&offer.record.data.to_rdata())).unwrap_or_default()
    };
    let first = answer.answers.first();
    let is_alias = first.is_some_and(|offer| offer.record.data.alias().is_some());
    // Whose record stands in which place.
    let mut tellers: Vec<String> = Vec::new();
    let mut events = events.into_iter().peekable();
    let mut kept = Vec::with_capacity(instances.len());
    for &instance in instances {
        let (mut records, mut dropped) = (Vec::new(), None);
        while let Some((_, fate)) = events.next_if(|(seen, _)| Arc::ptr_eq(seen, instance)) {
            match fate {
                InstanceFate::Offered(number) => {
                    records.push(record(number));
                    tellers.push(show_instance(instance));
                }
                InstanceFate::Alias(number) if is_alias => records.push(record(number)),
                InstanceFate::Alias(_) => dropped = Some(beside_addresses(instance)),
                InstanceFate::Duplicate(number) => {
                    let teller = tellers.get(number).map(String::as_str).unwrap_or_default();
                    let reason = format!("{teller} has the same record, which is told once");
                    dropped = Some((InstanceVerdict::Duplicate, reason));
                }
                InstanceFate::OtherType(ip) => {
                    let kind = text::type_word(scene.kind());
                    let reason = format!("it is reached at {ip}, which is no {kind} record");
                    dropped = dropped.or(Some((InstanceVerdict::OtherType, reason)));
                }
                InstanceFate::Unspellable => {
                    let reason = "DNS cannot spell where it is reached".to_owned();
                    dropped = Some((InstanceVerdict::Unspellable, reason));
                }
            }
        }
        kept.push(KeptInstance { instance, records, dropped });
    }
    kept
}

fn beside_addresses(instance: &Instance) -> (InstanceVerdict, String) {
    let host = instance.address();
    let reason = format!("`{host}` would be an alias, and others have addresses");
    (InstanceVerdict::AliasBesideAddresses, reason)
}

pub(super) fn why_hidden() -> String {
    "the token of this agent may not see its node or its service".to_owned()
}

fn why_kept(instance: &Instance) -> String {
    // Nothing in this cluster runs the checks of such a node.
    let mut checks = instance.node_checks.iter();
    let caveat =
        checks.find(|check| check.is_awaiting_agent() || check.id.folded() == IMPORTED_CHECK_ID);
    why_healthy(instance) + &caveat.map(|check| format!("; {}", check.output)).unwrap_or_default()
}

fn why_healthy(instance: &Instance) -> String {
    match (instance.status(), instance.checks().count()) {
        (_, 0) => "it has no checks".to_owned(),
        (HealthStatus::Passing, 1) => "its check passes".to_owned(),
        (HealthStatus::Passing, count) => format!("its {count} checks pass"),
        (HealthStatus::Warning | HealthStatus::Critical, _) => {
            format!("{}, and `only_passing` is not set", show_check(instance))
        }
    }
}

fn why_other_tag(instance: &Instance) -> String {
    match instance.service.tags.as_slice() {
        [] => "it has no tags".to_owned(),
        tags => show_tags(tags),
    }
}

/// Tags, each as far as somebody reads on.
pub(super) fn show_tags(tags: &[Tag]) -> String {
    let shown: Vec<_> = tags.iter().map(|tag| shorten(tag.as_str())).collect();
    format!("its tags are {}", shown.join(", "))
}

/// A tag or an id, which may hold anything, as far as somebody reads on.
pub(super) fn shorten(text: &str) -> String {
    let is_cut = text.chars().nth(SHOWN_CHARS_MAX).is_some();
    let shown = text.chars().take(SHOWN_CHARS_MAX);
    shown.map(printable).chain(is_cut.then_some('…')).collect()
}

/// A letter, or a space for what commands a terminal or turns the direction of writing.
fn printable(letter: char) -> char {
    let is_mark = matches!(
        letter,
        '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    if is_mark || letter.is_control() { ' ' } else { letter }
}

/// What the check says that decides about an instance.
fn show_check(instance: &Instance) -> String {
    show_check_of(instance.worst_check())
}

/// What a check says, since when, and the first line of its output; of a maintenance, its reason.
pub(super) fn show_check_of(check: Option<&Arc<Check>>) -> String {
    let Some(check) = check else { return "it has no checks".to_owned() };
    let since = Some(check.status_since).filter(|since| *since != Now::default());
    let since = since.map(|since| format!(" since {since}")).unwrap_or_default();
    let quote = |text: &str| {
        let text: String = output_headline(text).chars().map(printable).collect();
        if text.is_empty() { text } else { format!(": \"{text}\"") }
    };
    let id = check.id.as_str();
    if check.is_maintenance() {
        let what = if check.service.is_some() { "it" } else { "its node" };
        let reason = quote(maintenance_reason(&check.notes).unwrap_or_default());
        return format!("{what} is in maintenance{since}{reason}");
    }
    let whose = if check.service.is_some() { "service" } else { "node" };
    let (id, status, output) = (shorten(id), check.status, quote(&check.output));
    format!("{whose} check `{id}` is {status}{since}{output}")
}

fn show_instance(instance: &Instance) -> String {
    format!("`{}` on `{}`", shorten(instance.service.id.as_str()), instance.node.name.as_str())
}

/// Characters of one that are shown: what can be asked for is shorter.
const SHOWN_CHARS_MAX: usize = 64;
