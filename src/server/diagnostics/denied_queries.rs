//! Reports the DNS queries that this agent denies because its token can read no service or no node.
//!
//! Such a token is no problem on an agent whose clients never ask for services, and a token that hides
//! only some names does so on purpose. A rule for `"*"` or for the exact name `""` is a mistake that
//! matches nothing. A node identity is another: it hides the instances of all other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::PROBLEMS_REPORTED_MAX;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::principal::Principal;
use lictor_base::model::report::agent_problem::{AgentProblem, ServiceNotice};
use lictor_base::model::report::condition::Condition;
use lictor_base::model::report::consumers::LookupName;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_state::acl::{NamedResource, RuleSubject, TokenError, TokenResolver};
use lictor_state::catalog::View;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) struct DeniedQueries {
    node: NodeName,
    tokens: Arc<dyn TokenResolver>,
    /// The time of the last denied query for each service.
    denied_at: Mutex<BTreeMap<ServiceName, Instant>>,
}

impl DeniedQueries {
    pub(super) fn new(node: NodeName, tokens: Arc<dyn TokenResolver>) -> Self {
        Self { node, tokens, denied_at: Mutex::default() }
    }

    /// Takes the names that this agent's DNS clients have just requested.
    pub(super) fn record<'a>(&self, requested: impl Iterator<Item = &'a LookupName>, view: &View) {
        let mut existing = requested.filter_map(|name| find_service(view, name)).peekable();
        if existing.peek().is_none() || self.find_unreadable_resource().is_none() {
            return;
        }
        let acl = self.tokens.authorizer(&Principal::Dns).ok();
        let own_node = view.node(self.node.folded());
        let local = own_node.iter().flat_map(|node| node.services.values()).map(|it| &it.name);
        let visible: BTreeSet<_> = local
            .filter(|name| acl.as_ref().is_some_and(|acl| acl.can_read_instance(&self.node, name)))
            .collect();
        let mut denied_at = self.denied_at.lock();
        for name in existing.filter(|name| !visible.contains(name)) {
            if denied_at.len() < PROBLEMS_REPORTED_MAX || denied_at.contains_key(name) {
                denied_at.insert(name.clone(), Instant::now());
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.denied_at.lock().is_empty()
    }

    /// Raises the problem, or ends it once the token is corrected or the queries have stopped.
    pub(super) fn report(&self, problems: &ProblemList) {
        if self.is_empty() {
            return;
        }
        let unreadable = self.find_unreadable_resource();
        let mut denied_at = self.denied_at.lock();
        denied_at.retain(|_, at| unreadable.is_some() && at.elapsed() < DENIAL_VALIDITY);
        let problem = unreadable.filter(|_| !denied_at.is_empty()).map(describe_denials);
        problems.set(ProblemSource::DeniedQueries, problem);
        let notices = denied_at.keys().map(|service| ServiceNotice {
            service: service.clone(),
            instance: None,
            text: "DNS denies it".to_owned(),
            is_unsynced: false,
            is_denied: true,
        });
        problems.set_notices(ProblemSource::DeniedQueries, notices.collect());
    }

    fn find_unreadable_resource(&self) -> Option<NamedResource> {
        let acl = match self.tokens.authorizer(&Principal::Dns) {
            Ok(acl) => acl,
            Err(TokenError::Unknown) => return Some(NamedResource::Service),
            // No server has resolved the token, so its rights are unknown.
            Err(TokenError::Denied) => return None,
        };
        [NamedResource::Service, NamedResource::Node]
            .into_iter()
            .find(|kind| !acl.can_read_any(*kind, |rule| self.is_useful_for_dns(rule)))
    }

    fn is_useful_for_dns(&self, rule: &RuleSubject) -> bool {
        match rule {
            RuleSubject::Exact(NamedResource::Node, name) if name == self.node.folded() => false,
            RuleSubject::Exact(_, name) => !name.is_empty() && !name.contains('*'),
            RuleSubject::Prefix(_, prefix) => !prefix.contains('*'),
            RuleSubject::ClusterWide(_) => false,
        }
    }
}

/// Returns the service that DNS reads with its own token to answer a query for this name.
fn find_service<'v>(view: &'v View, lookup: &LookupName) -> Option<&'v ServiceName> {
    let service = if lookup.is_query {
        let resolved = view.resolve_prepared_query(lookup.name.folded()).ok()??;
        view.service(&resolved.filter.service).filter(|_| resolved.query.token.is_empty())
    } else {
        view.service(lookup.name.folded())
    };
    service.map(|it| &it.name)
}

fn describe_denials(resource: NamedResource) -> AgentProblem {
    let (readable, keyword) = match resource {
        NamedResource::Node => ("no other node", "node_prefix"),
        _ => ("no service", "service_prefix"),
    };
    let cause =
        format!("DNS denies the queries for services, because its token can read {readable}");
    let next_step = format!("let the DNS token read `{keyword} \"\"`; see `lictor help acls`");
    AgentProblem::critical("DNS queries", &cause, &next_step).caused_by(Condition::QueriesDenied)
}

/// For how long one denied query sustains the problem.
const DENIAL_VALIDITY: Duration = Duration::from_secs(300);
