//! Determines why this agent has no server or no leader, for its problems and for hints.

use std::fmt;

use lictor_base::model::cluster::enrolment::EnrolmentError;
use lictor_base::model::cluster::member::{ClusterTag, Member, MemberStatus};
use lictor_base::model::marker::TLS_REFUSALS;

use crate::catalog_access::RemoteCatalog;
use crate::cluster::join_error::{JoinCause, JoinError};
use crate::cluster::pool::PoolHandle;

/// A known reason why this agent cannot use the catalog. `Display` includes the underlying error.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unavailability {
    Rejected(MachineRejection),
    /// Fewer servers than `bootstrap_expect` have joined.
    AwaitingServers {
        known: usize,
        expected: usize,
    },
    /// This client agent ignores the live servers, because it belongs to another cluster.
    OtherCluster,
    /// This client agent cannot join the gossip pool. Contains the error.
    JoinFailed(JoinError),
    /// This client agent cannot connect to the RPC port of any server. Contains the error.
    RpcFailed(String),
}

/// The reason why the servers do not renew this machine's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MachineRejection {
    /// An operator has removed or replaced this machine.
    #[error("{}", EnrolmentError::Removed)]
    Removed,
    /// The servers have lost their data, or have that of an earlier backup.
    #[error(
        "the servers do not know this machine; unless a snapshot with it is about to be restored, \
         start it with an empty data directory and a new join token"
    )]
    Unknown,
}

impl Unavailability {
    /// Returns the current reason, if there is one. `remote` is `None` on a server.
    pub(crate) fn diagnose(pool: &PoolHandle, remote: Option<&RemoteCatalog>) -> Option<Self> {
        if let Some(rejection) = pool.rejection() {
            return Some(Self::Rejected(rejection));
        }
        if remote.and_then(RemoteCatalog::foreign_servers_problem).is_some() {
            return Some(Self::OtherCluster);
        }
        if let Some(awaiting) = Self::from_awaited_servers(&pool.members()) {
            return Some(awaiting);
        }
        let remote = remote?;
        match pool.join_error() {
            Some(error) if !pool.has_other_servers() => Some(Self::JoinFailed(error)),
            _ => remote.route.outage_reason().map(Self::RpcFailed),
        }
    }

    /// Describes the reason without names or addresses, so that any caller may read it.
    pub(crate) fn summary(&self) -> String {
        let summary = match self {
            Self::AwaitingServers { known, expected } => {
                return format!(
                    "the cluster has not formed yet: {known} of {expected} expected servers have \
                     joined (`bootstrap_expect`); start the others and join them"
                );
            }
            Self::Rejected(rejection) => return rejection.to_string(),
            Self::OtherCluster => "this agent belongs to another cluster than the live servers",
            Self::JoinFailed(JoinError { cause: JoinCause::GossipKey, .. }) => {
                "this agent cannot join, because its gossip key (`encrypt`) is missing or differs \
                 from the cluster's"
            }
            Self::JoinFailed(JoinError { cause: JoinCause::Identity, .. }) => {
                "this agent cannot join, because another agent has its name (`-node`) or node id"
            }
            Self::JoinFailed(JoinError { cause: JoinCause::Datacenter, .. }) => {
                "this agent cannot join, because its `datacenter` differs from the cluster's"
            }
            Self::JoinFailed(_) => "this agent cannot join any of its configured addresses",
            // These messages come from rustls.
            Self::RpcFailed(error)
                if ["certificate not valid yet", "certificate expired", "CertificateExpired"]
                    .iter()
                    .any(|words| error.contains(*words)) =>
            {
                "a certificate has expired or is not valid yet; check the clocks of this host and \
                 of the servers"
            }
            Self::RpcFailed(error) if TLS_REFUSALS.iter().any(|word| error.contains(*word)) => {
                "this agent's TLS settings do not match the servers'; `lictor tls check` tests them"
            }
            Self::RpcFailed(_) => "this agent cannot connect to the RPC port of any server",
        };
        summary.to_owned()
    }

    fn from_awaited_servers(members: &[Member]) -> Option<Self> {
        let servers = members.iter().filter(|member| member.is_server());
        if !servers.clone().all(|server| matches!(server.tags.cluster(), ClusterTag::Empty)) {
            return None;
        }
        let alive = servers.filter(|server| server.status == MemberStatus::Alive);
        let known = alive.clone().count();
        let expected = alive
            .filter_map(|server| server.tags.bootstrap_expect()?.parse::<usize>().ok())
            .max()?;
        (known < expected).then_some(Self::AwaitingServers { known, expected })
    }
}

impl fmt::Display for Unavailability {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.summary())?;
        match self {
            Self::JoinFailed(JoinError { message: error, .. }) | Self::RpcFailed(error) => {
                write!(formatter, " ({error})")
            }
            Self::Rejected(_) | Self::AwaitingServers { .. } | Self::OtherCluster => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lictor_base::model::name::NodeName;
    use lictor_cluster::gossip::GossipError;

    use super::*;

    fn server() -> Member {
        let tags = [("role", "consul"), ("expect", "3"), ("cluster", "none")];
        Member {
            name: NodeName::new("s").unwrap(),
            address: [10, 0, 0, 1].into(),
            port: 8301,
            tags: Arc::new(tags.into_iter().collect()),
            status: MemberStatus::Alive,
        }
    }

    #[test]
    fn servers_are_awaited_until_all_have_joined() {
        let diagnose = |count| Unavailability::from_awaited_servers(&vec![server(); count]);
        assert_eq!(diagnose(0), None);
        assert_eq!(diagnose(2), Some(Unavailability::AwaitingServers { known: 2, expected: 3 }));
        assert_eq!(diagnose(3), None);
    }

    #[test]
    fn summary_points_to_the_clocks_for_a_validity_error() {
        for error in [
            "invalid peer certificate: certificate not valid yet: verification time 1 (UNIX)",
            "received fatal alert: CertificateExpired",
        ] {
            assert!(Unavailability::RpcFailed(error.to_owned()).summary().contains("clocks"));
        }
    }

    #[test]
    fn summary_names_a_conflict_without_the_other_agent() {
        let name = NodeName::new("db7").unwrap();
        let error = GossipError::IdentityConflict { name, address: ([10, 0, 0, 1], 8301).into() };
        let reason = Unavailability::JoinFailed(JoinError::from(&error));
        assert!(reason.summary().contains("`-node`") && !reason.summary().contains("db7"));
        assert!(reason.to_string().contains("db7"));
    }
}
