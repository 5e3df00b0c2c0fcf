//! Defines the checks of nodes without an agent, which the servers can run.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use crate::model::check::ExternalCheckDefinition;
use crate::model::definition::{Probe, ProbeTiming, ProbeTls};

/// The `external_checks` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExternalCheckSettings {
    pub networks: ProbeNetworks,
    pub success_before_passing: u32,
    pub failures_before_critical: u32,
}

/// The networks that external checks may connect to. Without any, the servers run no such checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeNetworks(pub Arc<[IpNet]>);

impl ProbeNetworks {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a listed network contains `network`, which is in CIDR notation.
    #[must_use]
    pub fn contains(&self, network: &str) -> bool {
        network.parse::<IpNet>().is_ok_and(|network| self.0.iter().any(|it| it.contains(&network)))
    }

    /// An unspecified address is never allowed, because it connects to the server itself.
    #[must_use]
    pub fn allows(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        !ip.is_unspecified() && self.0.iter().any(|network| network.contains(&ip))
    }
}

/// Why nothing runs the definition of a check in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum NotChecked {
    #[error("servers run only HTTP, TCP and gRPC checks; define others on an agent")]
    Unsupported,
    #[error("set `external_checks.allowed_networks` on every server")]
    Disabled,
    #[error("give the node the metadata `{EXTERNAL_NODE_META_KEY} = \"true\"`")]
    UnmarkedNode,
    #[error("add the target's network to `external_checks.allowed_networks` on every server")]
    Forbidden,
    #[error("only consul-esm updates `externalNodeHealth`; deregister that check")]
    LeftoverPing,
}

impl ExternalCheckDefinition {
    /// Returns `None` unless servers can run `probe`.
    #[must_use]
    pub fn from_probe(probe: &Probe) -> Option<Self> {
        let ProbeTiming { interval, timeout } = probe.timing()?;
        let common = |tls: Option<ProbeTls>| Self {
            interval,
            timeout,
            tls_skip_verify: tls.as_ref().is_some_and(|it| it.skip_verify),
            tls_server_name: tls.and_then(|it| it.server_name).unwrap_or_default(),
            ..Self::default()
        };
        Some(match probe.clone() {
            Probe::Http {
                url,
                method,
                header,
                body,
                tls_skip_verify,
                tls_server_name,
                disable_redirects,
                ..
            } => {
                let tls = ProbeTls { skip_verify: tls_skip_verify, server_name: tls_server_name };
                Self { http: url, method, header, body, disable_redirects, ..common(Some(tls)) }
            }
            Probe::Tcp { address, tls, .. } => {
                Self { tcp: address, tcp_use_tls: tls.is_some(), ..common(tls) }
            }
            Probe::Grpc { address, service, tls, .. } => {
                let grpc =
                    if service.is_empty() { address } else { format!("{address}/{service}") };
                Self { grpc, grpc_use_tls: tls.is_some(), ..common(tls) }
            }
            _ => return None,
        })
    }

    /// Returns the URL or address of an HTTP, TCP or gRPC check.
    #[must_use]
    pub fn network_target(&self) -> Option<&str> {
        [&self.http, &self.tcp, &self.grpc]
            .into_iter()
            .find(|it| !it.is_empty())
            .map(String::as_str)
    }

    /// Returns whether the check needs a probe of another type, as opposed to only being updated.
    #[must_use]
    pub fn has_other_probe(&self) -> bool {
        let targets =
            [&self.udp, &self.h2ping, &self.os_service, &self.alias_node, &self.alias_service];
        !self.script_args.is_empty() || targets.iter().any(|it| !it.is_empty())
    }

    /// Returns the HTTP, TCP or gRPC probe, with the defaults of consul-esm.
    #[must_use]
    pub fn to_probe(&self) -> Option<Probe> {
        let target = self.network_target()?.to_owned();
        let or = |value: Duration, default| if value.is_zero() { default } else { value };
        let timeout = or(self.timeout, TIMEOUT_DEFAULT).min(TIMEOUT_MAX);
        let timing = ProbeTiming { interval: or(self.interval, INTERVAL_DEFAULT), timeout };
        let server_name = Some(self.tls_server_name.clone()).filter(|it| !it.is_empty());
        let tls = ProbeTls { skip_verify: self.tls_skip_verify, server_name };
        Some(if !self.http.is_empty() {
            Probe::Http {
                url: target,
                method: if self.method.is_empty() { "GET".to_owned() } else { self.method.clone() },
                header: self.header.clone(),
                body: self.body.clone(),
                tls_skip_verify: tls.skip_verify,
                tls_server_name: tls.server_name,
                disable_redirects: self.disable_redirects,
                stays_at_origin: false,
                timing,
            }
        } else if !self.tcp.is_empty() {
            Probe::Tcp { address: target, tls: self.tcp_use_tls.then_some(tls), timing }
        } else {
            let (address, service) = target.split_once('/').unwrap_or((&target, ""));
            let address = address.to_owned();
            let service = service.to_owned();
            Probe::Grpc { address, service, tls: self.grpc_use_tls.then_some(tls), timing }
        })
    }
}

/// With the value `true`, this node metadata selects a node's checks, as for consul-esm.
pub const EXTERNAL_NODE_META_KEY: &str = "external-node";
/// The metadata of a node that `services register -node` has created.
pub const RESERVED_NODE_META_KEY: &str = "lictor-external";
/// The node metadata that distinguishes a Kubernetes cluster's node from any other, including that
/// of consul-k8s.
pub const KUBERNETES_NODE_META_KEY: &str = "lictor-kubernetes";

const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Limits the time for which one check holds a slot that all external checks share.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_spellings_of_an_address_do_not_evade_the_list() {
        let list = ["127.0.0.2/32", "0.0.0.0/8", "::/0"].map(|it| it.parse().unwrap());
        let allows = |ip: &str| ProbeNetworks(list.into()).allows(ip.parse().unwrap());
        assert!(allows("127.0.0.2") && allows("::ffff:127.0.0.2"));
        assert_eq!(["127.0.0.1", "::ffff:127.0.0.1", "0.0.0.0", "::"].map(allows), [false; 4]);
    }
}
