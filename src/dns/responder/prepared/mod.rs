//! Resolves the names of prepared queries and builds their answers.

use std::sync::Arc;

use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Priority;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_base::model::principal::Principal;
use lictor_state::acl::{Authorizer, TokenError};
use lictor_state::catalog::coordinates::{NEAR_CLIENT, NearContext};
use lictor_state::catalog::prepared::{InstanceFilter, QueryOrigin, ResolvedQuery, TemplateError};
use lictor_state::catalog::selection::Verdict;
use lictor_state::catalog::state::ServiceEntry;
use lictor_state::catalog::{Instance, View};

use crate::responder::QueryContext;
use crate::responder::answer::instances::{ServiceDnsSettings, instances_shuffled_if_many};
use crate::responder::answer::{Answer, AnswerContext, AnswerOrder};
use crate::responder::cache::CacheDependency;
use crate::responder::reason::{ExtendedErrorKind, NxDomainReason, UnhealthyCounts};
use crate::responder::resolve::{DnsClient, LookupOutcome, is_denied_by_acl};
use crate::responder::target::InvalidNameReason;
use crate::responder::upstream::PendingLookup;
use crate::responder::wire::question::QuestionSection;

/// A prepared query that matches at least one instance.
#[derive(Clone, Debug)]
pub(super) struct PreparedQueryMatch<'k> {
    /// The stored prepared query. If it is a template, its placeholders have been filled in from
    /// the DNS query name.
    pub(super) found: ResolvedQuery,
    pub(super) service: &'k ServiceEntry,
    /// The permissions that the query runs with.
    acl: Authorizer,
    /// The node to sort instances by proximity to, if `Near` is set and resolves to a node.
    near: Option<NodeName>,
    /// The lowest priority number among the matching instances.
    pub(super) best_priority: Priority,
}

/// Executes the prepared query with the given lowercase name or id.
pub(super) fn resolve_prepared_query<'k>(
    question: &QuestionSection<'_>,
    name: &str,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let view = context.view;
    let forwarded =
        context.upstream.forwarding_datacenter_params().and_then(|caller| caller.query.clone());
    let is_forwarded = forwarded.is_some();
    let found = match forwarded
        .map_or_else(|| view.resolve_prepared_query(name), |query| Ok(Some(query)))
    {
        Ok(Some(found)) => found,
        // A template cannot be executed by its id.
        Ok(None) | Err(TemplateError::ById) => {
            return nxdomain_or_empty_non_terminal(view, name, NxDomainReason::UnknownQuery);
        }
        Err(_) => return LookupOutcome::NotReady(ExtendedErrorKind::TemplateFailed),
    };
    let Ok(acl) = query_authorizer(&found.query, context) else {
        return LookupOutcome::NotReady(ExtendedErrorKind::TokenRejected);
    };
    let is_eligible =
        |instance: &Arc<Instance>| passes_filter_and_acl(instance, &found.filter, &acl);
    let service = view.service(&found.filter.service);
    let Some(service) = service.filter(|service| service.instances.values().any(is_eligible))
    else {
        let reason = no_instances_reason(view, &found, &acl);
        if is_forwarded {
            // This query is already a failover from another datacenter, so do not fail over again.
            // After NXDOMAIN, that datacenter tries the next one on its own list.
            return LookupOutcome::NxDomain(reason);
        }
        return resolve_in_failover_datacenters(question, &found, client, context)
            .unwrap_or_else(|| nxdomain_or_empty_non_terminal(view, name, reason));
    };
    let near_context = NearContext { agent: &context.config.node, client: client.address };
    let near = view.resolve_near_parameter(&found.query.service.near, &near_context);
    let best_priority = match service.prioritized_instances {
        0 => None,
        _ => service
            .instances
            .values()
            .filter(|it| is_eligible(it))
            .map(|it| it.service.priority)
            .min(),
    };
    let best_priority = best_priority.unwrap_or_default();
    LookupOutcome::Prepared(Box::new(PreparedQueryMatch {
        found,
        service,
        acl,
        near,
        best_priority,
    }))
}

/// Fails over a prepared query that has no local instances. Returns `None` if it has no known
/// failover datacenter.
fn resolve_in_failover_datacenters<'k>(
    question: &QuestionSection<'_>,
    found: &ResolvedQuery,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> Option<LookupOutcome<'k>> {
    let datacenters = context.upstream.failover_datacenters(&found.query.service.failover);
    if datacenters.is_empty() || !found.query.service.can_fail_over() {
        return None;
    }
    let upstream_query = client.upstream_query(question);
    Some(match context.upstream.server_result(&upstream_query) {
        Some(result) => LookupOutcome::FromServer(result),
        None => LookupOutcome::Pending(PendingLookup::Failover(
            Arc::clone(&found.query),
            datacenters,
            upstream_query,
        )),
    })
}

/// Returns whether an instance matches the query's filter and is readable with `acl`.
fn passes_filter_and_acl(instance: &Instance, filter: &InstanceFilter, acl: &Authorizer) -> bool {
    filter.exclusion(instance).is_none() && instance.is_visible_to(acl)
}

/// Returns NXDOMAIN, or NODATA if the name is an empty non-terminal (RFC 4592 §2.2.2), such as
/// `_tcp.query.consul` or the parent of a dotted query name.
fn nxdomain_or_empty_non_terminal<'k>(
    view: &View,
    name: &str,
    reason: NxDomainReason,
) -> LookupOutcome<'k> {
    if name.starts_with('_') || view.has_prepared_query_below_name(name) {
        return LookupOutcome::NoData;
    }
    LookupOutcome::NxDomain(reason)
}

/// Returns the permissions of a prepared query: those of its own token if it has one, or else the
/// agent's.
///
/// # Errors
/// Returns a [`TokenError`] if the query's token is rejected.
pub(super) fn query_authorizer(
    query: &PreparedQuery,
    context: &QueryContext<'_>,
) -> Result<Authorizer, TokenError> {
    match query.token.as_str() {
        "" => Ok(context.acl.clone()),
        token => context.tokens.authorizer(&Principal::from_secret(Some(token))),
    }
}

/// Determines why a prepared query matches no instance.
fn no_instances_reason(view: &View, found: &ResolvedQuery, acl: &Authorizer) -> NxDomainReason {
    if let Some(scope) = found.query.service.unsupported_scope() {
        return NxDomainReason::UnsupportedScope(scope);
    }
    let name = &found.filter.service;
    let service = view.service(name).filter(|service| acl.can_read_service(&service.name));
    let Some(service) = service else {
        let is_hidden =
            is_denied_by_acl(acl, || ServiceName::new(name), Authorizer::can_read_service);
        return if is_hidden { NxDomainReason::Hidden } else { NxDomainReason::UnknownService };
    };
    let visible = service.instances.values().filter(|instance| instance.is_visible_to(acl));
    let verdicts: Vec<_> = visible.map(|instance| found.filter.exclusion(instance)).collect();
    let count = |verdict| verdicts.iter().filter(|found| **found == Some(verdict)).count();
    let critical = count(Verdict::Critical);
    let warning = count(Verdict::Warning);
    if verdicts.is_empty() {
        NxDomainReason::Hidden
    } else if 0 < count(Verdict::Mesh) {
        NxDomainReason::InvalidName(InvalidNameReason::Mesh)
    } else if critical + warning == 0 {
        NxDomainReason::NoMatchingInstance { instances: verdicts.len() }
    } else {
        NxDomainReason::Unhealthy(UnhealthyCounts { instances: critical + warning, warning })
    }
}

impl PreparedQueryMatch<'_> {
    /// Returns whether the order of the records depends on the client's address.
    fn is_sorted_by_client_proximity(&self) -> bool {
        self.found.query.service.near == NEAR_CLIENT
    }

    /// Returns the catalog data that the answer depends on, or `None` if it must not be cached.
    ///
    /// An answer is not cached if its instances are sorted by proximity (`Near`) for each request,
    /// if it comes from a template that matches unlimited names (which could fill the cache), or if
    /// the prepared query has its own ACL token.
    pub(super) fn cache_dependency(&self, answer: &Answer, view: &View) -> Option<CacheDependency> {
        let query = &self.found.query;
        // With `Near`, instances are normally sorted again for each request. Sorting a service that
        // is too large for one message takes milliseconds, so such an answer is cached for up to
        // `DNS_SAMPLE_AGE_MAX`, unless the order depends on the client's address.
        let is_reranked = !query.service.near.is_empty()
            && (self.is_sorted_by_client_proximity() || !answer.is_sampled);
        let is_uncacheable = is_reranked || !query.token.is_empty();
        if is_uncacheable || self.found.origin == QueryOrigin::Unbounded {
            return None;
        }
        if !answer.authorities.is_empty() {
            // A negative answer contains the SOA serial, so any change to the catalog invalidates
            // it.
            return Some(CacheDependency::View(view.revision()));
        }
        let name = &self.service.name;
        let revision = view.service_revision(name.folded());
        Some(CacheDependency::Prepared(
            view.table_revisions().prepared_queries,
            name.clone(),
            revision,
        ))
    }
}

impl AnswerContext<'_> {
    /// Returns whether the answer to a prepared query includes an instance. Priorities apply as for
    /// service names. `prefer` and `fail_open` do not: the query has `Near` and `Failover` instead.
    pub(super) fn is_selected_by_prepared_query(
        &self,
        executed: &PreparedQueryMatch<'_>,
        instance: &Instance,
    ) -> bool {
        passes_filter_and_acl(instance, &executed.found.filter, &executed.acl)
            && (instance.service.priority == executed.best_priority || self.lists_all_priorities())
    }

    /// Builds the answer for a prepared query, with the nearest instances first if `Near` is set.
    pub(super) fn prepared_query_answer(
        &self,
        executed: &PreparedQueryMatch<'_>,
        rng: &mut fastrand::Rng,
    ) -> Answer {
        let settings = self.prepared_query_settings(executed);
        let is_client_specific = executed.is_sorted_by_client_proximity();
        let is_eligible =
            |instance: &&Arc<Instance>| self.is_selected_by_prepared_query(executed, instance);
        let Some(near) = &executed.near else {
            let mut instances = instances_shuffled_if_many(executed.service, rng);
            executed.service.sort_by_priority(&mut instances);
            let included = instances.into_iter().filter(is_eligible);
            return Answer {
                is_client_specific,
                ..self.build_answer_from_instances(included, settings)
            };
        };
        let mut included: Vec<_> =
            executed.service.instances.values().filter(is_eligible).collect();
        rng.shuffle(&mut included);
        self.context.view.sort_by_proximity(&mut included, near);
        executed.service.sort_by_priority(&mut included);
        Answer {
            order: AnswerOrder::Ranked,
            is_client_specific,
            ..self.build_answer_from_instances(included.into_iter(), settings)
        }
    }

    /// Returns the DNS settings of the query's service, with the query's own TTL if it has one.
    pub(super) fn prepared_query_settings(
        &self,
        executed: &PreparedQueryMatch<'_>,
    ) -> ServiceDnsSettings {
        let settings = self.service_settings(executed.service);
        ServiceDnsSettings { ttl: executed.found.query.ttl().unwrap_or(settings.ttl), ..settings }
    }
}

#[cfg(test)]
mod tests;
