//! The answers of two clusters → what differs, for people and for programs.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::check::{AWAITING_AGENT_PREFIX, SERF_HEALTH};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::moving::compare::names::NameQuestion;
use crate::cli::moving::compare::{Fact, Facts, Survey};
use crate::cli::moving::text;

pub(super) struct ComparisonReport {
    questions: usize,
    /// By question.
    differences: BTreeMap<String, Disagreement>,
    /// The cluster whose DNS tells nothing of what its catalog has: one cause for many differences.
    blind: Option<&'static str>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Disagreement {
    question: String,
    /// How many facts each cluster answered.
    old: usize,
    new: usize,
    missing: Vec<String>,
    extra: Vec<String>,
    by_design: bool,
    reason: Option<String>,
    #[serde(skip)]
    is_of_dns: bool,
}

impl ComparisonReport {
    pub(super) fn new(old: &Survey, new: &Survey, of_dns: &[NameQuestion]) -> Self {
        let of_dns: BTreeSet<String> = of_dns.iter().map(ToString::to_string).collect();
        let questions: BTreeSet<&String> = old.answers.keys().chain(new.answers.keys()).collect();
        let serf_health = SERF_HEALTH.to_lowercase();
        let agents =
            new.dump.0.iter().filter_map(|(key, node)| Some((key, node.checks.get(&serf_health)?)));
        let machines = agents.clone().count();
        let awaited =
            agents.filter(|(_, check)| text(check, "Output").starts_with(AWAITING_AGENT_PREFIX));
        let awaited: BTreeSet<&String> = awaited.map(|(key, _)| key).collect();
        let (none, mut differences) = (Facts::default(), BTreeMap::new());
        for &question in &questions {
            let [before, after] = [old, new].map(|it| it.answers.get(question).unwrap_or(&none));
            let (missing, extra) = (before.without(after), after.without(before));
            let facts = || missing.iter().chain(&extra).map(|(_, fact)| fact);
            let Some(first) = facts().next() else { continue };
            let of_each = first.excuse.filter(|_| facts().all(|fact| fact.excuse.is_some()));
            let excuse = before.excuse.or(after.excuse).or(of_each);
            let is_awaited =
                facts().any(|fact| fact.node.as_ref().is_some_and(|it| awaited.contains(it)));
            let late = is_awaited.then(|| {
                format!("Its agent has not come yet ({} of {machines} machines)", awaited.len())
            });
            let shown = |facts: &[(&String, &Fact)]| {
                let counting =
                    facts.iter().filter(|(_, fact)| excuse.is_some() || fact.excuse.is_none());
                counting.map(|(text, _)| (*text).clone()).collect()
            };
            let difference = Disagreement {
                question: question.clone(),
                old: before.count(),
                new: after.count(),
                missing: shown(&missing),
                extra: shown(&extra),
                by_design: excuse.is_some(),
                reason: excuse.map(|why| format!("By design: {why}")).or(late),
                is_of_dns: of_dns.contains(question),
            };
            differences.insert(question.clone(), difference);
        }
        let is_blind = |survey: &Survey| {
            let mut answers = of_dns.iter().filter_map(|question| survey.answers.get(question));
            // A node is in DNS whatever its checks say.
            of_dns.iter().any(|it| it.contains(".node."))
                && answers.all(|answer| answer.count() == 0)
        };
        let blind = match (is_blind(old), is_blind(new)) {
            (false, false) => None,
            (true, false) => Some("the old cluster"),
            (false, true) => Some("the new cluster"),
            (true, true) => Some("both clusters"),
        };
        Self { questions: questions.len(), differences, blind }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.questions == 0
    }

    /// The questions whose answers differ other than by design.
    pub(super) fn differing(&self) -> BTreeSet<String> {
        self.shown(false).map(|difference| difference.question.clone()).collect()
    }

    /// Keeps of those only what a second look found too, as it was then.
    pub(super) fn confirm(&mut self, mut second: Self) {
        for question in self.differing() {
            self.differences.remove(&question);
            self.differences.extend(second.differences.remove_entry(&question));
        }
    }

    pub(super) fn lines(&self, shows_all: bool) -> Vec<String> {
        let each =
            self.shown(shows_all).filter(|it| shows_all || self.blind.is_none() || !it.is_of_dns);
        let mut lines: Vec<String> = each.map(Disagreement::line).chain(self.cause()).collect();
        let (questions, different) = (self.questions, self.shown(false).count());
        let by_design = self.differences.len() - different;
        let hint = if shows_all || by_design == 0 { "" } else { " (-all shows them)" };
        lines.push(format!(
            "{questions} questions, {different} different, {by_design} different by design{hint}"
        ));
        lines
    }

    pub(super) fn to_json(&self, shows_all: bool) -> Value {
        let different = self.shown(false).count();
        json!({
            "Questions": self.questions,
            "Different": different,
            "DifferentByDesign": self.differences.len() - different,
            "Cause": self.cause(),
            "Differences": self.shown(shows_all).collect::<Vec<_>>(),
        })
    }

    fn shown(&self, shows_all: bool) -> impl Iterator<Item = &Disagreement> {
        self.differences.values().filter(move |difference| shows_all || !difference.by_design)
    }

    fn cause(&self) -> Option<String> {
        self.blind.map(|cluster| {
            format!("DNS of {cluster} has no record for any name: does the agent have a `default` token that may read them?")
        })
    }
}

impl Facts {
    fn without(&self, other: &Self) -> Vec<(&String, &Fact)> {
        self.all.iter().filter(|(text, _)| !other.all.contains_key(*text)).collect()
    }

    fn count(&self) -> usize {
        self.all.values().filter(|fact| fact.excuse.is_none()).count()
    }
}

impl Disagreement {
    fn line(&self) -> String {
        let list = |word: &str, facts: &[String]| match facts.split_at_checked(FACTS_SHOWN_MAX) {
            _ if facts.is_empty() => String::new(),
            Some((first, rest @ [_, ..])) => {
                format!("; {word}: {} and {} more", first.join(", "), rest.len())
            }
            _ => format!("; {word}: {}", facts.join(", ")),
        };
        let Self { question, old, new, missing, extra, reason, .. } = self;
        let reason = reason.as_ref().map(|reason| format!(". {reason}")).unwrap_or_default();
        format!(
            "{question}: old {old}, new {new}{}{}{reason}",
            list("missing", missing),
            list("extra", extra)
        )
    }
}

/// The JSON has all of them.
const FACTS_SHOWN_MAX: usize = 3;
