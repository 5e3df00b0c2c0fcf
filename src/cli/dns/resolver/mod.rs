//! Implements `lictor resolver setup` and `check`, which configure and diagnose DNS resolution from
//! this machine to the agent.
//!
//! A *hop* is one step of a lookup: `getent`, nsswitch.conf, resolv.conf, a resolver, or the agent.
//! A *remedy* is the text that fixes a hop: configuration lines, with comments on where to put
//! them.
//!
//! These commands change no file, and need neither root nor a token. A resolver is evaluated by its
//! answers, which also reveal a file that it does not include or has not reloaded yet. Its
//! configuration is only searched for a stale port.

pub(crate) mod setup;

mod check;

mod docker;

mod nsswitch;

mod resolv_conf;

mod lookup;

use std::net::{Ipv4Addr, SocketAddr};

use clap::{Args, Subcommand};
use lictor_base::model::config::forward::DNS_PORT;
use lictor_config::{Config, ConfigSources};

use crate::api::agent::AgentSelf;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::dns::dig::server;
use crate::dns::resolver::resolv_conf::ResolvConf;
use crate::dns::resolver::setup::SetupTarget;
use crate::error::CliError;
use crate::output::Output;

#[derive(Subcommand)]
pub(crate) enum ResolverCommand {
    /// Traces a lookup from the C library to the agent, and shows where it fails and how to fix it
    #[command(after_help = "lictor resolver check\nlictor resolver check web.service.consul\n\
        The exit code is 1 if a hop is wrong.")]
    Check {
        /// A name in the agent's domain or in a forwarded one, or a short name; by default the name of the service `consul`
        #[arg(value_name = "NAME", value_parser = parse_host_name)]
        name: Option<String>,
        /// The agent's DNS address; queried from the agent by default [env: LICTOR_DNS_ADDR]
        #[arg(long, value_name = "ADDRESS")]
        dns_addr: Option<String>,
        #[command(flatten)]
        agent: AgentDnsFlags,
    },
    /// Prints the lines that make a resolver forward the agent's domain to the agent
    #[command(
        after_help = "lictor resolver setup docker | sh\nlictor resolver setup -domain lab -dns-addr 10.0.0.5 dnsmasq > /etc/dnsmasq.d/lictor.conf"
    )]
    Setup {
        /// `systemd-resolved`, `dnsmasq`, `unbound`, `bind`, `coredns`, `resolv.conf` for no resolver, or `docker` for a script that also sets up containers
        #[arg(value_name = "KIND")]
        kind: Option<SetupTarget>,
        /// The DNS address of an agent; repeat it for several agents. It is queried from the agent by default [env: LICTOR_DNS_ADDR]
        #[arg(long, value_name = "ADDRESS")]
        dns_addr: Vec<String>,
        #[command(flatten)]
        agent: AgentDnsFlags,
    },
}

#[derive(Args)]
pub(crate) struct AgentDnsFlags {
    /// The agent's domain; queried from the agent by default
    #[arg(long, value_name = "DOMAIN", value_parser = parse_host_name)]
    domain: Option<String>,
    #[command(flatten)]
    http: ClientFlags,
}

pub(crate) fn run(command: &ResolverCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        ResolverCommand::Check { name, dns_addr, agent } => {
            // The report shows whether any assumed values were right.
            let (agent, _) = AgentDns::discover(dns_addr.as_slice(), agent, output)?;
            check::run(agent, name.as_deref(), output)
        }
        ResolverCommand::Setup { kind: Some(kind), dns_addr, agent } => {
            let (agent, assumption) = AgentDns::discover(dns_addr, agent, output)?;
            if let Some(assumption) = assumption {
                output.print_diagnostic(&format!("warning: {assumption}"));
            }
            output.print_text(&match kind {
                SetupTarget::Resolver(kind) => kind.setup_instructions(&agent),
                SetupTarget::Docker => docker::setup(&agent)?,
                SetupTarget::CoreDns => setup::coredns_instructions(&agent),
            })
        }
        ResolverCommand::Setup { kind: None, .. } => Err(CliError::with_hint(
            "Error! Missing KIND argument",
            "`lictor resolver check` finds out which resolver this machine uses",
        )),
    }
}

/// The DNS addresses and the domain of agents, which a resolver needs in order to forward to them.
struct AgentDns {
    /// Never empty. Only `setup` accepts several.
    addresses: Vec<SocketAddr>,
    /// Whether the user gave the addresses.
    is_explicit: bool,
    /// Lowercase, without a trailing dot.
    domain: String,
    /// The agent's forwarded zones in the same notation, if it reveals them.
    forwarded_zones: Vec<String>,
}

impl AgentDns {
    fn new(address: SocketAddr, domain: &str) -> Self {
        Self {
            addresses: vec![address],
            is_explicit: false,
            domain: domain.to_owned(),
            forwarded_zones: Vec::new(),
        }
    }

    /// Takes each value from the flags, or else from the agent. If the agent cannot be queried,
    /// reads the package's configuration, or else uses the defaults and also returns a message that
    /// says so.
    fn discover(
        dns_addrs: &[String],
        flags: &AgentDnsFlags,
        output: &mut Output,
    ) -> Result<(Self, Option<String>), CliError> {
        let addresses = parse_dns_addresses(dns_addrs)?;
        let (mut agent, reason) = match (addresses.first(), &flags.domain) {
            (Some(address), Some(domain)) => (Self::new(*address, domain), None),
            (address, _) => Self::query(&AgentClient::new(&flags.http, output)?, address.copied())?,
        };
        if !addresses.is_empty() {
            agent.addresses = addresses;
            agent.is_explicit = true;
        }
        if let Some(domain) = &flags.domain {
            agent.domain.clone_from(domain);
        }
        let assumption = reason.map(|reason| {
            let addresses = agent.join_addresses(" ", |it| format!("-dns-addr {it}"));
            format!("{reason}; assuming -domain {} {addresses}", agent.domain)
        });
        Ok((agent, assumption))
    }

    /// Returns the agent's settings, or the defaults and the reason why those are used.
    fn query(
        client: &AgentClient,
        address: Option<SocketAddr>,
    ) -> Result<(Self, Option<&'static str>), CliError> {
        let address = address.map_or_else(|| server::discover_agent_dns_address(client), Ok)?;
        let mut agent = Self::new(address, "consul");
        let reason = match client.fetch_json::<AgentSelf>(&ApiRequest::get("", "/v1/agent/self")) {
            Ok(AgentSelf { debug_config, .. }) => {
                if let Some(Ok(domain)) = debug_config.dns_domain.as_deref().map(parse_host_name) {
                    agent.domain = domain;
                }
                let zones = debug_config.dns_forward_zones.keys();
                agent.forwarded_zones = zones.filter_map(|it| parse_host_name(it).ok()).collect();
                return Ok((agent, None));
            }
            Err(CliError::HttpStatus { code: 403, .. }) => {
                "the agent shows its settings only to a token with `agent:read`"
            }
            Err(_) => "no agent answers over HTTP",
        };
        if client.host() == Some("127.0.0.1")
            && let Some(packaged) = Self::from_package_config()
        {
            return Ok((packaged, None));
        }
        Ok((agent, Some(reason)))
    }

    fn from_package_config() -> Option<Self> {
        let config = load_package_config()?;
        let ip = *config.dns_addrs().first()?;
        let ip = if ip.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { ip };
        let address = SocketAddr::new(ip, config.ports.dns.filter(|port| *port != 0)?);
        let zones = config.forward.zones.keys();
        Some(Self {
            forwarded_zones: zones.filter_map(|it| parse_host_name(it).ok()).collect(),
            ..Self::new(address, &parse_host_name(config.domain.as_str()).ok()?)
        })
    }

    /// Returns the address of the first agent.
    fn address(&self) -> SocketAddr {
        self.addresses.first().copied().unwrap_or(lookup::LOCALHOST)
    }

    fn join_addresses(&self, separator: &str, format: impl Fn(&SocketAddr) -> String) -> String {
        self.addresses.iter().map(format).collect::<Vec<_>>().join(separator)
    }

    fn has_in_domain(&self, name: &str) -> bool {
        name.ends_with(&format!(".{}", self.domain))
    }

    /// Returns a name that every agent resolves to 10.0.0.1, even without access to the catalog.
    fn probe_name(&self) -> String {
        format!("0a000001.addr.{}", self.domain)
    }

    /// Returns the agent with the domain that a resolver must forward to it for `name`. If that is
    /// unknown, it is the name's parent.
    fn for_name(&self, name: &str) -> Self {
        let domains = self.forwarded_zones.iter().chain([&self.domain]);
        let enclosing = domains.filter(|it| format!(".{name}").ends_with(&format!(".{it}")));
        let parent = name.split_once('.').map_or(name, |(_, parent)| parent);
        Self::new(
            self.address(),
            enclosing.max_by_key(|it| it.len()).map_or(parent, String::as_str),
        )
    }
}

/// Parses the values of `-dns-addr`, or else that of the environment, and removes duplicates.
fn parse_dns_addresses(flags: &[String]) -> Result<Vec<SocketAddr>, CliError> {
    let from_environment = flags.is_empty().then(|| server::configured_dns_address(None)).flatten();
    let mut addresses = Vec::new();
    for text in flags.iter().chain(&from_environment) {
        let address = server::resolve_address(text, server::DNS_PORT)?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

/// Finds an agent that does not reveal its settings. If its `default` address is closed, tries port 53
/// of that host and, for this machine, of the local name servers.
pub(super) fn probe_for_agent(default: SocketAddr) -> SocketAddr {
    if !lookup::is_closed(default) {
        return default;
    }
    let mut candidates = vec![SocketAddr::new(default.ip(), DNS_PORT)];
    if lookup::is_local_address(default) {
        let servers = ResolvConf::read().servers.into_iter();
        candidates.extend(servers.filter(|it| lookup::is_local_address(*it)));
    }
    candidates.into_iter().find(|it| lookup::is_agent(*it)).unwrap_or(default)
}

/// Loads the files of the Debian package's agent, in whichever role they are valid. Unlike the HTTP
/// API, they are available to root without a token.
fn load_package_config() -> Option<Config> {
    ["client", "server"].into_iter().find_map(|role| {
        let paths = vec![format!("/usr/share/lictor/{role}.hcl").into(), "/etc/lictor.d".into()];
        let sources = ConfigSources { paths, ..ConfigSources::default() };
        Some(lictor_config::load(&sources).ok()?.config)
    })
}

/// Parses a host name, allowing only characters that need no quoting in any resolver's
/// configuration.
fn parse_host_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim_matches('.').to_ascii_lowercase();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    // Label and name length limits from RFC 1035 §2.3.4.
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_plain);
    let is_name = name.len() <= 253 && name.split('.').all(is_label);
    is_name.then_some(name).ok_or("expected a DNS name of letters, digits, `-` and `_`")
}

/// Reads a C library configuration file. A byte order mark and carriage returns are preserved,
/// because the library sees them too.
fn read_libc_config_file(path: &str) -> std::io::Result<String> {
    Ok(String::from_utf8_lossy(&fs_err::read(path)?).into_owned())
}

#[cfg(test)]
mod tests;
