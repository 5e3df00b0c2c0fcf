//! Looks up addresses through a DNS server or the C library, and identifies the software of a DNS
//! server.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::process::Command;
use std::time::Duration;
use std::{fmt, io};

use hickory_proto::op::{Message, ResponseCode};
use lictor_base::model::config::forward::DNS_PORT;
use lictor_dns::responder::query::{EdnsOptions, QueryOptions, build_query};
use tokio::time::Instant;

use crate::dns::dig;
use crate::dns::resolver::setup::ResolverKind;

#[derive(PartialEq, Eq)]
pub(super) enum AddressLookupResult {
    /// At least one address.
    Found(BTreeSet<IpAddr>),
    /// A CNAME to this name, without addresses.
    Alias(String),
    /// The response contains no address.
    Empty(ResponseCode),
    /// No response was received.
    Failed(io::ErrorKind),
}

impl AddressLookupResult {
    fn from_answer(addresses: BTreeSet<IpAddr>, rcode: ResponseCode) -> Self {
        // Accept addresses only with NOERROR, because systemd-resolved includes records that failed
        // DNSSEC validation in its SERVFAIL response.
        let is_found = rcode == ResponseCode::NoError && !addresses.is_empty();
        if is_found { Self::Found(addresses) } else { Self::Empty(rcode) }
    }

    pub(super) fn is_found(&self) -> bool {
        matches!(self, Self::Found(_))
    }

    /// Returns whether the name exists, and ends the C library's search.
    pub(super) fn has_records(&self) -> bool {
        matches!(self, Self::Found(_) | Self::Alias(_))
    }

    /// Returns whether this is an agent's answer for [`AgentDns::probe_name`](super::AgentDns).
    pub(super) fn is_probe_answer(&self) -> bool {
        *self == Self::Found([Ipv4Addr::new(10, 0, 0, 1).into()].into())
    }

    /// Returns whether the C library would accept this result (NOERROR or NXDOMAIN) instead of
    /// trying the next name server in resolv.conf.
    pub(super) fn is_conclusive_answer(&self) -> bool {
        matches!(
            self,
            Self::Alias(_)
                | Self::Found(_)
                | Self::Empty(ResponseCode::NoError | ResponseCode::NXDomain)
        )
    }
}

impl fmt::Display for AddressLookupResult {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Found(addresses) => {
                let listed: Vec<_> =
                    addresses.iter().take(ADDRESSES_PRINTED_MAX).map(IpAddr::to_string).collect();
                let more = if listed.len() < addresses.len() { " and more" } else { "" };
                write!(out, "answers {}{more}", listed.join(", "))
            }
            Self::Alias(name) => write!(out, "answers with a CNAME to {name}, but no address"),
            Self::Empty(ResponseCode::NoError) => write!(out, "finds no address"),
            Self::Empty(rcode) => write!(out, "answers {}", format!("{rcode:?}").to_uppercase()),
            Self::Failed(kind) => write!(out, "does not answer: {kind}"),
        }
    }
}

/// Queries a server for A records, and for AAAA records if the name has none.
pub(super) fn query_addresses(server: SocketAddr, name: &str) -> AddressLookupResult {
    query_with_options(server, name, &QueryOptions::default())
}

/// Returns how many records a resolver gets from `server`. It uses EDNS, so `udp_answer_limit` does
/// not apply.
pub(super) fn count_records(server: SocketAddr, name: &str, rtype: &str) -> usize {
    let options = QueryOptions { edns: Some(EdnsOptions::for_tool()), ..QueryOptions::default() };
    send_dns_query(server, name, rtype, &options).map_or(0, |reply| reply.answers.len())
}

/// Queries a server like [`query_addresses`], with DNSSEC validation disabled (RFC 4035 §3.2.2).
pub(super) fn query_without_dnssec_validation(
    server: SocketAddr,
    name: &str,
) -> AddressLookupResult {
    // systemd-resolved honors the CD bit only if DO is also set.
    let edns = Some(EdnsOptions { dnssec_ok: true, ..EdnsOptions::default() });
    query_with_options(
        server,
        name,
        &QueryOptions { checking_disabled: true, edns, ..QueryOptions::default() },
    )
}

/// Looks up a name through the C library, using one nsswitch.conf source or, with `None`, all of
/// them.
///
/// `getent` uses the system's C library even if lictor is linked against a different one.
pub(super) fn lookup_with_getent(source: Option<&str>, name: &str) -> AddressLookupResult {
    let source = source.map(|source| format!("--service={source}"));
    match Command::new("getent").args(source).args(["ahosts", name]).output() {
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stdout);
            let addresses = text.split_whitespace().filter_map(|word| word.parse().ok());
            AddressLookupResult::from_answer(addresses.collect(), ResponseCode::NoError)
        }
        Err(error) => AddressLookupResult::Failed(error.kind()),
    }
}

/// Identifies a resolver's software, such as dnsmasq, by its address or its `version.bind` record.
/// Returns `None` if the software is unknown or hides its version.
pub(super) fn identify_resolver_software(server: SocketAddr) -> Option<ResolverKind> {
    if server == RESOLVED_STUB {
        return Some(ResolverKind::SystemdResolved);
    }
    parse_version(&query_version(server).ok()?)
}

fn parse_version(answer: &Message) -> Option<ResolverKind> {
    match answer.answers.first()?.data.to_string().split([' ', '-', '.']).next()? {
        "dnsmasq" => Some(ResolverKind::Dnsmasq),
        "unbound" => Some(ResolverKind::Unbound),
        "9" => Some(ResolverKind::Bind),
        "lictor" => Some(ResolverKind::Direct),
        _ => None,
    }
}

pub(super) fn is_agent(server: SocketAddr) -> bool {
    matches!(identify_resolver_software(server), Some(ResolverKind::Direct))
}

/// Returns whether a DNS server's IP address belongs to this machine, by trying to bind it.
pub(super) fn is_local_address(server: SocketAddr) -> bool {
    UdpSocket::bind((server.ip(), 0)).is_ok()
}

/// Returns whether the host reports that nothing listens on the port.
pub(super) fn is_closed(server: SocketAddr) -> bool {
    query_version(server).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

fn query_version(server: SocketAddr) -> io::Result<Message> {
    let options = QueryOptions { class: CLASS_CHAOS, ..QueryOptions::default() };
    send_dns_query(server, VERSION_NAME, "TXT", &options)
}

fn query_with_options(
    server: SocketAddr,
    name: &str,
    options: &QueryOptions,
) -> AddressLookupResult {
    let query_type = |rtype| match send_dns_query(server, name, rtype, options) {
        Ok(answer) => {
            let addresses = answer.answers.iter().filter_map(|record| record.data.ip_addr());
            let alias = answer
                .answers
                .iter()
                .rfind(|it| it.record_type() == hickory_proto::rr::RecordType::CNAME);
            match (
                AddressLookupResult::from_answer(
                    addresses.collect(),
                    answer.metadata.response_code,
                ),
                alias,
            ) {
                (AddressLookupResult::Empty(ResponseCode::NoError), Some(alias)) => {
                    AddressLookupResult::Alias(alias.data.to_string())
                }
                (result, _) => result,
            }
        }
        Err(error) => AddressLookupResult::Failed(error.kind()),
    };
    match query_type("A") {
        AddressLookupResult::Alias(_) | AddressLookupResult::Empty(ResponseCode::NoError) => {
            query_type("AAAA")
        }
        lookup => lookup,
    }
}

fn send_dns_query(
    server: SocketAddr,
    name: &str,
    rtype: &str,
    options: &QueryOptions,
) -> io::Result<Message> {
    let query = encode_query(name, rtype, options)?;
    let mut answer = dig::query_udp(server, &query)?;
    if dig::is_truncated(&answer) {
        answer = dig::query_tcp(server, &query)?;
    }
    Message::from_vec(&answer).map_err(|_| io::ErrorKind::InvalidData.into())
}

fn encode_query(name: &str, rtype: &str, options: &QueryOptions) -> io::Result<Vec<u8>> {
    #[expect(clippy::disallowed_methods, reason = "a CLI command is never replayed")]
    let id = fastrand::u16(..);
    build_query(name, rtype, options, id).map_err(|_| io::ErrorKind::InvalidInput.into())
}

/// Tests how servers treat a name outside the agent's domain. A site without Internet access may
/// never answer, so all queries share one short time limit, and none is retried.
pub(super) struct OutsideProbe {
    time_left: Cell<Duration>,
}

impl OutsideProbe {
    pub(super) fn new() -> Self {
        Self { time_left: Cell::new(OUTSIDE_PROBE_TIME) }
    }

    /// Returns the response code for an outside name, or `None` if no response arrives in time.
    pub(super) fn resolve(&self, server: SocketAddr) -> Option<ResponseCode> {
        let answer = self.query(server, OUTSIDE_NAME, "A", &QueryOptions::default())?;
        Some(answer.metadata.response_code)
    }

    pub(super) fn is_refused_by(&self, server: SocketAddr) -> bool {
        self.resolve(server) == Some(ResponseCode::Refused)
    }

    pub(super) fn is_agent(&self, server: SocketAddr) -> bool {
        let options = QueryOptions { class: CLASS_CHAOS, ..QueryOptions::default() };
        let answer = self.query(server, VERSION_NAME, "TXT", &options);
        matches!(answer.as_ref().and_then(parse_version), Some(ResolverKind::Direct))
    }

    fn query(
        &self,
        server: SocketAddr,
        name: &str,
        rtype: &str,
        options: &QueryOptions,
    ) -> Option<Message> {
        let query = encode_query(name, rtype, options).ok()?;
        let started = Instant::now();
        let timeout = self.time_left.get().max(OUTSIDE_QUERY_TIME_MIN);
        let answer = dig::query_udp_with_timeouts(server, &query, &[timeout]);
        self.time_left.set(self.time_left.get().saturating_sub(started.elapsed()));
        Message::from_vec(&answer.ok()?).ok()
    }
}

const OUTSIDE_NAME: &str = "example.com";

const OUTSIDE_PROBE_TIME: Duration = Duration::from_millis(800);

/// After that time, a server can still refuse a query or answer it from its cache.
const OUTSIDE_QUERY_TIME_MIN: Duration = Duration::from_millis(30);

const VERSION_NAME: &str = "version.bind";

/// Address of systemd-resolved's stub listener.
pub(super) const RESOLVED_STUB: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53)), DNS_PORT);

/// Default listen address of all resolvers except systemd-resolved.
pub(super) const LOCALHOST: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), DNS_PORT);

/// The CHAOS class, used for queries about the server itself (RFC 1035 §3.2.4).
const CLASS_CHAOS: u16 = 3;

/// Maximum number of addresses in one line of the report.
const ADDRESSES_PRINTED_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_server_gets_one_attempt_and_uses_up_the_time_of_the_outside_probe() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let probe = OutsideProbe::new();
        assert_eq!(probe.resolve(socket.local_addr().unwrap()), None);
        assert!(probe.time_left.get() < OUTSIDE_QUERY_TIME_MIN);
        socket.set_nonblocking(true).unwrap();
        assert_eq!(std::iter::from_fn(|| socket.recv(&mut [0; 512]).ok()).count(), 1);
    }
}
