//! Runs Docker checks, which execute a program in a container. Exit code 0 is passing, 1 is
//! warning, and any other is critical.
//!
//! A run makes four calls to Docker's HTTP API: get the API version, create an exec, start it and
//! read its output, and inspect its exit code. The API cannot kill an exec, so one that times out
//! keeps running in its container. The check starts no new exec until that one has exited.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::AGENT_DEFINITIONS_MAX;
use lictor_base::model::name::CheckId;
use parking_lot::Mutex;
use reqwest::{Response, Url};
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use crate::probe::ProbeResult;
use crate::probe::engine::{EngineClient, EngineError, join_url};
use crate::probe::output::OutputTail;
use crate::probe::resolver::ProbeResolver;
use crate::probe::script::build_timeout_result;

/// Runs the programs of Docker checks.
#[derive(Debug)]
pub(super) struct DockerClient {
    engine: EngineClient,
    /// For each container and command, the ID of the `docker exec` instance that was started and
    /// may still be running.
    running_execs: Mutex<BTreeMap<DockerExec, String>>,
}

/// A program to run in a container (`docker exec`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DockerExec {
    pub(super) check: CheckId,
    pub(super) container: String,
    pub(super) args: Vec<String>,
}

impl DockerClient {
    /// Creates a client for `host`, given in `DOCKER_HOST` format. An empty `host` selects the
    /// default socket.
    pub(super) fn new(host: &str, resolver: ProbeResolver) -> Self {
        Self { engine: EngineClient::for_checks(host, resolver), running_execs: Mutex::default() }
    }

    /// Runs a program in a container once.
    pub(super) async fn run(
        &self,
        job: DockerExec,
        time_limit: Duration,
        output_bytes_max: usize,
    ) -> ProbeResult {
        let mut tail = OutputTail::new(output_bytes_max);
        match timeout(time_limit, self.exec_in_container(&job, &mut tail)).await {
            Ok(Ok(code)) => ProbeResult {
                status: status_from_exit_code(code),
                output: tail.text_with_truncation_message(),
            },
            Ok(Err(error)) => {
                ProbeResult::critical(format!("docker exec in `{}`: {error}", job.container))
            }
            Err(_) => build_timeout_result(time_limit, &tail),
        }
    }

    /// Runs the program, appends its output to `tail`, and returns its exit code.
    async fn exec_in_container(
        &self,
        job: &DockerExec,
        tail: &mut OutputTail,
    ) -> Result<i64, EngineError> {
        let root = self.engine.negotiate().await?.root;
        self.ensure_previous_exec_exited(job, &root).await?;
        let exec = json!({
            "AttachStdin": false,
            "AttachStdout": true,
            "AttachStderr": true,
            "Tty": false,
            "Cmd": job.args,
        });
        let created = self
            .engine
            .post(join_url(&root, &["containers", &job.container, "exec"]), &exec)
            .await?;
        let CreatedExec { id } = self.engine.read_json(created).await?;
        self.replace_running_exec_id(job, Some(id.clone()));
        let start = json!({ "Detach": false, "Tty": false });
        let mut output = self.engine.post(join_url(&root, &["exec", &id, "start"]), &start).await?;
        let mut decoder = ExecStreamDecoder::default();
        // Ignore read errors: Docker may reset the connection after the last chunk, and the exit
        // code is fetched separately.
        while let Ok(Some(chunk)) = output.chunk().await {
            decoder.decode_chunk_into(&chunk, tail);
        }
        let state: ExecState = self.engine.read_json(self.inspect_exec(&root, &id).await?).await?;
        let code =
            state.final_exit_code().ok_or("the output stream closed before the program exited")?;
        self.replace_running_exec_id(job, None);
        Ok(code)
    }

    /// Returns an error if the `docker exec` that an earlier run of the same check started is still
    /// running in the container.
    async fn ensure_previous_exec_exited(
        &self,
        job: &DockerExec,
        root: &Url,
    ) -> Result<(), EngineError> {
        let Some(id) = self.replace_running_exec_id(job, None) else { return Ok(()) };
        // If Docker no longer knows the exec or does not respond, assume that the exec has exited.
        let Ok(response) = self.inspect_exec(root, &id).await else { return Ok(()) };
        let state: ExecState = self.engine.read_json(response).await?;
        if !state.running {
            return Ok(());
        }
        self.replace_running_exec_id(job, Some(id));
        Err("the program from an earlier run is still running".into())
    }

    /// Sets or clears the ID of the running exec of `job` (a container and command), and returns
    /// the previous ID.
    fn replace_running_exec_id(&self, job: &DockerExec, started: Option<String>) -> Option<String> {
        let mut all = self.running_execs.lock();
        let Some(id) = started else { return all.remove(job) };
        // Limit the size of `running_execs`, because nothing else removes the entries of
        // deregistered checks.
        if AGENT_DEFINITIONS_MAX <= all.len() {
            all.pop_first();
        }
        all.insert(job.clone(), id)
    }

    async fn inspect_exec(&self, root: &Url, id: &str) -> Result<Response, EngineError> {
        self.engine.get(join_url(root, &["exec", id, "json"])).await
    }
}

fn status_from_exit_code(code: i64) -> HealthStatus {
    match code {
        0 => HealthStatus::Passing,
        1 => HealthStatus::Warning,
        _ => HealthStatus::Critical,
    }
}

/// Decodes the multiplexed output stream of a Docker exec. Each frame starts with an 8-byte header
/// whose last 4 bytes are the payload length.
#[derive(Debug, Default)]
struct ExecStreamDecoder {
    /// The bytes of the next frame header received so far.
    header: Vec<u8>,
    /// Payload bytes of the current frame that have not been received yet.
    remaining: usize,
}

impl ExecStreamDecoder {
    fn decode_chunk_into(&mut self, mut bytes: &[u8], tail: &mut OutputTail) {
        while !bytes.is_empty() {
            if self.remaining == 0 {
                let (header, rest) =
                    bytes.split_at(bytes.len().min(FRAME_HEADER_BYTES - self.header.len()));
                self.header.extend_from_slice(header);
                bytes = rest;
                if let Some(length) = self.header.last_chunk::<4>()
                    && self.header.len() == FRAME_HEADER_BYTES
                {
                    self.remaining =
                        usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
                    self.header.clear();
                }
                continue;
            }
            let (chunk, rest) = bytes.split_at(bytes.len().min(self.remaining));
            tail.push(chunk);
            self.remaining -= chunk.len();
            bytes = rest;
        }
    }
}

/// Docker's response to the creation of an exec.
#[derive(Deserialize)]
struct CreatedExec {
    #[serde(rename = "Id")]
    id: String,
}

/// Docker's response to the inspection of an exec.
#[derive(Deserialize)]
struct ExecState {
    /// `None` until the program has exited.
    #[serde(rename = "ExitCode")]
    exit_code: Option<i64>,
    #[serde(rename = "Running", default)]
    running: bool,
}

impl ExecState {
    /// Returns the exit code, or `None` if the program is still running.
    fn final_exit_code(&self) -> Option<i64> {
        if self.running { None } else { self.exit_code }
    }
}

const FRAME_HEADER_BYTES: usize = 8;
