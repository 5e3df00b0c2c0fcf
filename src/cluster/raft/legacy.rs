//! Supports servers and Raft logs of lictor 0.1.0.
//!
//! A leader of that version does not check command levels, and proposes whatever it receives.

use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::marker::UNKNOWN_RPC_METHOD;
use lictor_state::catalog::CommandLevel;
use lictor_state::cluster::{RpcError, RpcMethod};

use crate::raft::network::PeerNetwork;

/// Infers which commands a lictor 0.1.0 server can apply, since it does not report that. Its build
/// supports the commands for dynamic DNS zones if and only if it knows the `Diagnostics` RPC
/// method, so this calls that method.
pub(super) async fn probe_command_set_version(
    network: &PeerNetwork,
    server: (u64, SocketAddr),
) -> Option<CommandLevel> {
    match network.call(server, (RpcMethod::Diagnostics, PROBE_TIMEOUT), ()).await {
        Err(RpcError::Refused(reason)) if reason.contains(UNKNOWN_RPC_METHOD) => {
            Some(CommandLevel::BASE)
        }
        Ok(()) | Err(RpcError::Refused(_)) => Some(CommandLevel::ZONES),
        Err(RpcError::Unsent { .. } | RpcError::Unanswered { .. }) => None,
    }
}

/// The op under which lictor 0.1.0 logged the commands of client agents that it did not recognize.
/// Every server skipped those entries, so skipping them is safe and they count as supported.
pub(super) const SKIPPED_OP: &str = "unknown";

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
