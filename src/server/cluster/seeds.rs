//! Resolves seed addresses, and joins each at the first of its ports where another agent responds.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::supervise::process::new_rng;
use lictor_cluster::gossip::{GossipPool, LARGE_POOL_MIN};
use lictor_config::SeedAddress;
use tokio::sync::SetOnce;
use tokio::time::timeout;

use crate::cluster::join_error::JoinError;

/// One IP address of a seed, with each port to try, in order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ResolvedSeed(pub(super) Vec<SocketAddr>);

/// Resolves the seeds' host names. A seed without a port gets `default_ports`. Also returns an
/// error message for each failed lookup.
pub(super) async fn resolve_seeds(
    pool: &GossipPool,
    seeds: &[SeedAddress],
    default_ports: &[u16],
) -> (Vec<ResolvedSeed>, Vec<String>) {
    let mut resolved = Vec::new();
    let mut errors = Vec::new();
    for seed in seeds {
        let ports = seed.port.as_ref().map_or(default_ports, std::slice::from_ref);
        match pool.resolve_host(&seed.host, 0).await {
            Ok(found) => resolved.extend(found.into_iter().map(|it| ResolvedSeed::new(it, ports))),
            Err(error) => errors.push(format!("cannot look up `{}`: {error}", seed.host)),
        }
    }
    (resolved, errors)
}

/// Joins each seed, and returns the results in the same order.
///
/// Each join transfers the member list. A client agent therefore gives one seed a head start, and
/// skips the others if they turn out to be members of the same large pool.
pub(super) async fn join_seeds(
    pool: &GossipPool,
    seeds: &[ResolvedSeed],
) -> Vec<Result<(), JoinError>> {
    let members = || Arc::clone(&pool.members().borrow());
    let is_client = !members().first().is_some_and(Member::is_server);
    let first = (is_client && 1 < seeds.len()).then(|| new_rng().usize(..seeds.len()));
    let has_first_joined = SetOnce::new();
    let joins = seeds.iter().enumerate().map(async |(index, seed)| {
        if first.is_some_and(|first| first != index) {
            let _ = timeout(HEAD_START, has_first_joined.wait()).await;
            if seed.is_in_large_pool(&members()) && *has_first_joined.wait().await {
                return Ok(());
            }
        }
        let result = seed.join(pool, &members()).await;
        if first == Some(index) {
            let _ = has_first_joined.set(result.is_ok());
        }
        result
    });
    join_all(joins).await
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

    fn is_in_large_pool(&self, members: &[Member]) -> bool {
        let is_seed = |it: &Member| it.status == MemberStatus::Alive && self.is_address_of(it);
        LARGE_POOL_MIN <= members.len() && members.iter().any(is_seed)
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
        let mut errors = Vec::new();
        let mut has_reached_self = false;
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

/// A seed that does not respond delays the join by this long.
const HEAD_START: Duration = Duration::from_millis(500);
