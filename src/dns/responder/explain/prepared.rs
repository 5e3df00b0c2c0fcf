//! Explains why a prepared query includes or excludes each instance of its service.

use lictor_base::model::number::{Priority, Revision};
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::catalog::prepared::ResolvedQuery;
use lictor_state::catalog::selection::{Rank, Verdict};

use crate::responder::answer::AnswerContext;
use crate::responder::explain::instances::{self, InstanceReportDraft, VerdictExplainer};
use crate::responder::prepared::{PreparedQueryMatch, query_authorizer};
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
    let executed = match outcome {
        LookupOutcome::Prepared(executed) => Some(&**executed),
        _ => None,
    };
    let eligible = executed.map_or_else(Vec::new, |executed| {
        let included = executed.service.instances.values();
        let included =
            included.filter(|it| answer_context.is_selected_by_prepared_query(executed, it));
        let settings = answer_context.prepared_query_settings(executed);
        instances::collect_records_per_instance(answer_context, included.collect(), settings)
    });
    let priority = executed.map_or_else(Priority::default, |executed| executed.best_priority);
    let explainer = VerdictExplainer {
        health: filter.health(),
        best: Rank { priority, ..Rank::default() },
        only_passing_key: "OnlyPassing",
        no_checks_reason: "it has no applicable checks",
        now: answer_context.context.now,
    };
    let service = (filter.service.as_str(), viewer);
    instances::explain_instances_with_filter(answer_context, eligible, service, |instance| {
        let is_omitted =
            |executed| !answer_context.is_selected_by_prepared_query(executed, instance);
        let verdict = match filter.exclusion(instance) {
            _ if !instance.is_visible_to(&acl) => Verdict::Hidden,
            Some(verdict) => verdict,
            None if executed.is_some_and(is_omitted) => Verdict::Standby,
            None => Verdict::Preferred,
        };
        explainer.explain(verdict, instance)
    })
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
