//! Collects a report for each name that is looked up while a query is answered.

use std::collections::BTreeSet;

use lictor_base::model::report::explanation::{InstanceVerdict, NameReport};
use lictor_state::acl::Authorizer;

use crate::responder::answer::AnswerContext;
use crate::responder::answer::hosts::HostInstance;
use crate::responder::chain::LookupObserver;
use crate::responder::explain::instances::{self, InstanceReportDraft};
use crate::responder::explain::{describe, prepared};
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::resolve::LookupOutcome;
use crate::responder::target::{MatchedZone, NameKind, ServiceLookup};
use crate::zone;

/// Collects an explanation for each name that is looked up for a query, such as the query name and
/// its CNAME targets, and for the service instances behind each name.
pub(super) struct NameTrace {
    /// The permissions of the user who requested the explanation.
    viewer: Authorizer,
    lookups: Vec<(NameReport, Vec<InstanceReportDraft>)>,
}

impl LookupObserver for NameTrace {
    fn on_lookup(&mut self, answer_context: &AnswerContext<'_>, outcome: &LookupOutcome<'_>) {
        let target = answer_context.target;
        let view = answer_context.context.view;
        let revision = match (&target.zone, &target.kind) {
            (
                MatchedZone::Static(_)
                | MatchedZone::Unloaded(_)
                | MatchedZone::Forwarded(_)
                | MatchedZone::Outside,
                _,
            )
            | (_, NameKind::InDatacenter { .. }) => None,
            (MatchedZone::Domain(_) | MatchedZone::Reverse4 | MatchedZone::Reverse6, _)
                if !view.is_ready() =>
            {
                None
            }
            (
                _,
                NameKind::Service(ServiceLookup { name, .. })
                | NameKind::Instance { service: name, .. },
            ) => Some(view.service_revision(name)),
            (_, NameKind::Query { name }) => Some(prepared::prepared_query_revision(view, name)),
            (_, NameKind::Node { name }) => Some(view.node_revision(name)),
            (MatchedZone::Domain(_) | MatchedZone::Reverse4 | MatchedZone::Reverse6, _) => {
                Some(view.revision())
            }
        };
        let drafts = match &target.kind {
            _ if !is_based_on_local_instances(&target.kind, outcome) => Vec::new(),
            NameKind::Service(ServiceLookup { name, .. })
            | NameKind::Instance { service: name, .. } => {
                instances::explain_service_instances(answer_context, outcome, name, &self.viewer)
            }
            NameKind::Query { name } => prepared::explain_prepared_query_instances(
                answer_context,
                outcome,
                name,
                &self.viewer,
            ),
            NameKind::Apex
            | NameKind::NameServer
            | NameKind::Network(_)
            | NameKind::Supernet
            | NameKind::Empty
            | NameKind::ServiceTypes
            | NameKind::BrowseDomain
            | NameKind::Resolver
            | NameKind::Node { .. }
            | NameKind::Addresses(_)
            | NameKind::Reverse(_)
            | NameKind::InDatacenter { .. }
            | NameKind::Absent(_)
            | NameKind::Elsewhere => Vec::new(),
        };
        let mut outcome = describe::describe_outcome(outcome, target.zone, &drafts, &self.viewer);
        let service = match &target.kind {
            NameKind::Service(ServiceLookup { name, .. })
            | NameKind::Instance { service: name, .. }
                if !drafts.is_empty() =>
            {
                Some(name.to_string())
            }
            _ => None,
        };
        if service.as_ref().is_some_and(|name| view.is_service_overlaid(name)) {
            outcome.push_str("; this agent overrides the catalog because of an outage");
        }
        let report = NameReport {
            name: zone::format_name(&answer_context.question.name.to_name()),
            zone: describe::zone_report(target.zone),
            meaning: describe::describe_query_name_meaning(target),
            service,
            outcome,
            revision: revision.map(|revision| revision.0),
            instances: Vec::new(),
        };
        self.lookups.push((report, drafts));
    }
}

impl NameTrace {
    pub(super) fn new(viewer: &Authorizer) -> Self {
        Self { viewer: viewer.clone(), lookups: Vec::new() }
    }

    /// Returns the reports for a query that produced no response message.
    pub(super) fn into_reports(self) -> Vec<NameReport> {
        self.into_reports_mapping_instances(|_| {})
    }

    /// Returns the report for each looked-up name, given the RDATA in the response (`sent`). An
    /// eligible instance is marked as included if one of its records was sent, and otherwise as
    /// omitted, with the text `limit` as the reason.
    pub(super) fn into_reports_for_message(
        self,
        sent: &BTreeSet<String>,
        limit: &str,
        hosts: &[HostInstance],
    ) -> Vec<NameReport> {
        self.into_reports_mapping_instances(|draft| {
            if draft.report.verdict != InstanceVerdict::Eligible {
                return;
            }
            if draft.records.iter().any(|record| sent.contains(record)) {
                draft.report.verdict = InstanceVerdict::Included;
                draft.report.included = true;
            } else if hosts.iter().any(|it| {
                it.addresses.is_empty()
                    && draft.records.contains(&super::rdata_comparison_key(&it.cname))
            }) {
                draft.report.verdict = InstanceVerdict::OtherType;
                "its host name does not resolve to an address of this type"
                    .clone_into(&mut draft.report.reason);
            } else {
                draft.report.verdict = InstanceVerdict::OverLimit;
                draft.report.reason = format!("{limit}; records are selected for each message");
            }
        })
    }

    fn into_reports_mapping_instances(
        self,
        change: impl Fn(&mut InstanceReportDraft),
    ) -> Vec<NameReport> {
        let finish = |(report, drafts): (NameReport, Vec<InstanceReportDraft>)| {
            let instances = drafts.into_iter().map(|mut draft| {
                change(&mut draft);
                draft.report
            });
            NameReport { instances: instances.collect(), ..report }
        };
        self.lookups.into_iter().map(finish).collect()
    }
}

/// Otherwise, the view may be outdated, or have only the instances on a few cached nodes.
fn is_based_on_local_instances(kind: &NameKind<'_>, outcome: &LookupOutcome<'_>) -> bool {
    match outcome {
        LookupOutcome::NotReady(cause) => *cause == ExtendedErrorKind::IncompleteService,
        // A prepared query fails over because of its local instances.
        LookupOutcome::FromServer(_) | LookupOutcome::Pending(_) => {
            matches!(kind, NameKind::Query { .. })
        }
        _ => true,
    }
}
