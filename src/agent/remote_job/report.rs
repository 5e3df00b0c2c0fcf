//! What a job does → keys that its caller reads, each locked by the caller's session.

use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::name::{KvKey, NameError, NodeName};
use lictor_base::model::principal::Principal;
use lictor_base::model::remote_job::{RemoteJobEvent, RemoteJobKeys, RemoteJobUpdate};
use lictor_base::model::session::SessionId;
use lictor_state::catalog::command::{KvLock, Transaction};
use lictor_state::catalog::operation::{TxnOperation, TxnOutcome};
use lictor_state::catalog::reply::Rejection;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{ProposeError, Proposer};

/// What the caller of one job is told by this agent.
pub(super) struct JobReporter<'a> {
    proposer: &'a dyn Proposer,
    node: &'a NodeName,
    keys: RemoteJobKeys,
    session: SessionId,
    /// Pieces of output that were written.
    chunk_count: u32,
}

/// Why a job is given up.
#[derive(Debug, thiserror::Error)]
pub(super) enum JobReportError {
    /// Its session ended: nobody reads what the program prints.
    #[error("its caller is gone")]
    CallerGone,
    /// The servers refuse a key, for another reason.
    #[error("{0}")]
    Rejected(Rejection),
    /// No server takes a key.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The prefix of its caller makes no key.
    #[error("its keys cannot be used: {0}")]
    Key(#[from] NameError),
}

impl<'a> JobReporter<'a> {
    /// Nothing was written yet.
    pub(super) fn new(
        proposer: &'a dyn Proposer,
        node: &'a NodeName,
        call: &'a RemoteJobEvent,
    ) -> Self {
        let keys = RemoteJobKeys::new(call);
        Self { proposer, node, keys, session: call.session, chunk_count: 0 }
    }

    /// Reads the job, and says that this agent runs it; `None` where the job is gone, or this agent said so before. One
    /// transaction does both, so that an agent that is no server reads what its caller wrote, and not what was there
    /// before.
    pub(super) async fn accept_job(&self) -> Result<Option<Bytes>, JobReportError> {
        let job = KvKey::new(self.keys.job_key())?;
        let acknowledged = self.key_for(RemoteJobUpdate::Acknowledged)?;
        let operations = vec![
            TxnOperation::KvGet { key: job.clone() },
            TxnOperation::KvCheckNotExists { key: acknowledged.clone() },
            TxnOperation::KvAcquire(self.kv_lock(acknowledged, Bytes::new())),
        ];
        let command = Command::Transact(Transaction { operations });
        let Reply::Transacted(found) = self.proposer.propose(&Principal::Agent, command).await?
        else {
            return Ok(None);
        };
        Ok(found.into_iter().find_map(|found| match found {
            TxnOutcome::Key(pair) if pair.key == job => Some(pair.value),
            _ => None,
        }))
    }

    /// Passes a piece of output on; an empty one says that the job still runs.
    pub(super) async fn write_output(&mut self, chunk: Bytes) -> Result<(), JobReportError> {
        let key = self.key_for(RemoteJobUpdate::Output(self.chunk_count))?;
        self.chunk_count += 1;
        self.write_key(key, chunk).await
    }

    /// Says how the job ended.
    pub(super) async fn write_exit_code(&self, code: i32) -> Result<(), JobReportError> {
        self.write_key(self.key_for(RemoteJobUpdate::Exited)?, code.to_string().into()).await
    }

    /// Writes a key. A fault of the servers may pass, and a repetition writes the same again.
    async fn write_key(&self, key: KvKey, value: Bytes) -> Result<(), JobReportError> {
        let mut attempts = 1;
        let reply = loop {
            let command = Command::KvAcquire(self.kv_lock(key.clone(), value.clone()));
            match self.proposer.propose(&Principal::Agent, command).await {
                Ok(reply) => break reply,
                Err(error) if attempts == ATTEMPTS_MAX => return Err(error.into()),
                Err(_) => {
                    attempts += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        };
        match reply.into_result() {
            Ok(true) => Ok(()),
            Ok(false) | Err(Rejection::SessionUnknown(_)) => Err(JobReportError::CallerGone),
            Err(reject) => Err(JobReportError::Rejected(reject)),
        }
    }

    fn kv_lock(&self, key: KvKey, value: Bytes) -> KvLock {
        KvLock { key, value, flags: 0, session: self.session }
    }

    fn key_for(&self, kind: RemoteJobUpdate) -> Result<KvKey, NameError> {
        KvKey::new(self.keys.node_key(self.node.as_str(), kind))
    }
}

/// How often a key is tried. Each try may wait some seconds for a leader.
const ATTEMPTS_MAX: u32 = 5;

/// Between two tries.
const RETRY_DELAY: Duration = Duration::from_secs(1);
