//! Implements a minimal HTTP/1.1 client, so that the load generator uses far less CPU than the
//! server it measures.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

#[cfg(target_os = "linux")]
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use socket2::{Domain, Socket, Type};

use crate::io_error;

/// A keep-alive HTTP connection.
pub(crate) struct HttpConnection {
    stream: TcpStream,
    /// Received bytes that do not form a complete response yet.
    buffer: Vec<u8>,
}

/// The parts of a response that the benchmark uses.
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    /// The value of the `X-Consul-Index` header.
    pub(crate) index: u64,
    /// The raw body, including any chunk framing.
    pub(crate) body: Vec<u8>,
}

/// A set of connections that are polled together.
pub(crate) struct ConnectionPool {
    pub(crate) connections: Vec<HttpConnection>,
    #[cfg(target_os = "linux")]
    epoll: Epoll,
}

impl HttpConnection {
    /// Connects to `target` from the local address `source`.
    pub(crate) fn open(target: SocketAddr, source: Ipv4Addr) -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((source, 0)).into())?;
        socket.connect(&target.into())?;
        socket.set_tcp_nodelay(true)?;
        Ok(Self { stream: socket.into(), buffer: Vec::new() })
    }

    /// Sends a request encoded by [`encode_request`].
    pub(crate) fn send(&mut self, request: &[u8]) -> io::Result<()> {
        // Requests are small, so this write blocks only if the benchmark has a bug.
        self.stream.write_all(request)
    }

    /// Sends a request and waits for its response.
    pub(crate) fn exchange(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
    ) -> io::Result<HttpResponse> {
        self.send(&encode_request(method, path, body))?;
        loop {
            if let Some(response) = self.take_response()? {
                return Ok(response);
            }
            self.fill_buffer()?;
        }
    }

    /// Reads once from the socket into the buffer.
    fn fill_buffer(&mut self) -> io::Result<()> {
        let mut chunk = [0; 16 * 1024];
        let length = self.stream.read(&mut chunk)?;
        if length == 0 {
            return Err(io_error("the server hung up"));
        }
        self.buffer.extend_from_slice(chunk.get(..length).unwrap_or_default());
        Ok(())
    }

    /// Removes and returns the first buffered response, if it is complete.
    fn take_response(&mut self) -> io::Result<Option<HttpResponse>> {
        let Some(framed) = parse_frame(&self.buffer)? else { return Ok(None) };
        let body = self.buffer.get(framed.head_len..framed.end).unwrap_or_default().to_vec();
        self.buffer.drain(..framed.end);
        Ok(Some(HttpResponse { status: framed.status, index: framed.index, body }))
    }

    /// Discards the first buffered response, if it is complete, and returns its status and index.
    fn skip_response(&mut self) -> io::Result<Option<(u16, u64)>> {
        let Some(framed) = parse_frame(&self.buffer)? else { return Ok(None) };
        if framed.end == self.buffer.len() {
            self.buffer.clear();
        } else {
            self.buffer.drain(..framed.end);
        }
        Ok(Some((framed.status, framed.index)))
    }
}

impl ConnectionPool {
    /// Opens `count` connections, cycling through the source addresses.
    pub(crate) fn open(target: SocketAddr, count: usize, sources: &[Ipv4Addr]) -> io::Result<Self> {
        let sources = sources.iter().cycle().take(count);
        let connections = sources.map(|source| HttpConnection::open(target, *source));
        let pool = Self {
            connections: connections.collect::<io::Result<_>>()?,
            #[cfg(target_os = "linux")]
            epoll: Epoll::new(EpollCreateFlags::empty())?,
        };
        #[cfg(target_os = "linux")]
        for (number, connection) in (0..).zip(&pool.connections) {
            pool.epoll.add(&connection.stream, EpollEvent::new(EpollFlags::EPOLLIN, number))?;
        }
        Ok(pool)
    }

    /// Waits up to `wait_ms` for data. Calls `on_response` for each complete response, with the
    /// connection, its position in the pool, the status and the `X-Consul-Index`.
    pub(crate) fn poll(
        &mut self,
        wait_ms: u16,
        mut on_response: impl FnMut(&mut HttpConnection, usize, u16, u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let readable = match self.wait_until_readable(wait_ms) {
            Err(nix::errno::Errno::EINTR) => return Ok(()),
            result => result?,
        };
        for number in readable {
            let Some(connection) = self.connections.get_mut(number) else { continue };
            connection.fill_buffer()?;
            while let Some((status, index)) = connection.skip_response()? {
                on_response(connection, number, status, index)?;
            }
        }
        Ok(())
    }

    /// Returns the positions of the connections that have data.
    #[cfg(target_os = "linux")]
    fn wait_until_readable(&self, wait_ms: u16) -> nix::Result<Vec<usize>> {
        let mut events = [EpollEvent::empty(); 256];
        let count = self.epoll.wait(&mut events, EpollTimeout::from(wait_ms))?;
        Ok(events.iter().take(count).filter_map(|event| event.data().try_into().ok()).collect())
    }

    #[cfg(not(target_os = "linux"))]
    fn wait_until_readable(&self, wait_ms: u16) -> nix::Result<Vec<usize>> {
        use std::os::fd::AsFd as _;

        use nix::poll::{PollFd, PollFlags, poll};

        let fds =
            self.connections.iter().map(|it| PollFd::new(it.stream.as_fd(), PollFlags::POLLIN));
        let mut fds: Vec<_> = fds.collect();
        poll(&mut fds, wait_ms)?;
        let readable = fds.iter().enumerate().filter(|(_, fd)| fd.any() == Some(true));
        Ok(readable.map(|(number, _)| number).collect())
    }
}

pub(crate) fn encode_request(method: &str, path: &str, body: &str) -> Vec<u8> {
    let length = if body.is_empty() && method == "GET" {
        String::new()
    } else {
        format!("Content-Length: {}\r\n", body.len())
    };
    format!("{method} {path} HTTP/1.1\r\nHost: bench\r\n{length}\r\n{body}").into_bytes()
}

/// The status, index and byte offsets of a buffered response.
struct ResponseFrame {
    status: u16,
    index: u64,
    /// Length of the status line and headers, in bytes.
    head_len: usize,
    end: usize,
}

/// Parses the first response in `bytes`. Returns `None` if it is incomplete.
fn parse_frame(bytes: &[u8]) -> io::Result<Option<ResponseFrame>> {
    let Some(head_len) = find_bytes(bytes, b"\r\n\r\n").map(|at| at + 4) else { return Ok(None) };
    let text = std::str::from_utf8(bytes.get(..head_len).unwrap_or_default())
        .map_err(|_| io_error("the response head is not valid UTF-8"))?;
    let mut lines = text.split("\r\n");
    let status = lines.next().and_then(|line| line.get(9..12)?.parse().ok());
    let status = status.ok_or_else(|| io_error("the response has an invalid status line"))?;
    let mut index = 0;
    let mut length = None;
    for line in lines {
        let Some((name, value)) = line.split_once(": ") else { continue };
        if name.eq_ignore_ascii_case("x-consul-index") {
            index = value.parse().unwrap_or(0);
        } else if name.eq_ignore_ascii_case("content-length") {
            length = value.parse::<usize>().ok();
        }
    }
    let end = match length {
        Some(length) => Some(head_len + length).filter(|end| *end <= bytes.len()),
        // Without `Content-Length` the body is chunked. Bodies are JSON, which cannot contain the
        // terminating chunk.
        None => find_bytes(bytes.get(head_len..).unwrap_or_default(), b"0\r\n\r\n")
            .map(|at| head_len + at + 5),
    };
    Ok(end.map(|end| ResponseFrame { status, index, head_len, end }))
}

fn find_bytes(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    bytes.windows(needle.len()).position(|window| window == needle)
}
