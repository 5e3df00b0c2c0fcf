//! Delays the `ready` line that is printed at startup until this agent's node, services and checks
//! are in the catalog.

use std::time::Duration;

use lictor_agent::Agent;
use lictor_base::model::cluster::member::Member;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::problems::ProblemSource;
use lictor_cluster::raft::RaftNode;
use lictor_config::Config;
use lictor_state::acl::stored::SecretHash;
use lictor_state::catalog::ExcerptKey;
use lictor_state::catalog::reply::Topic;

use crate::catalog_access::{CatalogAccess, CatalogBackend};
use crate::cluster::pool::PoolHandle;
use crate::cluster::unavailability::Unavailability;

/// Waits until the agent is in sync with the catalog, and the catalog has the node's passing
/// `serfHealth`, its coordinate and the initial management token. The first query after `ready` can
/// then rely on them.
///
/// Gives up after `READY_TIMEOUT`, because an agent can still answer from local state without a
/// leader.
pub(crate) async fn wait_until_ready(
    config: &Config,
    agent: &Agent,
    catalog: &CatalogAccess,
    node: &NodeName,
    members: &PoolHandle,
) {
    let reader = &catalog.reader;
    let ready = async {
        agent.wait_for_catalog_sync().await;
        let topics = vec![
            Topic::Node(node.clone()),
            Topic::NodeCoordinates(node.clone()),
            Topic::Acl,
            Topic::Pki,
        ];
        let mut changed = reader.register_waiter(topics);
        let reports_coordinates = config.server && !config.settings.disable_coordinates;
        let initial_token = config.acl.tokens.initial_management.as_ref();
        let initial_token = if config.server && config.acl.enabled { initial_token } else { None };
        let initial_token = initial_token.map(|secret| SecretHash::from_secret(secret.as_str()));
        let needs_machine = config.server && config.enrolment.is_enrolled;
        // Beside other servers, the records of revocations may have to wait for an upgrade.
        let needs_records = config.acl.enabled && catalog.is_only_voter();
        let is_known_to_leader = || {
            let view = reader.load();
            let entry = view.node(node.folded());
            entry.is_some_and(|entry| entry.serf_health().is_some() && !entry.is_marked_failed())
                && (!reports_coordinates || view.node_coordinates(node.folded()).is_some())
                && (!needs_machine || view.pki().machine(node).is_some())
                && (!needs_records || view.table_revisions().records_revocations)
                && initial_token.is_none_or(|secret| view.is_initial_secret_used(secret))
        };
        while !is_known_to_leader() {
            changed.changed().await;
        }
    };
    if tokio::time::timeout(READY_TIMEOUT, ready).await.is_ok() {
        return;
    }
    let has_peers = !config.join.has_no_join_addresses() || 1 < members.members().len();
    let remote =
        if let CatalogBackend::Remote(remote) = &catalog.backend { Some(remote) } else { None };
    let storage_error = catalog.backend.raft().and_then(RaftNode::storage_error);
    let reason = storage_error.map(|error| error.to_string());
    if let Some(reason) =
        reason.or_else(|| Unavailability::diagnose(members, remote).map(|it| it.to_string()))
    {
        tracing::warn!(%reason, "this agent's services are not in the catalog yet; the agent keeps trying");
    } else if let Some(reason) =
        catalog.problems.of_source(ProblemSource::RefusedRegistrations).first()
    {
        tracing::warn!(%reason, "not all of this agent's registrations are in the catalog; the agent keeps trying");
    } else if config.server && has_peers {
        tracing::warn!(
            "the cluster has no leader yet to accept this agent's services; the agent keeps trying"
        );
    } else if config.server {
        tracing::warn!(
            "the servers have not accepted this agent's services yet; the agent keeps trying. If this is the only \
             server, start it with `-bootstrap-expect 1`"
        );
    } else if let Some(remote) = remote
        && members.members().iter().any(Member::is_server)
        && let Err(error) =
            remote.cache.fetch_at_least_revision(&ExcerptKey::Node(node.clone()), Revision(0)).await
    {
        tracing::warn!(error = %error, "this agent's services are not in the catalog yet; the agent keeps trying");
    } else if has_peers {
        tracing::warn!("no server has accepted this agent's services yet; the agent keeps trying");
    } else {
        tracing::warn!(
            "no server has accepted this agent's services yet; the agent keeps trying. Use \
             `-retry-join ADDRESS` to join an agent that knows the servers"
        );
    }
}

/// How long startup waits for the catalog before it reports `ready` anyway.
const READY_TIMEOUT: Duration = Duration::from_secs(5);
