//! Defines why each unsupported configuration key is ignored, and what a site loses by that.
//!
//! The warnings are generated from these reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The reason why a key has no effect. Reasons with an impact sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IgnoreReason {
    impact: Impact,
    /// What happens instead, and the alternative if there is one.
    text: &'static str,
}

/// The respect in which a site is worse off than its configuration says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Impact {
    Security,
    Availability,
    Monitoring,
    None,
}

impl IgnoreReason {
    const fn new(impact: Impact, text: &'static str) -> Self {
        Self { impact, text }
    }

    pub(crate) fn has_impact(self) -> bool {
        self.impact != Impact::None
    }
}

impl fmt::Display for IgnoreReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self.impact {
            Impact::Security => "reduced security: ",
            Impact::Availability => "reduced availability: ",
            Impact::Monitoring => "reduced monitoring: ",
            Impact::None => "",
        };
        write!(formatter, "{label}{}", self.text)
    }
}

/// The dotted paths of keys without effect, each with its reason.
pub(crate) type IgnoredKeys = BTreeMap<String, IgnoreReason>;

/// Returns a warning that lists all keys, followed by one warning per reason. A single reason is
/// appended to the first warning instead.
pub(crate) fn format_warnings(keys: &IgnoredKeys) -> Vec<String> {
    let predicate = if keys.len() == 1 { "is accepted but has" } else { "are accepted but have" };
    let summary = format!("{} {predicate} no effect", quote_keys(keys.keys()));
    let reasons: BTreeSet<IgnoreReason> = keys.values().copied().collect();
    if reasons.len() <= 1 {
        return reasons.iter().map(|reason| format!("{summary}: {reason}")).collect();
    }
    std::iter::once(summary).chain(format_keys_by_reason(keys)).collect()
}

/// Returns one line per reason, which starts with the keys that have this reason.
fn format_keys_by_reason(keys: &IgnoredKeys) -> Vec<String> {
    let mut groups: BTreeMap<IgnoreReason, Vec<&String>> = BTreeMap::new();
    for (key, reason) in keys {
        groups.entry(*reason).or_default().push(key);
    }
    groups
        .into_iter()
        .map(|(reason, group)| format!("{}: {reason}", quote_keys(group.into_iter())))
        .collect()
}

fn quote_keys<'a>(keys: impl Iterator<Item = &'a String>) -> String {
    keys.map(|key| format!("`{key}`")).collect::<Vec<_>>().join(", ")
}

pub(crate) const AUDIT: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "its sinks receive nothing; see `lictor help audit` for lictor's own audit log",
);

pub(crate) const AUTO_CONFIG: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "agents receive no certificate, gossip key or token from the servers; use join tokens",
);

pub(crate) const BODY_LIMIT: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "request bodies have lictor's own size limits, which may be higher",
);

pub(crate) const BOOTSTRAP: IgnoreReason =
    IgnoreReason::new(Impact::Security, "ACL bootstrap stays available until it is used");

pub(crate) const HTTP_TIMEOUTS: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "HTTP timeouts are fixed, so a slow client may hold a connection longer than configured",
);

pub(crate) const INTENTIONS: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "no intention or other configuration entry is enforced, because there is no service mesh",
);

pub(crate) const LAN_BIND: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "LAN gossip listens on `bind_addr`, which defaults to all interfaces; set that key \
     instead",
);

pub(crate) const WAN_BIND: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "WAN gossip listens on `serf_wan` or `bind_addr`, by default on all interfaces; set \
     `serf_wan` instead",
);

pub(crate) const SEGMENTS: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "network segments are not isolated: all agents of a datacenter share one gossip pool",
);

pub(crate) const SERVER_NAME: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "certificates are not verified against this name; use `verify_server_hostname`",
);

pub(crate) const TENANCY: IgnoreReason = IgnoreReason::new(
    Impact::Security,
    "namespaces and partitions are not isolated: all share one catalog, KV store and set of \
     ACLs",
);

pub(crate) const ADVERTISE: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "other agents may get an address that they cannot reach; set `advertise_addr` and \
     `advertise_addr_wan` instead",
);

pub(crate) const BACKUPS: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "no backups are taken, because there is no snapshot agent; save snapshots from a timer",
);

pub(crate) const CLOUD_JOIN: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "the agent discovers no servers this way; use `retry_join` with `provider=aws` or \
     `exec=PROGRAM`",
);

pub(crate) const CONNECT: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "sidecar proxies and gateways get no certificates or configuration, because there is no \
     service mesh",
);

pub(crate) const GATEWAYS: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "datacenters cannot federate through mesh gateways; their servers must reach each other \
     directly",
);

pub(crate) const GOSSIP_TIMING: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "this timing is fixed, so agents may be marked as failed sooner or later than \
     configured",
);

pub(crate) const GRPC_PORT: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "Envoy, consul-dataplane and cluster peers cannot connect, because there is no gRPC port",
);

pub(crate) const PEERING: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "services of cluster peers do not resolve, because there is no peering",
);

pub(crate) const RATE_LIMITS: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "client agents do not limit their requests; set `limits.request_limits` on the servers",
);

pub(crate) const REJOIN_AGE: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "a server starts with its old data and rejoins, however long it was offline",
);

pub(crate) const TOKEN_REPLICATION: IgnoreReason = IgnoreReason::new(
    Impact::Availability,
    "tokens are not replicated, so only cached global tokens work while the primary \
     datacenter is unreachable",
);

pub(crate) const HOST_METRICS: IgnoreReason = IgnoreReason::new(
    Impact::Monitoring,
    "the agent exports no CPU, memory or disk metrics of its host",
);

pub(crate) const METRIC_PREFIX: IgnoreReason = IgnoreReason::new(
    Impact::Monitoring,
    "metric names do not get this prefix; set `telemetry.metrics_prefix` instead",
);

pub(crate) const METRIC_SINKS: IgnoreReason = IgnoreReason::new(
    Impact::Monitoring,
    "statsite and Circonus receive no metrics, so their alerts do not fire; use statsd, \
     DogStatsD or Prometheus",
);

pub(crate) const ACL_CACHE: IgnoreReason =
    IgnoreReason::new(Impact::None, "cached policies and roles are updated when they change");

pub(crate) const AGENT_CACHE: IgnoreReason =
    IgnoreReason::new(Impact::None, "agents update their caches when the data changes");

pub(crate) const ALWAYS: IgnoreReason = IgnoreReason::new(
    Impact::None,
    "lictor always uses random node IDs, never checks for updates and does not validate KV \
     keys",
);

pub(crate) const DRAIN: IgnoreReason =
    IgnoreReason::new(Impact::None, "a leaving server always finishes its pending requests");

pub(crate) const ENTERPRISE: IgnoreReason = IgnoreReason::new(
    Impact::None,
    "only Consul's commercial editions and hosted services have this feature",
);

pub(crate) const GRPC: IgnoreReason =
    IgnoreReason::new(Impact::None, "lictor has no gRPC, streaming or peering");

pub(crate) const INTERNAL: IgnoreReason =
    IgnoreReason::new(Impact::None, "Consul uses this key only internally");

pub(crate) const LOG_LEVEL: IgnoreReason =
    IgnoreReason::new(Impact::None, "`log_level` applies to all components");

pub(crate) const MESH: IgnoreReason =
    IgnoreReason::new(Impact::None, "only the service mesh uses this key");

pub(crate) const OBSOLETE: IgnoreReason =
    IgnoreReason::new(Impact::None, "current Consul versions do not use this key either");

pub(crate) const PROFILER: IgnoreReason =
    IgnoreReason::new(Impact::None, "lictor does not have Go's profiler");

pub(crate) const PROTOCOLS: IgnoreReason = IgnoreReason::new(
    Impact::None,
    "lictor has its own Raft storage and cluster protocols, with fixed parameters",
);

pub(crate) const RECONNECT: IgnoreReason = IgnoreReason::new(
    Impact::None,
    "each agent applies its own `reconnect_timeout` to all failed members",
);

pub(crate) const TELEMETRY_FIXED: IgnoreReason = IgnoreReason::new(
    Impact::None,
    "certificate monitoring and retries of metric sinks are not configurable",
);
