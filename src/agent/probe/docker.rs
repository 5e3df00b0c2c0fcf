//! Runs Docker checks, which execute a program in a container. Exit code 0 is passing, 1 is
//! warning, and any other is critical.
//!
//! A run makes four calls to Docker's HTTP API: get the API version, create an exec, start it and
//! read its output, and inspect its exit code. The API cannot kill an exec, so one that times out
//! keeps running in its container. The check starts no new exec until that one has exited.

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
use crate::probe::http::root_cause_message;
use crate::probe::output::OutputTail;
use crate::probe::resolver::ProbeResolver;
use crate::probe::script::build_timeout_result;

/// A client for the Docker daemon's HTTP API.
#[derive(Debug)]
pub(super) struct DockerClient {
    /// The daemon's address in `DOCKER_HOST` format.
    host: String,
    resolver: ProbeResolver,
    /// The HTTP client and base URL, created on first use.
    client: OnceCell<(Client, Url)>,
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

enum DockerAddress {
    Unix(PathBuf),
    /// A TCP address as `host:port`.
    Tcp(String),
}

impl DockerClient {
    /// Creates a client for `host`, given in `DOCKER_HOST` format. An empty `host` selects the
    /// default socket.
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
    ) -> Result<i64, String> {
        let root = self.fetch_versioned_base_url().await?;
        self.ensure_previous_exec_exited(job, &root).await?;
        let exec = json!({
            "AttachStdin": false,
            "AttachStdout": true,
            "AttachStderr": true,
            "Tty": false,
            "Cmd": job.args,
        });
        let created = self.post(&root, &["containers", &job.container, "exec"], &exec).await?;
        let CreatedExec { id } = self.read_json(created).await?;
        self.replace_running_exec_id(job, Some(id.clone()));
        let start = json!({ "Detach": false, "Tty": false });
        let mut output = self.post(&root, &["exec", &id, "start"], &start).await?;
        let mut decoder = ExecStreamDecoder::default();
        // Ignore read errors: Docker may reset the connection after the last chunk, and the exit
        // code is fetched separately.
        while let Ok(Some(chunk)) = output.chunk().await {
            decoder.decode_chunk_into(&chunk, tail);
        }
        let state: ExecState = self.read_json(self.inspect_exec(&root, &id).await?).await?;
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
    ) -> Result<(), String> {
        let Some(id) = self.replace_running_exec_id(job, None) else { return Ok(()) };
        // If Docker no longer knows the exec or does not respond, assume that the exec has exited.
        let Ok(response) = self.inspect_exec(root, &id).await else { return Ok(()) };
        let state: ExecState = self.read_json(response).await?;
        if !state.running {
            return Ok(());
        }
        self.replace_running_exec_id(job, Some(id));
        Err("the program from an earlier run is still running".to_owned())
    }

    /// Sets or clears the ID of the running exec of `job` (a container and command), and returns
    /// the previous ID.
    fn replace_running_exec_id(&self, job: &DockerExec, started: Option<String>) -> Option<String> {
        let mut all = lock(&self.running_execs);
        let Some(id) = started else { return all.remove(job) };
        // Limit the size of `running_execs`, because nothing else removes the entries of
        // deregistered checks.
        if AGENT_DEFINITIONS_MAX <= all.len() {
            all.pop_first();
        }
        all.insert(job.clone(), id)
    }

    /// Returns the base URL of the API with the daemon's version prefix, such as `/v1.47`. If the
    /// daemon reports no version, there is no prefix.
    async fn fetch_versioned_base_url(&self) -> Result<Url, String> {
        let (client, base) = self.client().await?;
        let response = self.send_api_request(client.get(join_url(base, &["_ping"]))).await?;
        let version =
            response.headers().get("api-version").and_then(|version| version.to_str().ok());
        Ok(version
            .map_or_else(|| base.clone(), |version| join_url(base, &[&format!("v{version}")])))
    }

    async fn inspect_exec(&self, root: &Url, id: &str) -> Result<Response, String> {
        let (client, _) = self.client().await?;
        self.send_api_request(client.get(join_url(root, &["exec", id, "json"]))).await
    }

    async fn post(
        &self,
        root: &Url,
        path: &[&str],
        body: &serde_json::Value,
    ) -> Result<Response, String> {
        let (client, _) = self.client().await?;
        let request = client.post(join_url(root, path)).header("content-type", "application/json");
        self.send_api_request(request.body(body.to_string())).await
    }

    async fn client(&self) -> Result<&(Client, Url), String> {
        self.client.get_or_try_init(async || build_client(&self.host, &self.resolver)).await
    }

    /// Sends a request. A non-2xx response becomes an error that contains Docker's message.
    async fn send_api_request(&self, request: RequestBuilder) -> Result<Response, String> {
        let response = request.send().await.map_err(|error| self.describe_error(&error))?;
        let code = response.status();
        if code.is_success() {
            return Ok(response);
        }
        let body: DockerErrorJson = self.read_json(response).await.unwrap_or_default();
        Err(format_api_error(code, &body.message))
    }

    /// Reads the response body, up to a size limit, and parses it as JSON.
    async fn read_json<T: DeserializeOwned>(&self, mut response: Response) -> Result<T, String> {
        let mut bytes = Vec::new();
        while let Some(chunk) =
            response.chunk().await.map_err(|error| self.describe_error(&error))?
        {
            bytes.extend_from_slice(&chunk);
            if CHECK_BODY_READ_BYTES_MAX < bytes.len() {
                return Err("the response is too large for a Docker API response".to_owned());
            }
        }
        serde_json::from_slice(&bytes)
            .map_err(|_| "the response is not a valid Docker API response".to_owned())
    }

    fn describe_error(&self, error: &reqwest::Error) -> String {
        format!("cannot reach Docker at {}: {}", self.host, root_cause_message(error))
    }
}

/// Returns `root` with the segments of `path` appended.
fn join_url(root: &Url, path: &[&str]) -> Url {
    let mut url = root.clone();
    // This fails only for URLs without a hierarchical path, such as `mailto:`.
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
    // reqwest needs a process-wide rustls crypto provider. Ignore the error if one is already
    // installed: all of lictor installs the same one.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let builder = Client::builder()
        .pool_max_idle_per_host(0)
        .no_proxy()
        .dns_resolver(resolver.clone())
        // The Docker client does not use TLS, so skip loading root certificates.
        .tls_certs_only([]);
    let (builder, root) = match parse_docker_host(host)? {
        // With a Unix socket, the hostname is used only for the `Host` header.
        DockerAddress::Unix(path) => (builder.unix_socket(path), "http://docker/".to_owned()),
        DockerAddress::Tcp(address) => (builder, format!("http://{address}/")),
    };
    let root = Url::parse(&root).map_err(|error| format!("DOCKER_HOST `{host}`: {error}"))?;
    Ok((builder.build().map_err(|error| root_cause_message(&error))?, root))
}

fn parse_docker_host(host: &str) -> Result<DockerAddress, String> {
    if let Some(path) = host.strip_prefix("unix://") {
        return Ok(DockerAddress::Unix(path.into()));
    }
    let tcp = ["tcp://", "http://"].into_iter().find_map(|scheme| host.strip_prefix(scheme));
    tcp.map(|address| DockerAddress::Tcp(address.trim_end_matches('/').to_owned())).ok_or_else(
        || {
            format!(
                "DOCKER_HOST `{host}` is not supported; use `unix:///PATH` or `tcp://HOST:PORT`"
            )
        },
    )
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
        self.exit_code.filter(|_| !self.running)
    }
}

/// The body of an error response from Docker.
#[derive(Default, Deserialize)]
struct DockerErrorJson {
    #[serde(default)]
    message: String,
}

/// The Docker daemon's default address.
const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

const FRAME_HEADER_BYTES: usize = 8;
