//! Creates the token of `acl.tokens.initial_management` once per cluster, and makes the cluster
//! record the removal of tokens as soon as all servers can.
//!
//! Every server runs this task, because the secret may be configured on a server that never leads.
//! Only the leader creates the token.

use std::time::Duration;

use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::report::audit::{Credential, Requester};
use lictor_base::model::report::recent_changes::Author;
use lictor_cluster::raft::RaftNode;
use lictor_state::acl::stored::{AclToken, INITIAL_MANAGEMENT_DESCRIPTION, SecretHash};
use lictor_state::catalog::command::{AclBootstrap, AclRevocationsRecord};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, CommandLevel};
use lictor_state::cluster::{ProposeError, Proposer as _, ReadConsistency};
use lictor_state::publish::ViewReader;
use tokio::time::sleep;
use uuid::Uuid;

use crate::clock;

#[derive(Clone)]
pub(super) struct InitialTokenTask {
    pub(super) raft: RaftNode,
    pub(super) reader: ViewReader,
    pub(super) node: NodeName,
    pub(super) secret: Option<TokenSecret>,
}

impl InitialTokenTask {
    pub(super) async fn run(self) {
        let secret = self.secret.as_ref().map(|it| SecretHash::from_secret(it.as_str()));
        let mut acls = self.reader.register_waiter(vec![Topic::Acl]);
        let mut leadership = self.raft.watch_leadership();
        // While an older server prevents the record, only this flag remembers a deleted token.
        let mut has_existed = false;
        loop {
            let is_leader = leadership.borrow_and_update().is_some_and(|it| it.is_own);
            // After a restart, the catalog is complete only once the log has been applied.
            let is_current = self.raft.read_barrier(ReadConsistency::Lease).await.is_ok();
            let view = self.reader.load_full();
            has_existed |= secret.is_some_and(|it| view.is_initial_secret_used(it));
            let is_recording = view.table_revisions().records_revocations;
            let is_recorded = secret.is_none_or(|it| view.has_initial_secret(it));
            if is_current && is_recording && is_recorded {
                if secret.is_some_and(|it| view.acl_token_by_secret(it).is_none()) {
                    tracing::info!("{DELETED_MESSAGE}");
                }
                return std::future::pending().await;
            }
            drop(view);
            let result = match &self.secret {
                _ if !is_current => Err(ProposeError::NoLeader),
                Some(secret) if is_leader && !has_existed => self.create_token(secret).await,
                _ if has_existed => self.record(secret).await,
                _ if is_leader && !is_recording => self.record(None).await,
                _ => Ok(()),
            };
            if let Err(error) = &result {
                tracing::debug!(%error, "cannot create or record the initial management token yet");
            }
            tokio::select! {
                biased;
                () = acls.changed() => {}
                Ok(()) = leadership.changed() => {}
                () = sleep(RETRY_INTERVAL), if result.is_err() => {}
            }
        }
    }

    async fn create_token(&self, secret: &TokenSecret) -> Result<(), ProposeError> {
        let token = AclToken {
            description: INITIAL_MANAGEMENT_DESCRIPTION.to_owned(),
            created: clock::now(),
            ..AclToken::new(Uuid::new_v4().into(), secret.clone()).with_global_management()
        };
        let command = if self.reader.load().table_revisions().acl_bootstrapped == Revision(0) {
            Command::AclBootstrap(Box::new(AclBootstrap { token, after: Revision(0) }))
        } else {
            Command::AclTokenSet(Box::new(token))
        };
        let requester = Requester {
            agent: Some(self.node.clone()),
            address: None,
            credential: Credential::Other("initial_management".to_owned()),
        };
        let author = Author { requester: Some(requester.into()), ..Author::default() };
        // Only a concurrent change of the tokens rejects the command, and that wakes the task.
        self.raft.propose_from(author, &Principal::Agent, command).await.map(drop)
    }

    async fn record(&self, initial_secret: Option<SecretHash>) -> Result<(), ProposeError> {
        if self.raft.command_level() < CommandLevel::REVOCATIONS {
            return Err(ProposeError::Peers("not all servers are upgraded".to_owned()));
        }
        let command = Command::AclRevocationsRecord(AclRevocationsRecord { initial_secret });
        self.raft.propose(&Principal::Agent, command).await.map(drop)
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

const DELETED_MESSAGE: &str = "the token of `acl.tokens.initial_management` was deleted, and is not \
    created again; remove the setting, or configure a new secret";
