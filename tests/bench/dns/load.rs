//! Queries → how many were answered, and whether they were answered right. Over UDP, by the batch.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::socket::{
    ControlMessage, MsgFlags, MultiHeaders, SockaddrIn, recvmmsg, sendmmsg, setsockopt, sockopt,
};

use crate::query::{self, ExpectedResponse};
use crate::scenarios::QuerySource;

#[derive(Clone, Copy)]
pub(crate) struct LoadPlan {
    pub(crate) target: SocketAddr,
    /// What the answers have to be.
    pub(crate) expected: ExpectedResponse,
    /// From how many sockets.
    pub(crate) sockets: usize,
    /// How many queries are in flight on each.
    pub(crate) window: usize,
    /// For how long, at most.
    pub(crate) duration: Duration,
}

/// What came of it.
#[derive(Clone, Copy, Default)]
pub(crate) struct LoadStats {
    pub(crate) answers: u64,
    /// Their bytes.
    pub(crate) bytes: u64,
    /// Queries without an answer.
    pub(crate) lost: u64,
    /// Wrong answers among those that were looked at.
    pub(crate) invalid: u64,
}

/// Asks until the time is over or all was asked, and waits for the last answers.
pub(crate) fn run(queries: &QuerySource, plan: &LoadPlan) -> io::Result<LoadStats> {
    let mut clients: Vec<_> =
        (0..plan.sockets).map(|_| UdpClient::open(plan)).collect::<Result<_, _>>()?;
    let mut generator = QueryGenerator { queries, rng: fastrand::Rng::with_seed(1), position: 0 };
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

/// A socket that asks.
struct UdpClient {
    socket: UdpSocket,
    in_flight: usize,
}

/// What all lanes use in turn.
struct BatchBuffers {
    queries: Vec<Vec<u8>>,
    answers: Vec<Vec<u8>>,
    headers: MultiHeaders<SockaddrIn>,
    received: usize,
}

impl BatchBuffers {
    fn new() -> Self {
        Self {
            queries: vec![Vec::new(); BATCH_SIZE],
            answers: vec![vec![0; ANSWER_BYTES_MAX]; BATCH_SIZE],
            headers: MultiHeaders::preallocate(BATCH_SIZE, None),
            received: 0,
        }
    }
}

impl UdpClient {
    fn open(plan: &LoadPlan) -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        let _ = setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES);
        socket.connect(plan.target)?;
        Ok(Self { socket, in_flight: 0 })
    }

    /// Takes the answers that are there; says how many.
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
        let mut slices: Vec<_> = buffers.answers.iter_mut().map(|a| [IoSliceMut::new(a)]).collect();
        let (fd, flags) = (self.socket.as_raw_fd(), MsgFlags::MSG_DONTWAIT);
        let received = match recvmmsg(fd, &mut buffers.headers, slices.iter_mut(), flags, None) {
            Ok(received) => received,
            // An ICMP error counts as a loss later on.
            Err(Errno::EAGAIN | Errno::ECONNREFUSED | Errno::EINTR) => return Ok(0),
            Err(errno) => return Err(errno.into()),
        };
        let mut count = 0;
        for message in received {
            count += 1;
            stats.bytes += message.bytes as u64;
            buffers.received += 1;
            if buffers.received.is_multiple_of(VALIDATE_EVERY) {
                let answer = message.iovs().next().unwrap_or(&[]);
                let sent = generator.query_for(answer);
                stats.invalid += u64::from(!query::is_expected(answer, sent, expected));
            }
        }
        stats.answers += count as u64;
        self.in_flight = self.in_flight.saturating_sub(count);
        Ok(count)
    }

    /// Fills the window; says whether there is more to ask.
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
        let slices: Vec<_> =
            buffers.queries.iter().take(count).map(|query| [IoSlice::new(query)]).collect();
        let addresses = [None; BATCH_SIZE];
        let mut sent = 0;
        while sent < count {
            let rest = addresses.get(sent..count).unwrap_or(&[]);
            let (fd, flags) = (self.socket.as_raw_fd(), MsgFlags::empty());
            let control: [ControlMessage<'_>; 0] = [];
            let slices = slices.iter().skip(sent);
            match sendmmsg(fd, &mut buffers.headers, slices, rest, control, flags) {
                Ok(results) => sent += results.count().max(1),
                Err(Errno::ECONNREFUSED | Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        self.in_flight += count;
        Ok(count == wanted)
    }
}

/// What is asked next.
struct QueryGenerator<'q> {
    queries: &'q QuerySource,
    rng: fastrand::Rng,
    position: usize,
}

impl QueryGenerator<'_> {
    /// Writes the next query; says whether there was one.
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

    /// The query that an answer is for, where its id tells.
    fn query_for(&self, answer: &[u8]) -> Option<&[u8]> {
        match self.queries {
            QuerySource::Random(all) | QuerySource::Sequential(all) => {
                Some(all.get(query::message_id(answer)).map_or(&[], Vec::as_slice))
            }
            QuerySource::RandomLabel(..) => None,
        }
    }
}

/// Datagrams that one call moves.
const BATCH_SIZE: usize = 64;

/// Of so many answers one is looked at.
const VALIDATE_EVERY: usize = 64;

/// Room for an answer.
const ANSWER_BYTES_MAX: usize = 4_096;

/// What waits in the kernel, in bytes.
const RECEIVE_BUFFER_BYTES: usize = 1024 * 1024;

/// Queries that are not answered within this time are lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
