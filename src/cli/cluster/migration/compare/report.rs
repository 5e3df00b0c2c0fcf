//! Computes the differences between the answers of two clusters, and formats them as text or JSON.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::marker::AWAITING_AGENT_PREFIX;
use lictor_base::util::list::abbreviate_list;
use serde::Serialize;
use serde_json::{Value, json};

use crate::cluster::migration::compare::dns::ComparisonQuestion;
use crate::cluster::migration::compare::{AnswerFact, AnswerFacts, ClusterAnswers};
use crate::cluster::migration::str_field;
use crate::dns::resolver::setup::BIND_RECORDS_MAX;

pub(super) struct ComparisonReport {
    questions: usize,
    /// Keyed by question.
    differences: BTreeMap<String, AnswerDifference>,
    /// Set if a cluster answered every DNS query without records: "the old cluster", "the new
    /// cluster" or "both clusters". The report then prints this one cause instead of each DNS
    /// difference.
    empty_dns_cluster: Option<&'static str>,
    /// Risks of the migration that are no difference between the answers.
    notes: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AnswerDifference {
    question: String,
    /// Number of compared entries, such as DNS records, in the old cluster's answer. `new` counts
    /// those of the new cluster.
    old: usize,
    new: usize,
    missing: Vec<String>,
    extra: Vec<String>,
    by_design: bool,
    reason: Option<String>,
    #[serde(skip)]
    is_dns: bool,
}

impl ComparisonReport {
    pub(super) fn new(
        old: &ClusterAnswers,
        new: &ClusterAnswers,
        dns_questions: &[ComparisonQuestion],
    ) -> Self {
        let dns_questions: BTreeSet<String> =
            dns_questions.iter().map(ToString::to_string).collect();
        let questions: BTreeSet<&String> =
            old.by_question.keys().chain(new.by_question.keys()).collect();
        let serf_health = SERF_HEALTH.to_lowercase();
        let agents =
            new.dump.0.iter().filter_map(|(key, node)| Some((key, node.checks.get(&serf_health)?)));
        let agent_count = agents.clone().count();
        let awaited = agents
            .filter(|(_, check)| str_field(check, "Output").starts_with(AWAITING_AGENT_PREFIX));
        let awaited: BTreeSet<&String> = awaited.map(|(key, _)| key).collect();
        let empty = AnswerFacts::default();
        let mut differences = BTreeMap::new();
        for &question in &questions {
            let [before, after] =
                [old, new].map(|it| it.by_question.get(question).unwrap_or(&empty));
            let missing = before.difference(after);
            let extra = after.difference(before);
            let facts = || missing.iter().chain(&extra).map(|(_, fact)| fact);
            let Some(first) = facts().next() else { continue };
            let are_all_exempt = facts().all(|fact| fact.exemption.is_some());
            let fact_exemption = if are_all_exempt { first.exemption } else { None };
            let exemption = before.exemption.or(after.exemption).or(fact_exemption);
            let is_awaited =
                facts().any(|fact| fact.node.as_ref().is_some_and(|it| awaited.contains(it)));
            let pending_reason = is_awaited.then(|| {
                format!(
                    "Its agent has not joined yet ({} of {agent_count} machines)",
                    awaited.len()
                )
            });
            let fact_texts = |facts: &[(&String, &AnswerFact)]| {
                let significant = facts
                    .iter()
                    .filter(|(_, fact)| exemption.is_some() || fact.exemption.is_none());
                significant.map(|(text, _)| (*text).clone()).collect()
            };
            let difference = AnswerDifference {
                question: question.clone(),
                old: before.count_non_exempt_facts(),
                new: after.count_non_exempt_facts(),
                missing: fact_texts(&missing),
                extra: fact_texts(&extra),
                by_design: exemption.is_some(),
                reason: exemption.map(|reason| format!("By design: {reason}")).or(pending_reason),
                is_dns: dns_questions.contains(question),
            };
            differences.insert(question.clone(), difference);
        }
        let has_empty_dns = |survey: &ClusterAnswers| {
            let mut answers =
                dns_questions.iter().filter_map(|question| survey.by_question.get(question));
            // Treat all-empty DNS answers as a fault only if nodes were queried: services may all
            // be unhealthy, but a node is in DNS regardless of its health.
            dns_questions.iter().any(|it| it.contains(".node."))
                && answers.all(|answer| answer.count_non_exempt_facts() == 0)
        };
        let empty_dns_cluster = match (has_empty_dns(old), has_empty_dns(new)) {
            (false, false) => None,
            (true, false) => Some("the old cluster"),
            (false, true) => Some("the new cluster"),
            (true, true) => Some("both clusters"),
        };
        let notes = Vec::from_iter(describe_large_answers(new, &dns_questions));
        Self { questions: questions.len(), differences, empty_dns_cluster, notes }
    }

    pub(super) fn has_no_questions(&self) -> bool {
        self.questions == 0
    }

    /// Returns the questions whose answers differ, excluding differences by design.
    pub(super) fn differing_questions(&self) -> BTreeSet<String> {
        self.differences_to_print(false).map(|difference| difference.question.clone()).collect()
    }

    /// Keeps only those unexpected differences that the repeated comparison `second` found too,
    /// with the details from `second`. Differences that exist by design are unchanged.
    pub(super) fn retain_confirmed_differences(&mut self, mut second: Self) {
        for question in self.differing_questions() {
            self.differences.remove(&question);
            self.differences.extend(second.differences.remove_entry(&question));
        }
    }

    pub(super) fn to_lines(&self, show_all: bool) -> Vec<String> {
        let visible = self
            .differences_to_print(show_all)
            .filter(|it| show_all || self.empty_dns_cluster.is_none() || !it.is_dns);
        let mut lines: Vec<String> = visible
            .map(AnswerDifference::to_line)
            .chain(self.hint_if_dns_has_no_records())
            .chain(self.notes.iter().cloned())
            .collect();
        let questions = self.questions;
        let different = self.differences_to_print(false).count();
        let by_design = self.differences.len() - different;
        let hint = if show_all || by_design == 0 { "" } else { " (-all shows them)" };
        lines.push(format!(
            "{questions} questions, {different} different, {by_design} different by design{hint}"
        ));
        lines
    }

    pub(super) fn to_json(&self, show_all: bool) -> Value {
        let different = self.differences_to_print(false).count();
        json!({
            "Questions": self.questions,
            "Different": different,
            "DifferentByDesign": self.differences.len() - different,
            "Cause": self.hint_if_dns_has_no_records(),
            "Notes": self.notes,
            "Differences": self.differences_to_print(show_all).collect::<Vec<_>>(),
        })
    }

    fn differences_to_print(&self, show_all: bool) -> impl Iterator<Item = &AnswerDifference> {
        self.differences.values().filter(move |difference| show_all || !difference.by_design)
    }

    fn hint_if_dns_has_no_records(&self) -> Option<String> {
        self.empty_dns_cluster.map(|cluster| {
            format!("DNS of {cluster} has no record for any name: does the agent have a `default` token that may read them?")
        })
    }
}

/// Consul cuts a UDP answer short without TC, so a resolver in front of it never saw all records.
fn describe_large_answers(
    new: &ClusterAnswers,
    dns_questions: &BTreeSet<String>,
) -> Option<String> {
    let sizes =
        dns_questions.iter().filter_map(|it| Some((new.by_question.get(it)?.by_text.len(), it)));
    let (count, question) = sizes.max().filter(|(count, _)| BIND_RECORDS_MAX < *count)?;
    Some(format!(
        "{question} has {count} records. A forwarding BIND refuses more than {BIND_RECORDS_MAX}, unless \
         `max-records-per-type` is raised; see `lictor resolver setup bind`"
    ))
}

impl AnswerFacts {
    fn difference(&self, other: &Self) -> Vec<(&String, &AnswerFact)> {
        self.by_text.iter().filter(|(text, _)| !other.by_text.contains_key(*text)).collect()
    }

    fn count_non_exempt_facts(&self) -> usize {
        self.by_text.values().filter(|fact| fact.exemption.is_none()).count()
    }
}

impl AnswerDifference {
    fn to_line(&self) -> String {
        let list = |label: &str, facts: &[String]| match facts {
            [] => String::new(),
            _ => format!("; {label}: {}", abbreviate_list(facts, FACTS_PRINTED_MAX)),
        };
        let Self { question, old, new, missing, extra, reason, .. } = self;
        let reason = reason.as_ref().map_or_default(|reason| format!(". {reason}"));
        format!(
            "{question}: old {old}, new {new}{}{}{reason}",
            list("missing", missing),
            list("extra", extra)
        )
    }
}

/// Maximum number of missing or extra entries that text output lists for one answer. JSON output
/// includes all of them.
const FACTS_PRINTED_MAX: usize = 3;
