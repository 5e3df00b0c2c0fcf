//! Joins the gossip pools through the configured seed addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::supervise::process::new_rng;
use lictor_base::util::backoff::Backoff;
use lictor_config::{JoinSettings, SeedAddress};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::api_backend::MainLoopRequest;
use crate::cluster::discovery::SeedDiscovery;
use crate::cluster::join_error::{JoinCause, JoinError};
use crate::cluster::pool::PoolHandle;

/// Joins a gossip pool at startup, and keeps retrying in the background.
#[derive(Clone)]
pub(super) struct PoolJoiner {
    settings: JoinSettings,
    pool: PoolHandle,
    /// Channel to the agent's main loop, used to shut the agent down when the join retries are
    /// exhausted. If `None`, the failure is only logged.
    requests: Option<mpsc::Sender<MainLoopRequest>>,
    /// Whether this server can run without joining any other agent.
    is_standalone: bool,
}

impl PoolJoiner {
    pub(super) fn new(
        settings: &JoinSettings,
        pool: &PoolHandle,
        requests: &mpsc::Sender<MainLoopRequest>,
        is_standalone: bool,
    ) -> Self {
        Self {
            settings: settings.clone(),
            pool: pool.clone(),
            requests: Some(requests.clone()),
            is_standalone,
        }
    }

    /// Creates a joiner for the WAN pool. Other datacenters must not block startup, so `start_join`
    /// addresses are treated like `retry_join` addresses.
    pub(super) fn new_wan(settings: &JoinSettings, pool: &PoolHandle) -> Self {
        let retry = settings.start_join.iter().chain(&settings.retry_join).cloned().collect();
        let settings =
            JoinSettings { start_join: Vec::new(), retry_join: retry, ..settings.clone() };
        Self { settings, pool: pool.clone(), requests: None, is_standalone: true }
    }

    /// Joins the `start_join` addresses.
    ///
    /// # Errors
    /// Returns an error if none of them responds, unless this server is standalone. An outdated
    /// gossip key is no error if the agent `is_enrolled`, because it then fetches the current keys.
    pub(super) async fn join_at_startup(&self, is_enrolled: bool) -> Result<(), String> {
        let seeds = &self.settings.start_join;
        if seeds.is_empty() {
            return Ok(());
        }
        match self.pool.join(seeds).await {
            Ok(answered) => {
                tracing::info!(answered, "(LAN) joined");
                Ok(())
            }
            Err(error) if is_enrolled && error.cause == JoinCause::GossipKey => {
                tracing::warn!(reason = error.message, "cannot join {} yet", format_seeds(seeds));
                self.pool.set_join_error(Some(error));
                Ok(())
            }
            Err(error) if self.is_standalone => {
                tracing::warn!(
                    reason = error.message,
                    "cannot join {}; continuing as a standalone server",
                    format_seeds(seeds)
                );
                Ok(())
            }
            Err(error) => Err(error.message),
        }
    }

    /// Joins the `retry_join` addresses, and retries whenever the pool has no other server.
    ///
    /// One successful join is not enough: the seed may have been this agent itself, and servers may
    /// return at new addresses under the same host names.
    pub(super) async fn run(self) {
        let mut discovery = SeedDiscovery::new(&self.settings);
        let has_entries = !self.settings.retry_join_entries().is_empty();
        if has_entries && self.retry_join(&mut discovery).await {
            let mut pool = self.pool.clone();
            loop {
                self.join_until_server_found(&mut discovery).await;
                tokio::select! {
                    biased;
                    () = pool.wait_until_no_other_servers() => {}
                    () = self.join_missing_seeds_periodically(&mut discovery) => {}
                }
            }
        }
    }

    /// Retries until a seed responds, and returns `false` if the retries are exhausted. The first
    /// retries are fast, so that servers that start together find each other quickly.
    async fn retry_join(&self, discovery: &mut SeedDiscovery) -> bool {
        let JoinSettings { retry_interval, retry_max, .. } = &self.settings;
        let entries = self.settings.retry_join_entries().join(", ");
        let tries = u32::try_from(*retry_max).ok().filter(|tries| 0 < *tries);
        let deadline = tries.map(|tries| Instant::now() + retry_interval.saturating_mul(tries));
        let mut delays = backoff_delays(*retry_interval);
        let mut warn_at = Instant::now() + WARN_AFTER;
        loop {
            let reason = match self.try_join(discovery).await {
                Ok(_) if !self.pool.is_lan_or_has_remote_member() => {
                    "no server of another datacenter answered".to_owned()
                }
                Ok(answered) => {
                    tracing::info!(answered, "({}) joined", self.pool.kind().as_str());
                    return true;
                }
                Err(reason) => reason,
            };
            if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                let reason = format!("cannot join {entries} within {retry_max} tries: {reason}");
                match &self.requests {
                    Some(requests) => drop(requests.send(MainLoopRequest::Fail(reason)).await),
                    None => tracing::error!("{reason}"),
                }
                return false;
            }
            if warn_at <= Instant::now() {
                warn_at = Instant::now() + *retry_interval;
                tracing::warn!(reason, "cannot join {entries} yet; retrying");
            } else {
                tracing::debug!(reason, "cannot join {entries} yet");
            }
            let retry_at = Instant::now() + delays.next_delay() + self.jitter_for_pool_size();
            tokio::time::sleep_until(deadline.map_or(retry_at, |it| it.min(retry_at))).await;
        }
    }

    /// Returns a random delay that keeps the join attempts of a whole pool at a constant rate. Each
    /// attempt sends the member list, and gossip spreads the success of any one of them.
    fn jitter_for_pool_size(&self) -> Duration {
        let members = self.pool.members();
        let alive = members.iter().filter(|it| it.status == MemberStatus::Alive);
        let spread: Duration = alive.skip(SMALL_POOL_MAX).map(|_| DELAY_PER_MEMBER).sum();
        if spread.is_zero() || members.first().is_some_and(Member::is_server) {
            return Duration::ZERO;
        }
        spread.mul_f64(new_rng().f64())
    }

    /// Retries joining until the pool contains another server.
    async fn join_until_server_found(&self, discovery: &mut SeedDiscovery) {
        let entries = self.settings.retry_join_entries().join(", ");
        let mut delays = backoff_delays(self.settings.retry_interval);
        while !self.pool.has_other_servers() {
            sleep(self.jitter_for_pool_size()).await;
            if !self.pool.has_other_servers()
                && let Err(reason) = self.try_join(discovery).await
            {
                tracing::debug!(reason, "no other server is at {entries} yet");
            }
            sleep(delays.next_delay()).await;
        }
    }

    /// Joins the configured and the discovered addresses once, and returns how many responded. Both
    /// run concurrently, so that a slow provider does not delay the configured addresses.
    async fn try_join(&self, discovery: &mut SeedDiscovery) -> Result<usize, String> {
        let join_discovered = async {
            let seeds = discovery.discover(DISCOVERY_INTERVAL_MIN).await;
            self.join_unless_empty(&seeds).await
        };
        let (configured, discovered) =
            tokio::join!(self.join_unless_empty(&self.settings.retry_join), join_discovered);
        let mut errors: Vec<_> = discovery.errors().into_iter().map(JoinError::other).collect();
        let mut answered = 0;
        for result in [configured, discovered] {
            match result {
                Ok(count) => answered += count,
                Err(reason) => errors.push(reason),
            }
        }
        let error = (answered == 0).then(|| JoinError::combine(&errors).with_remedy());
        self.pool.set_join_error(error.clone());
        error.map_or(Ok(answered), |error| Err(error.message))
    }

    async fn join_unless_empty(&self, seeds: &[SeedAddress]) -> Result<usize, JoinError> {
        if seeds.is_empty() { Ok(0) } else { self.pool.join(seeds).await }
    }

    /// On a server, periodically joins the `retry_join` addresses that are not live pool members.
    /// If the servers' IP addresses changed during a network partition, gossip alone could not
    /// reconnect the two sides.
    async fn join_missing_seeds_periodically(&self, discovery: &mut SeedDiscovery) {
        let mut known = BTreeSet::new();
        let mut delay = PARTITION_REPAIR_INTERVAL;
        let mut pool = self.pool.clone();
        while self.pool.members().first().is_some_and(Member::is_server) {
            let attempt = async {
                sleep(delay).await;
                let mut seeds = discovery.discover(DISCOVERY_INTERVAL_JOINED).await;
                seeds.extend_from_slice(&self.settings.retry_join);
                self.pool.join_seeds_missing_from_pool(&seeds, &mut known).await;
            };
            delay = tokio::select! {
                biased;
                () = pool.wait_until_own_address_changes() => {
                    // The seeds know only the old address, and may have moved too.
                    known.clear();
                    Duration::ZERO
                }
                () = attempt => PARTITION_REPAIR_INTERVAL,
            };
        }
        std::future::pending::<()>().await;
    }
}

/// Returns the exponentially growing delays between join attempts.
fn backoff_delays(retry_interval: Duration) -> Backoff {
    Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX.min(retry_interval))
}

/// Finds this datacenter's other servers in the LAN pool and joins them in the WAN pool too.
pub(super) async fn join_local_servers_to_wan(mut lan: PoolHandle, wan: PoolHandle) {
    loop {
        let missing = servers_missing_from_wan(&lan.members(), &wan.members());
        let joining = async {
            if !missing.is_empty()
                && let Err(reason) = wan.join(&missing).await
            {
                tracing::debug!(
                    reason = reason.message,
                    "servers of this datacenter are not in the WAN pool yet"
                );
            }
        };
        joining.await;
        tokio::select! {
            biased;
            () = lan.changed() => {}
            () = sleep(WAN_JOIN_INTERVAL) => {}
        }
    }
}

/// Returns the WAN addresses of the live local servers that are not in the WAN pool.
fn servers_missing_from_wan(lan: &[Member], wan: &[Member]) -> Vec<SeedAddress> {
    let known = |wan_member: &Member| wan.iter().any(|server| server.name == wan_member.name);
    let alive = lan.iter().filter(|member| member.status == MemberStatus::Alive);
    let wan_member =
        alive.filter_map(Member::to_wan_member).filter(|wan_member| wan_member.port != 0);
    let missing = wan_member.filter(|wan_member| !known(wan_member));
    missing
        .map(|wan_member| SeedAddress {
            host: wan_member.address.to_string(),
            port: Some(wan_member.port),
        })
        .collect()
}

fn format_seeds(seeds: &[SeedAddress]) -> String {
    seeds.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);

/// Maximum delay between join attempts. It is short, because the agent cannot work until it has
/// joined.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(4);

/// Each live member beyond this number adds up to `DELAY_PER_MEMBER` before a join is repeated.
const SMALL_POOL_MAX: usize = 16;

/// In a pool without a server, each live member beyond 16 adds up to this delay to an attempt.
const DELAY_PER_MEMBER: Duration = Duration::from_millis(500);

/// Failed joins cause no warning for this long, because they are expected while servers start
/// together.
const WARN_AFTER: Duration = Duration::from_secs(8);

/// How often a server tries to join the `retry_join` addresses that are not live members of its
/// gossip pool.
const PARTITION_REPAIR_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum time between two queries of a provider, because cloud APIs have rate limits.
const DISCOVERY_INTERVAL_MIN: Duration = Duration::from_secs(3);

/// How often a server queries its providers while the pool has other servers.
const DISCOVERY_INTERVAL_JOINED: Duration = Duration::from_secs(60);

/// How often to look for local servers that have not joined the WAN pool.
const WAN_JOIN_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use std::sync::Arc;

    use lictor_base::model::name::NodeName;

    use super::*;

    fn lan_member(name: &str, role: &str, last_octet: u8) -> Member {
        let tags = [("role", role), ("dc", "dc1"), ("wan_join_port", "8302")];
        Member {
            name: NodeName::new(name).unwrap(),
            address: [10, 0, 0, last_octet].into(),
            port: 8301,
            tags: Arc::new(tags.into_iter().collect()),
            status: MemberStatus::Alive,
        }
    }

    #[test]
    fn servers_missing_from_wan_pool_are_found() {
        let lan = [
            lan_member("n1", "consul", 1),
            lan_member("n2", "consul", 2),
            lan_member("n3", "node", 3),
        ];
        let wan = [lan[0].to_wan_member().unwrap()];
        expect!["10.0.0.2:8302"].assert_eq(&format_seeds(&servers_missing_from_wan(&lan, &wan)));
    }
}
