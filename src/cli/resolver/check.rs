//! A name → a line for each hop between a program and the agent, and the remedy for the first wrong one.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};

use hickory_proto::op::ResponseCode;
use lictor_base::model::forward_config::DNS_PORT;

use crate::cli::fault::Fault;
use crate::cli::output::Output;
use crate::cli::resolver::lookup::{self, LOCALHOST, Lookup, RESOLVED_STUB};
use crate::cli::resolver::nsswitch::HostSources;
use crate::cli::resolver::resolv_conf::ResolvConf;
use crate::cli::resolver::setup::ResolverKind;
use crate::cli::resolver::{AgentDns, read};
use crate::cli::table;

pub(super) fn run(agent: &AgentDns, name: Option<&str>, output: &mut Output) -> Result<(), Fault> {
    let domain = &agent.domain;
    let trace = match name {
        None => Trace::of_default_name(agent, output),
        Some(name) if name.ends_with(&format!(".{domain}")) => Trace::new(agent, name.to_owned()),
        Some(name) => {
            return Err(Fault::Advised {
                text: format!("`{name}` is not in the domain `{domain}`"),
                hint: format!(
                    "give a full name such as web.service.{domain}, or another `-domain`"
                ),
            });
        }
    };
    let hops = trace.hops();
    let rows: Vec<_> = hops.iter().map(Hop::row).collect();
    output.text(&table::show(&rows))?;
    for hop in &hops {
        if let HopState::Wrong { remedy } = &hop.state {
            output.text(&format!("\n{remedy}\n"))?;
            return Err(Fault::Refused(format!("{} ends at {}", trace.name, hop.name)));
        }
    }
    output.text(&format!("\n{} reaches the agent", trace.name))
}

/// A line of the report.
struct Hop {
    name: &'static str,
    text: String,
    state: HopState,
}

enum HopState {
    Fine,
    /// A flaw that the name does not end at.
    Warning,
    /// It fails because a later hop is wrong.
    Failed,
    Wrong {
        remedy: String,
    },
}

impl Hop {
    fn fine(name: &'static str, text: String) -> Self {
        Self { name, text, state: HopState::Fine }
    }

    fn warning(name: &'static str, text: String) -> Self {
        Self { name, text, state: HopState::Warning }
    }

    fn wrong(name: &'static str, text: String, remedy: String) -> Self {
        Self { name, text, state: HopState::Wrong { remedy } }
    }

    fn is_wrong(&self) -> bool {
        matches!(self.state, HopState::Wrong { .. })
    }

    fn row(&self) -> Vec<String> {
        let verdict = match self.state {
            HopState::Fine => "ok",
            HopState::Warning => "warn",
            HopState::Failed => "fails",
            HopState::Wrong { .. } => "WRONG",
        };
        table::row(&[verdict, self.name, &self.text])
    }
}

/// A name, and the agent's answer that each hop is compared with.
struct Trace<'a> {
    agent: &'a AgentDns,
    name: String,
    expected: Lookup,
}

impl<'a> Trace<'a> {
    fn new(agent: &'a AgentDns, name: String) -> Self {
        Self { agent, expected: lookup::ask(agent.address, &name), name }
    }

    /// The service of the servers. If ACLs hide it, a name that spells its own address and needs no catalog.
    fn of_default_name(agent: &'a AgentDns, output: &mut Output) -> Self {
        let trace = Self::new(agent, format!("consul.service.{}", agent.domain));
        if trace.expected.is_found() || !trace.expected.is_final() {
            return trace;
        }
        output.note(&format!(
            "warning: the agent does not show {}; check the name of a service too",
            trace.name
        ));
        Self::new(agent, format!("0a000001.addr.{}", agent.domain))
    }

    fn hops(&self) -> Vec<Hop> {
        let agent = self.agent_hop();
        if agent.is_wrong() {
            // There is no answer to compare the other hops with.
            return vec![agent];
        }
        let mut hops = self.nsswitch_hops();
        hops.insert(0, self.getent_hop(&hops));
        hops.push(agent);
        hops
    }

    fn getent_hop(&self, later: &[Hop]) -> Hop {
        let found = lookup::getent(None, &self.name);
        let state = if let Lookup::Failed(kind) = found {
            return Hop::warning("getent", format!("cannot be run: {kind}"));
        } else if self.is_from_agent(&found) {
            HopState::Fine
        } else if later.iter().any(Hop::is_wrong) {
            HopState::Failed
        } else {
            HopState::Wrong { remedy: C_LIBRARY.to_owned() }
        };
        Hop { name: "getent", text: found.to_string(), state }
    }

    /// nsswitch.conf, and the hops behind the source that answers.
    fn nsswitch_hops(&self) -> Vec<Hop> {
        let sources = HostSources::parse(&read("/etc/nsswitch.conf").unwrap_or_default());
        let behind = sources.reached().into_iter().find_map(|source| match source {
            "dns" => Some(self.resolv_conf_hops()),
            "files" => self.hosts_hop().map(|hop| vec![hop]),
            // It knows `localhost` if its module is installed and systemd-resolved runs.
            "resolve" if lookup::getent(Some(source), "localhost").is_found() => Some(vec![
                self.resolver_hop(RESOLVED_STUB, &lookup::getent(Some(source), &self.name)),
            ]),
            _ => None,
        });
        let Some(mut hops) = behind else {
            let text = format!("`{}` never reaches DNS", sources.line());
            let line = sources.mended().line();
            let remedy = format!("# Replace the `hosts` line of /etc/nsswitch.conf:\n{line}");
            return vec![Hop::wrong("nsswitch.conf", text, remedy)];
        };
        hops.insert(0, Hop::fine("nsswitch.conf", sources.line()));
        hops
    }

    fn hosts_hop(&self) -> Option<Hop> {
        let found = lookup::getent(Some("files"), &self.name);
        let remedy = format!("# Remove `{}` from /etc/hosts.", self.name);
        found
            .is_found()
            .then(|| Hop::wrong("/etc/hosts", format!("{found} before DNS is asked"), remedy))
    }

    /// resolv.conf, and the server whose answer the C library takes.
    fn resolv_conf_hops(&self) -> Vec<Hop> {
        let text = read("/etc/resolv.conf");
        let ResolvConf { servers, unused, mut warnings } =
            ResolvConf::parse(text.as_deref().unwrap_or_default());
        warnings.extend(text.err().map(|error| error.to_string()));
        let mut answers: Vec<_> =
            servers.iter().map(|&server| (server, lookup::ask(server, &self.name))).collect();
        let taken = answers.iter().position(|(_, found)| found.is_final()).unwrap_or(0);
        let (server, found) = answers.remove(taken);
        let (working, failing): (Vec<_>, Vec<_>) =
            answers.into_iter().partition(|(_, found)| self.is_from_agent(found));
        warnings.extend(
            failing
                .iter()
                .map(|(other, found)| format!("also names {}, which {found}", other.ip())),
        );
        let mut hops: Vec<_> =
            warnings.into_iter().map(|text| Hop::warning("resolv.conf", text)).collect();

        let text = format!("leads to {}", server.ip());
        let direct = Some(self.agent.address).filter(|address| address.port() == DNS_PORT);
        let unlisted = unused.into_iter().chain([RESOLVED_STUB, LOCALHOST]).chain(direct);
        let unlisted = unlisted.filter(|other| !servers.contains(other));
        let mut others = working.into_iter().map(|(other, _)| other).chain(unlisted);
        if !self.is_from_agent(&found)
            && let Some(better) =
                others.find(|&other| self.is_from_agent(&lookup::ask(other, &self.name)))
        {
            let remedy = format!(
                "# Replace the `nameserver` lines of /etc/resolv.conf:\nnameserver {}\n\
                 # If a program writes that file, change its settings instead.\n\
                 # That server has to answer for all other names too.",
                better.ip()
            );
            hops.push(Hop::wrong("resolv.conf", format!("{text}, which {found}"), remedy));
            return hops;
        }
        hops.push(Hop::fine("resolv.conf", text));
        hops.extend((server != self.agent.address).then(|| self.resolver_hop(server, &found)));
        hops
    }

    fn resolver_hop(&self, server: SocketAddr, found: &Lookup) -> Hop {
        let text = format!("{} {found}", server.ip());
        if let Lookup::Failed(ErrorKind::ConnectionRefused) = found {
            let remedy = format!(
                "# Start the resolver at {}. If there is none:\n{ANY_RESOLVER}",
                server.ip()
            );
            return Hop::wrong("resolver", text, remedy);
        }
        let kind = lookup::identify(server);
        let name = kind.map_or("resolver", ResolverKind::program);
        if self.is_from_agent(found) {
            return Hop::fine(name, text);
        }
        // The resolver of another machine cannot reach the loopback address of this one.
        let can_forward = !self.agent.address.ip().is_loopback() || is_local(server);
        let Some(kind) = kind.filter(|_| can_forward) else {
            return Hop::wrong(name, text, ANY_RESOLVER.to_owned());
        };
        if self.is_from_agent(&lookup::ask_unvalidated(server, &self.name)) {
            return Hop::wrong(
                name,
                format!("{text}: DNSSEC validation fails"),
                kind.unsigned(self.agent),
            );
        }
        if *found == Lookup::Empty(ResponseCode::NoError)
            && let Some(remedy) = kind.private(self.agent)
        {
            return Hop::wrong(name, format!("{text}: it drops private addresses"), remedy);
        }
        Hop::wrong(name, text, kind.setup(self.agent))
    }

    fn agent_hop(&self) -> Hop {
        let text = format!("{} {}", self.agent.address, self.expected);
        let remedy = match self.expected {
            Lookup::Found(_) => return Hop::fine("agent", text),
            Lookup::Failed(_) => {
                "# Start the agent, or give its address with `-dns-addr`.".to_owned()
            }
            Lookup::Empty(ResponseCode::Refused) => REFUSED.to_owned(),
            Lookup::Empty(_) => format!(
                "# `lictor dig -explain {}` says why.\n\
                 # With ACLs, the token in `acl.tokens.dns` has to read the service and its nodes.",
                self.name
            ),
        };
        Hop::wrong("agent", text, remedy)
    }

    /// Whether one of the addresses is the agent's. It may draw a few for each answer, so it is asked until it has named
    /// no new one for long.
    fn is_from_agent(&self, found: &Lookup) -> bool {
        let (Lookup::Found(found), Lookup::Found(expected)) = (found, &self.expected) else {
            return false;
        };
        let (mut named, mut draws_left) = (expected.clone(), DRAWS_WITHOUT_NEWS);
        while found.is_disjoint(&named) && 0 < draws_left {
            let Lookup::Found(drawn) = lookup::ask(self.agent.address, &self.name) else { break };
            draws_left = if drawn.is_subset(&named) { draws_left - 1 } else { DRAWS_WITHOUT_NEWS };
            named.extend(drawn);
        }
        !found.is_disjoint(&named)
    }
}

/// Whether a server is on this machine: only then can its address be bound.
fn is_local(server: SocketAddr) -> bool {
    UdpSocket::bind((server.ip(), 0)).is_ok()
}

/// How often the agent has to repeat addresses before they count as all that the name has.
const DRAWS_WITHOUT_NEWS: usize = 500;

const C_LIBRARY: &str = "\
# DNS has the answer, but the C library does not pass it on. The usual causes:
# - nscd keeps an old answer: run `nscd -i hosts`.
# - Another source in nsswitch.conf answers first, or `options rotate` in resolv.conf picks another server.
# - The name has only IPv6 addresses and this machine has none, or the same for IPv4.";

const ANY_RESOLVER: &str = "\
# Run a resolver on this machine that forwards to the agent, and name it in /etc/resolv.conf.
# `lictor resolver setup KIND` prints the lines for systemd-resolved, dnsmasq, unbound and bind;
# `lictor resolver setup resolv.conf` shows how to do without a resolver.";

const REFUSED: &str = "\
# If the agent has another domain, give it with `-domain`.
# Otherwise `dns_config.allow_clients` or `dns_config.deny_clients` keeps this machine out.";
