//! Explains why each instance of a service is included in or excluded from an answer.

use std::collections::HashMap;
use std::sync::Arc;

use lictor_base::model::check::{Check, maintenance_reason, redacted_first_line};
use lictor_base::model::config::dns::Proximity;
use lictor_base::model::external::EXTERNAL_NODE_META_KEY;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::imported_node::IMPORTED_CHECK_ID;
use lictor_base::model::name::Tag;
use lictor_base::model::number::Priority;
use lictor_base::model::report::explanation::{InstanceReport, InstanceVerdict};
use lictor_base::model::service::KUBERNETES_NAMESPACE_META_KEY;
use lictor_base::model::time::Now;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;
use lictor_state::catalog::selection::{FailOpenCounts, HealthRule, Rank, Selection, Verdict};

use crate::responder::answer::AnswerContext;
use crate::responder::answer::instances::{InstanceOutcome, ServiceDnsSettings};
use crate::responder::explain::rdata_comparison_key;
use crate::responder::resolve::LookupOutcome;
use crate::responder::text;

/// The explanation for one instance, before the response is serialized. Only serializing shows
/// whether an eligible instance is included or cut off by a size limit.
pub(super) struct InstanceReportDraft {
    pub(super) report: InstanceReport,
    /// The RDATA of each answer record for this instance, formatted by `rdata_comparison_key`.
    pub(super) records: Vec<String>,
}

/// Evaluates each instance of a service that `viewer` may read, in catalog order.
pub(super) fn explain_service_instances(
    answer_context: &AnswerContext<'_>,
    outcome: &LookupOutcome<'_>,
    name: &str,
    viewer: &Authorizer,
) -> Vec<InstanceReportDraft> {
    let Some(service) = answer_context.context.view.service(name) else { return Vec::new() };
    let selection = answer_context.selection(service);
    let eligible = match outcome {
        LookupOutcome::Instances(_) => collect_records_per_instance(
            answer_context,
            service
                .instances
                .values()
                .filter(|it| answer_context.is_selected(&selection, it))
                .collect(),
            answer_context.selection_settings(service, &selection),
        ),
        _ => Vec::new(),
    };
    explain_instances_with_filter(answer_context, eligible, (name, viewer), |instance| {
        explain_service_verdict(answer_context, &selection, instance)
    })
}

/// Adds the effects of `fail_open` and of the query type to [`VerdictExplainer::explain`].
fn explain_service_verdict(
    answer_context: &AnswerContext<'_>,
    selection: &Selection<'_>,
    instance: &Instance,
) -> InstanceEvaluation {
    let criteria = answer_context.context.instance_criteria();
    let explainer = VerdictExplainer {
        health: criteria.health(),
        best: selection.best,
        only_passing_key: "only_passing",
        no_checks_reason: "it has no checks",
        now: answer_context.context.now,
    };
    let health = || match (criteria.exclusion(instance), selection.failing_open) {
        (Some(_), Some(FailOpenCounts { healthy, instances })) => format!(
            "`fail_open` applies, because {healthy} of {instances} instances are healthy; {}",
            explainer.describe_worst_check(instance)
        ),
        _ => explainer.describe_why_healthy(instance) + &stale_health_caveat(instance),
    };
    let fail_open = criteria.policy.fail_open.lookup(instance.service.name.folded());
    let cause = instance.worst_check().map_or_default(|it| it.cause());
    let not_failing_open = match fail_open {
        Some(percent) if instance.can_fail_open() => {
            format!("`fail_open` does not apply, because over {percent}% are healthy; ")
        }
        Some(_) if !cause.is_planned() && !cause.is_failover() => {
            "`fail_open` skips it, because it never passed; ".to_owned()
        }
        _ => String::new(),
    };
    let rule = selection.verdict(instance);
    let InstanceEvaluation { verdict, reason } = explainer.explain(rule, instance);
    let (verdict, reason) = match rule {
        Verdict::OtherTag if instance.service.tags.is_empty() => {
            (verdict, "it has no tags".to_owned())
        }
        Verdict::Critical | Verdict::Warning => (verdict, not_failing_open + &reason),
        Verdict::Standby | Verdict::Distant if answer_context.lists_all_priorities() => {
            (InstanceVerdict::Eligible, format!("A and AAAA omit it: {reason}; {}", health()))
        }
        Verdict::Preferred => (verdict, health()),
        _ => (verdict, reason),
    };
    InstanceEvaluation { verdict, reason }
}

/// Describes the verdicts of both service names and prepared queries.
pub(super) struct VerdictExplainer<'a> {
    pub(super) health: HealthRule<'a>,
    /// The rank of the preferred instances.
    pub(super) best: Rank,
    /// The name of the setting behind [`HealthRule::only_passing`].
    pub(super) only_passing_key: &'static str,
    pub(super) no_checks_reason: &'static str,
    pub(super) now: Now,
}

impl VerdictExplainer<'_> {
    pub(super) fn explain(&self, verdict: Verdict, instance: &Instance) -> InstanceEvaluation {
        let (verdict, reason) = match verdict {
            Verdict::Hidden => {
                let reason = "the agent's token may not read its node or its service";
                (InstanceVerdict::Hidden, reason.to_owned())
            }
            Verdict::Mesh => (InstanceVerdict::Mesh, "it is not a service mesh proxy".to_owned()),
            Verdict::OtherNodeMeta => (
                InstanceVerdict::OtherMeta,
                format!("its node's metadata is {:?}", instance.node.meta),
            ),
            Verdict::OtherServiceMeta => {
                (InstanceVerdict::OtherMeta, format!("its metadata is {:?}", instance.service.meta))
            }
            Verdict::OtherTag => (InstanceVerdict::OtherTag, describe_tags(&instance.service.tags)),
            Verdict::OtherPort => (InstanceVerdict::OtherPort, describe_named_ports(instance)),
            Verdict::Critical => (InstanceVerdict::Critical, self.describe_worst_check(instance)),
            Verdict::Warning => {
                let check = self.describe_worst_check(instance);
                let key = self.only_passing_key;
                (InstanceVerdict::Warning, format!("{check}, and `{key}` is set"))
            }
            Verdict::BadAddress => (InstanceVerdict::Unspellable, BAD_ADDRESS_REASON.to_owned()),
            Verdict::Standby => {
                (InstanceVerdict::Standby, describe_standby(instance, self.best.priority))
            }
            Verdict::Distant => {
                (InstanceVerdict::Distant, describe_distant(instance, self.best.proximity))
            }
            Verdict::Preferred => (InstanceVerdict::Eligible, self.describe_why_healthy(instance)),
        };
        InstanceEvaluation { verdict, reason }
    }

    fn describe_why_healthy(&self, instance: &Instance) -> String {
        let counted = self.health.checks(instance).count();
        let checks = match (self.health.status(instance), counted) {
            (_, 0) => self.no_checks_reason.to_owned(),
            (HealthStatus::Passing, 1) => "its check passes".to_owned(),
            (HealthStatus::Passing, count) => format!("its {count} checks pass"),
            (HealthStatus::Warning | HealthStatus::Critical, _) => {
                let check = self.describe_worst_check(instance);
                let key = self.only_passing_key;
                format!("{check}, and `{key}` is not set")
            }
        };
        let ignored = instance.checks().count() - counted;
        if ignored == 0 { checks } else { format!("{checks}, {ignored} ignored") }
    }

    /// Describes the check that determines the health of an instance.
    fn describe_worst_check(&self, instance: &Instance) -> String {
        describe_check(
            self.health.checks(instance).min_by_key(|it| it.cause_at(self.now)),
            self.now,
        )
    }
}

fn describe_standby(instance: &Instance, best: Priority) -> String {
    format!(
        "it has priority {}, and instances with priority {best} are available",
        instance.service.priority
    )
}

fn describe_distant(instance: &Instance, nearest: Proximity) -> String {
    let place = match instance.locality() {
        Some(locality) => format!("it is in `{}`", shorten_for_display(&locality.to_string())),
        None => "it has no locality".to_owned(),
    };
    match nearest {
        Proximity::Node => "`prefer` selects the instances on the agent's node".to_owned(),
        scope => {
            format!("{place}, and `prefer` selects the instances in the agent's {}", scope.as_str())
        }
    }
}

fn describe_named_ports(instance: &Instance) -> String {
    let ports = instance.service.ports.iter();
    let names: Vec<_> = ports.map(|port| shorten_for_display(&port.name)).collect();
    if names.is_empty() {
        "it has no named ports".to_owned()
    } else {
        format!("its ports are {}", names.join(", "))
    }
}

/// The result of the selection rules for one instance.
pub(super) struct InstanceEvaluation {
    /// `Eligible`, or the rule that excludes the instance.
    pub(super) verdict: InstanceVerdict,
    pub(super) reason: String,
}

/// Builds a report for each instance of `service` that `viewer` may read. `rule` decides whether an
/// instance passes the query's filters, and why. `eligible` holds the records built for the
/// instances that pass.
pub(super) fn explain_instances_with_filter(
    answer_context: &AnswerContext<'_>,
    eligible: Vec<EligibleInstance<'_>>,
    (service, viewer): (&str, &Authorizer),
    rule: impl Fn(&Instance) -> InstanceEvaluation,
) -> Vec<InstanceReportDraft> {
    let Some(service) = answer_context.context.view.service(service) else { return Vec::new() };
    let mut eligible: HashMap<_, _> =
        eligible.into_iter().map(|it| (Arc::as_ptr(it.instance), it)).collect();
    let draft = |instance: &Arc<Instance>| {
        let evaluation = rule(instance);
        let (verdict, reason, records) = match eligible.remove(&Arc::as_ptr(instance)) {
            Some(eligible) => eligible.final_verdict(evaluation),
            None => (evaluation.verdict, evaluation.reason, Vec::new()),
        };
        let networks = &answer_context.config().settings.external_check_networks;
        let view = answer_context.context.view;
        let not_checked = instance.checks().find_map(|it| view.why_not_checked(it, networks));
        let reason = match not_checked {
            Some(cause) if view.has_entire_catalog() => {
                format!("not checked: {cause}; by its stored status, {reason}")
            }
            // A client agent caches no check definitions.
            _ if !view.has_entire_catalog()
                && instance.node.meta.contains_key(EXTERNAL_NODE_META_KEY)
                && instance.checks().next().is_some() =>
            {
                format!(
                    "by its stored status, {reason}; `lictor status` shows whether it is checked"
                )
            }
            _ => reason,
        };
        let reason = match instance.service.meta.get(KUBERNETES_NAMESPACE_META_KEY) {
            Some(namespace) if !view.has_entire_catalog() => format!(
                "{reason}; from Kubernetes namespace {namespace:?}; `lictor status` shows whether it is confirmed"
            ),
            Some(namespace) => format!("{reason}; from Kubernetes namespace {namespace:?}"),
            None => reason,
        };
        let report = InstanceReport {
            node: instance.node.name.as_str().to_owned(),
            service_id: instance.service.id.as_str().to_owned(),
            address: instance.address().to_string(),
            port: answer_context.requested_port(instance).unwrap_or(instance.service.port),
            status: instance.status(),
            check: instance
                .worst_check()
                .filter(|_| verdict == InstanceVerdict::Critical)
                .map(|check| check.id.to_string()),
            verdict,
            included: false,
            reason,
        };
        InstanceReportDraft { report, records }
    };
    let is_listed = |instance: &&Arc<Instance>| {
        instance.is_visible_to(viewer) && answer_context.matches_instance_label(instance)
    };
    service.instances.values().filter(is_listed).map(draft).collect()
}

/// A selected instance, with the DNS records that it produced or the reason why it produced none.
pub(super) struct EligibleInstance<'k> {
    instance: &'k Arc<Instance>,
    /// The RDATA of each answer record for this instance, formatted by `rdata_comparison_key`.
    records: Vec<String>,
    /// Why a record of the instance was not built, for example because it is a duplicate or has the
    /// wrong address family.
    dropped: Option<(InstanceVerdict, String)>,
}

impl EligibleInstance<'_> {
    fn final_verdict(
        self,
        evaluation: InstanceEvaluation,
    ) -> (InstanceVerdict, String, Vec<String>) {
        match self.dropped {
            Some((verdict, reason)) if self.records.is_empty() => (verdict, reason, self.records),
            Some(_) | None => (evaluation.verdict, evaluation.reason, self.records),
        }
    }
}

/// Builds the DNS answer for `instances` again, to find out which records each instance produces
/// and why any are dropped.
pub(super) fn collect_records_per_instance<'k>(
    answer_context: &AnswerContext<'_>,
    mut instances: Vec<&'k Arc<Instance>>,
    settings: ServiceDnsSettings,
) -> Vec<EligibleInstance<'k>> {
    instances.sort_by_key(|instance| instance.service.priority);
    let mut events: Vec<(Arc<Instance>, InstanceOutcome)> = Vec::with_capacity(instances.len());
    let all = instances.iter().copied();
    let answer = answer_context.build_answer_reporting_outcomes(
        all,
        settings,
        usize::MAX,
        &mut |instance, outcome| {
            events.push((Arc::clone(instance), outcome));
        },
    );
    let record = |index: usize| {
        let entry = answer.answers.get(index);
        entry.map_or_default(|entry| rdata_comparison_key(&entry.record.data.to_rdata()))
    };
    let first = answer.answers.first();
    let is_cname = first.is_some_and(|entry| entry.record.data.cname_target().is_some());
    // For each answer record, a description of the instance that it came from.
    let mut record_sources: Vec<String> = Vec::new();
    let mut events = events.into_iter().peekable();
    let mut eligible = Vec::with_capacity(instances.len());
    for instance in instances {
        let mut records = Vec::new();
        let mut dropped = None;
        while let Some((_, outcome)) = events.next_if(|(seen, _)| Arc::ptr_eq(seen, instance)) {
            match outcome {
                InstanceOutcome::Included(index) => {
                    records.push(record(index));
                    record_sources.push(describe_instance(instance));
                }
                InstanceOutcome::Cname(index) if is_cname => records.push(record(index)),
                InstanceOutcome::Cname(index) => match answer.hosts.get(index) {
                    Some(host) => records.push(rdata_comparison_key(&host.cname)),
                    None => dropped = Some(cname_conflict_verdict(instance)),
                },
                InstanceOutcome::Duplicate(index) => {
                    let source = record_sources.get(index).map_or_default(String::as_str);
                    let reason = format!("{source} has the same record, which is sent once");
                    dropped = Some((InstanceVerdict::Duplicate, reason));
                }
                InstanceOutcome::OtherFamily(ip) => {
                    let qtype = text::type_mnemonic(answer_context.qtype());
                    let reason = format!("its address {ip} does not match the query type {qtype}");
                    dropped = dropped.or(Some((InstanceVerdict::OtherType, reason)));
                }
                InstanceOutcome::Unrepresentable => {
                    dropped = Some((InstanceVerdict::Unspellable, BAD_ADDRESS_REASON.to_owned()));
                }
            }
        }
        eligible.push(EligibleInstance { instance, records, dropped });
    }
    eligible
}

fn cname_conflict_verdict(instance: &Instance) -> (InstanceVerdict, String) {
    let host = instance.address();
    let reason = format!(
        "`{host}` needs a CNAME, but other instances have IP addresses; see `resolve_host_names`"
    );
    (InstanceVerdict::AliasBesideAddresses, reason)
}

/// Returns a caveat if the node was restored from a snapshot or imported from Consul. No agent in
/// this cluster runs the checks of such a node, so its health may be out of date.
fn stale_health_caveat(instance: &Instance) -> String {
    let mut checks = instance.node_checks.iter();
    let caveat = checks.find(|check| {
        check.is_restored_node_awaiting_agent() || check.id.folded() == IMPORTED_CHECK_ID
    });
    caveat.map_or_default(|check| format!("; {}", check.output))
}

/// Lists the tags of an instance, truncating long ones.
fn describe_tags(tags: &[Tag]) -> String {
    // Without quotes, one tag with a comma would look like two.
    let quote = |tag: String| if tag.contains(',') { format!("`{tag}`") } else { tag };
    let parts: Vec<_> = tags.iter().map(|tag| quote(shorten_for_display(tag.as_str()))).collect();
    format!("its tags are {}", parts.join(", "))
}

/// Truncates and sanitizes a tag or id for display, since it may contain arbitrary text.
pub(super) fn shorten_for_display(text: &str) -> String {
    let is_truncated = text.chars().nth(DISPLAY_CHARS_MAX).is_some();
    let parts = text.chars().take(DISPLAY_CHARS_MAX);
    parts.map(to_printable).chain(is_truncated.then_some('…')).collect()
}

/// Replaces a control character or a bidirectional text mark with a space.
fn to_printable(character: char) -> char {
    let is_mark = matches!(
        character,
        '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    if is_mark || character.is_control() { ' ' } else { character }
}

/// Describes a check by its status, the time of its last status change and the first line of its
/// output. For a maintenance check, shows the reason instead.
pub(super) fn describe_check(check: Option<&Arc<Check>>, now: Now) -> String {
    let Some(check) = check else { return "it has no checks".to_owned() };
    let since = Some(check.status_since).filter(|since| *since != Now::default());
    let since = since.map_or_default(|since| format!(" since {since}"));
    let quote = |text: &str| {
        let text: String = redacted_first_line(text).chars().map(to_printable).collect();
        if text.is_empty() { text } else { format!(": \"{text}\"") }
    };
    if check.is_maintenance() {
        let subject = if check.service.is_some() { "it" } else { "its node" };
        let reason = quote(maintenance_reason(&check.notes).unwrap_or_default());
        let state = if check.cause().is_plain() { "in maintenance" } else { check.cause().label() };
        return format!("{subject} is {state}{since}{reason}");
    }
    let scope = if check.service.is_some() { "service" } else { "node" };
    let status = if check.is_in_first_run(now) { "starting" } else { check.status.as_str() };
    let id = shorten_for_display(check.id.as_str());
    let output = quote(&check.output);
    format!("{scope} check `{id}` is {status}{since}{output}")
}

fn describe_instance(instance: &Instance) -> String {
    format!(
        "`{}` on `{}`",
        shorten_for_display(instance.service.id.as_str()),
        instance.node.name.as_str()
    )
}

/// Maximum number of characters shown of a tag or id. It exceeds the length of a DNS label.
const DISPLAY_CHARS_MAX: usize = 64;

const BAD_ADDRESS_REASON: &str = "its address cannot be represented in DNS";
