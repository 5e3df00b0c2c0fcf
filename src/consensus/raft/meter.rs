//! Commands, and the states of the consensus → metrics under Consul's names; times are in milliseconds.

use std::time::Duration;

use lictor_state::catalog::Command;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};

use crate::raft::types::TypeConfig;

/// The metrics of one kind of command.
#[derive(Clone, Copy)]
pub(in crate::raft) struct CommandMetrics {
    /// The time until a command is agreed on and applied. Only what Consul has an endpoint for has such a name.
    proposed: Option<&'static str>,
    /// The time in which the catalog takes it.
    applied: &'static str,
    /// The operation, where one name stands for several.
    operation: &'static str,
}

impl CommandMetrics {
    /// The metrics of a command.
    pub(in crate::raft) fn of(command: &Command) -> Option<Self> {
        let kvs = |operation| (Some("consul.kvs.apply"), "consul.fsm.kvs", operation);
        let session = |operation| (Some("consul.session.apply"), "consul.fsm.session", operation);
        let query = |operation| {
            (Some("consul.prepared-query.apply"), "consul.fsm.prepared-query", operation)
        };
        let acl = |applied, operation| (None, applied, operation);
        let (proposed, applied, operation) = match command {
            Command::Register(_) | Command::Welcome(_) => {
                (Some("consul.catalog.register"), "consul.fsm.register", "")
            }
            Command::Deregister(_) => {
                (Some("consul.catalog.deregister"), "consul.fsm.deregister", "")
            }
            Command::KvSet(set) => kvs(if set.cas.is_some() { "cas" } else { "set" }),
            Command::KvAcquire(_) => kvs("lock"),
            Command::KvRelease(_) => kvs("unlock"),
            Command::KvDelete(delete) => {
                kvs(if delete.cas.is_some() { "delete-cas" } else { "delete" })
            }
            Command::KvDeleteTree(_) => kvs("delete-tree"),
            Command::SessionCreate(_) => session("create"),
            Command::SessionDestroy(_) => session("destroy"),
            Command::Transact(_) => (Some("consul.txn.apply"), "consul.fsm.txn", ""),
            Command::ReapTombstones(_) => (None, "consul.fsm.tombstone", "reap"),
            Command::UpdateCoordinate(_) => (None, "consul.fsm.coordinate.batch-update", ""),
            Command::AutopilotSet(_) => (None, "consul.fsm.autopilot", ""),
            Command::PreparedQueryCreate(_) => query("create"),
            Command::PreparedQueryUpdate(_) => query("update"),
            Command::PreparedQueryDelete(_) => query("delete"),
            Command::AclBootstrap(_) | Command::AclTokenSet(_) | Command::AclLogin(_) => {
                acl("consul.fsm.acl.token", "upsert")
            }
            Command::AclTokenDelete(_) => acl("consul.fsm.acl.token", "delete"),
            Command::AclPolicySet(_) => acl("consul.fsm.acl.policy", "upsert"),
            Command::AclPolicyDelete(_) => acl("consul.fsm.acl.policy", "delete"),
            Command::AclRoleSet(_) => acl("consul.fsm.acl.role", "upsert"),
            Command::AclRoleDelete(_) => acl("consul.fsm.acl.role", "delete"),
            Command::AuthMethodSet(_) => acl("consul.fsm.acl.authmethod", "upsert"),
            Command::AuthMethodDelete(_) => acl("consul.fsm.acl.authmethod", "delete"),
            Command::BindingRuleSet(_) => acl("consul.fsm.acl.bindingrule", "upsert"),
            Command::BindingRuleDelete(_) => acl("consul.fsm.acl.bindingrule", "delete"),
            Command::Restore(_) => (None, "consul.raft.fsm.restore", ""),
            Command::StagePart(_) | Command::DropStaged(_) | Command::Unknown => return None,
        };
        Some(Self { proposed, applied, operation })
    }

    /// Measures a proposal, whatever came of it.
    pub(in crate::raft) fn time_proposal(self, took: Duration) {
        if let Some(name) = self.proposed {
            metrics::histogram!(name).record(milliseconds(took));
        }
    }

    /// Measures the catalog's part.
    pub(in crate::raft) fn time_apply(self, took: Duration) {
        metrics::histogram!("consul.raft.fsm.apply").record(milliseconds(took));
        let applied = match self.operation {
            "" => metrics::histogram!(self.applied),
            operation => metrics::histogram!(self.applied, "op" => operation),
        };
        applied.record(milliseconds(took));
    }
}

/// Measures how long a leader's entries took to the disk, and how many they were.
pub(in crate::raft) fn time_entries(took: Duration, count: usize) {
    metrics::histogram!("consul.raft.leader.dispatchLog").record(milliseconds(took));
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    metrics::gauge!("consul.raft.leader.dispatchNumLogs").set(f64::from(count));
}

/// Measures a read that had the leader confirm that it still leads.
pub(in crate::raft) fn time_confirmation(took: Duration) {
    metrics::counter!("consul.raft.verify_leader").increment(1);
    metrics::histogram!("consul.rpc.consistentRead").record(milliseconds(took));
}

/// Counts how often this server became leader, candidate and follower, for as long as the consensus runs.
pub(in crate::raft) async fn count_states(
    mut watched: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
) {
    let mut last = None;
    loop {
        let state = watched.borrow_watched().state;
        if last != Some(state) {
            // An election among few is over before anybody looks.
            if state == ServerState::Leader && last != Some(ServerState::Candidate) {
                count_state(ServerState::Candidate);
            }
            count_state(state);
            last = Some(state);
        }
        if watched.changed().await.is_err() {
            return;
        }
    }
}

fn count_state(state: ServerState) {
    match state {
        ServerState::Leader => metrics::counter!("consul.raft.state.leader").increment(1),
        ServerState::Candidate => {
            metrics::counter!("consul.raft.transition.heartbeat_timeout").increment(1);
            metrics::counter!("consul.raft.state.candidate").increment(1);
        }
        ServerState::Follower => metrics::counter!("consul.raft.state.follower").increment(1),
        ServerState::Learner | ServerState::Shutdown => {}
    }
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}
