//! Implements `lictor resolver check`, which tests each step of name resolution and prints a fix
//! for the first broken one.

mod hop;

mod subject;

use std::io::ErrorKind;
use std::net::SocketAddr;

use hickory_proto::op::ResponseCode;
use lictor_base::model::config::forward::DNS_PORT;
use lictor_base::util::terminal::quote_for_shell;

use self::hop::{HopState, ResolutionHop};
use self::subject::TracedName;
use crate::dns::resolver::docker::DockerEngine;
use crate::dns::resolver::lookup::{
    self, AddressLookupResult, LOCALHOST, OutsideProbe, RESOLVED_STUB, is_local_address,
};
use crate::dns::resolver::nsswitch::NssHostSources;
use crate::dns::resolver::resolv_conf::ResolvConf;
use crate::dns::resolver::setup::{BIND_RECORD_LIMIT_REMEDY, BIND_RECORDS_MAX, ResolverKind};
use crate::dns::resolver::{AgentDns, read_libc_config_file};
use crate::error::CliError;
use crate::output::{Output, table};

pub(super) fn run(
    mut agent: AgentDns,
    name: Option<&str>,
    output: &mut Output,
) -> Result<(), CliError> {
    let conf = ResolvConf::read();
    let substitute = subject::find_substitute_for(&agent, &conf);
    if let Some(server) = substitute {
        agent.addresses = vec![server];
    }
    let TracedName { given, qualified, search } = match name {
        Some(name) => TracedName::expand(name, &agent, &conf)?,
        None => TracedName::exact(select_default_name(&agent, output)),
    };
    let trace = ResolutionTrace {
        expected: lookup::query_addresses(agent.address(), &qualified),
        is_agent_behind_resolver: substitute.is_some_and(|it| !lookup::is_agent(it)),
        agent: &agent,
        conf,
        given_name: given,
        name: qualified,
        outside: OutsideProbe::new(),
    };
    let hops = trace.check_resolution_steps(search);
    let rows: Vec<_> = hops.iter().map(ResolutionHop::to_row).collect();
    output.print_text(&table::render_rows(&rows))?;
    let name = &trace.given_name;
    for hop in &hops {
        if let HopState::Broken { remedy } = &hop.state {
            output.print_text(&format!("\n{remedy}\n"))?;
            return Err(CliError::Message(format!("{name} ends at {}", hop.name)));
        }
    }
    // Another resolver may get the same answer for an external name without the agent.
    let result = if agent.has_in_domain(&trace.name) {
        "reaches the agent"
    } else if trace.is_agent_behind_resolver {
        "resolves, but possibly not through an agent; pass `-dns-addr` to compare the answers"
    } else {
        "gets the agent's answer"
    };
    output.print_text(&format!("\n{name} {result}"))
}

/// Returns `consul.service.DOMAIN`. If the agent has no address for it, as when ACLs hide the service,
/// returns a name that resolves without the catalog.
fn select_default_name(agent: &AgentDns, output: &mut Output) -> String {
    let name = format!("consul.service.{}", agent.domain);
    let found = lookup::query_addresses(agent.address(), &name);
    if found.is_found() || !found.is_conclusive_answer() {
        return name;
    }
    output.print_diagnostic(&format!(
        "warning: the agent does not show {name}; check the name of a service too"
    ));
    agent.probe_name()
}

/// The name that `lictor resolver check` looks up, and the agent's own answer for it. Each
/// resolution step is expected to return that answer.
struct ResolutionTrace<'a> {
    agent: &'a AgentDns,
    /// Whether the address of `agent` is that of a resolver, which forwards to an unknown agent.
    is_agent_behind_resolver: bool,
    conf: ResolvConf,
    /// The name that is passed to the C library, which may be a short one.
    given_name: String,
    name: String,
    expected: AddressLookupResult,
    outside: OutsideProbe,
}

impl ResolutionTrace<'_> {
    fn check_resolution_steps(&self, search: Option<ResolutionHop>) -> Vec<ResolutionHop> {
        let agent = self.check_agent();
        let mut hops = Vec::from_iter(search);
        if agent.is_broken() {
            // Without the agent's answer, there is nothing to compare the other resolution steps
            // with.
            hops.push(agent);
            return hops;
        }
        hops.extend(self.check_nsswitch());
        hops.insert(0, self.check_getent(&hops));
        hops.push(agent);
        hops.extend(self.check_docker());
        hops
    }

    /// Checks the DNS server that Docker gives to containers. Unless that is the bridge, containers
    /// may not be meant to reach the agent, so a failure is only a warning.
    fn check_docker(&self) -> Option<ResolutionHop> {
        let engine = match DockerEngine::find() {
            Ok(engine) => engine?,
            Err(error) => return Some(ResolutionHop::warning("docker", error.to_string())),
        };
        let warning = |text: &str| {
            let text = format!("{text}; see `lictor resolver setup docker`");
            Some(ResolutionHop::warning("docker", text))
        };
        let Some(ip) = engine.first_dns_server().filter(|ip| !ip.is_loopback()) else {
            return warning("daemon.json names no DNS server that containers can reach");
        };
        let server = SocketAddr::new(ip, DNS_PORT);
        let found = lookup::query_addresses(server, &self.name);
        let text = format!("containers query {ip}, which {found}");
        if !self.matches_agent_answer(&found) {
            if ip != engine.bridge {
                return warning(&text);
            }
            Some(ResolutionHop::broken("docker", text, DOCKER_REMEDY.to_owned()))
        } else if self.outside.is_refused_by(server) {
            let text = format!("{text}, but refuses external names; set `recursors`");
            Some(ResolutionHop::warning("docker", text))
        } else {
            Some(ResolutionHop::passed("docker", text))
        }
    }

    fn check_getent(&self, later: &[ResolutionHop]) -> ResolutionHop {
        let found = lookup::lookup_with_getent(None, &self.given_name);
        let state = if let AddressLookupResult::Failed(kind) = found {
            return ResolutionHop::warning("getent", format!("cannot be run: {kind}"));
        } else if self.matches_agent_answer(&found) {
            HopState::Passed
        } else if later.iter().any(ResolutionHop::is_broken) {
            HopState::Blocked
        } else {
            HopState::Broken { remedy: LIBC_REMEDY.to_owned() }
        };
        ResolutionHop { name: "getent", text: found.to_string(), state }
    }

    /// Checks the `hosts` line of nsswitch.conf, and then the source on that line that would answer
    /// the lookup: /etc/hosts (`files`), systemd-resolved (`resolve`) or resolv.conf (`dns`).
    fn check_nsswitch(&self) -> Vec<ResolutionHop> {
        let sources =
            NssHostSources::parse(&read_libc_config_file("/etc/nsswitch.conf").unwrap_or_default());
        let downstream =
            sources.sources_tried_up_to_dns().into_iter().find_map(|source| match source {
                "dns" => Some(self.check_resolv_conf()),
                "files" => self.check_etc_hosts().map(|hop| vec![hop]),
                // Look up `localhost` to test whether the `resolve` source works. That succeeds only if
                // its NSS module is installed and systemd-resolved is running.
                "resolve" if lookup::lookup_with_getent(Some(source), "localhost").is_found() => {
                    let found = lookup::lookup_with_getent(Some(source), &self.given_name);
                    let other_names = self.check_other_names(&[RESOLVED_STUB]).into_iter();
                    Some(other_names.chain([self.check_resolver(RESOLVED_STUB, &found)]).collect())
                }
                _ => None,
            });
        let Some(mut hops) = downstream else {
            let text = format!("`{}` never reaches DNS", sources.to_line());
            let line = sources.with_dns_fallback_enabled().to_line();
            let remedy = format!("# Replace the `hosts` line of /etc/nsswitch.conf:\n{line}");
            return vec![ResolutionHop::broken("nsswitch.conf", text, remedy)];
        };
        hops.insert(0, ResolutionHop::passed("nsswitch.conf", sources.to_line()));
        hops
    }

    fn check_etc_hosts(&self) -> Option<ResolutionHop> {
        let found = lookup::lookup_with_getent(Some("files"), &self.given_name);
        let remedy = format!("# Remove `{}` from /etc/hosts.", self.given_name);
        found.is_found().then(|| {
            ResolutionHop::broken("/etc/hosts", format!("{found} before DNS is queried"), remedy)
        })
    }

    /// Checks resolv.conf, and the name server whose answer the C library would use.
    fn check_resolv_conf(&self) -> Vec<ResolutionHop> {
        let ResolvConf { servers, skipped: unused, warnings, .. } = &self.conf;
        let mut warnings = warnings.clone();
        let mut answers: Vec<_> = servers
            .iter()
            .map(|&server| (server, lookup::query_addresses(server, &self.name)))
            .collect();
        if let Some(hop) = self.check_rotation(&answers) {
            return vec![hop];
        }
        let used = answers.iter().position(|(_, found)| found.is_conclusive_answer()).unwrap_or(0);
        let (server, found) = answers.remove(used);
        let (working, failing): (Vec<_>, Vec<_>) =
            answers.into_iter().partition(|(_, found)| self.matches_agent_answer(found));
        warnings.extend(
            failing
                .iter()
                .map(|(other, found)| format!("also names {}, which {found}", other.ip())),
        );
        let mut hops: Vec<_> =
            warnings.into_iter().map(|text| ResolutionHop::warning("resolv.conf", text)).collect();

        let text = format!("leads to {}", server.ip());
        let direct = Some(self.agent.address()).filter(|address| address.port() == DNS_PORT);
        let unlisted = unused.iter().copied().chain([RESOLVED_STUB, LOCALHOST]).chain(direct);
        let unlisted = unlisted.filter(|other| !servers.contains(other));
        let mut others = working.into_iter().map(|(other, _)| other).chain(unlisted);
        if !self.matches_agent_answer(&found)
            && let Some(better) = others.find(|&other| {
                self.matches_agent_answer(&lookup::query_addresses(other, &self.name))
            })
        {
            let remedy = format!(
                "# Replace the `nameserver` lines of /etc/resolv.conf:\nnameserver {}\n\
                 # If a program writes that file, change its settings instead.\n\
                 # That server has to answer for all other names too.",
                better.ip()
            );
            hops.push(ResolutionHop::broken(
                "resolv.conf",
                format!("{text}, which {found}"),
                remedy,
            ));
            return hops;
        }
        hops.push(ResolutionHop::passed("resolv.conf", text));
        hops.extend(self.check_other_names(servers));
        hops.extend((server != self.agent.address()).then(|| self.check_resolver(server, &found)));
        hops
    }

    /// Fails if `options rotate` spreads the lookups over servers that disagree. The C library skips a
    /// server that returns an error, but accepts a denial.
    fn check_rotation(
        &self,
        answers: &[(SocketAddr, AddressLookupResult)],
    ) -> Option<ResolutionHop> {
        if !self.conf.rotates {
            return None;
        }
        let conclusive = answers.iter().filter(|(_, found)| found.is_conclusive_answer());
        let (working, wrong): (Vec<_>, Vec<_>) =
            conclusive.partition(|(_, found)| self.matches_agent_answer(found));
        let (server, found) = wrong.first().filter(|_| !working.is_empty())?;
        let text = format!("`options rotate` also sends lookups to {}, which {found}", server.ip());
        let lines: Vec<_> =
            working.iter().map(|(it, _)| format!("nameserver {}", it.ip())).collect();
        let remedy = format!(
            "# Replace the `nameserver` lines of /etc/resolv.conf:\n{}\n\
             # Or list these servers first, and remove `rotate` from the `options` line.\n\
             # If a program writes that file, change its settings instead.",
            lines.join("\n")
        );
        Some(ResolutionHop::broken("resolv.conf", text, remedy))
    }

    /// Warns if the machine depends on the agent for names outside its domain, and gets none.
    fn check_other_names(&self, servers: &[SocketAddr]) -> Option<ResolutionHop> {
        let warning = |text: &str| ResolutionHop::warning("other names", text.to_owned());
        let agent = self.agent.address();
        let is_agent = |it: &SocketAddr| {
            (*it == agent && !self.is_agent_behind_resolver) || self.outside.is_agent(*it)
        };
        if !servers.iter().all(is_agent) {
            let mut all = servers.iter().chain([&agent]);
            return all.all(|it| self.outside.is_refused_by(*it)).then(|| warning(
                "are refused; give the resolver another upstream server, or the agent `recursors`",
            ));
        }
        let mut is_slow = false;
        for server in servers {
            let rcode = self.outside.resolve(*server);
            if let Some(ResponseCode::NoError | ResponseCode::NXDomain) = rcode {
                return None;
            }
            is_slow |= rcode.is_none();
        }
        Some(warning(if is_slow {
            "get no quick answer, and the agent is the only name server; check its `recursors`"
        } else {
            "fail, because the agent is the only name server; it needs working `recursors`"
        }))
    }

    fn check_resolver(&self, server: SocketAddr, found: &AddressLookupResult) -> ResolutionHop {
        let text = format!("{} {found}", server.ip());
        if let AddressLookupResult::Failed(ErrorKind::ConnectionRefused) = found {
            let remedy = format!(
                "# Start the resolver at {}. If there is none:\n{GENERIC_REMEDY}",
                server.ip()
            );
            return ResolutionHop::broken("resolver", text, remedy);
        }
        let route = &self.agent.for_name(&self.name);
        let kind = lookup::identify_resolver_software(server);
        let name = kind.map_or("resolver", ResolverKind::program_name);
        let is_working = self.matches_agent_answer(found);
        let is_local = is_local_address(server);
        let config = match kind {
            Some(kind) if is_local => read_libc_config_file(kind.config_path()).unwrap_or_default(),
            _ => String::new(),
        };
        if let Some(kind) = kind
            && let Some(port) = kind.find_stale_port(&config, route)
        {
            let current = self.agent.address().port();
            let text = format!("{text}: it forwards to port {port}, but the agent has {current}");
            // The answer may come from the cache, or from another agent.
            if is_working {
                return ResolutionHop::warning(name, text);
            }
            return ResolutionHop::broken(name, text, kind.setup_instructions(route));
        }
        if kind.is_none_or(|kind| matches!(kind, ResolverKind::Bind))
            && self.exceeds_record_limit(server)
        {
            let text = format!("{text}: it refuses more than {BIND_RECORDS_MAX} records");
            let remedy =
                format!("{BIND_RECORD_LIMIT_REMEDY}\n{}", ResolverKind::Bind.restart_hint());
            return ResolutionHop::broken(name, text, remedy);
        }
        if is_working {
            return ResolutionHop::passed(name, text);
        }
        if matches!(self.expected, AddressLookupResult::Alias(_)) && self.reaches_agent(server) {
            return ResolutionHop::broken(name, text, HOST_NAME_REMEDY.to_owned());
        }
        // dnsmasq also refuses a name for which it has no server. A refusal may hide the version.
        if *found == AddressLookupResult::Empty(ResponseCode::Refused)
            && matches!(kind, None | Some(ResolverKind::Bind | ResolverKind::Unbound))
            && is_local
        {
            return ResolutionHop::broken(name, text, RECURSION_REMEDY.to_owned());
        }
        // If the agent listens only on loopback, a resolver on another machine cannot forward
        // queries to it.
        let can_forward = !self.agent.address().ip().is_loopback() || is_local;
        let kind = match kind {
            Some(kind) if can_forward => kind,
            _ => return ResolutionHop::broken(name, text, GENERIC_REMEDY.to_owned()),
        };
        if self.matches_agent_answer(&lookup::query_without_dnssec_validation(server, &self.name)) {
            return ResolutionHop::broken(
                name,
                format!("{text}: DNSSEC validation fails"),
                kind.dnssec_exemption_instructions(route),
            );
        }
        if *found == AddressLookupResult::Empty(ResponseCode::NoError)
            && let Some(remedy) = kind.rebinding_exemption_instructions(route)
        {
            return ResolutionHop::broken(
                name,
                format!("{text}: it drops private addresses"),
                remedy,
            );
        }
        ResolutionHop::broken(name, text, kind.repair_instructions(&config, route))
    }

    /// Returns whether a resolver that reaches the agent fails because of the number of records.
    fn exceeds_record_limit(&self, server: SocketAddr) -> bool {
        let is_refused = |rtype| {
            BIND_RECORDS_MAX < lookup::count_records(self.agent.address(), &self.name, rtype)
                && lookup::count_records(server, &self.name, rtype) == 0
        };
        ["A", "AAAA", "SRV"].into_iter().any(is_refused) && self.reaches_agent(server)
    }

    fn reaches_agent(&self, server: SocketAddr) -> bool {
        lookup::query_addresses(server, &self.agent.probe_name()).is_found()
    }

    fn check_agent(&self) -> ResolutionHop {
        let address = self.agent.address();
        let text = if self.is_agent_behind_resolver {
            format!("is behind {}, which {}", address.ip(), self.expected)
        } else {
            format!("{address} {}", self.expected)
        };
        let explain = format!("`lictor dig -explain {}`", quote_for_shell(&self.name));
        let remedy = match self.expected {
            AddressLookupResult::Found(_) => return ResolutionHop::passed("agent", text),
            AddressLookupResult::Alias(_) => {
                return ResolutionHop::passed(
                    "agent",
                    format!("{text}; set `recursors` unless the resolver follows it"),
                );
            }
            // The agent may still be waiting for a server when the query times out.
            _ if !self.agent.has_in_domain(&self.name) && self.reaches_agent(address) => format!(
                "# This name is not in the catalog. {explain} shows the agent's source for it,\n\
                 # and `lictor status` names the forwarded zones and recursors that fail."
            ),
            AddressLookupResult::Failed(_) => {
                "# Start the agent, or give its address with `-dns-addr`.".to_owned()
            }
            AddressLookupResult::Empty(ResponseCode::Refused) => REFUSED_REMEDY.to_owned(),
            AddressLookupResult::Empty(ResponseCode::NXDomain) if !self.reaches_agent(address) => {
                OTHER_DOMAIN_REMEDY.to_owned()
            }
            AddressLookupResult::Empty(_) => format!(
                "# {explain} says why. A new service file needs `lictor reload`.\n\
                 # With ACLs, the token in `acl.tokens.dns` has to read the service and its nodes."
            ),
        };
        ResolutionHop::broken("agent", text, remedy)
    }

    /// Returns whether `found` contains an address that the agent returns for the name.
    ///
    /// Each answer of the agent may be a random subset of the addresses, so the query is repeated
    /// until one matches or `REPEAT_ANSWERS_MAX` consecutive answers bring no new address.
    fn matches_agent_answer(&self, found: &AddressLookupResult) -> bool {
        if let AddressLookupResult::Alias(_) = self.expected {
            return matches!(found, AddressLookupResult::Found(_));
        }
        let (AddressLookupResult::Found(found), AddressLookupResult::Found(expected)) =
            (found, &self.expected)
        else {
            return false;
        };
        let mut seen = expected.clone();
        let mut tries_left = REPEAT_ANSWERS_MAX;
        while found.is_disjoint(&seen) && 0 < tries_left {
            let AddressLookupResult::Found(addresses) =
                lookup::query_addresses(self.agent.address(), &self.name)
            else {
                break;
            };
            tries_left =
                if addresses.is_subset(&seen) { tries_left - 1 } else { REPEAT_ANSWERS_MAX };
            seen.extend(addresses);
        }
        !found.is_disjoint(&seen)
    }
}

/// When the agent is queried repeatedly to collect all addresses of a name, stop after this many
/// consecutive answers without a new address.
const REPEAT_ANSWERS_MAX: usize = 500;

const LIBC_REMEDY: &str = "\
# DNS has the answer, but the C library does not pass it on. The usual causes:
# - nscd has cached an old answer: run `nscd -i hosts`.
# - Another source in nsswitch.conf answers first.
# - The name has only IPv6 addresses and this machine has none, or the same for IPv4.";

const GENERIC_REMEDY: &str = "\
# Run a resolver on this machine that forwards to the agent, and name it in /etc/resolv.conf.
# `lictor resolver setup KIND` prints the lines for systemd-resolved, dnsmasq, unbound and bind;
# `lictor resolver setup resolv.conf` shows how to do without a resolver.";

const HOST_NAME_REMEDY: &str = "\
# The resolver reaches the agent, but the service's address is a host name that neither resolves.
# Register an IP address instead, or give the agent `recursors` that know that name.";

const RECURSION_REMEDY: &str = "\
# The resolver must allow recursive queries from this machine, even for a forwarded domain.
# For BIND, check `recursion`, `allow-recursion` and `allow-query`.
# For unbound, check `access-control` and `local-zone`.";

const DOCKER_REMEDY: &str = "# Run as root: lictor resolver setup docker | sh";

const OTHER_DOMAIN_REMEDY: &str = "# The agent has another domain: give it with `-domain`.";

const REFUSED_REMEDY: &str = "\
# If the agent has another domain, give it with `-domain`.
# Otherwise `dns_config.allow_clients` or `dns_config.deny_clients` blocks this machine.";
