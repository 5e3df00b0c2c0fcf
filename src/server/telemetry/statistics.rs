//! Collects the `AgentStats` of `/v1/agent/self`: Consul's sections and keys, plus lictor's own
//! sections `catalog`, `config_notices` and `notices` (warnings for the operator).

use std::collections::BTreeMap;

use lictor_agent::LocalView;
use lictor_api::AgentBackend as _;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::report::severity::DUPLICATE_CLUSTER_NOTICE;
use lictor_base::model::time::GoDuration;
use lictor_base::model::version::{BUILD_REVISION, CONSUL_VERSION};
use lictor_cluster::remote::PrefetchState;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::cluster::ClusterStatus;
use lictor_state::diagnosis::can_read_service_of;

use crate::api_backend::RunningAgentHandle;
use crate::cluster::datacenters::DatacenterRouter;
use crate::cluster::pool::PoolHandle;
use crate::telemetry::process;

/// Statistics by section and key.
pub(crate) type AgentStats = BTreeMap<String, BTreeMap<String, String>>;

pub(crate) type StatsSection = Vec<(&'static str, String)>;

/// A snapshot of the agent's state, from which the statistics are computed.
pub(crate) struct StatsCollector<'a> {
    pub(crate) handle: &'a RunningAgentHandle,
    pub(crate) cluster: &'a ClusterStatus,
    pub(crate) view: &'a View,
    /// The services and checks registered with this agent.
    pub(crate) local: &'a LocalView,
    pub(crate) acl: &'a Authorizer,
}

impl StatsCollector<'_> {
    pub(crate) fn collect(&self) -> AgentStats {
        let members = self.handle.members.members();
        let servers = self.handle.wan_members();
        let advisories = [
            ("failed_watches", self.handle.failed_watches.notice()),
            ("failing_recursors", self.handle.dns.responder.recursor_notice()),
        ];
        let sections = [
            ("agent", self.agent_section()),
            ("build", build_info_section()),
            ("catalog", self.catalog_section()),
            // `lictor status` counts the section `notices` as problems, and these two as harmless.
            ("config_notices", self.handle.config_notices.load().to_vec()),
            ("advisories", advisories.into_iter().filter_map(|it| Some((it.0, it.1?))).collect()),
            ("consul", self.consul_section(&members)),
            ("raft", self.raft_section()),
            ("runtime", runtime_section()),
            ("serf_lan", self.gossip_section(&members, self.handle.agent.event_lamport_time())),
            // User events are never sent over the WAN pool.
            ("serf_wan", self.gossip_section(&servers, LAMPORT_INITIAL)),
        ];
        let text = |(key, value): (&str, String)| (key.to_owned(), value);
        let section = |(name, pairs): (&str, StatsSection)| {
            (name.to_owned(), pairs.into_iter().map(text).collect())
        };
        let mut stats: AgentStats = sections.into_iter().map(section).collect();
        stats.insert("notices".to_owned(), self.notices_section());
        stats.retain(|_, pairs| !pairs.is_empty());
        stats
    }

    /// Returns this agent's problems, and the conditions that only reduce its resilience. The
    /// messages reveal no more than the log, which `agent:read` also grants.
    fn notices_section(&self) -> BTreeMap<String, String> {
        let RunningAgentHandle { members, wan_members, problems, dns, .. } = self.handle;
        let blocked_udp = |pool: &PoolHandle| {
            pool.members_unreachable_over_udp().map(|blocked| blocked.to_string())
        };
        let prefetch = dns.responder.prefetch_state().and_then(PrefetchState::warning_message);
        // These two are current, whereas the list has them only once they have lasted.
        let cluster = problems.diagnose_cluster_state();
        let unnumbered = [
            (DUPLICATE_CLUSTER_NOTICE, self.handle.duplicate_guard.warning()),
            ("prefetch", prefetch),
            ("serf_lan_udp", blocked_udp(members)),
            ("serf_wan_udp", wan_members.as_ref().and_then(blocked_udp)),
        ];
        let mut notices: BTreeMap<String, String> = (cluster.iter())
            .map(|(source, problem)| (source.as_str(), problem.as_ref().map(ToString::to_string)))
            .chain(unnumbered)
            .filter_map(|(key, message)| Some((key.to_owned(), message?)))
            .collect();
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for (source, problem) in problems.own.all() {
            let count = counts.entry(source.as_str()).or_default();
            if *count < NOTICES_PER_SOURCE_MAX
                && problem.vanished_from.is_none()
                && can_read_service_of(&problem, self.acl)
                && cluster.iter().all(|(it, _)| *it != source)
            {
                notices.insert(format!("{}_{count}", source.as_str()), problem.to_string());
                *count += 1;
            }
        }
        notices
    }

    /// Returns the `serf_lan` or `serf_wan` statistics for a gossip pool with the given members.
    /// Serf's queue lengths, health score, and Lamport clocks for members and queries are reported
    /// as constants.
    fn gossip_section(&self, members: &[Member], event_time: u64) -> StatsSection {
        let count = |status| members.iter().filter(|member| member.status == status).count();
        let zero = || "0".to_owned();
        vec![
            ("coordinate_resets", zero()),
            ("encrypted", self.handle.is_encrypted.to_string()),
            ("event_queue", zero()),
            ("event_time", event_time.to_string()),
            ("failed", count(MemberStatus::Failed).to_string()),
            ("health_score", zero()),
            ("intent_queue", zero()),
            ("left", count(MemberStatus::Left).to_string()),
            ("member_time", LAMPORT_INITIAL.to_string()),
            ("members", members.len().to_string()),
            ("query_queue", zero()),
            ("query_time", LAMPORT_INITIAL.to_string()),
        ]
    }

    fn agent_section(&self) -> StatsSection {
        let checks = &self.local.checks;
        let ttls = checks.values().filter(|check| check.definition.probe.ttl().is_some()).count();
        vec![
            ("check_monitors", (checks.len() - ttls).to_string()),
            ("check_ttls", ttls.to_string()),
            ("checks", checks.len().to_string()),
            ("services", self.local.services.len().to_string()),
        ]
    }

    fn catalog_section(&self) -> StatsSection {
        let mut section = vec![
            ("blocking_queries", self.handle.reader.blocking_query_count().to_string()),
            ("index", self.view.revision().to_string()),
            ("nodes", self.view.node_count().to_string()),
            ("services", self.view.services().count().to_string()),
            ("tombstones", self.view.tombstone_count().to_string()),
        ];
        let prefetch = self.handle.dns.responder.prefetch_state();
        section.extend(prefetch.map(|state| ("prefetch", state.as_str().to_owned())));
        section
    }

    fn consul_section(&self, members: &[Member]) -> StatsSection {
        let leader = self.cluster.leader_address();
        let has_acls = self.handle.tokens.is_acl_enabled();
        let servers =
            members.iter().filter(|it| it.is_server() && it.status == MemberStatus::Alive).count();
        let mut section = vec![
            ("acl", if has_acls { "enabled" } else { "disabled" }.to_owned()),
            ("bootstrap", self.handle.identity.is_bootstrap.to_string()),
            ("known_datacenters", self.datacenter_count().to_string()),
            ("leader", self.cluster.is_leader.to_string()),
            ("leader_addr", leader.map_or_default(|address| address.to_string())),
            ("server", self.handle.datacenters.is_some().to_string()),
        ];
        // As in Consul, only a client agent has this line.
        section.extend(
            self.handle.datacenters.is_none().then(|| ("known_servers", servers.to_string())),
        );
        section
    }

    fn datacenter_count(&self) -> usize {
        let others = self.handle.datacenters.as_ref().map(DatacenterRouter::remote_datacenters);
        1 + others.map_or(0, |others| others.len())
    }

    fn raft_section(&self) -> StatsSection {
        let cluster = self.cluster;
        let pending = cluster.commit_index.saturating_sub(cluster.applied_index);
        let others = cluster.peers.len().saturating_sub(1);
        vec![
            ("applied_index", cluster.applied_index.to_string()),
            ("commit_index", cluster.commit_index.to_string()),
            ("fsm_pending", pending.to_string()),
            ("last_contact", self.format_last_leader_contact()),
            ("last_log_index", cluster.last_log.to_string()),
            ("last_log_term", cluster.last_log_term.to_string()),
            ("last_snapshot_index", cluster.snapshot_index.to_string()),
            ("last_snapshot_term", cluster.snapshot_term.to_string()),
            ("latest_configuration", self.format_raft_peers()),
            ("latest_configuration_index", cluster.membership_index.to_string()),
            ("num_peers", others.to_string()),
            ("protocol_version", RAFT_PROTOCOL.to_owned()),
            ("protocol_version_max", RAFT_PROTOCOL.to_owned()),
            ("protocol_version_min", RAFT_PROTOCOL.to_owned()),
            ("snapshot_version_max", SNAPSHOT_VERSION.to_owned()),
            ("snapshot_version_min", SNAPSHOT_VERSION.to_owned()),
            ("state", self.raft_state().to_owned()),
            ("term", cluster.term.to_string()),
        ]
    }

    fn format_last_leader_contact(&self) -> String {
        if self.cluster.is_leader {
            return "0".to_owned();
        }
        GoDuration(self.cluster.last_contact).to_string()
    }

    fn raft_state(&self) -> &'static str {
        match (self.cluster.is_sound, self.cluster.leader) {
            (false, _) => "Shutdown",
            (true, Some(_)) if self.cluster.is_leader => "Leader",
            (true, Some(_)) => "Follower",
            (true, None) => "Candidate",
        }
    }

    /// Formats the Raft peers as Go prints a slice of structs, because Consul users search for that
    /// format.
    fn format_raft_peers(&self) -> String {
        let local = (&self.handle.identity.node, self.handle.identity.id.as_str());
        let servers = self.cluster.peers.iter().map(|peer| {
            let suffrage = if peer.is_voter { "Voter" } else { "Nonvoter" };
            let id = peer.server_id_for_api(self.view, local);
            let address = peer.address;
            format!("{{Suffrage:{suffrage} ID:{id} Address:{address}}}")
        });
        format!("[{}]", servers.collect::<Vec<_>>().join(" "))
    }
}

fn build_info_section() -> StatsSection {
    vec![
        ("prerelease", PRERELEASE.to_owned()),
        ("revision", BUILD_REVISION.to_owned()),
        ("version", CONSUL_VERSION.to_owned()),
    ]
}

/// Returns the runtime statistics, with Tokio tasks reported as goroutines. The compiler version is
/// unknown and omitted.
fn runtime_section() -> StatsSection {
    let (tasks, workers) = process::task_and_worker_counts();
    // Use Go's architecture names, as Consul does.
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    };
    vec![
        ("arch", arch.to_owned()),
        ("cpu_count", lictor_base::platform::process::cpu_count().to_string()),
        ("goroutines", tasks.to_string()),
        ("max_procs", workers.to_string()),
        ("os", std::env::consts::OS.to_owned()),
    ]
}

const NOTICES_PER_SOURCE_MAX: usize = 10;

/// The pre-release suffix of the version. Empty for a release.
const PRERELEASE: &str = env!("CARGO_PKG_VERSION_PRE");

/// Initial value of a Lamport clock.
const LAMPORT_INITIAL: u64 = 1;

/// The Consul Raft protocol version that matches lictor's behavior, in which servers are identified
/// by ID.
const RAFT_PROTOCOL: &str = "3";

/// The Raft snapshot version that Consul servers report.
const SNAPSHOT_VERSION: &str = "1";
