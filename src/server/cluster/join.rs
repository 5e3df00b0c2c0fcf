//! The agents that a configuration names → this agent in their pool.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::member::{Member, MemberStatus};
use lictor_config::{JoinSettings, SeedAddress};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::server::api_backend::MainLoopRequest;
use crate::server::cluster::pool::PoolHandle;

/// Joins other agents at the start, and goes on trying.
#[derive(Clone)]
pub(super) struct PoolJoiner {
    settings: JoinSettings,
    pool: PoolHandle,
    /// Ends the program when all tries are used up; nothing where it can do without the others.
    requests: Option<mpsc::Sender<MainLoopRequest>>,
    /// Whether this server works without the others.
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

    /// The same for servers of other datacenters. None of them may hold up this one, so that those that are named for
    /// the start are tried as often as the others.
    pub(super) fn new_wan(settings: &JoinSettings, pool: &PoolHandle) -> Self {
        let retry = settings.start_join.iter().chain(&settings.retry_join).cloned().collect();
        let settings =
            JoinSettings { start_join: Vec::new(), retry_join: retry, ..settings.clone() };
        Self { settings, pool: pool.clone(), requests: None, is_standalone: true }
    }

    /// Joins the agents of `start_join`.
    ///
    /// # Errors
    /// Why none of them answered, unless this server works without them.
    pub(super) async fn start_join(&self) -> Result<(), String> {
        let seeds = &self.settings.start_join;
        if seeds.is_empty() {
            return Ok(());
        }
        match self.pool.join(seeds).await {
            Ok(answered) => {
                tracing::info!(answered, "(LAN) joined");
                Ok(())
            }
            Err(reason) if self.is_standalone => {
                tracing::warn!(
                    reason,
                    "cannot join {}; this server goes on alone",
                    format_seeds(seeds)
                );
                Ok(())
            }
            Err(reason) => Err(reason),
        }
    }

    /// Joins the agents of `retry_join` as soon as one answers. That may be this one itself, and servers that are gone may
    /// come back elsewhere under the same names: while no other server is there, it goes on trying.
    pub(super) async fn run(self, stop: CancellationToken) {
        let work = async {
            if !self.settings.retry_join.is_empty() && self.retry_join().await {
                let mut pool = self.pool.clone();
                loop {
                    self.join_until_server_found().await;
                    tokio::select! {
                        () = pool.wait_until_no_servers() => {}
                        () = self.run_partition_repair() => {}
                    }
                }
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Tries until one answers, unless all tries are used up. Servers that start together find each other within a moment:
    /// the first tries follow each other quickly.
    async fn retry_join(&self) -> bool {
        let JoinSettings { retry_join: seeds, retry_interval, retry_max, .. } = &self.settings;
        let tries = u32::try_from(*retry_max).ok().filter(|tries| 0 < *tries);
        let deadline = tries.map(|tries| Instant::now() + retry_interval.saturating_mul(tries));
        let (mut delays, mut warn_at) =
            (backoff_delays(*retry_interval), Instant::now() + WARN_AFTER);
        loop {
            let reason = match self.pool.join(seeds).await {
                Ok(_) if !self.pool.has_required_datacenters() => {
                    "no server of another datacenter answered".to_owned()
                }
                Ok(answered) => {
                    tracing::info!(answered, "({}) joined", self.pool.kind().as_str());
                    return true;
                }
                Err(reason) => reason,
            };
            if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                let reason = format!(
                    "cannot join {} within {retry_max} tries: {reason}",
                    format_seeds(seeds)
                );
                match &self.requests {
                    Some(requests) => drop(requests.send(MainLoopRequest::Fail(reason)).await),
                    None => tracing::error!("{reason}"),
                }
                return false;
            }
            if warn_at <= Instant::now() {
                warn_at = Instant::now() + *retry_interval;
                tracing::warn!(
                    reason,
                    "cannot join {} yet, and goes on trying",
                    format_seeds(seeds)
                );
            } else {
                tracing::debug!(reason, "cannot join {} yet", format_seeds(seeds));
            }
            sleep(delays.next().unwrap_or_default()).await;
        }
    }

    /// Tries until another server is there.
    async fn join_until_server_found(&self) {
        let JoinSettings { retry_join: seeds, retry_interval, .. } = &self.settings;
        let mut delays = backoff_delays(*retry_interval);
        while !self.pool.has_other_servers() {
            if let Err(reason) = self.pool.join(seeds).await {
                tracing::debug!(reason, "no other server is at {} yet", format_seeds(seeds));
            }
            sleep(delays.next().unwrap_or_default()).await;
        }
    }

    /// Has a server join agents that are not in its pool, again and again: where machines moved while the pool was divided,
    /// none of its parts remembers where the others are.
    async fn run_partition_repair(&self) {
        let mut known = BTreeSet::new();
        while self.pool.members().first().is_some_and(Member::is_server) {
            sleep(PARTITION_REPAIR_INTERVAL).await;
            self.pool.join_unknown_seeds(&self.settings.retry_join, &mut known).await;
        }
        std::future::pending::<()>().await;
    }
}

/// The pauses between tries to join, each twice as long as the one before.
fn backoff_delays(retry_interval: Duration) -> impl Iterator<Item = Duration> {
    let next = move |delay: &Duration| Some((*delay * 2).min(RETRY_DELAY_MAX).min(retry_interval));
    std::iter::successors(Some(RETRY_DELAY_MIN.min(retry_interval)), next)
}

/// Joins the servers of this datacenter to the pool of all datacenters, as soon as one of them is in it.
pub(super) async fn join_local_servers_to_wan(
    mut lan: PoolHandle,
    wan: PoolHandle,
    stop: CancellationToken,
) {
    loop {
        let missing = servers_missing_from_wan(&lan.members(), &wan.members());
        let joining = async {
            if !missing.is_empty()
                && let Err(reason) = wan.join(&missing).await
            {
                tracing::debug!(reason, "servers of this datacenter are not in the WAN pool yet");
            }
        };
        let next = async {
            joining.await;
            tokio::select! {
                () = lan.changed() => {}
                () = sleep(WAN_JOIN_INTERVAL) => {}
            }
        };
        if stop.run_until_cancelled(next).await.is_none() {
            return;
        }
    }
}

/// Where the servers are that the pool of all datacenters lacks.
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

/// The first pause between two tries.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);

/// The longest one: nothing works without the others, and they may be there from any moment on.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(4);

/// For how long nobody is told of failed tries: servers that start together need some.
const WARN_AFTER: Duration = Duration::from_secs(8);

/// How often a server looks for agents that are not in its pool.
const PARTITION_REPAIR_INTERVAL: Duration = Duration::from_secs(5);

/// How often to look for servers that have not joined yet.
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
            tags: Arc::new(tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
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
