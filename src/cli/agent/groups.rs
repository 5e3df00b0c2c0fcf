//! Groups the flags of `lictor agent` under the headings of its help.

use crate::agent::flag::{AgentFlag, FLAGS};

/// Returns each flag with its heading, in display order.
pub(super) fn flags_with_headings() -> impl Iterator<Item = (&'static str, &'static AgentFlag)> {
    FLAG_GROUPS.iter().flat_map(|&(heading, names)| {
        let flags = names.iter().filter_map(|&name| FLAGS.iter().find(|flag| flag.name == name));
        flags.map(move |flag| (heading, flag))
    })
}

/// The headings and their flags. Every flag must be listed here to be accepted.
const FLAG_GROUPS: &[(&str, &[&str])] = &[
    (
        "Mode",
        &[
            "dev",
            "server",
            "init",
            "bootstrap",
            "bootstrap-expect",
            "non-voting-server",
            "read-replica",
        ],
    ),
    (
        "Configuration and files",
        &[
            "config-file",
            "config-dir",
            "config-format",
            "hcl",
            "auto-reload-config",
            "data-dir",
            "pid-file",
        ],
    ),
    ("Node identity", &["node", "node-id", "node-meta", "datacenter"]),
    (
        "Addresses and ports",
        &[
            "bind",
            "client",
            "advertise",
            "dns-port",
            "http-port",
            "https-port",
            "server-port",
            "serf-lan-port",
        ],
    ),
    ("DNS", &["domain", "alt-domain", "recursor", "zones-dir"]),
    (
        "Joining a cluster",
        &[
            "join-token",
            "join-token-file",
            "join",
            "retry-join",
            "retry-interval",
            "retry-max",
            "rejoin",
        ],
    ),
    (
        "Federation between datacenters",
        &[
            "advertise-wan",
            "serf-wan-bind",
            "serf-wan-port",
            "join-wan",
            "retry-join-wan",
            "retry-interval-wan",
            "retry-max-wan",
        ],
    ),
    (
        "Security",
        &[
            "encrypt",
            "disable-keyring-file",
            "serf-lan-allowed-cidrs",
            "serf-wan-allowed-cidrs",
            "allow-write-http-from",
        ],
    ),
    (
        "Services and health checks",
        &[
            "containers",
            "enable-script-checks",
            "enable-local-script-checks",
            "check_output_max_size",
        ],
    ),
    (
        "HTTP API and web UI",
        &["ui", "ui-dir", "ui-content-path", "default-query-time", "max-query-time"],
    ),
    (
        "Logging",
        &[
            "log-level",
            "log-json",
            "log-file",
            "log-rotate-bytes",
            "log-rotate-duration",
            "log-rotate-max-files",
            "syslog",
        ],
    ),
    (
        "Consul compatibility",
        &[
            "disable-host-node-id",
            "grpc-port",
            "grpc-tls-port",
            "primary-gateway",
            "serf-lan-bind",
            "raft-protocol",
            "protocol",
            "segment",
        ],
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_is_in_exactly_one_group() {
        let mut flags: Vec<&str> = FLAGS.iter().map(|flag| flag.name).collect();
        let mut grouped: Vec<&str> =
            FLAG_GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        flags.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, flags);
    }
}
