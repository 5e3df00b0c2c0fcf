//! Raises a problem while the cluster does not know this agent's DNS token or agent token.

use std::time::Duration;

use futures_util::future::select_all;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use lictor_base::problems::ProblemSource;
use lictor_state::acl::{TokenChangeFuture, TokenError, TokenResolver};
use lictor_state::cluster::ReadConsistency;
use tokio::time::sleep;

use crate::catalog_access::CatalogAccess;

/// Checks the tokens after every change. Never returns.
pub(crate) async fn report_invalid_tokens(catalog: CatalogAccess) {
    let mut was_any_unknown = false;
    loop {
        let mut changes: Vec<TokenChangeFuture> = vec![Box::pin(catalog.tokens.watch())];
        let mut problems = Vec::new();
        for (principal, problem) in list_own_tokens(&catalog) {
            changes.extend(catalog.resolver.watch_token(&principal));
            if resolve_token(&*catalog.resolver, &principal).await == Err(TokenError::Unknown) {
                problems.push(problem);
            }
        }
        // A token that was just created may not have been replicated yet, so look twice.
        let is_settled = problems.is_empty() || was_any_unknown;
        was_any_unknown = !problems.is_empty()
            && (was_any_unknown
                || catalog.proposer.read_barrier(ReadConsistency::Lease).await.is_ok());
        if is_settled {
            catalog.problems.set(ProblemSource::Tokens, problems);
            select_all(changes).await;
        }
        sleep(CHECK_INTERVAL_MIN).await;
    }
}

/// Returns each token that is set, with the problem to raise if it is unknown.
fn list_own_tokens(catalog: &CatalogAccess) -> Vec<(Principal, AgentProblem)> {
    if !catalog.resolver.is_acl_enabled() {
        return Vec::new();
    }
    let tokens = catalog.tokens.load();
    let describe = |key, own: &Option<TokenSecret>, effect| {
        let secret = own.as_ref().or(tokens.default.as_ref())?.clone();
        let key = if own.is_some() { key } else { "default" };
        Some((
            Principal::Token(secret),
            format!("`acl.tokens.{key}` is unknown or has expired{effect}"),
        ))
    };
    let dns = describe("dns", &tokens.dns, ", so no service or node resolves")
        .filter(|_| catalog.resolver.token_secret_for_principal(&Principal::Dns).is_some())
        .map(|(token, cause)| {
            let problem = AgentProblem::critical("DNS token", &cause, NEXT_STEP);
            (token, problem.caused_by(Condition::DnsTokenUnknown))
        });
    let agent = describe("agent", &tokens.agent, "")
        .map(|(token, cause)| (token, AgentProblem::warning("agent token", &cause, NEXT_STEP)));
    dns.into_iter().chain(agent).collect()
}

/// Resolves a token, with the help of a server if necessary.
pub(super) async fn resolve_token(
    resolver: &dyn TokenResolver,
    principal: &Principal,
) -> Result<(), TokenError> {
    if let Some(lookup) = resolver.fetch_token(principal) {
        lookup.await?;
    }
    resolver.authorizer(principal).map(drop)
}

const NEXT_STEP: &str =
    "configure a valid token and run `lictor reload`, or use `lictor acl set-agent-token`";

const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
