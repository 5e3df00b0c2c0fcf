//! Flags and environment → a connection to an agent → its answers, or faults in Consul's words.

use std::cell::Cell;
use std::io::{Seek as _, Write as _};
use std::time::Duration;

use clap::Args;
use lictor_base::model::limits;
use lictor_base::model::redact::redact;
use reqwest::Method;

use crate::cli::error::CliError;
use crate::cli::output::Output;

pub(super) mod endpoint;

mod tls;

mod filtered;

/// The flags of every command that asks an agent.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = CONNECTION_HEADING)]
pub(super) struct ClientFlags {
    /// Agent to ask: `host:port`, `http(s)://…` or `unix:///path` [env: CONSUL_HTTP_ADDR]
    #[arg(long, value_name = "ADDRESS")]
    pub(super) http_addr: Option<String>,
    /// ACL token [env: CONSUL_HTTP_TOKEN]
    #[arg(long)]
    pub(super) token: Option<String>,
    /// File with the ACL token [env: CONSUL_HTTP_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<String>,
    /// Datacenter to ask about; the agent's own by default
    #[arg(long)]
    pub(super) datacenter: Option<String>,
    /// Lets any server answer, leader or not
    #[arg(long)]
    pub(super) stale: bool,
    /// Certificate of the authority that the agent's is checked with [env: CONSUL_CACERT]
    #[arg(long, value_name = "FILE")]
    pub(super) ca_file: Option<String>,
    /// Folder of such certificates [env: CONSUL_CAPATH]
    #[arg(long, value_name = "DIR")]
    pub(super) ca_path: Option<String>,
    /// Our certificate, where the agent wants one [env: CONSUL_CLIENT_CERT]
    #[arg(long, value_name = "FILE")]
    pub(super) client_cert: Option<String>,
    /// Its key [env: CONSUL_CLIENT_KEY]
    #[arg(long, value_name = "FILE")]
    pub(super) client_key: Option<String>,
    /// Name to expect in the agent's certificate [env: CONSUL_TLS_SERVER_NAME]
    #[arg(long, value_name = "NAME")]
    pub(super) tls_server_name: Option<String>,
    /// Ignored: there is no RPC port since Consul 0.8
    #[arg(long, hide = true)]
    pub(super) rpc_addr: Option<String>,
}

/// What is asked of an agent.
pub(super) struct ApiRequest<'a> {
    /// Consul's words for it, with which an error begins: `Error retrieving members`.
    pub(super) context: &'a str,
    pub(super) method: Method,
    /// The path, percent-encoded.
    pub(super) path: String,
    /// Parameters, not encoded; a flag has no value.
    pub(super) query: Vec<(&'a str, Option<String>)>,
    pub(super) body: Vec<u8>,
}

impl<'a> ApiRequest<'a> {
    /// A question without parameters.
    pub(super) fn get(context: &'a str, path: impl Into<String>) -> Self {
        Self { context, method: Method::GET, path: path.into(), query: vec![], body: vec![] }
    }

    /// An order without parameters.
    pub(super) fn put(context: &'a str, path: impl Into<String>, body: Vec<u8>) -> Self {
        Self { context, method: Method::PUT, path: path.into(), query: vec![], body }
    }

    /// An order to delete something.
    pub(super) fn delete(context: &'a str, path: impl Into<String>) -> Self {
        Self { method: Method::DELETE, ..Self::get(context, path) }
    }

    /// The same with another parameter.
    pub(super) fn with_param(mut self, name: &'a str, value: Option<String>) -> Self {
        self.query.push((name, value));
        self
    }
}

/// What an agent said.
pub(super) struct HttpResponse {
    pub(super) status: u16,
    /// `X-Consul-Index`; 0 where there is none.
    pub(super) index: u64,
    /// Whether `X-Consul-KnownLeader` says so.
    pub(super) has_leader: bool,
    pub(super) body: Vec<u8>,
}

impl HttpResponse {
    /// The body; anything but 200 is a fault.
    pub(super) fn into_body(self, context: &str) -> Result<Vec<u8>, CliError> {
        if self.status == 200 {
            Ok(self.body)
        } else {
            Err(status_error(context, self.status, &self.body))
        }
    }

    /// The body of something that may not be there: `None` for 404.
    pub(super) fn into_optional_body(self, context: &str) -> Result<Option<Vec<u8>>, CliError> {
        if self.status == 404 && self.body.is_empty() {
            return Ok(None);
        }
        self.into_body(context).map(Some)
    }
}

/// An agent that can be asked.
pub(super) struct AgentClient {
    /// One thread is enough for one question at a time.
    runtime: tokio::runtime::Runtime,
    http: reqwest::Client,
    /// Where and as whom.
    endpoint: endpoint::AgentEndpoint,
    /// Asked of every request that reads.
    stale: bool,
    datacenter: Option<String>,
    /// Whether an answer lacked what the token may not see.
    is_filtered: Cell<bool>,
}

impl AgentClient {
    /// Prepares to ask; nothing is sent yet.
    pub(super) fn open(flags: &ClientFlags, output: &mut Output) -> Result<Self, CliError> {
        Self::open_with(flags, output, |builder| builder.read_timeout(READ_TIMEOUT))
    }

    /// Prepares to ask for something that may say nothing for as long as it likes.
    pub(super) fn open_without_timeout(
        flags: &ClientFlags,
        output: &mut Output,
    ) -> Result<Self, CliError> {
        Self::open_with(flags, output, |builder| builder)
    }

    /// Prepares to ask blocking queries.
    pub(super) fn open_for_blocking_queries(
        flags: &ClientFlags,
        output: &mut Output,
    ) -> Result<Self, CliError> {
        Self::open_with(flags, output, |builder| builder.read_timeout(WAIT_MAX + READ_TIMEOUT))
    }

    fn open_with(
        flags: &ClientFlags,
        output: &mut Output,
        set_timeout: impl FnOnce(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
    ) -> Result<Self, CliError> {
        if flags.rpc_addr.is_some() {
            output.print_diagnostic(
                "warning: -rpc-addr is ignored: agents are asked over HTTP (-http-addr)",
            );
        }
        // A file of settings with the line ends of Windows leaves a `\r` behind each.
        let env = |name: &str| Some(std::env::var(name).ok()?.trim_end_matches('\r').to_owned());
        let endpoint = endpoint::resolve_endpoint(flags, &env)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|source| CliError::System { context: "start the HTTP client", source })?;
        let builder = reqwest::Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT);
        let http = tls::build_http_client(set_timeout(builder), &endpoint)?;
        let datacenter = flags.datacenter.clone();
        let (stale, is_filtered) = (flags.stale, Cell::new(false));
        Ok(Self { runtime, http, endpoint, stale, datacenter, is_filtered })
    }

    /// Asks; anything but 200 is a fault.
    pub(super) fn fetch(&self, request: &ApiRequest<'_>) -> Result<Vec<u8>, CliError> {
        self.block_on(self.send(request))?.into_body(request.context)
    }

    /// Asks for something that may not be there: `None` for 404.
    pub(super) fn fetch_optional(
        &self,
        request: &ApiRequest<'_>,
    ) -> Result<Option<Vec<u8>>, CliError> {
        self.block_on(self.send(request))?.into_optional_body(request.context)
    }

    pub(super) fn fetch_json<T: serde::de::DeserializeOwned>(
        &self,
        request: &ApiRequest<'_>,
    ) -> Result<T, CliError> {
        decode_json(request.context, &self.fetch(request)?)
    }

    /// Hands on what an agent says, piece by piece as it comes, until it ends.
    pub(super) fn stream_blocking(
        &self,
        request: &ApiRequest<'_>,
        on_chunk: impl FnMut(&[u8]) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        self.block_on(self.stream(request, on_chunk))
    }

    /// The same from within [`AgentClient::block_on`].
    pub(super) async fn stream(
        &self,
        request: &ApiRequest<'_>,
        mut on_chunk: impl FnMut(&[u8]) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let unreachable = |error: reqwest::Error| self.unreachable_error(request.context, &error);
        let mut response = self.build_request(request).send().await.map_err(unreachable)?;
        self.record_filtered_header(&response);
        let status = response.status().as_u16();
        if status != 200 {
            let body = response.bytes().await.map_err(unreachable)?;
            return Err(status_error(request.context, status, &body));
        }
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            on_chunk(&chunk)?;
        }
        Ok(())
    }

    /// Keeps an answer in a file without a name, which only this process can read. `progress` hears how many bytes came.
    pub(super) fn download(
        &self,
        request: &ApiRequest<'_>,
        mut progress: impl FnMut(usize),
    ) -> Result<std::fs::File, CliError> {
        let error =
            |source| CliError::System { context: "write a temporary file (TMPDIR)", source };
        let (mut file, mut bytes) = (tempfile::tempfile().map_err(error)?, 0);
        self.stream_blocking(request, |chunk| {
            bytes += chunk.len();
            progress(bytes);
            file.write_all(chunk).map_err(error)
        })?;
        file.rewind().map_err(error)?;
        Ok(file)
    }

    /// Asks with a file as the body, which is read while it is sent.
    pub(super) fn upload(
        &self,
        request: &ApiRequest<'_>,
        file: std::fs::File,
    ) -> Result<Vec<u8>, CliError> {
        let body = tokio::fs::File::from_std(file);
        let http = self.build_request_with_body(request, body.into());
        self.block_on(self.send_and_collect(request, http))?.into_body(request.context)
    }

    fn build_request(&self, request: &ApiRequest<'_>) -> reqwest::RequestBuilder {
        self.build_request_with_body(request, request.body.clone().into())
    }

    fn build_request_with_body(
        &self,
        request: &ApiRequest<'_>,
        body: reqwest::Body,
    ) -> reqwest::RequestBuilder {
        let url =
            format!("{}{}{}", self.endpoint.base_url, request.path, self.query_string(request));
        let mut http = self.http.request(request.method.clone(), url).body(body);
        if let Some(token) = &self.endpoint.token {
            http = http.header("X-Consul-Token", token);
        }
        if let Some((user, password)) = &self.endpoint.auth {
            http = http.basic_auth(user, Some(password));
        }
        http
    }

    /// The host that is asked, without its port; `None` for a socket of this machine.
    pub(super) fn host(&self) -> Option<&str> {
        self.endpoint.host()
    }

    /// Runs what asks several questions, or waits for something else meanwhile.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Asks from within [`AgentClient::block_on`]; whatever the answer is.
    pub(super) async fn send(&self, request: &ApiRequest<'_>) -> Result<HttpResponse, CliError> {
        self.send_and_collect(request, self.build_request(request)).await
    }

    async fn send_and_collect(
        &self,
        request: &ApiRequest<'_>,
        http: reqwest::RequestBuilder,
    ) -> Result<HttpResponse, CliError> {
        let unreachable = |error: reqwest::Error| self.unreachable_error(request.context, &error);
        let mut response = http.send().await.map_err(unreachable)?;
        let index = response.headers().get("X-Consul-Index").and_then(|index| index.to_str().ok());
        let index = index.and_then(|index| index.parse().ok()).unwrap_or_default();
        self.record_filtered_header(&response);
        let has_leader =
            response.headers().get("X-Consul-KnownLeader").is_some_and(|it| it == "true");
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            if limits::CLIENT_BODY_BYTES_MAX < body.len().saturating_add(chunk.len()) {
                return Err(CliError::InvalidResponse {
                    context: request.context.to_owned(),
                    reason: format!("it is longer than {} bytes", limits::CLIENT_BODY_BYTES_MAX),
                });
            }
            body.extend_from_slice(&chunk);
        }
        Ok(HttpResponse { status: response.status().as_u16(), index, has_leader, body })
    }

    fn record_filtered_header(&self, response: &reqwest::Response) {
        if response.headers().get(FILTERED_HEADER).is_some_and(|filtered| filtered == "true") {
            self.is_filtered.set(true);
        }
    }

    /// Whether an answer has said that the token hid something.
    pub(super) fn is_filtered(&self) -> bool {
        self.is_filtered.get()
    }

    fn query_string(&self, request: &ApiRequest<'_>) -> String {
        let stale = self.stale && request.method == Method::GET;
        let params = request.query.iter().map(|(name, value)| (*name, value.as_deref()));
        let common = [
            self.datacenter.as_deref().map(|datacenter| ("dc", Some(datacenter))),
            stale.then_some(("stale", None)),
        ];
        let pairs = params.chain(common.into_iter().flatten()).map(|(name, value)| {
            let value = value.map(|value| format!("={}", endpoint::percent_encode(value)));
            format!("{name}{}", value.unwrap_or_default())
        });
        let pairs: Vec<String> = pairs.collect();
        if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
    }

    fn unreachable_error(&self, context: &str, error: &reqwest::Error) -> CliError {
        let (context, address) =
            (context.to_owned(), redact(&self.endpoint.display_address).into_owned());
        if error.is_builder() {
            let message = format!("{context}: {address} is no address of an agent");
            return CliError::WithHint { message, hint: endpoint::ADDRESS_FORMS_HINT.to_owned() };
        }
        let reason =
            if error.is_timeout() { "no answer in time".to_owned() } else { root_cause(error) };
        let matching_hint = tls::TLS_HINTS.iter().find(|(part, _)| reason.contains(part));
        let hint = matching_hint.map_or(
            "is the agent running? start one with `lictor agent -dev`, or say where it is with `-http-addr` or CONSUL_HTTP_ADDR",
            |(_, hint)| hint,
        );
        CliError::Unreachable { context, address, reason, hint }
    }
}

/// Reads JSON from an answer.
pub(super) fn decode_json<T: serde::de::DeserializeOwned>(
    context: &str,
    body: &[u8],
) -> Result<T, CliError> {
    serde_json::from_slice(body).map_err(|error| CliError::InvalidResponse {
        context: context.to_owned(),
        reason: error.to_string(),
    })
}

fn status_error(context: &str, status: u16, body: &[u8]) -> CliError {
    let body = String::from_utf8_lossy(body).trim_end().to_owned();
    CliError::HttpStatus { context: context.to_owned(), code: status, body }
}

/// The last cause: those before it only say that something could not be sent.
fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}

/// Says whether ACLs took something out of an answer.
const FILTERED_HEADER: &str = "X-Consul-Results-Filtered-By-ACLs";

/// The heading of the flags in [`ClientFlags`], by which the help knows them.
pub(super) const CONNECTION_HEADING: &str = "HTTP API Options";

/// How long a connection may take to come about.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an agent may be silent: longer than any election and any timeout of its own.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a blocking query waits by default, with what agents add to it so that not all come back at once.
const WAIT_MAX: Duration = Duration::from_secs(320);
