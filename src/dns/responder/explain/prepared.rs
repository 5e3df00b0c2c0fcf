//! Explains why a prepared query includes or excludes each instance of its service.

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::explanation::InstanceVerdict;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::number::Revision;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::prepared::{FilterVerdict, InstanceFilter, ResolvedQuery};
use lictor_state::catalog::{Instance, View};

use crate::responder::answer::AnswerContext;
use crate::responder::explain::instances::{
    self, InstanceEvaluation, InstanceReportDraft, acl_denied_reason, describe_check,
    describe_standby, describe_tags,
};
use crate::responder::prepared::{PreparedQueryMatch, is_visible, query_authorizer};
use crate::responder::resolve::LookupOutcome;

/// Evaluates each instance of a prepared query's service, in catalog order.
pub(super) fn explain_prepared_query_instances(
    answer_context: &AnswerContext<'_>,
    outcome: &LookupOutcome<'_>,
    name: &str,
    viewer: &Authorizer,
) -> Vec<InstanceReportDraft> {
    let Ok(Some(ResolvedQuery { query, filter, .. })) =
        answer_context.context.view.resolve_prepared_query(name)
    else {
        return Vec::new();
    };
    let Ok(acl) = query_authorizer(&query, answer_context.context) else { return Vec::new() };
    let eligible = match outcome {
        LookupOutcome::Prepared(executed) => {
            let included = executed.service.instances.values();
            let included: Vec<_> = included
                .filter(|instance| answer_context.is_selected_by_prepared_query(executed, instance))
                .collect();
            instances::collect_records_per_instance(
                answer_context,
                included,
                answer_context.prepared_query_settings(executed),
            )
        }
        _ => Vec::new(),
    };
    let service = filter.service.clone();
    instances::explain_instances_with_filter(
        answer_context,
        eligible,
        (&service, viewer),
        |instance| {
            if !is_visible(instance, &acl) {
                return InstanceEvaluation {
                    verdict: InstanceVerdict::Hidden,
                    reason: acl_denied_reason(),
                };
            }
            let evaluation = evaluate_instance(instance, &filter);
            match outcome {
                LookupOutcome::Prepared(executed)
                    if evaluation.verdict == InstanceVerdict::Eligible
                        && !answer_context.is_selected_by_prepared_query(executed, instance) =>
                {
                    let reason = describe_standby(instance, executed.best_priority);
                    InstanceEvaluation { verdict: InstanceVerdict::Standby, reason }
                }
                _ => evaluation,
            }
        },
    )
}

/// Returns the latest revision at which the prepared query table or the query's service changed.
pub(super) fn prepared_query_revision(view: &View, name: &str) -> Revision {
    let queries = view.table_revisions().prepared_queries;
    match view.resolve_prepared_query(name) {
        Ok(Some(found)) => queries.max(view.service_revision(&found.filter.service)),
        Ok(None) | Err(_) => queries,
    }
}

/// Describes a prepared query, unless `viewer` may not read it.
pub(super) fn describe_query(executed: &PreparedQueryMatch<'_>, viewer: &Authorizer) -> String {
    let query = &executed.found.query;
    // An unnamed query needs no ACL check: it can only be looked up by its id, so the caller
    // already knows the id.
    let is_visible = query.name_for_acl_rules().is_none_or(|name| viewer.can_read_query(name));
    if !is_visible {
        return "a query that your token may not read".to_owned();
    }
    let kind = if query.is_template() { "template" } else { "query" };
    let near = match query.service.near.as_str() {
        "" => String::new(),
        near => format!(", near `{near}`"),
    };
    format!("{kind} {} for service `{}`{near}", query.id, query.service.service)
}

fn evaluate_instance(instance: &Instance, filter: &InstanceFilter) -> InstanceEvaluation {
    let (verdict, reason) = match filter.evaluate(instance) {
        FilterVerdict::Included => {
            (InstanceVerdict::Eligible, describe_why_eligible(instance, filter))
        }
        FilterVerdict::Critical => {
            (InstanceVerdict::Critical, describe_worst_unignored_check(instance, filter))
        }
        FilterVerdict::Warning => {
            let check = describe_worst_unignored_check(instance, filter);
            (InstanceVerdict::Warning, format!("{check}, and `OnlyPassing` is set"))
        }
        FilterVerdict::NodeMeta => {
            (InstanceVerdict::OtherMeta, format!("its node's metadata is {:?}", instance.node.meta))
        }
        FilterVerdict::ServiceMeta => {
            (InstanceVerdict::OtherMeta, format!("its metadata is {:?}", instance.service.meta))
        }
        FilterVerdict::Tags => (InstanceVerdict::OtherTag, describe_tags(&instance.service.tags)),
        FilterVerdict::Mesh => (InstanceVerdict::Mesh, "it is not a service mesh proxy".to_owned()),
    };
    InstanceEvaluation { verdict, reason }
}

fn describe_why_eligible(instance: &Instance, filter: &InstanceFilter) -> String {
    let ignored = instance.checks().filter(|check| !filter.is_check_included(check)).count();
    let counted = instance.checks().count() - ignored;
    let checks = match (filter.status_without_ignored_checks(instance), counted) {
        (_, 0) => "it has no applicable checks".to_owned(),
        (HealthStatus::Passing, 1) => "its check passes".to_owned(),
        (HealthStatus::Passing, count) => format!("its {count} checks pass"),
        (HealthStatus::Warning | HealthStatus::Critical, _) => {
            format!(
                "{}, and `OnlyPassing` is not set",
                describe_worst_unignored_check(instance, filter)
            )
        }
    };
    if ignored == 0 { checks } else { format!("{checks}, {ignored} ignored") }
}

/// Describes the check that determines the instance's health, skipping checks that the query
/// ignores.
fn describe_worst_unignored_check(instance: &Instance, filter: &InstanceFilter) -> String {
    let status = filter.status_without_ignored_checks(instance);
    let decides = |check: &&Arc<Check>| filter.is_check_included(check) && check.status == status;
    describe_check(instance.checks().find(decides))
}
