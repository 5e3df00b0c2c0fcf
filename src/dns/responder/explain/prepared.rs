//! Instances of the service of a prepared query → what becomes of each, in words.

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::explanation::InstanceVerdict;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::number::Revision;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::prepared::{FilterVerdict, InstanceFilter, ResolvedQuery};
use lictor_state::catalog::{Instance, View};

use crate::responder::answer::Scene;
use crate::responder::explain::instances::{
    self, JudgedInstance, ReportDraft, show_check_of, show_tags, why_hidden,
};
use crate::responder::prepared::{Executed, authorizer};
use crate::responder::resolve::Outcome;
use crate::responder::verdict::is_seen;

/// Judges all instances of the service that a prepared query means, in the catalog's order.
pub(super) fn judge_all(
    scene: &Scene<'_>,
    outcome: &Outcome<'_>,
    name: &str,
    viewer: &Authorizer,
) -> Vec<ReportDraft> {
    let Ok(Some(ResolvedQuery { query, filter, .. })) =
        scene.known.view.resolve_prepared_query(name)
    else {
        return Vec::new();
    };
    let Ok(acl) = authorizer(&query, scene.known) else { return Vec::new() };
    let kept = match outcome {
        Outcome::Prepared(executed) => {
            let told = executed.service.instances.values();
            let told: Vec<_> = told.filter(|instance| executed.is_told(instance)).collect();
            instances::fates(scene, &told, scene.prepared_terms(executed))
        }
        _ => Vec::new(),
    };
    let service = filter.service.clone();
    instances::judge_by(scene, kept, (&service, viewer), |instance| {
        if !is_seen(instance, &acl) {
            return JudgedInstance { verdict: InstanceVerdict::Hidden, reason: why_hidden() };
        }
        judge(instance, &filter)
    })
}

/// When what a prepared query is made of last changed.
pub(super) fn revision(view: &View, name: &str) -> Revision {
    let queries = view.tables().prepared_queries;
    match view.resolve_prepared_query(name) {
        Ok(Some(found)) => queries.max(view.service_revision(&found.filter.service)),
        Ok(None) | Err(_) => queries,
    }
}

/// A prepared query in words, as far as the viewer may see it.
pub(super) fn show(executed: &Executed<'_>, viewer: &Authorizer) -> String {
    let query = &executed.found.query;
    // One without a name is asked by its id: who asks knows it.
    let is_seen = query.acl_name().is_none_or(|name| viewer.can_read_query(name));
    if !is_seen {
        return "a query that you may not see".to_owned();
    }
    let kind = if query.is_template() { "template" } else { "query" };
    let near = match query.service.near.as_str() {
        "" => String::new(),
        near => format!(", near `{near}`"),
    };
    format!("{kind} {} for service `{}`{near}", query.id, query.service.service)
}

fn judge(instance: &Instance, filter: &InstanceFilter) -> JudgedInstance {
    let (verdict, reason) = match filter.evaluate(instance) {
        FilterVerdict::Included => (InstanceVerdict::Eligible, why_kept(instance, filter)),
        FilterVerdict::Critical => (InstanceVerdict::Critical, deciding_check(instance, filter)),
        FilterVerdict::Warning => {
            let check = deciding_check(instance, filter);
            (InstanceVerdict::Warning, format!("{check}, and `OnlyPassing` is set"))
        }
        FilterVerdict::NodeMeta => {
            (InstanceVerdict::OtherMeta, format!("its node's metadata is {:?}", instance.node.meta))
        }
        FilterVerdict::ServiceMeta => {
            (InstanceVerdict::OtherMeta, format!("its metadata is {:?}", instance.service.meta))
        }
        FilterVerdict::Tags => (InstanceVerdict::OtherTag, show_tags(&instance.service.tags)),
        FilterVerdict::Mesh => {
            (InstanceVerdict::Mesh, "it is no proxy of a service mesh".to_owned())
        }
    };
    JudgedInstance { verdict, reason }
}

fn why_kept(instance: &Instance, filter: &InstanceFilter) -> String {
    let ignored = instance.checks().filter(|check| !filter.should_consider(check)).count();
    let counted = instance.checks().count() - ignored;
    let checks = match (filter.status(instance), counted) {
        (_, 0) => "it has no checks that count".to_owned(),
        (HealthStatus::Passing, 1) => "its check passes".to_owned(),
        (HealthStatus::Passing, count) => format!("its {count} checks pass"),
        (HealthStatus::Warning | HealthStatus::Critical, _) => {
            format!("{}, and `OnlyPassing` is not set", deciding_check(instance, filter))
        }
    };
    if ignored == 0 { checks } else { format!("{checks}, {ignored} ignored") }
}

/// What the check says that decides, of those that count.
fn deciding_check(instance: &Instance, filter: &InstanceFilter) -> String {
    let status = filter.status(instance);
    let decides = |check: &&Arc<Check>| filter.should_consider(check) && check.status == status;
    show_check_of(instance.checks().find(decides))
}
