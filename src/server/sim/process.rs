//! Runs one server or client agent as a simulated process, and sends HTTP requests to it.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lictor_base::supervise::process::SimProcess;
use lictor_cluster::raft::fixture::SimDisk;
use lictor_config::ConfigSources;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::ServerError;
use crate::fixture::{self, FixtureAgent, FixtureOptions};
use crate::sim::network::SimHost;
use crate::sim::site::APP_TOKEN;

/// The machine and the configuration with which an agent starts.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) host: SimHost,
    pub(super) data_dir: PathBuf,
    /// The server's simulated disk. `None` for a client agent.
    pub(super) disk: Option<SimDisk>,
    /// The agent's configuration, in HCL.
    pub(super) config: String,
}

/// An agent process that is starting, running or has exited. Dropping it aborts the agent.
pub(super) struct AgentProcess {
    control: Arc<ProcessControl>,
    agent: Arc<OnceLock<FixtureAgent>>,
    _main: JoinSet<()>,
}

/// The state of an agent process, and the signals that it can receive.
pub(crate) struct ProcessControl {
    pub(super) machine: Machine,
    pub(crate) process: SimProcess,
    pub(super) started: Instant,
    /// Cancelling this token acts as SIGTERM.
    pub(super) terminate: CancellationToken,
    /// Cancelling this parent of `terminate` acts as SIGINT instead.
    pub(super) interrupt: CancellationToken,
    /// Cancelled once the agent serves requests.
    serving: CancellationToken,
    /// Cancelled once the process has exited or was killed.
    ended: CancellationToken,
    /// Set if the agent has exited by itself.
    exit_code: OnceLock<ExitCode>,
    /// Set if the agent has refused to start because it has found another cluster.
    pub(super) refusal: OnceLock<String>,
}

/// A handle to a server or client agent that serves requests.
#[derive(Clone)]
pub(crate) struct AgentHandle {
    pub(crate) agent: FixtureAgent,
    pub(crate) control: Arc<ProcessControl>,
}

impl AgentProcess {
    pub(super) fn start(machine: Machine, seed: u64, sim_start: Instant) -> Self {
        let interrupt = CancellationToken::new();
        let control = Arc::new(ProcessControl {
            process: SimProcess::new(&machine.name, seed, sim_start),
            machine,
            started: Instant::now(),
            terminate: interrupt.child_token(),
            interrupt,
            serving: CancellationToken::new(),
            ended: CancellationToken::new(),
            exit_code: OnceLock::new(),
            refusal: OnceLock::new(),
        });
        let agent = Arc::new(OnceLock::new());
        let slot = Arc::downgrade(&agent);
        let serving = control.serving.clone();
        let Machine { host, disk, config, .. } = &control.machine;
        let options = FixtureOptions {
            sources: ConfigSources { fragments: vec![config.clone()], ..ConfigSources::default() },
            host: host.clone(),
            disk: disk.clone(),
            terminate: control.terminate.clone(),
            interrupt: control.interrupt.clone(),
            on_start: Box::new(move |started| {
                if let Some(slot) = slot.upgrade() {
                    drop(slot.set(started));
                }
                serving.cancel();
            }),
        };
        let mut main = JoinSet::new();
        let own = Arc::clone(&control);
        main.spawn(async move {
            let Some(result) = own.run_in_process(fixture::run(options)).await else { return };
            own.exit_code.get_or_init(|| *result.as_ref().unwrap_or(&ExitCode::FAILURE));
            own.kill();
            match result {
                Ok(_) => {}
                Err(
                    error @ (ServerError::EarlierCluster { .. } | ServerError::ForeignJoinToken(_)),
                ) => {
                    own.refusal.get_or_init(|| error.to_string());
                }
                Err(error) => panic!("{} cannot start: {error}: {error:?}", own.machine.name),
            }
        });
        Self { control, agent, _main: main }
    }

    pub(super) fn control(&self) -> &Arc<ProcessControl> {
        &self.control
    }

    /// Returns `None` while the agent is starting, and after it has exited.
    pub(super) fn handle(&self) -> Option<AgentHandle> {
        if self.control.has_ended() {
            return None;
        }
        let agent = self.agent.get()?.clone();
        Some(AgentHandle { agent, control: Arc::clone(&self.control) })
    }
}

impl ProcessControl {
    /// Runs `work` in this process. Returns `None` if the process ends first.
    pub(crate) async fn run_in_process<T>(
        &self,
        work: impl Future<Output = T> + Send,
    ) -> Option<T> {
        self.ended.run_until_cancelled(self.process.run(work)).await
    }

    /// Ends the process at once. A server's disk also loses its unsynced writes.
    pub(super) fn kill(&self) {
        if self.has_ended() {
            return;
        }
        self.process.kill();
        self.machine.host.close_all_sockets();
        self.ended.cancel();
        self.machine.disk.iter().for_each(SimDisk::simulate_power_loss);
        // A kernel releases the locks of a dead process. Here its tasks may still have the file open.
        let lock_file = self.machine.data_dir.join("LOCK");
        if fs_err::remove_file(&lock_file).is_ok() {
            fs_err::write(lock_file, "").unwrap();
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Waits until the agent serves requests or has ended.
    pub(super) async fn wait_for_startup(&self) {
        self.ended.run_until_cancelled(self.serving.cancelled()).await;
    }

    /// Waits until the process ends. Returns whether a service manager would restart it.
    pub(super) async fn wait_for_exit(&self) -> bool {
        self.ended.cancelled().await;
        self.exit_code.get() == Some(&ExitCode::FAILURE) && !self.terminate.is_cancelled()
    }

    /// Suspends the process now. The returned future resumes it after `time`.
    pub(super) fn pause(self: Arc<Self>, time: Duration) -> impl Future<Output = ()> {
        self.process.suspend();
        async move {
            sleep(time).await;
            self.process.resume();
        }
    }
}

#[derive(Debug)]
pub(super) struct HttpResponse {
    pub(super) status: u16,
    /// The value of `X-Consul-Index`, or 0.
    pub(super) index: u64,
    /// The value of `Age`, which a cache hit has.
    pub(super) age: Option<u64>,
    pub(super) body: Vec<u8>,
}

impl HttpResponse {
    /// Parses the body. Returns `Value::Null` if it is not JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

impl AgentHandle {
    pub(super) fn name(&self) -> &str {
        &self.control.machine.name
    }

    /// Runs `work` in the agent's process. Returns `None` if the process ends first.
    pub(crate) async fn run_in_process<T>(
        &self,
        work: impl Future<Output = T> + Send,
    ) -> Option<T> {
        self.control.run_in_process(work).await
    }

    /// Sends a PUT request with the application's token. Returns the body of a 200 response.
    pub(super) async fn put(&self, path: &str, body: &Value) -> Option<Value> {
        let response = self.send(&format!("PUT {path}"), body).await?;
        (response.status == 200).then(|| response.json())
    }

    /// Sends a request such as `GET /v1/kv/k` with the application's token. `Value::Null` is an
    /// empty body.
    pub(super) async fn send(&self, request: &str, body: &Value) -> Option<HttpResponse> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send_as(APP_TOKEN, request, body.as_bytes()).await
    }

    /// Sends a request on a new connection. Returns `None` if the agent ends without a response.
    /// Header lines may follow the method and the path in `request`.
    pub(super) async fn send_as(
        &self,
        token: &str,
        request: &str,
        body: &[u8],
    ) -> Option<HttpResponse> {
        // With HTTP/1.0 the response has no chunks, and ends with the connection.
        let length = body.len();
        let (request, headers) = request.split_at(request.find('\r').unwrap_or(request.len()));
        let head = format!(
            "{request} HTTP/1.0{headers}\r\nX-Consul-Token: {token}\r\nContent-Length: {length}\r\n\r\n"
        );
        let exchange = async {
            let mut stream = self.agent.connect_http();
            let mut response = Vec::new();
            stream.write_all(&[head.as_bytes(), body].concat()).await.ok()?;
            stream.read_to_end(&mut response).await.ok()?;
            parse_response(&response)
        };
        self.control.ended.run_until_cancelled(exchange).await?
    }
}

/// Returns `None` for a truncated response, as when a client agent loses its server after the headers.
fn parse_response(response: &[u8]) -> Option<HttpResponse> {
    let end = response.windows(4).position(|it| it == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&response[..end]).to_ascii_lowercase();
    let header = |name| head.lines().find_map(|line| line.strip_prefix(name));
    let number = |name| header(name).map(|value| value.parse::<u64>().unwrap());
    let body = &response[end + 4..];
    if number("content-length: ").is_some_and(|length| (body.len() as u64) < length) {
        return None;
    }
    Some(HttpResponse {
        status: head.split(' ').nth(1)?.parse().unwrap(),
        index: number("x-consul-index: ").unwrap_or(0),
        age: number("age: "),
        body: body.to_vec(),
    })
}
