//! Runs ACL replication on the leader of a secondary datacenter. The replicated policies and roles
//! stay unchanged while the primary datacenter is unreachable.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_cluster::leader;
use lictor_cluster::remote::{ReplicationClient, ServerRoute};
use lictor_config::Config;
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::{Proposer, ReadConsistency, RpcTransport};
use tokio::time::sleep;

use crate::catalog_access::CatalogAccess;
use crate::leader::{LeaderTask, LeaderTerm};

pub(crate) struct AclReplicator {
    transport: Arc<dyn RpcTransport>,
    route: ServerRoute,
    initial_management: Option<TokenSecret>,
    problems: ProblemList,
}

impl LeaderTask for AclReplicator {
    const NAME: &'static str = "ACL replication";

    async fn run(&self, term: &LeaderTerm) {
        let mut client = ReplicationClient::new(Arc::clone(&self.transport), self.route.clone());
        let mut wait = Duration::ZERO;
        let mut failures = 0_u32;
        let mut settled = None;
        loop {
            match self.replicate_once(term, &mut client, wait, &mut settled).await {
                Ok(has_changed) => {
                    failures = 0;
                    self.problems.set(ProblemSource::AclReplication, []);
                    // After a change, compare with the primary datacenter again without blocking.
                    // Names are unique, so a policy or role may only be replicable now that the
                    // change has freed its name.
                    wait = if has_changed { Duration::ZERO } else { POLL_WAIT };
                    sleep(BATCH_DELAY).await;
                }
                Err(reason) => {
                    wait = Duration::ZERO;
                    failures = failures.saturating_add(1);
                    if failures == FAILURES_BEFORE_WARNING {
                        let cause =
                            format!("cannot replicate ACLs from the primary datacenter: {reason}");
                        let next_step = "check that its servers are reachable and have a leader";
                        let problem = AgentProblem::warning("ACL replication", &cause, next_step);
                        self.problems.raise(ProblemSource::AclReplication, problem);
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn clean_up(&self) {
        self.problems.set(ProblemSource::AclReplication, []);
    }
}

impl AclReplicator {
    /// Returns `None` unless this agent is a server in a secondary datacenter.
    pub(crate) fn new(config: &Config, catalog: &CatalogAccess) -> Option<Self> {
        let datacenters = catalog.datacenters.as_ref()?;
        Some(Self {
            transport: datacenters.transport(),
            route: datacenters.route_to_primary_datacenter()?,
            initial_management: config.acl.tokens.initial_management.clone(),
            problems: catalog.problems.clone(),
        })
    }

    /// Fetches the primary's policies and roles and applies the differences. Returns whether there
    /// were any. `settled` has the revisions at which there last were none.
    async fn replicate_once(
        &self,
        term: &LeaderTerm,
        client: &mut ReplicationClient,
        wait: Duration,
        settled: &mut Option<[Revision; 3]>,
    ) -> Result<bool, String> {
        let primary = client.fetch_acls(wait).await.map_err(|error| error.to_string())?;
        term.raft.read_barrier(ReadConsistency::Lease).await.map_err(|error| error.to_string())?;
        let planned = term.reader.load_full();
        let tables = planned.table_revisions();
        let revisions = Some([primary.revision, tables.acl, tables.restored]);
        if *settled == revisions {
            return Ok(false);
        }
        let mut commands = leader::plan_acl_replication(&planned, primary);
        commands
            .extend(leader::plan_global_token_cleanup(&planned, self.initial_management.as_ref()));
        let has_changed = !commands.is_empty();
        *settled = revisions.filter(|_| !has_changed);
        for command in commands {
            if !term.is_current()
                || would_undo_newer_change(&command, &planned, &term.reader.load())
            {
                return Ok(true);
            }
            let deleted = match &command {
                Command::AclTokenDelete(delete) => planned.acl_token(&delete.id),
                _ => None,
            };
            let reply = term.raft.propose(&Principal::Agent, command).await;
            reply
                .map_err(|error| error.to_string())?
                .into_result()
                .map_err(|reject| reject.to_string())?;
            if let Some(token) = deleted {
                let accessor = token.accessor.as_str();
                tracing::info!(
                    accessor,
                    "deleted the restored copy of a global token; the primary datacenter now resolves it"
                );
            }
        }
        Ok(has_changed)
    }
}

/// Returns whether the ACL replication `command` would undo a snapshot restore or a token update
/// that happened between `planned`, the catalog view that it was computed from, and `current`.
fn would_undo_newer_change(command: &Command, planned: &View, current: &View) -> bool {
    let is_token_changed = |id| planned.acl_token(id) != current.acl_token(id);
    planned.table_revisions().restored != current.table_revisions().restored
        || matches!(command, Command::AclTokenSet(token) if is_token_changed(&token.accessor))
}

/// Timeout of the blocking call that waits for an ACL change in the primary datacenter. The local
/// ACLs are compared only after each call, so it also bounds the time until a local snapshot
/// restore is noticed.
const POLL_WAIT: Duration = Duration::from_secs(2);

/// Delay between ACL replication rounds, so that changes in quick succession are fetched together.
const BATCH_DELAY: Duration = Duration::from_millis(20);

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Number of consecutive replication failures after which a warning is logged. A few are expected
/// during elections and until the WAN pool is joined.
const FAILURES_BEFORE_WARNING: u32 = 20;
