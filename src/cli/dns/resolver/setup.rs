//! Generates the configuration that makes a resolver forward to the agent. Paths and unit names are
//! Debian's.

use std::net::SocketAddr;
use std::process::Command;

use clap::ValueEnum;
use clap::builder::PossibleValue;
use lictor_base::model::config::forward::DNS_PORT;

use crate::dns::resolver::AgentDns;
use crate::dns::resolver::resolv_conf::SERVERS_MAX;

/// The argument of `lictor resolver setup`.
#[derive(Clone, Copy)]
pub(crate) enum SetupTarget {
    Resolver(ResolverKind),
    Docker,
    CoreDns,
}

impl ValueEnum for SetupTarget {
    fn value_variants<'a>() -> &'a [Self] {
        &[
            Self::Resolver(ResolverKind::SystemdResolved),
            Self::Resolver(ResolverKind::Dnsmasq),
            Self::Resolver(ResolverKind::Unbound),
            Self::Resolver(ResolverKind::Bind),
            Self::Resolver(ResolverKind::Direct),
            Self::Docker,
            Self::CoreDns,
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::Resolver(kind) => kind.to_possible_value(),
            Self::Docker => Some(PossibleValue::new("docker")),
            Self::CoreDns => Some(PossibleValue::new("coredns")),
        }
    }
}

/// Returns the server block that makes the pods of a Kubernetes cluster resolve the agent's domain.
pub(super) fn coredns_instructions(agent: &AgentDns) -> String {
    let domain = &agent.domain;
    let addresses = agent.join_addresses(" ", SocketAddr::to_string);
    let warning = if agent.addresses.iter().any(|it| it.ip().is_loopback()) {
        "# Pods cannot reach this loopback address: name another with `-dns-addr`.\n"
    } else {
        ""
    };
    format!(
        "# Add to the Corefile: kubectl -n kube-system edit configmap coredns\n\
         # Do not add `cache`: it keeps stopped instances in answers for at least 5 s.\n\
         {warning}{domain}:53 {{\n    errors\n    forward . {addresses}\n}}"
    )
}

/// The resolver between the C library and the agent.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ResolverKind {
    #[value(alias = "resolved")]
    SystemdResolved,
    Dnsmasq,
    Unbound,
    #[value(alias = "named")]
    Bind,
    /// No resolver: resolv.conf points directly at the agent.
    #[value(name = "resolv.conf")]
    Direct,
}

impl ResolverKind {
    /// Returns the name of the program that answers the C library's queries.
    pub(super) fn program_name(self) -> &'static str {
        match self {
            Self::SystemdResolved => "systemd-resolved",
            Self::Dnsmasq => "dnsmasq",
            Self::Unbound => "unbound",
            Self::Bind => "named",
            Self::Direct => "lictor",
        }
    }

    /// Returns the file that `forwarding_config_lines` belong in.
    pub(super) fn config_path(self) -> &'static str {
        match self {
            Self::SystemdResolved => "/etc/systemd/resolved.conf.d/lictor.conf",
            Self::Dnsmasq => "/etc/dnsmasq.d/lictor.conf",
            Self::Unbound => "/etc/unbound/unbound.conf.d/lictor.conf",
            Self::Bind => "/etc/bind/named.conf.local",
            Self::Direct => "/etc/resolv.conf",
        }
    }

    /// Returns the port that `config` names for the agent's IP address, unless it also names the
    /// agent's current port.
    pub(super) fn find_stale_port(self, config: &str, agent: &AgentDns) -> Option<u16> {
        let ip = agent.address().ip();
        let port = agent.address().port();
        let prefix = match self {
            Self::SystemdResolved if ip.is_ipv6() => format!("[{ip}]:"),
            Self::SystemdResolved => format!("{ip}:"),
            Self::Dnsmasq => format!("{ip}#"),
            Self::Unbound => format!("{ip}@"),
            Self::Bind => format!("{ip} port "),
            Self::Direct => return None,
        };
        let lines = config.lines().filter(|line| !line.trim_start().starts_with(['#', '/', ';']));
        let ports: Vec<u16> = lines
            .flat_map(|line| line.split(&prefix).skip(1))
            .filter_map(|rest| rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok())
            .collect();
        if ports.contains(&port) { None } else { ports.first().copied() }
    }

    /// Returns `forwarding_config_lines` with installation instructions as comments, so the whole
    /// text is valid configuration.
    pub(super) fn setup_instructions(self, agent: &AgentDns) -> String {
        let path = self.config_path();
        let location = match self {
            Self::Bind => format!("Add to {path}, or replace the zone there"),
            Self::SystemdResolved | Self::Dnsmasq | Self::Unbound | Self::Direct => {
                format!("Write into {path}")
            }
        };
        let restart = self.restart_hint();
        let rest = match self {
            Self::SystemdResolved => format!("{RESOLVED_LINKS_HINT}\n{restart}"),
            Self::Dnsmasq | Self::Unbound => restart,
            Self::Bind => {
                format!("{BIND_RECORD_LIMIT_REMEDY}\n{}", self.dnssec_exemption_instructions(agent))
            }
            Self::Direct => resolv_conf_hints(agent),
        };
        let mut lines = self.forwarding_config_lines(agent);
        if self == Self::Unbound && is_unbound_old() {
            lines = lines.replace("    infra-", "    # infra-");
        }
        format!("# {location}:\n{lines}\n{rest}")
    }

    /// Returns what to change if a resolver with this `config` does not give the agent's answer.
    pub(super) fn repair_instructions(self, config: &str, agent: &AgentDns) -> String {
        let hint = self.local_data_hint();
        if !config.contains(&self.forwarding_config_lines(agent)) {
            return hint + &self.setup_instructions(agent);
        }
        format!(
            "{hint}# {} already forwards the domain.\n\
             # Check that the main configuration includes that file, and does not override it.\n{}",
            self.config_path(),
            self.restart_hint()
        )
    }

    /// Returns the configuration lines that forward the domain, as shown in the manual.
    pub(super) fn forwarding_config_lines(self, agent: &AgentDns) -> String {
        let domain = &agent.domain;
        match self {
            Self::SystemdResolved => {
                let addresses = agent.join_addresses(" ", SocketAddr::to_string);
                format!("[Resolve]\nDNS={addresses}\nDomains=~{domain}")
            }
            Self::Dnsmasq => agent
                .join_addresses("\n", |it| format!("server=/{domain}/{}#{}", it.ip(), it.port())),
            // unbound 1.17 probes a server only if its timeout has reached 12 s, so a lower
            // `infra-cache-max-rtt` blocks the agent for 15 minutes. A short `infra-host-ttl` would
            // slow down every zone that has a dead name server.
            Self::Unbound => format!(
                r#"server:
    do-not-query-localhost: no
    # The root is signed, and says that there is no such domain.
    domain-insecure: "{domain}"
    # Retry soon after an outage of the agent. Omit both lines before unbound 1.16.2.
    infra-keep-probing: yes
    infra-cache-max-rtt: 12000
{}
stub-zone:
    name: "{domain}"
{}"#,
                unbound_local_zone_line(domain),
                agent.join_addresses("\n", |it| format!(
                    "    stub-addr: {}@{}",
                    it.ip(),
                    it.port()
                ))
            ),
            Self::Bind => format!(
                r#"zone "{domain}" {{
    type forward;
    forward only;
    forwarders {{ {} }};
}};"#,
                agent.join_addresses(" ", |it| format!("{} port {};", it.ip(), it.port()))
            ),
            Self::Direct => {
                let servers = agent.join_addresses("\n", |it| format!("nameserver {}", it.ip()));
                format!("{servers}\nsearch service.{domain}")
            }
        }
    }

    /// Returns the configuration that exempts the agent's domain from a resolver's DNSSEC
    /// validation.
    pub(super) fn dnssec_exemption_instructions(self, agent: &AgentDns) -> String {
        let domain = &agent.domain;
        let restart = self.restart_hint();
        match self {
            Self::SystemdResolved => format!(
                "# Write into /etc/dnssec-trust-anchors.d/lictor.negative:\n{domain}\n{restart}"
            ),
            Self::Bind => format!(
                "# Add to `options` in /etc/bind/named.conf.options: validate-except {{ \"{domain}\"; }};\n\
                 # An option may appear only once, so list all domains in one `validate-except`.\n{restart}"
            ),
            Self::Dnsmasq | Self::Unbound | Self::Direct => self.setup_instructions(agent),
        }
    }

    /// Returns the configuration that exempts the agent's domain from a resolver's DNS rebinding
    /// protection, which drops private addresses. Returns `None` except for dnsmasq and unbound.
    pub(super) fn rebinding_exemption_instructions(self, agent: &AgentDns) -> Option<String> {
        let domain = &agent.domain;
        let restart = self.restart_hint();
        match self {
            Self::Dnsmasq => Some(format!(
                "# Add to /etc/dnsmasq.d/lictor.conf:\nrebind-domain-ok=/{domain}/\n{restart}"
            )),
            Self::Unbound => Some(format!(
                "# Add to /etc/unbound/unbound.conf.d/lictor.conf:\nserver:\n    private-domain: \"{domain}\"\n{restart}"
            )),
            Self::SystemdResolved | Self::Bind | Self::Direct => None,
        }
    }

    /// Names the settings with which the resolver answers by itself, although it should forward.
    fn local_data_hint(self) -> String {
        let settings = match self {
            Self::Dnsmasq => "`address=`, `local=`, `host-record=` or `addn-hosts` entry",
            Self::Unbound => "`local-data`, `auth-zone` or non-transparent `local-zone`",
            Self::Bind => "primary zone or `response-policy`",
            Self::SystemdResolved | Self::Direct => return String::new(),
        };
        format!("# Local data takes precedence: remove any {settings} for this name.\n")
    }

    pub(super) fn restart_hint(self) -> String {
        format!("# Then run: systemctl restart {}", self.program_name())
    }
}

fn resolv_conf_hints(agent: &AgentDns) -> String {
    let mut hints = Vec::new();
    if agent.addresses.iter().any(|it| it.port() != DNS_PORT) {
        hints.push("# Start the agent with `-dns-port 53` first: this file cannot name a port.");
    }
    if agent.addresses.len() > SERVERS_MAX {
        hints.push("# The C library uses only the first three servers.");
    }
    hints.push("# The agent needs `recursors` to answer for all other names.");
    hints.join("\n")
}

/// Returns whether this machine has an unbound that would not start with the `infra-` lines.
fn is_unbound_old() -> bool {
    let run = |program| Command::new(program).arg("-h").output();
    let help = run("unbound").or_else(|_| run("/usr/sbin/unbound")).map(|it| it.stdout);
    let help = String::from_utf8(help.unwrap_or_default()).unwrap_or_default();
    help.lines().find_map(|line| line.strip_prefix("Version ")).is_some_and(|version| {
        version.split('.').map_while(|it| it.parse::<u32>().ok()).lt([1, 16, 2])
    })
}

/// Returns the line that stops unbound from answering for a special-use domain itself (RFC 6761
/// §6.2, RFC 8375), or an empty string for any other domain.
fn unbound_local_zone_line(domain: &str) -> String {
    let dotted = format!(".{domain}");
    if [".test", ".home.arpa"].iter().any(|suffix| dotted.ends_with(suffix)) {
        format!("    local-zone: \"{domain}\" transparent\n")
    } else {
        String::new()
    }
}

/// systemd-resolved treats its global servers as interchangeable, and sends them every name that
/// matches no routing domain.
const RESOLVED_LINKS_HINT: &str = "\
# Move other servers in a global `DNS=` to the settings of their links.
# Set `Domains=~.` on the link with your usual DNS servers, or the agent also receives all other names.";

/// BIND's default for `max-records-per-type`. It answers SERVFAIL for a larger set.
pub(crate) const BIND_RECORDS_MAX: usize = 100;

pub(super) const BIND_RECORD_LIMIT_REMEDY: &str = "\
# Since 9.18.28, BIND refuses a service with more than 100 instances. Skip the next step for an older one.
# Add to `options` in /etc/bind/named.conf.options: max-records-per-type 4096;";
