//! Classifies and combines the errors of attempts to join a gossip pool.

use std::net::IpAddr;

use lictor_base::model::marker::{GOSSIP_KEY_SETTING, OTHER_DATACENTER};
use lictor_cluster::gossip::{GossipError, MISSED_ROTATION_REMEDY};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct JoinError {
    pub(crate) cause: JoinCause,
    pub(crate) message: String,
    /// The hosts for which the cause is [`JoinCause::GossipKey`].
    pub(crate) hosts_with_other_key: Vec<IpAddr>,
}

/// The setting that prevents a join. Of several causes, the first in this order is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum JoinCause {
    GossipKey,
    Identity,
    Datacenter,
    Other,
}

impl JoinError {
    pub(super) fn other(message: String) -> Self {
        Self { cause: JoinCause::Other, message, hosts_with_other_key: Vec::new() }
    }

    pub(super) fn combine(errors: &[Self]) -> Self {
        let cause = errors.iter().map(|it| it.cause).min().unwrap_or(JoinCause::Other);
        let mut messages: Vec<_> = errors.iter().map(|it| &*it.message).collect();
        // Every seed reports the same conflict over this agent's name.
        messages.dedup();
        let message = messages.join("; ");
        let hosts = errors.iter().flat_map(|it| &it.hosts_with_other_key);
        Self { cause, message, hosts_with_other_key: hosts.copied().collect() }
    }

    /// Appends the remedy to the message, if the message does not imply it.
    pub(super) fn with_remedy(mut self) -> Self {
        if self.cause == JoinCause::GossipKey {
            self.message = format!("{}; {MISSED_ROTATION_REMEDY}", self.message);
        }
        self
    }
}

impl From<&GossipError> for JoinError {
    fn from(error: &GossipError) -> Self {
        let cause = match error {
            GossipError::KeyMismatch { .. } => JoinCause::GossipKey,
            GossipError::IdentityConflict { .. } => JoinCause::Identity,
            GossipError::Refused { reason, .. } if reason.contains(GOSSIP_KEY_SETTING) => {
                JoinCause::GossipKey
            }
            GossipError::Refused { reason, .. } if reason.contains(OTHER_DATACENTER) => {
                JoinCause::Datacenter
            }
            _ => JoinCause::Other,
        };
        let hosts_with_other_key = match error {
            GossipError::KeyMismatch { address, .. } | GossipError::Refused { address, .. }
                if cause == JoinCause::GossipKey =>
            {
                vec![address.ip()]
            }
            _ => Vec::new(),
        };
        Self { cause, message: error.to_string(), hosts_with_other_key }
    }
}
