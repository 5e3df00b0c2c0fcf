//! A prepared query's name → what the catalog knows of it, and the Answer that it asks for.

use std::sync::Arc;

use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_base::model::principal::Principal;
use lictor_state::acl::{Authorizer, TokenError};
use lictor_state::catalog::coordinates::{NEAR_CLIENT, NearContext};
use lictor_state::catalog::prepared::{
    FilterVerdict, InstanceFilter, QueryOrigin, ResolvedQuery, TemplateError,
};
use lictor_state::catalog::state::ServiceEntry;
use lictor_state::catalog::{Instance, View};

use crate::responder::Known;
use crate::responder::answer::{Answer, AnswerOrder, Scene};
use crate::responder::cache::Basis;
use crate::responder::instances::{ServiceTerms, draw};
use crate::responder::outside::Lack;
use crate::responder::question::Asked;
use crate::responder::reason::{Reason, Unhealthy, Why};
use crate::responder::resolve::{Asker, Outcome, is_hidden};
use crate::responder::target::Absence;
use crate::responder::verdict::is_seen;

/// A prepared query that means at least one instance.
#[derive(Clone, Debug)]
pub(super) struct Executed<'k> {
    /// The query as the name means it.
    pub(super) found: ResolvedQuery,
    /// The service whose instances it means.
    pub(super) service: &'k ServiceEntry,
    /// What it may see of them.
    acl: Authorizer,
    /// The node that they shall be near to, if one is meant and known.
    near: Option<NodeName>,
}

/// Executes a query by its folded name.
pub(super) fn resolve_query<'k>(
    asked: &Asked<'_>,
    name: &str,
    asker: Asker,
    known: &Known<'k>,
) -> Outcome<'k> {
    let view = known.view;
    let lent = known.outside.visitor().and_then(|visitor| visitor.query.clone());
    let is_lent = lent.is_some();
    let found =
        match lent.map_or_else(|| view.resolve_prepared_query(name), |query| Ok(Some(query))) {
            Ok(Some(found)) => found,
            // A template's own id is nobody's name.
            Ok(None) | Err(TemplateError::ById) => return absent(view, name, Reason::UnknownQuery),
            Err(_) => return Outcome::NotReady(Why::Unrendered),
        };
    let Ok(acl) = authorizer(&found.query, known) else {
        return Outcome::NotReady(Why::TokenRefused);
    };
    let is_told = |instance: &Arc<Instance>| is_told(instance, &found.filter, &acl);
    let service = view.service(&found.filter.service);
    let Some(service) = service.filter(|service| service.instances.values().any(is_told)) else {
        let why = why_nobody(view, &found, &acl);
        if is_lent {
            // The other datacenter goes on to the next one.
            return Outcome::NoName(why);
        }
        return look_elsewhere(asked, &found, asker, known)
            .unwrap_or_else(|| absent(view, name, why));
    };
    let seeker = NearContext { agent: &known.config.node, client: asker.client };
    let near = view.resolve_near(&found.query.service.near, &seeker);
    Outcome::Prepared(Box::new(Executed { found, service, acl, near }))
}

/// What other datacenters say, where a query has no instance here; nothing where it asks none that is known.
fn look_elsewhere<'k>(
    asked: &Asked<'_>,
    found: &ResolvedQuery,
    asker: Asker,
    known: &Known<'k>,
) -> Option<Outcome<'k>> {
    let datacenters = known.outside.failovers(&found.query.service.failover);
    if datacenters.is_empty() {
        return None;
    }
    let ask = asker.ask(asked);
    Some(match known.outside.look_at_server(&ask) {
        Some(fetched) => Outcome::Served(fetched),
        None => Outcome::Missing(Lack::Failover(Arc::clone(&found.query), datacenters, ask)),
    })
}

/// Whether a query means an instance and may see it.
fn is_told(instance: &Instance, filter: &InstanceFilter, acl: &Authorizer) -> bool {
    filter.evaluate(instance) == FilterVerdict::Included && is_seen(instance, acl)
}

/// A name that finds nothing. `_tcp.query.consul` has `_web._tcp.query.consul` below it, and a dotted name of a query
/// stands below another one (RFC 4592 §2.2.2).
fn absent<'k>(view: &View, name: &str, reason: Reason) -> Outcome<'k> {
    if name.starts_with('_') || view.has_prepared_query_below(name) {
        return Outcome::NoData;
    }
    Outcome::NoName(reason)
}

/// What a query may see: its own token decides, if it has one.
///
/// # Errors
/// [`TokenError`], where that opens nothing.
pub(super) fn authorizer(
    query: &PreparedQuery,
    known: &Known<'_>,
) -> Result<Authorizer, TokenError> {
    match query.token.as_str() {
        "" => Ok(known.acl.clone()),
        own => known.tokens.authorizer(&Principal::from_secret(Some(own))),
    }
}

/// Why a query means no instance.
fn why_nobody(view: &View, found: &ResolvedQuery, acl: &Authorizer) -> Reason {
    let name = &found.filter.service;
    let service = view.service(name).filter(|service| acl.can_read_service(&service.name));
    let Some(service) = service else {
        let is_hidden = is_hidden(acl, || ServiceName::new(name), Authorizer::can_read_service);
        return if is_hidden { Reason::Hidden } else { Reason::UnknownService };
    };
    let seen = service.instances.values().filter(|instance| is_seen(instance, acl));
    let rulings: Vec<FilterVerdict> =
        seen.map(|instance| found.filter.evaluate(instance)).collect();
    let count = |ruling| rulings.iter().filter(|found| **found == ruling).count();
    let (critical, warning) = (count(FilterVerdict::Critical), count(FilterVerdict::Warning));
    if rulings.is_empty() {
        Reason::Hidden
    } else if 0 < count(FilterVerdict::Mesh) {
        Reason::Absent(Absence::Mesh)
    } else if critical + warning == 0 {
        Reason::Unfit { instances: rulings.len() }
    } else {
        Reason::Unhealthy(Unhealthy { instances: critical + warning, warning })
    }
}

impl Executed<'_> {
    /// Whether an instance may be told.
    pub(super) fn is_told(&self, instance: &Instance) -> bool {
        is_told(instance, &self.found.filter, &self.acl)
    }

    /// Whether other clients are told in another order.
    fn is_for_client(&self) -> bool {
        self.found.query.service.near == NEAR_CLIENT
    }

    /// What the answer rests on, if it may be kept: not where chance ranks it anew, nor where any number of names
    /// means the same, nor where another token than the agent's decides.
    pub(super) fn basis(&self, answer: &Answer, view: &View) -> Option<Basis> {
        let query = &self.found.query;
        // To rank a large service takes milliseconds: the same order holds for as long as a draw.
        let is_ranked_anew =
            !query.service.near.is_empty() && (self.is_for_client() || !answer.is_drawn);
        let is_own = is_ranked_anew || !query.token.is_empty();
        if is_own || self.found.origin == QueryOrigin::Unbounded {
            return None;
        }
        if !answer.authorities.is_empty() {
            // The SOA tells the View's serial.
            return Some(Basis::View(view.revision()));
        }
        let name = &self.service.name;
        let revision = view.service_revision(name.folded());
        Some(Basis::Prepared(view.tables().prepared_queries, name.clone(), revision))
    }
}

impl Scene<'_> {
    /// The instances of a prepared query, the nearest first where it asks for that.
    pub(super) fn prepared(&self, executed: &Executed<'_>, rng: &mut fastrand::Rng) -> Answer {
        let (terms, is_for_client) = (self.prepared_terms(executed), executed.is_for_client());
        let is_told = |instance: &&Arc<Instance>| executed.is_told(instance);
        let Some(near) = &executed.near else {
            let told = draw(executed.service, rng).into_iter().filter(is_told);
            return Answer { is_for_client, ..self.answer_from(told, terms) };
        };
        let mut told: Vec<_> = executed.service.instances.values().filter(is_told).collect();
        rng.shuffle(&mut told);
        self.known.view.sort_by_proximity(&mut told, near);
        Answer {
            order: AnswerOrder::Ranked,
            is_for_client,
            ..self.answer_from(told.into_iter(), terms)
        }
    }

    /// Those of its service, with the query's own TTL if it has one.
    pub(super) fn prepared_terms(&self, executed: &Executed<'_>) -> ServiceTerms {
        let terms = self.terms(executed.service);
        ServiceTerms { ttl: executed.found.query.ttl().unwrap_or(terms.ttl), ..terms }
    }
}

#[cfg(test)]
mod tests;
