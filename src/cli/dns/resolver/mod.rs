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
        /// A name in the agent's domain; by default the name of the service `consul`
        #[arg(value_name = "NAME", value_parser = parse_host_name)]
        name: Option<String>,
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
        #[command(flatten)]
        agent: AgentDnsFlags,
    },
}

#[derive(Args)]
pub(crate) struct AgentDnsFlags {
    /// The agent's DNS address; queried from the agent by default [env: LICTOR_DNS_ADDR]
    #[arg(long, value_name = "ADDRESS")]
    dns_addr: Option<String>,
    /// The agent's domain; queried from the agent by default
    #[arg(long, value_name = "DOMAIN", value_parser = parse_host_name)]
    domain: Option<String>,
    #[command(flatten)]
    http: ClientFlags,
}

pub(crate) fn run(command: &ResolverCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        ResolverCommand::Check { name, agent } => {
            check::run(&AgentDns::discover(agent, output)?, name.as_deref(), output)
        }
        ResolverCommand::Setup { kind: Some(kind), agent } => {
            let agent = AgentDns::discover(agent, output)?;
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

/// The agent's DNS address and domain, which a resolver needs in order to forward to it.
struct AgentDns {
    address: SocketAddr,
    /// Lowercase, without a trailing dot.
    domain: String,
}

impl AgentDns {
    /// Takes each value from the flags, or else from the agent. If the agent cannot be queried,
    /// reads the package's configuration, or else warns and uses the defaults.
    fn discover(flags: &AgentDnsFlags, output: &mut Output) -> Result<Self, CliError> {
        let explicit = server::configured_dns_address(flags.dns_addr.as_deref());
        let explicit =
            explicit.map(|text| server::resolve_address(&text, server::DNS_PORT)).transpose()?;
        if let (Some(address), Some(domain)) = (explicit, flags.domain.clone()) {
            return Ok(Self { address, domain });
        }
        let client = AgentClient::new(&flags.http, output)?;
        let address = explicit.map_or_else(|| server::discover_agent_dns_address(&client), Ok)?;
        let settings = client.fetch_json::<AgentSelf>(&ApiRequest::get("", "/v1/agent/self"));
        if settings.is_err()
            && client.host() == Some("127.0.0.1")
            && let Some(packaged) = Self::from_package_config()
        {
            let domain = flags.domain.clone().unwrap_or(packaged.domain);
            return Ok(Self { address: explicit.unwrap_or(packaged.address), domain });
        }
        let configured = settings.as_ref().ok().and_then(|settings| {
            parse_host_name(settings.debug_config.dns_domain.as_deref()?).ok()
        });
        let domain = flags.domain.clone().or(configured).unwrap_or_else(|| "consul".to_owned());
        if let Err(error) = settings {
            let reason = if matches!(error, CliError::HttpStatus { code: 403, .. }) {
                "the agent shows its settings only to a token with `agent:read`"
            } else {
                "no agent answers over HTTP"
            };
            output.print_diagnostic(&format!(
                "warning: {reason}; assuming -domain {domain} -dns-addr {address}"
            ));
        }
        Ok(Self { address, domain })
    }

    fn from_package_config() -> Option<Self> {
        let config = load_package_config()?;
        let ip = *config.dns_addrs().first()?;
        let ip = if ip.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { ip };
        let address = SocketAddr::new(ip, config.ports.dns.filter(|port| *port != 0)?);
        Some(Self { address, domain: parse_host_name(config.domain.as_str()).ok()? })
    }
}

/// Finds an agent that does not reveal its settings. If its `default` address is closed, tries port 53
/// of that host and, for this machine, of the local name servers.
pub(super) fn probe_for_agent(default: SocketAddr) -> SocketAddr {
    if !lookup::is_closed(default) {
        return default;
    }
    let mut candidates = vec![SocketAddr::new(default.ip(), DNS_PORT)];
    if lookup::is_local_address(default) {
        let text = read_libc_config_file("/etc/resolv.conf").unwrap_or_default();
        let servers = ResolvConf::parse(&text).servers.into_iter();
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
