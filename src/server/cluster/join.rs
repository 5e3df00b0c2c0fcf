//! The agents that a configuration names → this agent in their pool.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::member::{Member, MemberStatus};
use lictor_config::{JoinSettings, SeedAddress};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::server::cluster::members::Members;
use crate::server::program::ProgramRequest;

/// Joins other agents at the start, and goes on trying.
#[derive(Clone)]
pub(super) struct Joining {
    settings: JoinSettings,
    members: Members,
    /// Ends the program when all tries are used up; nothing where it can do without the others.
    requests: Option<mpsc::Sender<ProgramRequest>>,
    /// Whether this server works without the others.
    is_alone: bool,
}

impl Joining {
    pub(super) fn new(
        settings: &JoinSettings,
        members: &Members,
        requests: &mpsc::Sender<ProgramRequest>,
        is_alone: bool,
    ) -> Self {
        Self {
            settings: settings.clone(),
            members: members.clone(),
            requests: Some(requests.clone()),
            is_alone,
        }
    }

    /// The same for servers of other datacenters. None of them may hold up this one, so that those that are named for
    /// the start are tried as often as the others.
    pub(super) fn wan(settings: &JoinSettings, members: &Members) -> Self {
        let retry = settings.start_join.iter().chain(&settings.retry_join).cloned().collect();
        let settings =
            JoinSettings { start_join: Vec::new(), retry_join: retry, ..settings.clone() };
        Self { settings, members: members.clone(), requests: None, is_alone: true }
    }

    /// Joins the agents of `start_join`.
    ///
    /// # Errors
    /// Why none of them answered, unless this server works without them.
    pub(super) async fn first(&self) -> Result<(), String> {
        let seeds = &self.settings.start_join;
        if seeds.is_empty() {
            return Ok(());
        }
        match self.members.join(seeds).await {
            Ok(answered) => {
                tracing::info!(answered, "(LAN) joined");
                Ok(())
            }
            Err(reason) if self.is_alone => {
                tracing::warn!(reason, "cannot join {}; this server goes on alone", list(seeds));
                Ok(())
            }
            Err(reason) => Err(reason),
        }
    }

    /// Joins the agents of `retry_join` as soon as one answers. That may be this one itself, and servers that are gone may
    /// come back elsewhere under the same names: while no other server is there, it goes on trying.
    pub(super) async fn run(self, stop: CancellationToken) {
        let work = async {
            if !self.settings.retry_join.is_empty() && self.join().await {
                let mut members = self.members.clone();
                loop {
                    self.find_servers().await;
                    tokio::select! {
                        () = members.lose_servers() => {}
                        () = self.find_strangers() => {}
                    }
                }
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Tries until one answers, unless all tries are used up. Servers that start together find each other within a moment:
    /// the first tries follow each other quickly.
    async fn join(&self) -> bool {
        let JoinSettings { retry_join: seeds, retry_interval, retry_max, .. } = &self.settings;
        let tries = u32::try_from(*retry_max).ok().filter(|tries| 0 < *tries);
        let give_up = tries.map(|tries| Instant::now() + retry_interval.saturating_mul(tries));
        let (mut pauses, mut warn_at) = (pauses(*retry_interval), Instant::now() + RETRY_QUIET);
        loop {
            let reason = match self.members.join(seeds).await {
                Ok(_) if !self.members.have_met() => {
                    "no server of another datacenter answered".to_owned()
                }
                Ok(answered) => {
                    tracing::info!(answered, "({}) joined", self.members.kind().as_str());
                    return true;
                }
                Err(reason) => reason,
            };
            if give_up.is_some_and(|give_up| give_up <= Instant::now()) {
                let reason =
                    format!("cannot join {} within {retry_max} tries: {reason}", list(seeds));
                match &self.requests {
                    Some(requests) => drop(requests.send(ProgramRequest::Fail(reason)).await),
                    None => tracing::error!("{reason}"),
                }
                return false;
            }
            if warn_at <= Instant::now() {
                warn_at = Instant::now() + *retry_interval;
                tracing::warn!(reason, "cannot join {} yet, and goes on trying", list(seeds));
            } else {
                tracing::debug!(reason, "cannot join {} yet", list(seeds));
            }
            sleep(pauses.next().unwrap_or_default()).await;
        }
    }

    /// Tries until another server is there.
    async fn find_servers(&self) {
        let JoinSettings { retry_join: seeds, retry_interval, .. } = &self.settings;
        let mut pauses = pauses(*retry_interval);
        while !self.members.have_servers() {
            if let Err(reason) = self.members.join(seeds).await {
                tracing::debug!(reason, "no other server is at {} yet", list(seeds));
            }
            sleep(pauses.next().unwrap_or_default()).await;
        }
    }

    /// Has a server join agents that are not in its pool, again and again: where machines moved while the pool was divided,
    /// none of its parts remembers where the others are.
    async fn find_strangers(&self) {
        let mut known = BTreeSet::new();
        while self.members.load().first().is_some_and(Member::is_server) {
            sleep(STRANGERS_INTERVAL).await;
            self.members.join_strangers(&self.settings.retry_join, &mut known).await;
        }
        std::future::pending::<()>().await;
    }
}

/// The pauses between tries to join, each twice as long as the one before.
fn pauses(retry_interval: Duration) -> impl Iterator<Item = Duration> {
    let next = move |pause: &Duration| Some((*pause * 2).min(RETRY_LAST).min(retry_interval));
    std::iter::successors(Some(RETRY_FIRST.min(retry_interval)), next)
}

/// Joins the servers of this datacenter to the pool of all datacenters, as soon as one of them is in it.
pub(super) async fn join_own(mut agents: Members, servers: Members, stop: CancellationToken) {
    loop {
        let missing = missing(&agents.load(), &servers.load());
        let joining = async {
            if !missing.is_empty()
                && let Err(reason) = servers.join(&missing).await
            {
                tracing::debug!(reason, "servers of this datacenter are not in the WAN pool yet");
            }
        };
        let next = async {
            joining.await;
            tokio::select! {
                () = agents.changed() => {}
                () = sleep(JOIN_INTERVAL) => {}
            }
        };
        if stop.run_until_cancelled(next).await.is_none() {
            return;
        }
    }
}

/// Where the servers are that the pool of all datacenters lacks.
fn missing(agents: &[Member], servers: &[Member]) -> Vec<SeedAddress> {
    let known = |wide: &Member| servers.iter().any(|server| server.name == wide.name);
    let alive = agents.iter().filter(|member| member.status == MemberStatus::Alive);
    let wide = alive.filter_map(Member::to_wan_member).filter(|wide| wide.port != 0);
    let missing = wide.filter(|wide| !known(wide));
    missing
        .map(|wide| SeedAddress { host: wide.address.to_string(), port: Some(wide.port) })
        .collect()
}

fn list(seeds: &[SeedAddress]) -> String {
    seeds.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The first pause between two tries.
const RETRY_FIRST: Duration = Duration::from_millis(250);

/// The longest one: nothing works without the others, and they may be there from any moment on.
const RETRY_LAST: Duration = Duration::from_secs(4);

/// For how long nobody is told of failed tries: servers that start together need some.
const RETRY_QUIET: Duration = Duration::from_secs(8);

/// How often a server looks for agents that are not in its pool.
const STRANGERS_INTERVAL: Duration = Duration::from_secs(5);

/// How often to look for servers that have not joined yet.
const JOIN_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use std::sync::Arc;

    use lictor_base::model::name::NodeName;

    use super::*;

    fn member(name: &str, role: &str, last: u8) -> Member {
        let tags = [("role", role), ("dc", "dc1"), ("wan_join_port", "8302")];
        Member {
            name: NodeName::new(name).unwrap(),
            address: [10, 0, 0, last].into(),
            port: 8301,
            tags: Arc::new(tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            status: MemberStatus::Alive,
        }
    }

    #[test]
    fn servers_that_the_pool_of_all_datacenters_lacks_are_found() {
        let agents =
            [member("n1", "consul", 1), member("n2", "consul", 2), member("n3", "node", 3)];
        let servers = [agents[0].to_wan_member().unwrap()];
        expect!["10.0.0.2:8302"].assert_eq(&list(&missing(&agents, &servers)));
    }
}
