//! Reports a remote job's progress in KV keys, each locked by the session of the client that
//! started the job.

use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::cluster::remote_job::{RemoteJobEvent, RemoteJobKeys, RemoteJobUpdate};
use lictor_base::model::name::{KvKey, NameError, NodeName};
use lictor_base::model::principal::Principal;
use lictor_base::model::session::SessionId;
use lictor_state::catalog::command::{KvLock, Transaction};
use lictor_state::catalog::operation::{TxnOperation, TxnOutcome};
use lictor_state::catalog::reply::Rejection;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{ProposeError, Proposer};

/// Writes this agent's acknowledgement, output and exit code for one remote job to the KV store.
pub(super) struct JobReporter<'a> {
    proposer: &'a dyn Proposer,
    node: &'a NodeName,
    keys: RemoteJobKeys,
    session: SessionId,
    /// The number of output chunks written so far.
    chunk_count: u32,
}

/// The reason for aborting a remote job.
#[derive(Debug, thiserror::Error)]
pub(super) enum JobReportError {
    /// The client's session has ended, so the job's output has no reader.
    #[error("the caller's session has ended")]
    CallerGone,
    /// The servers rejected the write for a reason other than an ended session.
    #[error("{0}")]
    Rejected(Rejection),
    /// The write could not be committed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The key prefix chosen by the client does not form a valid KV key.
    #[error("the job's key prefix is invalid: {0}")]
    Key(#[from] NameError),
}

impl<'a> JobReporter<'a> {
    pub(super) fn new(
        proposer: &'a dyn Proposer,
        node: &'a NodeName,
        call: &'a RemoteJobEvent,
    ) -> Self {
        let keys = RemoteJobKeys::new(call);
        Self { proposer, node, keys, session: call.session, chunk_count: 0 }
    }

    /// Reads the job's definition from the KV store and writes this agent's acknowledgement key.
    /// Returns `None` if the job no longer exists or this agent has already acknowledged it.
    ///
    /// The read and the write are one transaction on the servers, so that a client agent cannot
    /// read a stale definition.
    pub(super) async fn fetch_and_acknowledge_job(&self) -> Result<Option<Bytes>, JobReportError> {
        let job = KvKey::new(self.keys.job_key())?;
        let acknowledged = self.result_key(RemoteJobUpdate::Acknowledged)?;
        let operations = vec![
            TxnOperation::KvGet { key: job.clone() },
            TxnOperation::KvCheckNotExists { key: acknowledged.clone() },
            TxnOperation::KvAcquire(self.build_kv_lock(acknowledged, Bytes::new())),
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

    /// Writes the next chunk of output. An empty chunk is a heartbeat.
    pub(super) async fn write_output(&mut self, chunk: Bytes) -> Result<(), JobReportError> {
        let key = self.result_key(RemoteJobUpdate::Output(self.chunk_count))?;
        self.chunk_count += 1;
        self.write_session_locked_key(key, chunk).await
    }

    pub(super) async fn write_exit_code(&self, code: i32) -> Result<(), JobReportError> {
        self.write_session_locked_key(
            self.result_key(RemoteJobUpdate::Exited)?,
            code.to_string().into(),
        )
        .await
    }

    /// Writes a KV key and locks it with the session of the `lictor exec` client. Server errors are
    /// retried, since they may be transient and the write is idempotent.
    async fn write_session_locked_key(
        &self,
        key: KvKey,
        value: Bytes,
    ) -> Result<(), JobReportError> {
        let mut attempts = 1;
        let reply = loop {
            let command = Command::KvAcquire(self.build_kv_lock(key.clone(), value.clone()));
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

    fn build_kv_lock(&self, key: KvKey, value: Bytes) -> KvLock {
        KvLock { key, value, flags: 0, session: self.session }
    }

    fn result_key(&self, kind: RemoteJobUpdate) -> Result<KvKey, NameError> {
        KvKey::new(self.keys.node_key(self.node.as_str(), kind))
    }
}

/// Maximum number of attempts to write a key. Each attempt may wait several seconds for a leader.
const ATTEMPTS_MAX: u32 = 5;

const RETRY_DELAY: Duration = Duration::from_secs(1);
