//! Implements `lictor dig`, which sends a DNS query to the agent and prints the response or an
//! explanation of it.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use clap::Args;
use lictor_base::model::address::wildcard_bind_address;
use lictor_dns::responder::query::{self, EdnsOptions, QueryOptions};
use lictor_dns::responder::text;

use crate::client::ClientFlags;
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::OutputFormat;

mod explain;

pub(crate) mod server;

/// Flags of `lictor dig`.
#[derive(Args)]
pub(crate) struct Flags {
    /// DNS server to query: `host` or `host:port`, also written `@host`; the agent's by default
    /// [env: LICTOR_DNS_ADDR]
    #[arg(long, value_name = "ADDRESS")]
    dns_addr: Option<String>,
    /// Port of the DNS server
    #[arg(long, value_name = "PORT")]
    p: Option<u16>,
    /// Queries over TCP, also written `+tcp`
    #[arg(long)]
    tcp: bool,
    /// Prints only the data of the answer records, also written `+short`
    #[arg(long)]
    short: bool,
    /// Queries without EDNS, also written `+noedns`
    #[arg(long)]
    noedns: bool,
    /// UDP payload size to advertise, also written `+bufsize=N`
    #[arg(long, value_name = "BYTES", default_value_t = lictor_base::model::limits::EDNS_UDP_SIZE)]
    bufsize: u16,
    /// Requests DNSSEC signatures, also written `+dnssec`
    #[arg(long)]
    dnssec: bool,
    /// Accepts a truncated answer instead of retrying over TCP
    #[arg(long)]
    ignore: bool,
    /// Explains the agent's answer step by step and instance by instance
    #[arg(long)]
    explain: bool,
    /// With `-explain`: the client address to assume; 127.0.0.1 by default
    #[arg(long, value_name = "ADDRESS")]
    client: Option<IpAddr>,
    /// With `-explain`: `pretty` or `json`
    #[arg(long, value_name = "FORMAT")]
    format: Option<OutputFormat>,
    /// Connection flags for `-explain`.
    #[command(flatten)]
    http: ClientFlags,
    /// Name and record type to query; the type is A by default
    #[arg(value_name = "NAME [TYPE]")]
    question: Vec<String>,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let (name, rtype) = match flags.question.as_slice() {
        [name] => (name.as_str(), "A"),
        [name, rtype] => (name.as_str(), rtype.as_str()),
        [] => return Err(CliError::message("Error! Missing NAME argument")),
        more => {
            let count = more.len();
            return Err(CliError::Message(format!(
                "Too many arguments (expected 1 or 2, got {count})"
            )));
        }
    };
    if flags.explain && flags.short {
        return Err(CliError::message("+short cannot be used with -explain"));
    }
    if flags.explain {
        return explain::run(flags, name, rtype, output);
    }
    if flags.client.is_some() || flags.format.is_some() {
        let message = "-client and -format can only be used with -explain".to_owned();
        return Err(CliError::Message(message));
    }
    let server = server::find_dns_server(flags, output)?;
    let edns =
        EdnsOptions { udp_size: flags.bufsize, dnssec_ok: flags.dnssec, ..EdnsOptions::for_tool() };
    let edns = (!flags.noedns).then_some(edns);
    let options = QueryOptions { edns, ..QueryOptions::default() };
    #[expect(
        clippy::disallowed_methods,
        reason = "the CLI is a separate process that is never replayed"
    )]
    let id = fastrand::u16(..);
    let query = query::build_query(name, rtype, &options, id)
        .map_err(|error| CliError::Message(error.to_string()))?;
    let mut over_tcp = flags.tcp;
    let mut answer = Vec::new();
    if !over_tcp {
        answer =
            query_udp(server, &query).map_err(|error| unreachable_error(server, "UDP", &error))?;
        if is_truncated(&answer) && !flags.ignore {
            output.print_diagnostic(&format!(
                "truncated over UDP ({} bytes): retrying over TCP",
                answer.len()
            ));
            over_tcp = true;
        }
    }
    if over_tcp {
        answer =
            query_tcp(server, &query).map_err(|error| unreachable_error(server, "TCP", &error))?;
    }
    if flags.short {
        print_short(&answer, output)?;
    } else {
        output.print_text(text::format_message(&answer).trim_end())?;
    }
    if is_refused(&answer) && !name.contains('.') {
        output.print_diagnostic(&format!("hint: `{name}.service.consul` is the name of a service"));
    }
    Ok(())
}

/// Prints one line per answer record. Like BIND's dig, prints nothing if there are none, whatever
/// the RCODE.
fn print_short(answer: &[u8], output: &mut Output) -> Result<(), CliError> {
    let lines = text::format_answer_rdata(answer).ok_or_else(|| {
        CliError::with_hint(
            "the response is not a valid DNS message",
            "omit `+short` to see its bytes",
        )
    })?;
    lines.iter().try_for_each(|line| output.print_line(line))
}

/// Sends a query over UDP, retrying on timeout. Ignores responses to other queries.
pub(crate) fn query_udp(server: SocketAddr, query: &[u8]) -> std::io::Result<Vec<u8>> {
    query_udp_with_timeouts(server, query, &UDP_TIMEOUTS)
}

/// Makes one attempt for each of the `timeouts`.
pub(crate) fn query_udp_with_timeouts(
    server: SocketAddr,
    query: &[u8],
    timeouts: &[Duration],
) -> std::io::Result<Vec<u8>> {
    let socket = UdpSocket::bind(wildcard_bind_address(server))?;
    // A connected socket receives only this server's datagrams, and reports a closed port as an
    // error.
    socket.connect(server)?;
    let mut buffer = vec![0; usize::from(u16::MAX)];
    for &timeout in timeouts {
        socket.set_read_timeout(Some(timeout))?;
        socket.send(query)?;
        for _ in 0..STRAY_ANSWERS_MAX {
            match socket.recv(&mut buffer) {
                Ok(count) => {
                    let answer = buffer.get(..count).unwrap_or_default();
                    if is_reply_to_query(answer, query) {
                        return Ok(answer.to_vec());
                    }
                }
                Err(error) if is_timeout(&error) => break,
                Err(error) => return Err(error),
            }
        }
    }
    Err(ErrorKind::TimedOut.into())
}

pub(crate) fn query_tcp(server: SocketAddr, query: &[u8]) -> std::io::Result<Vec<u8>> {
    exchange_tcp(&mut connect_tcp(server)?, query)
}

pub(crate) fn connect_tcp(server: SocketAddr) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&server, TCP_TIMEOUT)?;
    stream.set_read_timeout(Some(TCP_TIMEOUT))?;
    stream.set_write_timeout(Some(TCP_TIMEOUT))?;
    Ok(stream)
}

/// Sends a query over TCP and reads the response. Each message has a two-byte length prefix (RFC
/// 1035 §4.2.2).
pub(crate) fn exchange_tcp(stream: &mut TcpStream, query: &[u8]) -> std::io::Result<Vec<u8>> {
    let length = u16::try_from(query.len()).map_err(|_| ErrorKind::InvalidInput)?;
    // Use a single write, because some servers require the length and the message to arrive
    // together.
    stream.write_all(&[&length.to_be_bytes(), query].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer)?;
    if is_reply_to_query(&answer, query) { Ok(answer) } else { Err(ErrorKind::InvalidData.into()) }
}

/// Returns whether `answer` has the query's ID and the QR bit set (RFC 1035 §4.1.1).
fn is_reply_to_query(answer: &[u8], query: &[u8]) -> bool {
    answer.get(..2) == query.get(..2) && answer.get(2).is_some_and(|byte| byte & 0x80 != 0)
}

/// Returns whether the TC bit is set (RFC 1035 §4.1.1).
pub(crate) fn is_truncated(answer: &[u8]) -> bool {
    answer.get(2).is_some_and(|byte| byte & 0x02 != 0)
}

/// Returns whether the RCODE is 5, REFUSED (RFC 1035 §4.1.1).
fn is_refused(answer: &[u8]) -> bool {
    answer.get(3).is_some_and(|byte| byte & 0x0F == 5)
}

fn is_timeout(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

fn unreachable_error(server: SocketAddr, transport: &str, error: &std::io::Error) -> CliError {
    let reason = match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => "no answer in time".to_owned(),
        ErrorKind::InvalidData => "the response does not match the query".to_owned(),
        ErrorKind::UnexpectedEof => "it closed the connection without an answer".to_owned(),
        _ => error.to_string(),
    };
    CliError::Unreachable {
        context: format!("Error querying over {transport}"),
        address: server.to_string(),
        reason,
        hint: "is the agent running? start one with `lictor agent -dev`, or set its DNS address with `-dns-addr` or LICTOR_DNS_ADDR",
    }
}

const UDP_TIMEOUTS: [Duration; 3] = [Duration::from_secs(2); 3];

/// Number of received datagrams that are not a reply to the query, such as those with another ID,
/// to ignore before the query is resent.
const STRAY_ANSWERS_MAX: u32 = 64;

/// Timeout for each TCP connect, read and write.
const TCP_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
