//! Generates batched UDP query load, and counts and validates the responses.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};

use crate::batch::{BATCH_SIZE, BatchIo};
use crate::query::{self, ExpectedResponse};
use crate::scenarios::QuerySource;

#[derive(Clone, Copy)]
pub(crate) struct LoadPlan {
    pub(crate) target: SocketAddr,
    pub(crate) expected: ExpectedResponse,
    /// Number of client sockets.
    pub(crate) sockets: usize,
    /// Number of queries in flight per socket.
    pub(crate) window: usize,
    /// Maximum time to keep sending queries.
    pub(crate) duration: Duration,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct LoadStats {
    pub(crate) answers: u64,
    /// Total size of all responses.
    pub(crate) bytes: u64,
    /// Queries that received no response.
    pub(crate) lost: u64,
    /// Sampled responses that failed validation.
    pub(crate) invalid: u64,
}

/// Sends queries until the time is up or `queries` is exhausted, then waits for the outstanding
/// responses.
pub(crate) fn run(queries: &QuerySource, plan: &LoadPlan) -> io::Result<LoadStats> {
    let mut clients: Vec<_> =
        (0..plan.sockets).map(|_| UdpClient::open(plan)).collect::<Result<_, _>>()?;
    // A fixed seed would repeat the random names of the warm-up, which a server may have cached.
    let mut generator = QueryGenerator { queries, rng: fastrand::Rng::new(), position: 0 };
    let mut buffers = BatchBuffers::new();
    let mut stats = LoadStats::default();
    let started = Instant::now();
    let mut last_answer = started;
    let mut is_sending = true;
    loop {
        let now = Instant::now();
        is_sending &= now < started + plan.duration;
        let mut in_flight = 0;
        for client in &mut clients {
            let received = client.receive(&mut buffers, &generator, plan.expected, &mut stats)?;
            if 0 < received {
                last_answer = now;
            }
            if is_sending {
                is_sending = client.fill_window(&mut buffers, &mut generator, plan.window)?;
            }
            in_flight += client.in_flight;
        }
        if in_flight == 0 && !is_sending {
            return Ok(stats);
        }
        if RESPONSE_TIMEOUT < now - last_answer {
            for client in &mut clients {
                stats.lost += std::mem::take(&mut client.in_flight) as u64;
            }
            last_answer = now;
        }
    }
}

struct UdpClient {
    socket: UdpSocket,
    in_flight: usize,
}

/// I/O buffers shared by all clients.
struct BatchBuffers {
    queries: Vec<Vec<u8>>,
    io: BatchIo,
    received: usize,
}

impl BatchBuffers {
    fn new() -> Self {
        Self { queries: vec![Vec::new(); BATCH_SIZE], io: BatchIo::new(), received: 0 }
    }
}

impl UdpClient {
    fn open(plan: &LoadPlan) -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        let _ = setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES);
        socket.connect(plan.target)?;
        Ok(Self { socket, in_flight: 0 })
    }

    /// Receives the available responses without blocking, and returns their count.
    fn receive(
        &mut self,
        buffers: &mut BatchBuffers,
        generator: &QueryGenerator<'_>,
        expected: ExpectedResponse,
        stats: &mut LoadStats,
    ) -> io::Result<usize> {
        if self.in_flight == 0 {
            return Ok(0);
        }
        let mut count = 0_usize;
        let received = buffers.io.receive(self.socket.as_raw_fd(), |answer| {
            count += 1;
            stats.bytes += answer.len() as u64;
            buffers.received += 1;
            if buffers.received.is_multiple_of(VALIDATE_EVERY) {
                let sent = generator.query_for(answer);
                stats.invalid += u64::from(!query::is_expected(answer, sent, expected));
            }
        });
        match received {
            // A query that caused an ICMP error is counted as lost when it times out.
            Ok(()) | Err(Errno::EAGAIN | Errno::ECONNREFUSED | Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
        }
        stats.answers += count as u64;
        self.in_flight = self.in_flight.saturating_sub(count);
        Ok(count)
    }

    /// Sends queries to refill the window. Returns `false` once the query source is exhausted.
    fn fill_window(
        &mut self,
        buffers: &mut BatchBuffers,
        generator: &mut QueryGenerator<'_>,
        window: usize,
    ) -> io::Result<bool> {
        let wanted = window.saturating_sub(self.in_flight).min(BATCH_SIZE);
        let mut count = 0;
        for query in buffers.queries.iter_mut().take(wanted) {
            if !generator.write_next(query) {
                break;
            }
            count += 1;
        }
        let mut sent = 0;
        while sent < count {
            let rest = buffers.queries.get(sent..count).unwrap_or(&[]);
            match buffers.io.send(self.socket.as_raw_fd(), rest) {
                Ok(accepted) => sent += accepted.max(1),
                Err(Errno::ECONNREFUSED | Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        self.in_flight += count;
        Ok(count == wanted)
    }
}

struct QueryGenerator<'q> {
    queries: &'q QuerySource,
    rng: fastrand::Rng,
    position: usize,
}

impl QueryGenerator<'_> {
    /// Writes the next query into `query`. Returns `false` if there are none left.
    fn write_next(&mut self, query: &mut Vec<u8>) -> bool {
        let next = match self.queries {
            QuerySource::Random(all) => match all.as_slice() {
                [only] => Some(only),
                all => all.get(self.rng.usize(..all.len())),
            },
            QuerySource::Sequential(all) => {
                self.position += 1;
                all.get(self.position - 1)
            }
            QuerySource::RandomLabel(query, _) => Some(query),
        };
        let Some(next) = next else { return false };
        query.clone_from(next);
        if let QuerySource::RandomLabel(_, label_range) = self.queries {
            let mut random = self.rng.u64(..);
            for byte in query.get_mut(label_range.clone()).unwrap_or(&mut []) {
                *byte = b'a' + (random & 15) as u8;
                random >>= 4;
            }
        }
        true
    }

    /// Looks up the query for `answer` by message ID. Returns `None` for queries with random
    /// labels.
    fn query_for(&self, answer: &[u8]) -> Option<&[u8]> {
        match self.queries {
            QuerySource::Random(all) | QuerySource::Sequential(all) => {
                Some(all.get(query::message_id(answer)).map_or(&[], Vec::as_slice))
            }
            QuerySource::RandomLabel(..) => None,
        }
    }
}

/// Only one in this many responses is validated.
const VALIDATE_EVERY: usize = 64;

/// Size of each socket's kernel receive buffer.
const RECEIVE_BUFFER_BYTES: usize = 1024 * 1024;

/// In-flight queries are counted as lost if no response arrives for this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
