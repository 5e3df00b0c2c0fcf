//! Resolves seed addresses, and joins each at the first of its ports where another agent responds.

use std::net::SocketAddr;

use lictor_base::model::cluster::member::Member;
use lictor_cluster::gossip::GossipPool;
use lictor_config::SeedAddress;

use crate::cluster::join_error::JoinError;

/// One IP address of a seed, with each port to try, in order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ResolvedSeed(Vec<SocketAddr>);

/// Resolves the seeds' host names. A seed without a port gets `default_ports`. Also returns an
/// error message for each failed lookup.
pub(super) async fn resolve_seeds(
    pool: &GossipPool,
    seeds: &[SeedAddress],
    default_ports: &[u16],
) -> (Vec<ResolvedSeed>, Vec<String>) {
    let (mut resolved, mut errors) = (Vec::new(), Vec::new());
    for seed in seeds {
        let ports = seed.port.as_ref().map_or(default_ports, std::slice::from_ref);
        match pool.resolve_host(&seed.host, 0).await {
            Ok(found) => resolved.extend(found.into_iter().map(|it| ResolvedSeed::new(it, ports))),
            Err(error) => errors.push(format!("cannot look up `{}`: {error}", seed.host)),
        }
    }
    (resolved, errors)
}

impl ResolvedSeed {
    fn new(mut address: SocketAddr, ports: &[u16]) -> Self {
        // `set_port` retains the scope of an IPv6 address.
        let addresses = ports.iter().map(|port| {
            address.set_port(*port);
            address
        });
        Self(addresses.collect())
    }

    pub(super) fn is_address_of(&self, member: &Member) -> bool {
        self.0.contains(&SocketAddr::new(member.address, member.port))
    }

    /// Joins the seed. `members` starts with the local agent, whose own response is a success but
    /// does not end the search: a server on the same host may listen on the next port.
    ///
    /// # Errors
    /// Returns the combined error messages if no port responded.
    pub(super) async fn join(
        &self,
        pool: &GossipPool,
        members: &[Member],
    ) -> Result<(), JoinError> {
        let (mut errors, mut has_reached_self) = (Vec::new(), false);
        for address in &self.0 {
            let outcome = pool.join(&[*address]).await;
            errors.extend(outcome.errors.iter().map(JoinError::from));
            match outcome.joined.first() {
                Some(name) if members.first().is_some_and(|own| own.name == *name) => {
                    has_reached_self = true;
                }
                Some(_) => return Ok(()),
                None => {}
            }
        }
        if has_reached_self { Ok(()) } else { Err(JoinError::combine(&errors)) }
    }
}
