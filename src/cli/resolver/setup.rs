//! Generates the configuration that makes a resolver forward to the agent. Paths and unit names are
//! Debian's.

use clap::ValueEnum;
use lictor_base::model::forward_config::DNS_PORT;

use crate::resolver::AgentDns;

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

    /// Returns `forwarding_config_lines` with installation instructions as comments, so the whole
    /// text is valid configuration.
    pub(super) fn setup_instructions(self, agent: &AgentDns) -> String {
        let location = match self {
            Self::SystemdResolved => "Write into /etc/systemd/resolved.conf.d/lictor.conf",
            Self::Dnsmasq => "Write into /etc/dnsmasq.d/lictor.conf",
            Self::Unbound => "Write into /etc/unbound/unbound.conf.d/lictor.conf",
            Self::Bind => "Add to /etc/bind/named.conf.local, or replace the zone there",
            Self::Direct => "Write into /etc/resolv.conf",
        };
        let restart = self.restart_hint();
        let rest = match self {
            Self::SystemdResolved => {
                format!(
                    "# Move other servers in a global `DNS=` to the settings of their links.\n{restart}"
                )
            }
            Self::Dnsmasq | Self::Unbound => restart,
            Self::Bind => self.dnssec_exemption_instructions(agent),
            Self::Direct if agent.address.port() == DNS_PORT => RECURSORS_HINT.to_owned(),
            Self::Direct => format!(
                "# Start the agent with `-dns-port 53` first: this file cannot name a port.\n{RECURSORS_HINT}"
            ),
        };
        format!("# {location}:\n{}\n{rest}", self.forwarding_config_lines(agent))
    }

    /// Returns the configuration lines that forward the domain, as shown in the manual.
    pub(super) fn forwarding_config_lines(self, AgentDns { address, domain }: &AgentDns) -> String {
        let (ip, port) = (address.ip(), address.port());
        match self {
            Self::SystemdResolved => format!("[Resolve]\nDNS={address}\nDomains=~{domain}"),
            Self::Dnsmasq => format!("server=/{domain}/{ip}#{port}"),
            Self::Unbound => format!(
                r#"server:
    do-not-query-localhost: no
    # The root is signed, and says that there is no such domain.
    domain-insecure: "{domain}"

stub-zone:
    name: "{domain}"
    stub-addr: {ip}@{port}"#
            ),
            Self::Bind => format!(
                r#"zone "{domain}" {{
    type forward;
    forward only;
    forwarders {{ {ip} port {port}; }};
}};"#
            ),
            Self::Direct => format!("nameserver {ip}\nsearch service.{domain}"),
        }
    }

    /// Returns the configuration that exempts the agent's domain from a resolver's DNSSEC
    /// validation.
    pub(super) fn dnssec_exemption_instructions(self, agent: &AgentDns) -> String {
        let (domain, restart) = (&agent.domain, self.restart_hint());
        match self {
            Self::SystemdResolved => format!(
                "# Write into /etc/dnssec-trust-anchors.d/lictor.negative:\n{domain}\n{restart}"
            ),
            Self::Bind => format!(
                "# Add to `options` in /etc/bind/named.conf.options: validate-except {{ \"{domain}\"; }};\n{restart}"
            ),
            Self::Dnsmasq | Self::Unbound | Self::Direct => self.setup_instructions(agent),
        }
    }

    /// Returns the configuration that exempts the agent's domain from a resolver's DNS rebinding
    /// protection, which drops private addresses. Returns `None` except for dnsmasq and unbound.
    pub(super) fn rebinding_exemption_instructions(self, agent: &AgentDns) -> Option<String> {
        let (domain, restart) = (&agent.domain, self.restart_hint());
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

    fn restart_hint(self) -> String {
        format!("# Then run: systemctl restart {}", self.program_name())
    }
}

const RECURSORS_HINT: &str = "# The agent needs `recursors` to answer for all other names.";
