//! Defines the typed causes of problems, and which cause explains which symptom.
//!
//! One fault is often seen by several agents. A full disk, for example, is reported by its server, by
//! the leader, and by each agent whose changes are not stored. Only the cause is shown.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::report::severity::{Problem, ProblemKind};

/// The cause of a problem, as far as any code depends on it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    NoLeader,
    /// One more server failure would stop writes.
    NoTolerance,
    /// The leader cannot commit writes.
    WritesFail,
    /// The leader finds that a follower is silent, behind, or unable to store writes.
    NotReplicating,
    /// The leader finds that a follower cannot reach another voter.
    VoterUnreachable,
    /// The node has failed, or has returned only just now.
    NodeFailed,
    /// The agent has no usable server.
    CatalogUnavailable,
    /// The agent waits for another cluster, or has met one.
    OtherCluster,
    DiskFailed,
    /// The host lacks the agent's advertised address.
    AddressLost,
    /// The catalog lacks changes of the agent.
    UnsyncedChanges,
    /// The servers have lost all client agents, and `mass_failure_grace` applies.
    MassFailure,
    /// The leader runs no external checks.
    ExternalChecksStopped,
    /// The agent's catalog has long lacked committed writes, or may lack them.
    StaleAnswers,
    /// The cluster does not know the agent's DNS token.
    DnsTokenUnknown,
    /// The agent denies DNS queries, because its token can read no service or no node.
    QueriesDenied,
    /// The leader reaches no server of another datacenter.
    DatacenterUnreachable,
    /// A server's own requests to another datacenter keep failing.
    DatacenterRequestsFail,
    /// Also stands for the conditions of later versions.
    #[default]
    #[serde(other)]
    Other,
}

/// Where a cause must be, in order to explain a symptom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Anywhere,
    SameNode,
    SameSubject,
}

/// Each row has a symptom, and the causes that explain it.
const EXPLANATIONS: &[(Condition, Scope, &[Condition])] = {
    use Condition::{
        AddressLost, CatalogUnavailable, DatacenterRequestsFail, DatacenterUnreachable, DiskFailed,
        DnsTokenUnknown, NoLeader, NoTolerance, NodeFailed, NotReplicating, OtherCluster,
        QueriesDenied, StaleAnswers, UnsyncedChanges, VoterUnreachable, WritesFail,
    };
    use Scope::{Anywhere, SameNode, SameSubject};
    &[
        (NoTolerance, Anywhere, &[WritesFail]),
        (UnsyncedChanges, Anywhere, &[WritesFail]),
        (WritesFail, SameNode, &[CatalogUnavailable, OtherCluster, DiskFailed]),
        (NotReplicating, SameNode, &[CatalogUnavailable, OtherCluster, DiskFailed, NodeFailed]),
        (VoterUnreachable, SameNode, &[CatalogUnavailable, OtherCluster, DiskFailed, NodeFailed]),
        (StaleAnswers, Anywhere, &[NoLeader]),
        (StaleAnswers, SameNode, &[CatalogUnavailable, OtherCluster, DiskFailed, NodeFailed]),
        (StaleAnswers, SameNode, &[AddressLost, NotReplicating]),
        (QueriesDenied, SameNode, &[DnsTokenUnknown]),
        (DatacenterRequestsFail, SameSubject, &[DatacenterUnreachable]),
    ]
};

/// Removes each problem that another problem, or one of the `failed_nodes`, explains. A cause becomes
/// critical if one of its symptoms is.
pub(super) fn remove_symptoms(problems: &mut Vec<Problem>, failed_nodes: &[String]) {
    let failures = failed_nodes.iter().map(|node| Problem {
        condition: Condition::NodeFailed,
        ..Problem::node_warning(node, "")
    });
    let count = problems.len();
    problems.extend(failures);
    let mut is_shown: Vec<_> = (0..problems.len()).map(|number| number < count).collect();
    let mut is_critical: Vec<_> =
        problems.iter().map(|it| it.kind == ProblemKind::Critical).collect();
    for &(symptom, scope, causes) in EXPLANATIONS {
        let mut by_place = BTreeMap::new();
        for (number, cause) in problems.iter().enumerate() {
            if causes.contains(&cause.condition) {
                by_place.entry(scope.place_of(cause)).or_insert(number);
            }
        }
        for (problem, is_shown) in problems.iter().zip(&mut is_shown) {
            if problem.condition == symptom
                && let Some(&cause) = by_place.get(scope.place_of(problem))
                && let Some(is_cause_critical) = is_critical.get_mut(cause)
            {
                *is_shown = false;
                *is_cause_critical |= problem.kind == ProblemKind::Critical;
            }
        }
    }
    let mut verdicts = is_shown.into_iter().zip(is_critical);
    problems.retain_mut(|problem| {
        let (is_shown, is_critical) = verdicts.next().unwrap_or_default();
        if is_critical {
            problem.kind = problem.kind.min(ProblemKind::Critical);
        }
        is_shown
    });
}

impl Scope {
    /// Returns a key that is equal for all problems within one scope.
    fn place_of(self, problem: &Problem) -> &str {
        match self {
            Self::Anywhere => "",
            Self::SameNode => &problem.node,
            Self::SameSubject => &problem.subject,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fmt::Write as _;

    use expect_test::expect;

    use super::*;

    fn problem(condition: Condition, node: &str) -> Problem {
        Problem { condition, subject: node.to_owned(), ..Problem::node_warning(node, "") }
    }

    fn all_conditions() -> BTreeSet<Condition> {
        let rows = EXPLANATIONS.iter();
        let listed = rows.flat_map(|(symptom, _, causes)| causes.iter().chain([symptom]));
        listed.copied().chain([Condition::Other]).collect()
    }

    #[test]
    fn each_pair_of_conditions_leaves_its_cause() {
        let mut text = String::new();
        for symptom in all_conditions() {
            for cause in all_conditions() {
                let [is_hidden_here, is_hidden_elsewhere] = ["a", "b"].map(|node| {
                    let mut problems = vec![problem(symptom, "a"), problem(cause, node)];
                    remove_symptoms(&mut problems, &[]);
                    assert!(!problems.is_empty(), "{symptom:?} and {cause:?} hide each other");
                    problems.iter().all(|it| it.condition != symptom)
                });
                if is_hidden_here {
                    let scope = if is_hidden_elsewhere { "anywhere" } else { "at the same place" };
                    writeln!(text, "{cause:?} explains {symptom:?} {scope}").unwrap();
                }
            }
        }
        expect![[r#"
            WritesFail explains NoTolerance anywhere
            CatalogUnavailable explains WritesFail at the same place
            OtherCluster explains WritesFail at the same place
            DiskFailed explains WritesFail at the same place
            NodeFailed explains NotReplicating at the same place
            CatalogUnavailable explains NotReplicating at the same place
            OtherCluster explains NotReplicating at the same place
            DiskFailed explains NotReplicating at the same place
            NodeFailed explains VoterUnreachable at the same place
            CatalogUnavailable explains VoterUnreachable at the same place
            OtherCluster explains VoterUnreachable at the same place
            DiskFailed explains VoterUnreachable at the same place
            WritesFail explains UnsyncedChanges anywhere
            NoLeader explains StaleAnswers anywhere
            NotReplicating explains StaleAnswers at the same place
            NodeFailed explains StaleAnswers at the same place
            CatalogUnavailable explains StaleAnswers at the same place
            OtherCluster explains StaleAnswers at the same place
            DiskFailed explains StaleAnswers at the same place
            AddressLost explains StaleAnswers at the same place
            DnsTokenUnknown explains QueriesDenied at the same place
            DatacenterUnreachable explains DatacenterRequestsFail at the same place
        "#]]
        .assert_eq(&text);
    }

    #[test]
    fn no_set_of_problems_hides_all_its_members() {
        let conditions = Vec::from_iter(all_conditions());
        for seed in 0..2_000 {
            let rng = &mut fastrand::Rng::with_seed(seed);
            let chosen = (0..rng.usize(1..8)).map(|_| rng.choice(&conditions).unwrap());
            let mut problems: Vec<_> = chosen.map(|it| problem(*it, "a")).collect();
            remove_symptoms(&mut problems, &[]);
            assert!(!problems.is_empty(), "seed {seed}");
        }
    }

    #[test]
    fn cause_takes_the_severity_of_its_symptom_whose_own_symptoms_stay_hidden() {
        let mut problems = vec![
            Problem { kind: ProblemKind::Critical, ..problem(Condition::WritesFail, "s1") },
            problem(Condition::UnsyncedChanges, "c1"),
            problem(Condition::DiskFailed, "s1"),
            problem(Condition::DiskFailed, "c1"),
            problem(Condition::NotReplicating, "s2"),
        ];
        remove_symptoms(&mut problems, &["s2".to_owned()]);
        let shown: Vec<_> = problems.iter().map(|it| (&*it.node, it.kind)).collect();
        assert_eq!(shown, [("s1", ProblemKind::Critical), ("c1", ProblemKind::Warning)]);
    }
}
