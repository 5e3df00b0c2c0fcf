//! Reports the DNS queries that this agent denies because its token can read no service or no node.
//!
//! Such a token is no problem on an agent whose clients never ask for services, and a token that hides
//! only some names does so on purpose.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::PROBLEMS_REPORTED_MAX;
use lictor_base::model::name::ServiceName;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::agent_problem::{AgentProblem, ServiceNotice};
use lictor_base::model::report::condition::Condition;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_state::acl::{NamedResource, TokenError, TokenResolver};
use lictor_state::catalog::View;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) struct DeniedQueries {
    tokens: Arc<dyn TokenResolver>,
    /// The time of the last denied query for each service.
    denied_at: Mutex<BTreeMap<ServiceName, Instant>>,
}

impl DeniedQueries {
    pub(super) fn new(tokens: Arc<dyn TokenResolver>) -> Self {
        Self { tokens, denied_at: Mutex::default() }
    }

    /// Takes the services that this agent's DNS clients have just requested.
    pub(super) fn record<'a>(&self, requested: impl Iterator<Item = &'a ServiceName>, view: &View) {
        let mut existing =
            requested.filter(|name| view.service(name.folded()).is_some()).peekable();
        if existing.peek().is_none() || self.find_unreadable_resource().is_none() {
            return;
        }
        let mut denied_at = self.denied_at.lock();
        for name in existing {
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

    /// Returns `service` or `node`, if the DNS token can read none of them.
    fn find_unreadable_resource(&self) -> Option<&'static str> {
        let acl = match self.tokens.authorizer(&Principal::Dns) {
            Ok(acl) => acl,
            Err(TokenError::Unknown) => return Some("service"),
            // No server has resolved the token, so its rights are unknown.
            Err(TokenError::Denied) => return None,
        };
        let resources = [(NamedResource::Service, "service"), (NamedResource::Node, "node")];
        let unreadable =
            resources.into_iter().find(|(kind, _)| !acl.can_read_any_with_prefix(*kind, b""));
        unreadable.map(|(_, name)| name)
    }
}

fn describe_denials(resource: &str) -> AgentProblem {
    let cause =
        format!("DNS denies the queries for services, because its token can read no {resource}");
    let next_step = format!("give the DNS token `{resource}:read`; see `lictor help acls`");
    AgentProblem::critical("DNS queries", &cause, &next_step).caused_by(Condition::QueriesDenied)
}

/// For how long one denied query sustains the problem.
const DENIAL_VALIDITY: Duration = Duration::from_secs(300);
