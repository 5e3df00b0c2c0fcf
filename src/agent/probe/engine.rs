//! Sends requests to the HTTP API of Docker, which Podman also implements.

use std::io;
use std::path::PathBuf;

use lictor_base::http_client::{self, BodyError, BodyReader, ProxyUse};
use lictor_base::model::limits::{CHECK_BODY_READ_BYTES_MAX, ENGINE_RESPONSE_BYTES_MAX};
use lictor_base::util::error_chain::{causes, root_cause_message};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;

use crate::probe::resolver::ProbeResolver;

/// A client for a container engine.
#[derive(Debug)]
pub(crate) struct EngineClient {
    /// The engine's address in `DOCKER_HOST` format.
    host: String,
    resolver: ProbeResolver,
    response_bytes_max: usize,
    /// The text that precedes the cause of a connection error.
    error_prefix: String,
    /// The HTTP client and base URL, created on first use.
    client: OnceCell<(Client, Url)>,
}

/// The API that an engine offers.
pub(crate) struct EngineApi {
    /// The base URL with the engine's version prefix, such as `/v1.47`, if it reports a version.
    pub(crate) root: Url,
    pub(crate) kind: EngineKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EngineKind {
    Docker,
    Podman,
}

impl EngineKind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum EngineError {
    /// The agent may not open the engine's socket.
    #[error("{0}")]
    SocketDenied(String),
    #[error("{}", format_api_error(*.0, .1))]
    Status(StatusCode, String),
    #[error("{0}")]
    Other(String),
}

impl From<&str> for EngineError {
    fn from(message: &str) -> Self {
        Self::Other(message.to_owned())
    }
}

enum DockerAddress {
    Unix(PathBuf),
    /// A TCP address as `host:port`.
    Tcp(String),
}

impl EngineClient {
    /// Creates the client for Docker checks. An empty `host` selects Docker's default socket.
    pub(super) fn for_checks(host: &str, resolver: ProbeResolver) -> Self {
        let host = if host.is_empty() { format!("unix://{DOCKER_SOCKET}") } else { host.into() };
        Self {
            error_prefix: format!("cannot reach Docker at {host}: "),
            host,
            resolver,
            response_bytes_max: CHECK_BODY_READ_BYTES_MAX,
            client: OnceCell::new(),
        }
    }

    /// Creates the client that lists containers. Its errors do not name the host.
    pub(crate) fn for_containers(host: &str) -> Self {
        Self {
            response_bytes_max: ENGINE_RESPONSE_BYTES_MAX,
            error_prefix: String::new(),
            ..Self::for_checks(host, ProbeResolver::default())
        }
    }

    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// Asks the engine for its API version. Current engines refuse requests for old versions.
    pub(crate) async fn negotiate(&self) -> Result<EngineApi, EngineError> {
        let (_, base) = self.client().await?;
        let response = self.get(join_url(base, &["_ping"])).await?;
        let root = match response.headers().get("api-version").and_then(|it| it.to_str().ok()) {
            Some(version) => join_url(base, &[&format!("v{version}")]),
            None => base.clone(),
        };
        let is_podman = response.headers().contains_key("libpod-api-version");
        Ok(EngineApi {
            root,
            kind: if is_podman { EngineKind::Podman } else { EngineKind::Docker },
        })
    }

    pub(crate) async fn get(&self, url: Url) -> Result<Response, EngineError> {
        self.send_api_request(self.client().await?.0.get(url)).await
    }

    pub(super) async fn post(
        &self,
        url: Url,
        body: &serde_json::Value,
    ) -> Result<Response, EngineError> {
        let request = self.client().await?.0.post(url).header("content-type", "application/json");
        self.send_api_request(request.body(body.to_string())).await
    }

    async fn client(&self) -> Result<&(Client, Url), EngineError> {
        self.client
            .get_or_try_init(async || build_client(&self.host, &self.resolver))
            .await
            .map_err(EngineError::Other)
    }

    /// Sends a request. A non-2xx response becomes an error that contains Docker's message.
    async fn send_api_request(&self, request: RequestBuilder) -> Result<Response, EngineError> {
        let response = request.send().await.map_err(|error| self.describe_error(&error))?;
        let code = response.status();
        if code.is_success() {
            return Ok(response);
        }
        let body: DockerErrorJson = self.read_json(response).await.unwrap_or_default();
        Err(EngineError::Status(code, body.message))
    }

    /// Reads the response body, up to a size limit, and parses it as JSON.
    pub(crate) async fn read_json<T: DeserializeOwned>(
        &self,
        response: Response,
    ) -> Result<T, EngineError> {
        let body = BodyReader::new(response, self.response_bytes_max).read_to_end().await;
        let bytes = body.map_err(|error| match error {
            BodyError::Read(error) => self.describe_error(&error),
            BodyError::TooLarge(_) => "the response is too large for a Docker API response".into(),
        })?;
        serde_json::from_slice(&bytes)
            .map_err(|_| "the response is not a valid Docker API response".into())
    }

    fn describe_error(&self, error: &reqwest::Error) -> EngineError {
        let message = format!("{}{}", self.error_prefix, root_cause_message(error));
        let mut io_errors = causes(error).filter_map(|cause| cause.downcast_ref::<io::Error>());
        if io_errors.any(|it| it.kind() == io::ErrorKind::PermissionDenied) {
            EngineError::SocketDenied(message)
        } else {
            EngineError::Other(message)
        }
    }
}

/// Returns `root` with the segments of `path` appended.
pub(crate) fn join_url(root: &Url, path: &[&str]) -> Url {
    let mut url = root.clone();
    // This fails only for URLs without a hierarchical path, such as `mailto:`.
    if let Ok(mut segments) = url.path_segments_mut() {
        segments.extend(path);
    }
    url
}

fn format_api_error(code: StatusCode, message: &str) -> String {
    if message.is_empty() {
        return format!("Docker answered {code}");
    }
    format!("Docker answered {}: {message}", code.as_u16())
}

fn build_client(host: &str, resolver: &ProbeResolver) -> Result<(Client, Url), String> {
    let builder = http_client::builder(None, ProxyUse::Never)
        // Docker redirects a path that is not canonical, such as one with the name `/web`.
        .redirect(reqwest::redirect::Policy::default())
        .pool_max_idle_per_host(0)
        .dns_resolver(resolver.clone());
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

/// The body of an error response from Docker.
#[derive(Default, Deserialize)]
struct DockerErrorJson {
    #[serde(default)]
    message: String,
}

pub(crate) const DOCKER_SOCKET: &str = "/var/run/docker.sock";
