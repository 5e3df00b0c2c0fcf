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
pub(super) struct JobReport<'a> {
    propose: &'a dyn Proposer,
    node: &'a NodeName,
    keys: RemoteJobKeys,
    session: SessionId,
    /// Pieces of output that were written.
    pieces: u32,
}

/// Why a job is given up.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReportFault {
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

impl<'a> JobReport<'a> {
    /// Nothing was written yet.
    pub(super) fn new(
        propose: &'a dyn Proposer,
        node: &'a NodeName,
        call: &'a RemoteJobEvent,
    ) -> Self {
        let keys = RemoteJobKeys::new(call);
        Self { propose, node, keys, session: call.session, pieces: 0 }
    }

    /// Reads the job, and says that this agent runs it; `None` where the job is gone, or this agent said so before. One
    /// transaction does both, so that an agent that is no server reads what its caller wrote, and not what was there
    /// before.
    pub(super) async fn accept(&self) -> Result<Option<Bytes>, ReportFault> {
        let job = KvKey::new(self.keys.job_key())?;
        let acknowledged = self.key(RemoteJobUpdate::Acknowledged)?;
        let operations = vec![
            TxnOperation::KvGet { key: job.clone() },
            TxnOperation::KvCheckNotExists { key: acknowledged.clone() },
            TxnOperation::KvAcquire(self.lock(acknowledged, Bytes::new())),
        ];
        let command = Command::Transact(Transaction { operations });
        let Reply::Transacted(found) = self.propose.propose(&Principal::Agent, command).await?
        else {
            return Ok(None);
        };
        Ok(found.into_iter().find_map(|found| match found {
            TxnOutcome::Key(pair) if pair.key == job => Some(pair.value),
            _ => None,
        }))
    }

    /// Passes a piece of output on; an empty one says that the job still runs.
    pub(super) async fn output(&mut self, piece: Bytes) -> Result<(), ReportFault> {
        let key = self.key(RemoteJobUpdate::Output(self.pieces))?;
        self.pieces += 1;
        self.write(key, piece).await
    }

    /// Says how the job ended.
    pub(super) async fn exit(&self, code: i32) -> Result<(), ReportFault> {
        self.write(self.key(RemoteJobUpdate::Exited)?, code.to_string().into()).await
    }

    /// Writes a key. A fault of the servers may pass, and a repetition writes the same again.
    async fn write(&self, key: KvKey, value: Bytes) -> Result<(), ReportFault> {
        let mut tries = 1;
        let reply = loop {
            let command = Command::KvAcquire(self.lock(key.clone(), value.clone()));
            match self.propose.propose(&Principal::Agent, command).await {
                Ok(reply) => break reply,
                Err(fault) if tries == TRIES_MAX => return Err(fault.into()),
                Err(_) => {
                    tries += 1;
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        };
        match reply.into_result() {
            Ok(true) => Ok(()),
            Ok(false) | Err(Rejection::SessionUnknown(_)) => Err(ReportFault::CallerGone),
            Err(reject) => Err(ReportFault::Rejected(reject)),
        }
    }

    fn lock(&self, key: KvKey, value: Bytes) -> KvLock {
        KvLock { key, value, flags: 0, session: self.session }
    }

    fn key(&self, news: RemoteJobUpdate) -> Result<KvKey, NameError> {
        KvKey::new(self.keys.node_key(self.node.as_str(), news))
    }
}

/// How often a key is tried. Each try may wait some seconds for a leader.
const TRIES_MAX: u32 = 5;

/// Between two tries.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
