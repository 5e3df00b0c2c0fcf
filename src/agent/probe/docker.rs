//! Docker: runs a program in a container; exit 0 passes, 1 warns, anything else is critical.
//!
//! Calls of Docker's HTTP API: ask for its version, make an exec, start it and read what it prints, ask how it ended.
//! The API has no call that ends an exec, so what times out goes on in its container until it ends by itself; until then
//! the check starts no other one beside it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{AGENT_DEFINITIONS_MAX, CHECK_BODY_READ_BYTES_MAX};
use lictor_base::model::lock::lock;
use lictor_base::model::name::CheckId;
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::probe::ProbeResult;
use crate::probe::http::root_cause;
use crate::probe::output::OutputTail;
use crate::probe::resolver::ProbeResolver;
use crate::probe::script::timeout_result;

/// The Docker that this machine's checks use.
#[derive(Debug)]
pub(super) struct DockerClient {
    /// Where it is, as the environment said.
    host: String,
    resolver: ProbeResolver,
    /// Made when it is first needed.
    client: OnceCell<(Client, Url)>,
    /// What was started and not seen to end, by who started it.
    running_execs: Mutex<BTreeMap<DockerExec, String>>,
}

/// A program to run in a container (`docker exec`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DockerExec {
    pub(super) check: CheckId,
    /// In which container.
    pub(super) container: String,
    pub(super) args: Vec<String>,
}

/// The address of the Docker daemon.
enum DockerAddress {
    /// At a socket in the file system.
    Unix(PathBuf),
    /// At `host:port`.
    Tcp(String),
}

impl DockerClient {
    /// The one at `host`, a `DOCKER_HOST`; at its usual socket where that is empty.
    pub(super) fn new(host: &str, resolver: ProbeResolver) -> Self {
        let host = if host.is_empty() { DEFAULT_HOST } else { host };
        Self {
            host: host.to_owned(),
            resolver,
            client: OnceCell::new(),
            running_execs: Mutex::default(),
        }
    }

    /// Runs a program in a container once.
    pub(super) async fn run(
        &self,
        job: DockerExec,
        time_limit: Duration,
        output_bytes_max: usize,
    ) -> ProbeResult {
        let mut tail = OutputTail::new(output_bytes_max);
        match timeout(time_limit, self.exec(&job, &mut tail)).await {
            Ok(Ok(code)) => {
                ProbeResult { status: status_from_exit_code(code), output: tail.text_with_note() }
            }
            Ok(Err(error)) => {
                ProbeResult::critical(format!("docker exec in `{}`: {error}", job.container))
            }
            Err(_) => timeout_result(time_limit, &tail),
        }
    }

    /// The exit code of a program; what it printed is in `tail`.
    async fn exec(&self, job: &DockerExec, tail: &mut OutputTail) -> Result<i64, String> {
        let root = self.api_root().await?;
        self.ensure_previous_exited(job, &root).await?;
        let exec = json!({
            "AttachStdin": false,
            "AttachStdout": true,
            "AttachStderr": true,
            "Tty": false,
            "Cmd": job.args,
        });
        let created = self.post(&root, &["containers", &job.container, "exec"], &exec).await?;
        let CreatedExec { id } = self.read_json(created).await?;
        self.replace_exec_id(job, Some(id.clone()));
        let start = json!({ "Detach": false, "Tty": false });
        let mut output = self.post(&root, &["exec", &id, "start"], &start).await?;
        let mut decoder = ExecStreamDecoder::default();
        // Docker may reset the connection after the last piece; how the program ended is asked anyway.
        while let Ok(Some(chunk)) = output.chunk().await {
            decoder.push(&chunk, tail);
        }
        let state: ExecState = self.read_json(self.inspect_exec(&root, &id).await?).await?;
        let code = state.final_exit_code().ok_or("its output ended before the program did")?;
        self.replace_exec_id(job, None);
        Ok(code)
    }

    /// Refuses to start a program beside one that an earlier run of the same check left behind.
    async fn ensure_previous_exited(&self, job: &DockerExec, root: &Url) -> Result<(), String> {
        let Some(id) = self.replace_exec_id(job, None) else { return Ok(()) };
        // Where Docker knows it no more, or does not answer, it is no reason to wait.
        let Ok(response) = self.inspect_exec(root, &id).await else { return Ok(()) };
        let state: ExecState = self.read_json(response).await?;
        if !state.running {
            return Ok(());
        }
        self.replace_exec_id(job, Some(id));
        Err("the program of an earlier run has not ended yet".to_owned())
    }

    /// Remembers what was started for a job, or that nothing is any more; what was until now.
    fn replace_exec_id(&self, job: &DockerExec, started: Option<String>) -> Option<String> {
        let mut all = lock(&self.running_execs);
        let Some(id) = started else { return all.remove(job) };
        // Checks that are gone leave theirs behind.
        if AGENT_DEFINITIONS_MAX <= all.len() {
            all.pop_first();
        }
        all.insert(job.clone(), id)
    }

    /// Where the calls of this Docker's API begin: `/v1.47`. One without versions has them at the top.
    async fn api_root(&self) -> Result<Url, String> {
        let (client, base) = self.client().await?;
        let response = self.send(client.get(join_url(base, &["_ping"]))).await?;
        let version =
            response.headers().get("api-version").and_then(|version| version.to_str().ok());
        Ok(version
            .map_or_else(|| base.clone(), |version| join_url(base, &[&format!("v{version}")])))
    }

    async fn inspect_exec(&self, root: &Url, id: &str) -> Result<Response, String> {
        let (client, _) = self.client().await?;
        self.send(client.get(join_url(root, &["exec", id, "json"]))).await
    }

    async fn post(
        &self,
        root: &Url,
        path: &[&str],
        body: &serde_json::Value,
    ) -> Result<Response, String> {
        let (client, _) = self.client().await?;
        let request = client.post(join_url(root, path)).header("content-type", "application/json");
        self.send(request.body(body.to_string())).await
    }

    async fn client(&self) -> Result<&(Client, Url), String> {
        self.client.get_or_try_init(async || build_client(&self.host, &self.resolver)).await
    }

    /// Sends a call; what Docker does not like is a fault, in Docker's words.
    async fn send(&self, request: RequestBuilder) -> Result<Response, String> {
        let response = request.send().await.map_err(|error| self.describe_error(&error))?;
        let code = response.status();
        if code.is_success() {
            return Ok(response);
        }
        let body: DockerErrorJson = self.read_json(response).await.unwrap_or_default();
        Err(format_api_error(code, &body.message))
    }

    /// Reads a whole answer.
    async fn read_json<T: DeserializeOwned>(&self, mut response: Response) -> Result<T, String> {
        let mut bytes = Vec::new();
        while let Some(chunk) =
            response.chunk().await.map_err(|error| self.describe_error(&error))?
        {
            bytes.extend_from_slice(&chunk);
            if CHECK_BODY_READ_BYTES_MAX < bytes.len() {
                return Err("an answer that is too long to be Docker's".to_owned());
            }
        }
        serde_json::from_slice(&bytes).map_err(|_| "an answer that is not Docker's".to_owned())
    }

    fn describe_error(&self, error: &reqwest::Error) -> String {
        format!("cannot reach Docker at {}: {}", self.host, root_cause(error))
    }
}

/// A URL with more segments in its path.
fn join_url(root: &Url, path: &[&str]) -> Url {
    let mut url = root.clone();
    // Only such URLs as `mailto:` have no segments.
    if let Ok(mut segments) = url.path_segments_mut() {
        segments.extend(path);
    }
    url
}

fn status_from_exit_code(code: i64) -> HealthStatus {
    match code {
        0 => HealthStatus::Passing,
        1 => HealthStatus::Warning,
        _ => HealthStatus::Critical,
    }
}

fn format_api_error(code: StatusCode, message: &str) -> String {
    if message.is_empty() {
        return format!("Docker answered {code}");
    }
    format!("Docker answered {}: {message}", code.as_u16())
}

fn build_client(host: &str, resolver: &ProbeResolver) -> Result<(Client, Url), String> {
    // reqwest needs a default provider. Every caller installs the same one, so losing the race is harmless.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let builder = Client::builder()
        .pool_max_idle_per_host(0)
        .no_proxy()
        .dns_resolver(resolver.clone())
        // No TLS is spoken here, so no root certificates need to be read.
        .tls_certs_only([]);
    let (builder, root) = match parse_docker_host(host)? {
        // The name is only what stands in the Host line.
        DockerAddress::Unix(path) => (builder.unix_socket(path), "http://docker/".to_owned()),
        DockerAddress::Tcp(address) => (builder, format!("http://{address}/")),
    };
    let root = Url::parse(&root).map_err(|error| format!("DOCKER_HOST `{host}`: {error}"))?;
    Ok((builder.build().map_err(|error| root_cause(&error))?, root))
}

fn parse_docker_host(host: &str) -> Result<DockerAddress, String> {
    if let Some(path) = host.strip_prefix("unix://") {
        return Ok(DockerAddress::Unix(path.into()));
    }
    let tcp = ["tcp://", "http://"].into_iter().find_map(|scheme| host.strip_prefix(scheme));
    tcp.map(|address| DockerAddress::Tcp(address.trim_end_matches('/').to_owned())).ok_or_else(
        || format!("DOCKER_HOST `{host}` cannot be used; give `unix:///PATH` or `tcp://HOST:PORT`"),
    )
}

/// Takes the stream of an exec apart: before each piece stand eight bytes, the last four of them its length.
#[derive(Debug, Default)]
struct ExecStreamDecoder {
    /// The head of the piece that comes, as far as it is here.
    header: Vec<u8>,
    /// How much of the current piece is to come.
    remaining: usize,
}

impl ExecStreamDecoder {
    fn push(&mut self, mut bytes: &[u8], tail: &mut OutputTail) {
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

/// The answer to an exec that was made.
#[derive(Deserialize)]
struct CreatedExec {
    /// What it is called from now on.
    #[serde(rename = "Id")]
    id: String,
}

/// Docker's answer about an exec: whether it runs, and its exit code.
#[derive(Deserialize)]
struct ExecState {
    /// How it ended; absent before.
    #[serde(rename = "ExitCode")]
    exit_code: Option<i64>,
    /// Whether it did not.
    #[serde(rename = "Running", default)]
    running: bool,
}

impl ExecState {
    /// How it ended, if it did.
    fn final_exit_code(&self) -> Option<i64> {
        self.exit_code.filter(|_| !self.running)
    }
}

/// Docker's answer to a call that failed.
#[derive(Default, Deserialize)]
struct DockerErrorJson {
    #[serde(default)]
    message: String,
}

/// Where Docker listens unless it was told otherwise.
const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

/// Length of what stands before each piece of output.
const FRAME_HEADER_BYTES: usize = 8;
