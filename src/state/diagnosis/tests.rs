//! Tests the diagnosis of a cluster of three servers, for tokens with different rights.

use std::sync::Arc;

use expect_test::{Expect, expect};
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::TemplateKind;
use lictor_base::model::report::agent_problem::ProblemReport;
use serde_json::json;

use super::*;
use crate::acl::{AccessLevel, DefaultPolicy, RuleSet};
use crate::catalog::apply::apply;
use crate::catalog::{Catalog, Command};
use crate::cluster::RaftPeer;

#[derive(Default)]
struct Site {
    catalog: Catalog,
    /// The leader's findings by Raft ID. The leader is `n1`, and no follower is healthy.
    findings: BTreeMap<u64, AgentProblem>,
    reports: Vec<AgentReport>,
}

impl Site {
    fn with_finding(mut self, id: u64, problem: AgentProblem) -> Self {
        self.findings.insert(id, problem);
        self
    }

    fn with_report(mut self, id: u64, problem: AgentProblem) -> Self {
        let report = Arc::new(ProblemReport::new(vec![problem]));
        self.reports.push(AgentReport { node: node(id), report });
        self
    }

    fn check(&self, acl: &Authorizer, expected: &Expect) {
        let address = ([127, 0, 0, 1], 8300).into();
        let peers = (1..=3).map(|id| RaftPeer { id, node: node(id), address, is_voter: true });
        let cluster = ClusterStatus {
            peers: peers.collect(),
            leader: Some(1),
            is_leader: true,
            findings: self.findings.clone(),
            ..ClusterStatus::default()
        };
        let evidence = ClusterEvidence {
            server: &node(1),
            now: Now(60_000),
            view: &View::new(self.catalog.clone()),
            cluster: &cluster,
            members: &[],
            wan_members: &[],
            reports: &self.reports,
            recent_changes: &[],
            is_duplicate: false,
            external_check_networks: &ProbeNetworks::default(),
            find_selector_error: |_, _| None,
        };
        let problems = ClusterSummary::new(&evidence, acl).facts.diagnose();
        let lines =
            problems.iter().map(|it| format!("{:?} [{}] [{}]", it.kind, it.node, it.output));
        expected.assert_eq(&lines.collect::<Vec<_>>().join("\n"));
    }
}

fn node(id: u64) -> NodeName {
    NodeName::new(&format!("n{id}")).unwrap()
}

fn warning(cause: &str, condition: Condition) -> AgentProblem {
    AgentProblem::warning("subject", cause, "").caused_by(condition)
}

fn reader_of(kinds: &[NamedResource]) -> Authorizer {
    let add =
        |rules: RuleSet, kind: &NamedResource| rules.with_prefix_rule(*kind, "", AccessLevel::Read);
    Authorizer::from_rules(kinds.iter().fold(RuleSet::new(DefaultPolicy::Deny), add))
}

#[test]
fn failed_writes_are_critical_for_every_token_and_name_their_cause_if_allowed() {
    let finding = AgentProblem::critical("writes", "no commits", "");
    let site = Site::default()
        .with_finding(1, finding.caused_by(Condition::WritesFail))
        .with_report(1, warning("broken disk", Condition::DiskFailed))
        .with_report(4, warning("unsynced", Condition::UnsyncedChanges));
    site.check(&Authorizer::allow_all(), &expect!["Critical [n1] [broken disk]"]);
    site.check(
        &reader_of(&[NamedResource::Node, NamedResource::Agent]),
        &expect!["Critical [n1] [broken disk]"],
    );
    site.check(
        &reader_of(&[NamedResource::Node]),
        &expect![[r#"
        Warning [n1] [the agent has a problem]
        Warning [n4] [the agent has a problem]
        Critical [n1] [the leader cannot commit writes]"#]],
    );
    site.check(&Authorizer::deny_all(), &expect!["Critical [] [the leader cannot commit writes]"]);
}

#[test]
fn finding_about_a_follower_is_shown_unless_it_has_a_cause_of_its_own() {
    let site = Site::default()
        .with_finding(2, warning("silent", Condition::NotReplicating))
        .with_finding(3, warning("silent", Condition::NotReplicating))
        .with_report(2, warning("broken disk", Condition::DiskFailed))
        .with_report(3, warning("invalid zone", Condition::Other));
    site.check(
        &Authorizer::allow_all(),
        &expect![[r#"
        NoTolerance [] []
        Warning [n2] [broken disk]
        Warning [n3] [invalid zone]
        Warning [n3] [silent]"#]],
    );
}

#[test]
fn stored_query_with_a_pattern_of_rust_is_reported() {
    let query = json!({
        "id": "aaaaaaaa-0000-4000-8000-000000000001",
        "name": "geo",
        "template": { "kind": TemplateKind::NamePrefixMatch, "regexp": "(?x) geo" },
        "service": { "service": "web" },
    });
    let command = Command::PreparedQueryCreate(serde_json::from_value(query).unwrap());
    let mut site = Site::default();
    apply(&mut site.catalog, Revision(2), Now(1), &command);
    site.check(&Authorizer::allow_all(), &expect![[r#"
        NoTolerance [] []
        Warning [n1] [`geo` cannot run: Bad Regexp: error parsing regexp: invalid or unsupported Perl syntax: `(?x) geo`]"#]]);
    site.check(&Authorizer::deny_all(), &expect![[""]]);
}
