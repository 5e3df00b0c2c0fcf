//! Generates TCP load: pipelined queries on a few connections, and many idle connections.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};

use crate::io_error;
use crate::load::LoadStats;
use crate::query::{self, ExpectedResponse};

/// Repeats `query` on [`CONNECTIONS`] connections for `duration`, with [`WINDOW`] queries in flight
/// on each.
pub(crate) fn run(
    target: SocketAddr,
    query: &[u8],
    expected: ExpectedResponse,
    duration: Duration,
) -> io::Result<LoadStats> {
    let framed = frame(query);
    let mut stats = LoadStats::default();
    let mut clients: Vec<_> =
        (0..CONNECTIONS).map(|_| TcpClient::open(target)).collect::<Result<_, _>>()?;
    let started = Instant::now();
    for client in &mut clients {
        client.stream.write_all(&framed.repeat(WINDOW))?;
        client.in_flight = WINDOW;
    }
    while clients.iter().any(|client| 0 < client.in_flight) {
        let is_sending = started.elapsed() < duration;
        for client in clients.iter_mut().filter(|client| 0 < client.in_flight) {
            let done = client.receive(query, expected, &mut stats).and_then(|count| {
                let next = if is_sending { count } else { 0 };
                client.stream.write_all(&framed.repeat(next))?;
                client.in_flight += next;
                Ok(())
            });
            match done {
                // Consul's DNS library closes a connection after 128 queries, dropping any that are
                // still pipelined.
                Err(error) if 0 < client.answered && is_disconnect(&error) => {
                    stats.lost += client.in_flight as u64;
                    *client = TcpClient::open(target)?;
                    if is_sending {
                        client.stream.write_all(&framed.repeat(WINDOW))?;
                        client.in_flight = WINDOW;
                    }
                }
                done => done?,
            }
        }
    }
    Ok(stats)
}

/// Opens `count` connections that send one query and then stay idle. Dropping the result closes
/// them.
pub(crate) fn open_idle(
    target: SocketAddr,
    query: &[u8],
    count: usize,
) -> io::Result<Vec<TcpStream>> {
    let framed = frame(query);
    let mut streams = Vec::with_capacity(count);
    let mut answer = [0; 4_096];
    for number in 0..count {
        // Use many source addresses, because servers limit the connections per client.
        let third = 1 + number / 250;
        let fourth = 1 + number % 250;
        let address = |byte| u8::try_from(byte).unwrap_or(u8::MAX);
        let source = Ipv4Addr::new(127, 0, address(third), address(fourth));
        let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP))?;
        socket.bind(&SocketAddr::from((source, 0)).into())?;
        socket.connect(&target.into())?;
        let mut stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        stream.write_all(&framed)?;
        if stream.read(&mut answer)? == 0 {
            return Err(io_error(format!("the server closed connection {number}")));
        }
        streams.push(stream);
    }
    Ok(streams)
}

/// Returns the number of streams that the server has not closed.
pub(crate) fn count_open(streams: &[TcpStream]) -> usize {
    let is_open = |mut stream: &TcpStream| {
        let _ = stream.set_nonblocking(true);
        stream.read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    };
    streams.iter().filter(|stream| is_open(stream)).count()
}

/// Returns the median latency of a query on a new connection.
pub(crate) fn time_new_connection(target: SocketAddr, query: &[u8]) -> io::Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..101 {
        let started = Instant::now();
        drop(open_idle(target, query, 1)?);
        times.push(started.elapsed());
    }
    times.sort_unstable();
    Ok(times.get(times.len() / 2).copied().unwrap_or_default())
}

struct TcpClient {
    stream: TcpStream,
    buffer: Vec<u8>,
    in_flight: usize,
    answered: usize,
}

impl TcpClient {
    fn open(target: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(target)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        Ok(Self { stream, buffer: Vec::new(), in_flight: 0, answered: 0 })
    }

    /// Blocks until data arrives, consumes all complete responses and returns their count.
    fn receive(
        &mut self,
        sent: &[u8],
        expected: ExpectedResponse,
        stats: &mut LoadStats,
    ) -> io::Result<usize> {
        let mut chunk = [0; 16_384];
        let length = self.stream.read(&mut chunk)?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.buffer.extend_from_slice(chunk.get(..length).unwrap_or(&[]));
        let mut at = 0;
        let mut count = 0;
        while let Some(&[high, low]) = self.buffer.get(at..at + 2) {
            let end = at + 2 + usize::from(u16::from_be_bytes([high, low]));
            let Some(answer) = self.buffer.get(at + 2..end) else { break };
            stats.bytes += answer.len() as u64;
            stats.invalid += u64::from(!query::is_expected(answer, Some(sent), expected));
            at = end;
            count += 1;
        }
        self.buffer.drain(..at);
        stats.answers += count as u64;
        self.answered += count;
        self.in_flight = self.in_flight.saturating_sub(count);
        Ok(count)
    }
}

/// Returns whether `error` means that the server closed the connection.
fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}

/// Prefixes a message with its two-byte length for TCP (RFC 1035 §4.2.2).
fn frame(message: &[u8]) -> Vec<u8> {
    let length = u16::try_from(message.len()).unwrap_or(u16::MAX);
    [&length.to_be_bytes(), message].concat()
}

const CONNECTIONS: usize = 8;

/// Number of queries in flight per connection.
const WINDOW: usize = 32;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
