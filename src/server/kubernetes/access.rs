//! Tests whether a follower could sync the clusters, before an election makes it responsible.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use lictor_base::model::principal::Principal;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::network::Network;
use lictor_base::problems::ProblemSource;
use lictor_config::KubernetesConfig;
use lictor_state::acl::TokenWatch;
use tokio::time::sleep;

use crate::external::ExternalAccess;
use crate::kubernetes::client::{KubeClient, KubeError};
use crate::kubernetes::objects::Resource;

/// Reports each cluster that fails twice in a row. Never returns.
pub(crate) async fn report_unusable_clusters(access: &ExternalAccess) {
    let mut blocks = access.kubernetes.subscribe();
    let mut leadership = access.proposer.watch_leadership();
    let mut failed = BTreeSet::new();
    loop {
        let mut clusters = blocks.borrow_and_update().clone();
        // The leader's sync reports its own failures.
        if leadership.borrow_and_update().is_some_and(|it| it.is_own) {
            clusters.clear();
        }
        let tests = join_all(clusters.iter().map(|it| test_cluster(access, it)));
        let problems: Vec<_> = tests.await.into_iter().flatten().collect();
        let earlier =
            std::mem::replace(&mut failed, problems.iter().map(|it| it.subject.clone()).collect());
        access.problems.set(
            ProblemSource::KubernetesAccess,
            problems.into_iter().filter(|it| earlier.contains(&it.subject)),
        );
        let interval = if failed.is_empty() { TEST_INTERVAL } else { RETRY_INTERVAL };
        tokio::select! {
            biased;
            _ = blocks.changed() => {}
            Ok(()) = leadership.changed() => {}
            () = sleep(interval), if !clusters.is_empty() => {}
        }
    }
}

/// Returns the identity under which the cluster's services are registered.
pub(super) fn select_principal(access: &ExternalAccess, config: &KubernetesConfig) -> Principal {
    let secret = config.acl_token.clone().or_else(|| access.tokens.file_services_secret());
    secret.map_or(Principal::Anonymous, Principal::Token)
}

async fn test_cluster(access: &ExternalAccess, config: &KubernetesConfig) -> Option<AgentProblem> {
    match TokenWatch::new(&access.tokens, select_principal(access, config)).resolve().await {
        Err(error) => Some(describe(
            config,
            &format!("`acl_token` is refused: {error}"),
            "correct the `kubernetes` block",
        )),
        Ok(_) => find_access_problem(config, &access.network).await,
    }
}

pub(crate) async fn find_access_problem(
    config: &KubernetesConfig,
    network: &Network,
) -> Option<AgentProblem> {
    let client = KubeClient::new(config, network);
    let error = try_join_all(Resource::ALL.map(|it| client.probe(it))).await.err();
    let error = error.filter(|it| !matches!(it, KubeError::Throttled(_)))?;
    Some(describe(config, &error.to_string(), error.next_step()))
}

fn describe(config: &KubernetesConfig, error: &str, next_step: &str) -> AgentProblem {
    let name = &config.node;
    let cause = format!("this server could not sync {name} as the leader: {error}");
    AgentProblem::warning(&format!("kubernetes {name}"), &cause, next_step)
}

/// How often a follower tests its access to a cluster's API.
const TEST_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
