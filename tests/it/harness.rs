//! Starts real agents on unused ports, waits for their `ready` line, and kills them when the test
//! ends.
//!
//! ```text
//! let agent = TestAgent::dev().start();          // in memory
//! let agent = TestAgent::server(&dir).start();   // on disk; `agent.kill()` is kill -9
//! ```

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

#[must_use]
pub(crate) struct AgentBuilder {
    /// The command and arguments that launch the agent, or empty if it is started directly.
    wrapper: Vec<OsString>,
    arguments: Vec<OsString>,
}

/// A running agent, which is killed on drop.
pub(crate) struct TestAgent {
    child: Child,
    log: Arc<CapturedLog>,
    pub(crate) http: SocketAddr,
    /// The DNS address, for both UDP and TCP.
    pub(crate) dns: SocketAddr,
}

/// An agent's stdout and stderr, with a condition variable that is notified for each new line.
#[derive(Default)]
struct CapturedLog {
    state: Mutex<CapturedLogState>,
    changed: Condvar,
}

#[derive(Default)]
struct CapturedLogState {
    lines: VecDeque<String>,
    is_finished: bool,
    is_paused: bool,
}

impl TestAgent {
    /// Configures an in-memory dev agent.
    pub(crate) fn dev() -> AgentBuilder {
        AgentBuilder { wrapper: Vec::new(), arguments: vec!["agent".into(), "-dev".into()] }
            .args(["-node", "n1"])
            .with_ephemeral_ports()
    }

    /// Configures a single server that persists its state in `dir`.
    pub(crate) fn server(dir: &Path) -> AgentBuilder {
        AgentBuilder { wrapper: Vec::new(), arguments: vec!["agent".into(), "-server".into()] }
            .args(["-bootstrap-expect", "1", "-node", "n1", "-bind", "127.0.0.1"])
            .args(["-data-dir"])
            .args([dir])
            .with_ephemeral_ports()
    }

    /// Configures a server that joins this agent's cluster and persists its state in `dir`.
    pub(crate) fn peer_server(&self, node: &str, dir: &Path) -> AgentBuilder {
        let members = self.http_ok("GET", "/v1/agent/members", "");
        let members: serde_json::Value =
            serde_json::from_str(&members).expect("the response is JSON");
        let address = format!("127.0.0.1:{}", members[0]["Port"]);
        AgentBuilder { wrapper: Vec::new(), arguments: vec!["agent".into(), "-server".into()] }
            .args(["-node", node, "-bind", "127.0.0.1", "-retry-join", &address, "-data-dir"])
            .args([dir])
            .with_ephemeral_ports()
    }

    /// Configures a client agent that joins this agent's cluster.
    pub(crate) fn client_agent(&self, node: &str) -> AgentBuilder {
        let members = self.http_ok("GET", "/v1/agent/members", "");
        let members: serde_json::Value =
            serde_json::from_str(&members).expect("the response is JSON");
        let address = format!("127.0.0.1:{}", members[0]["Port"]);
        AgentBuilder { wrapper: Vec::new(), arguments: vec!["agent".into(), "-dev".into()] }
            .args(["-server=false", "-node", node, "-retry-join", &address])
            .with_ephemeral_ports()
    }

    /// Waits for a line of the agent's output that contains `text`, and returns it.
    pub(crate) fn wait_for_line(&self, text: &str) -> String {
        match self.log.wait_for(|line| line.contains(text)) {
            Ok(line) => line,
            Err(full_output) => {
                panic!("the agent exited without printing `{text}`:\n{full_output}")
            }
        }
    }

    /// Stops reading the agent's output, so that its pipes fill up.
    pub(crate) fn stop_reading_log(&self) {
        self.log.state.lock().expect("no reader panics").is_paused = true;
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.pid()).expect("a PID fits in an i32"));
        kill(pid, signal).expect("the child can be signalled");
    }

    /// Suspends the agent with SIGSTOP and waits until all its threads have stopped.
    pub(crate) fn suspend(&self) {
        self.signal(Signal::SIGSTOP);
        let pid = Pid::from_raw(i32::try_from(self.pid()).expect("a PID fits in an i32"));
        let status = waitpid(pid, Some(WaitPidFlag::WUNTRACED)).expect("the child stops");
        assert_eq!(status, WaitStatus::Stopped(pid, Signal::SIGSTOP));
    }

    /// Kills the agent with SIGKILL, so that it cannot shut down cleanly.
    pub(crate) fn kill(mut self) {
        self.child.kill().expect("the child can be killed");
        self.child.wait().expect("the child can be waited for");
    }

    /// Waits for the agent to exit, and returns its exit status and output.
    pub(crate) fn wait(mut self) -> (ExitStatus, String) {
        let status = self.child.wait().expect("the child can be waited for");
        (status, self.log.wait_for_full_output())
    }

    /// Sends an HTTP request and returns the response's status and body.
    pub(crate) fn http(&self, method: &str, path: &str, body: &[u8]) -> (u16, Vec<u8>) {
        http_request(self.http, method, path, body)
    }

    /// Sends an HTTP request, asserts that the status is 200, and returns the body.
    pub(crate) fn http_ok(&self, method: &str, path: &str, body: &str) -> String {
        let (status, response) = self.http(method, path, body.as_bytes());
        let response = String::from_utf8_lossy(&response).into_owned();
        assert_eq!(status, 200, "{method} {path}: {response}");
        response
    }
}

impl Drop for TestAgent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl AgentBuilder {
    fn with_ephemeral_ports(self) -> Self {
        self.args(["-http-port", "0", "-dns-port", "0", "-server-port", "0"]).args([
            "-serf-lan-port",
            "0",
            "-serf-wan-port",
            "-1",
            "-grpc-port",
            "-1",
        ])
    }

    pub(crate) fn args<S: AsRef<OsStr>>(mut self, arguments: impl IntoIterator<Item = S>) -> Self {
        self.arguments.extend(arguments.into_iter().map(|a| a.as_ref().to_owned()));
        self
    }

    /// Launches the agent through a wrapper command, which must `exec` it.
    pub(crate) fn with_wrapper<S: AsRef<OsStr>>(
        mut self,
        wrapper: impl IntoIterator<Item = S>,
    ) -> Self {
        self.wrapper = wrapper.into_iter().map(|word| word.as_ref().to_owned()).collect();
        self
    }

    /// Starts the agent and waits until it is ready.
    pub(crate) fn start(self) -> TestAgent {
        match self.try_start() {
            Ok(agent) => agent,
            Err((status, full_output)) => {
                panic!("the agent did not become ready ({status}):\n{full_output}")
            }
        }
    }

    /// Starts the agent and waits until it is ready. If it exits instead, returns its exit status
    /// and output.
    pub(crate) fn try_start(self) -> Result<TestAgent, (ExitStatus, String)> {
        let (mut child, log) = self.spawn();
        let line = match log.wait_for(|line| line.contains(READY_PREFIX)) {
            Ok(line) => line,
            Err(full_output) => {
                return Err((child.wait().expect("the child can be waited for"), full_output));
            }
        };
        let address = |name: &str| -> SocketAddr {
            let word = line.split_whitespace().find_map(|word| word.strip_prefix(name));
            let word = word.unwrap_or_else(|| panic!("no {name} in: {line}"));
            word.parse().unwrap_or_else(|error| panic!("{name}{word}: {error}"))
        };
        Ok(TestAgent { http: address("http="), dns: address("dns="), child, log })
    }

    /// Starts an agent that must fail to start, and returns its exit status and output.
    pub(crate) fn expect_start_failure(self) -> (ExitStatus, String) {
        let (mut child, log) = self.spawn();
        let full_output = match log.wait_for(|line| line.contains(READY_PREFIX)) {
            Ok(line) => {
                let _ = child.kill();
                panic!("the agent should have refused to start, but printed: {line}");
            }
            Err(full_output) => full_output,
        };
        (child.wait().expect("the child can be waited for"), full_output)
    }

    fn spawn(self) -> (Child, Arc<CapturedLog>) {
        let mut argv = self.wrapper;
        argv.push(env!("CARGO_BIN_EXE_lictor").into());
        let mut child = Command::new(&argv[0])
            .args(&argv[1..])
            .args(&self.arguments)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program starts");
        let log = Arc::new(CapturedLog::default());
        let stdout = child.stdout.take().expect("the stream is piped");
        let stderr = child.stderr.take().expect("the stream is piped");
        // Mark the log as finished only after both streams have closed, since the final error may
        // be on either.
        let copy = Arc::clone(&log);
        std::thread::spawn(move || {
            let errors = {
                let copy = Arc::clone(&copy);
                std::thread::spawn(move || copy.capture(stderr))
            };
            copy.capture(stdout);
            let _ = errors.join();
            copy.mark_finished();
        });
        (child, log)
    }
}

impl CapturedLog {
    fn capture(&self, stream: impl Read) {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            let mut state = self.state.lock().expect("no reader panics");
            state.lines.push_back(line);
            self.changed.notify_all();
            // While paused, keep the pipe open without reading from it.
            while state.is_paused {
                state = self.changed.wait(state).expect("no reader panics");
            }
        }
    }

    fn mark_finished(&self) {
        self.state.lock().expect("no reader panics").is_finished = true;
        self.changed.notify_all();
    }

    /// Waits for the first line that matches `predicate`. If the agent exits without one, returns
    /// the full output as the error.
    fn wait_for(&self, predicate: impl Fn(&str) -> bool) -> Result<String, String> {
        let mut state = self.state.lock().expect("no reader panics");
        loop {
            if let Some(line) = state.lines.iter().find(|line| predicate(line)) {
                return Ok(line.clone());
            }
            if state.is_finished {
                return Err(state.text());
            }
            let (next, timeout) =
                self.changed.wait_timeout(state, LOG_TIMEOUT).expect("no reader panics");
            assert!(!timeout.timed_out(), "the agent hangs; its output:\n{}", next.text());
            state = next;
        }
    }

    /// Waits for the agent to exit and returns everything that it printed.
    fn wait_for_full_output(&self) -> String {
        self.wait_for(|_| false).unwrap_or_else(|full_output| full_output)
    }
}

impl CapturedLogState {
    fn text(&self) -> String {
        self.lines.iter().map(|line| format!("{line}\n")).collect()
    }
}

/// A keep-alive connection to the HTTP API, which is faster than one connection per request.
pub(crate) struct HttpConnection {
    stream: BufReader<TcpStream>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    /// The value of the `X-Consul-Index` header.
    pub(crate) index: Option<u64>,
    pub(crate) body: Vec<u8>,
}

impl HttpConnection {
    pub(crate) fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    /// Sends a request and reads its response. Returns an error if the server has disconnected.
    pub(crate) fn exchange(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
    ) -> io::Result<HttpResponse> {
        self.send(method, path, body)?;
        self.read_response()
    }

    /// Sends a request without waiting; read the response with [`HttpConnection::read_response`].
    pub(crate) fn send(&mut self, method: &str, path: &str, body: &str) -> io::Result<()> {
        let length = body.len();
        let text = format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        self.stream.get_mut().write_all(text.as_bytes())
    }

    /// Sends a request with a binary body, without waiting for the response.
    pub(crate) fn send_bytes(&mut self, method: &str, path: &str, body: &[u8]) -> io::Result<()> {
        self.send_with_length(method, path, body.len(), body)
    }

    /// Sends a request with the given `Content-Length`, which may differ from the length of `body`.
    pub(crate) fn send_with_length(
        &mut self,
        method: &str,
        path: &str,
        length: usize,
        body: &[u8],
    ) -> io::Result<()> {
        let head =
            format!("{method} {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n");
        let stream = self.stream.get_mut();
        stream.write_all(head.as_bytes())?;
        stream.write_all(body)
    }

    /// Sends a request whose body is one byte shorter than its `Content-Length`, then closes the
    /// write side and discards the response.
    pub(crate) fn send_truncated(
        &mut self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> io::Result<()> {
        self.send_with_length(method, path, body.len() + 1, body)?;
        self.stream.get_ref().shutdown(std::net::Shutdown::Write)?;
        io::copy(&mut self.stream, &mut io::sink()).map(|_| ())
    }

    pub(crate) fn read_response(&mut self) -> io::Result<HttpResponse> {
        let mut line = self.read_line()?;
        let status = line.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status = status.ok_or(io::ErrorKind::InvalidData)?;
        let mut index = None;
        let mut length = 0;
        while !line.is_empty() {
            line = self.read_line()?.to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("x-consul-index: ") {
                index = value.parse().ok();
            }
            if let Some(value) = line.strip_prefix("content-length: ") {
                length = value.parse().map_err(io::Error::other)?;
            }
        }
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body)?;
        Ok(HttpResponse { status, index, body })
    }

    /// Returns whether the server sends nothing within `timeout`, as is the case while it is
    /// suspended.
    pub(crate) fn is_silent_for(&mut self, timeout: Duration) -> bool {
        self.stream.get_ref().set_read_timeout(Some(timeout)).expect("the timeout is set");
        let is_silent = self.stream.fill_buf().is_err();
        self.stream.get_ref().set_read_timeout(None).expect("the timeout is set");
        is_silent
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(line.trim_end().to_owned())
    }
}

/// Sends an HTTP/1.1 request on a new connection and returns the response's status and body.
pub(crate) fn http_request(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &[u8],
) -> (u16, Vec<u8>) {
    let (status, _, body) = http_exchange(address, method, path, body);
    (status, body)
}

/// Sends an HTTP/1.1 request on a new connection and returns the response's status, head and body.
pub(crate) fn http_exchange(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &[u8],
) -> (u16, String, Vec<u8>) {
    let mut stream = TcpStream::connect(address).expect("the API accepts connections");
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).expect("the request is sent");
    // Ignore errors: the server may reject the body and close the connection before reading all of
    // it.
    let _ = stream.write_all(body);
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    let end = response.windows(4).position(|four| four == b"\r\n\r\n").expect("a head");
    let head = String::from_utf8_lossy(&response[..end]).into_owned();
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status");
    let mut body = response[end + 4..].to_vec();
    if head.to_ascii_lowercase().contains("transfer-encoding: chunked") {
        body = decode_chunked(&body);
    }
    (status, head, body)
}

fn decode_chunked(mut chunks: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(end) = chunks.windows(2).position(|two| two == b"\r\n") {
        let length = String::from_utf8_lossy(&chunks[..end]).into_owned();
        let length = usize::from_str_radix(length.trim(), 16).expect("a chunk's length");
        body.extend_from_slice(&chunks[end + 2..end + 2 + length]);
        chunks = &chunks[(end + 4 + length).min(chunks.len())..];
    }
    body
}

/// Polls `condition` until it is true. After [`WAIT_TIMEOUT`], panics with a message that ends in
/// "waiting until {what}".
#[track_caller]
pub(crate) fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    wait_at_most(WAIT_TIMEOUT, what, condition);
}

#[track_caller]
fn wait_at_most(timeout: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    #[expect(clippy::disallowed_methods, reason = "the agents under test run in real time")]
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < timeout, "timed out after {timeout:?} waiting until {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Sets a flag on drop, so that a panicking test stops the scoped threads that it would otherwise
/// wait for.
pub(crate) struct SetOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// The prefix of the startup line that lists the agent's bound addresses.
const READY_PREFIX: &str = "==> ready:";

/// How long to wait for the agent's next line of output. Only a hanging test reaches this timeout.
const LOG_TIMEOUT: Duration = Duration::from_secs(60);

/// Deadline of [`wait_until`]. Only a failing test reaches it, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[test]
fn expired_wait_names_its_condition() {
    let mut polls = 0;
    wait_until("the third poll", || {
        polls += 1;
        polls == 3
    });
    assert_eq!(polls, 3);
    let wait = || wait_at_most(Duration::from_millis(30), "a leader is elected", || false);
    let payload = std::panic::catch_unwind(wait).unwrap_err();
    let message = payload.downcast_ref::<String>().unwrap();
    assert_eq!(message, "timed out after 30ms waiting until a leader is elected");
}

#[test]
fn start_and_start_failure_are_distinguished() {
    let refuse = || TestAgent::dev().args(["-dns-port", "no-number"]).expect_start_failure();
    let (status, output) = refuse();
    assert_eq!(status.code(), Some(1), "{output}");
    let result =
        std::panic::catch_unwind(|| TestAgent::dev().args(["-dns-port", "no-number"]).start());
    assert!(result.is_err(), "a failed start must panic");
    let result = std::panic::catch_unwind(|| TestAgent::dev().expect_start_failure());
    assert!(result.is_err(), "an unexpectedly successful start must panic");
}
