//! Implements the CLI's HTTP client for the agent API. Its errors are worded as in Consul.

use std::cell::Cell;
use std::io::{Seek as _, Write as _};
use std::time::Duration;

use clap::Args;
use lictor_base::model::http::{
    FILTERED_HEADER, HINT_HEADER, PREFIX_DENIED_HEADER, WHOLE_PREFIX_DENIED,
};
use lictor_base::model::limits;
use lictor_base::model::report::consumers::TOOL_HEADER;
use lictor_base::util::error_chain::root_cause_message;
use lictor_base::util::redact::redact;
use reqwest::Method;

use crate::api::agent::AgentSelf;
use crate::error::CliError;
use crate::output::Output;

pub(super) mod endpoint;

mod tls;

mod filtered;

/// Flags of every command that connects to an agent.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = CONNECTION_HEADING)]
pub(super) struct ClientFlags {
    /// Agent address: `host:port`, `http(s)://…` or `unix:///path` [env: CONSUL_HTTP_ADDR]
    #[arg(long, value_name = "ADDRESS")]
    pub(super) http_addr: Option<String>,
    /// ACL token [env: CONSUL_HTTP_TOKEN]
    #[arg(long)]
    pub(super) token: Option<String>,
    /// File with the ACL token [env: CONSUL_HTTP_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<String>,
    /// Datacenter to query; the agent's own by default
    #[arg(long)]
    pub(super) datacenter: Option<String>,
    /// Lets any server answer, not only the leader
    #[arg(long)]
    pub(super) stale: bool,
    /// CA certificate that verifies the agent's certificate [env: CONSUL_CACERT]
    #[arg(long, value_name = "FILE")]
    pub(super) ca_file: Option<String>,
    /// Directory of CA certificates [env: CONSUL_CAPATH]
    #[arg(long, value_name = "DIR")]
    pub(super) ca_path: Option<String>,
    /// Client certificate, if the agent requires one [env: CONSUL_CLIENT_CERT]
    #[arg(long, value_name = "FILE")]
    pub(super) client_cert: Option<String>,
    /// Private key of the client certificate [env: CONSUL_CLIENT_KEY]
    #[arg(long, value_name = "FILE")]
    pub(super) client_key: Option<String>,
    /// Name to expect in the agent's certificate [env: CONSUL_TLS_SERVER_NAME]
    #[arg(long, value_name = "NAME")]
    pub(super) tls_server_name: Option<String>,
    /// Ignored: the RPC port was removed in Consul 0.8
    #[arg(long, hide = true)]
    pub(super) rpc_addr: Option<String>,
}

/// A request to the agent's HTTP API.
pub(super) struct ApiRequest<'a> {
    /// Prefix of error messages, worded as in Consul, such as `Error retrieving members`.
    pub(super) context: &'a str,
    pub(super) method: Method,
    /// The URL path, already percent-encoded.
    pub(super) path: String,
    /// Query parameters, not yet percent-encoded. `None` is a parameter without a value.
    pub(super) query: Vec<(&'a str, Option<String>)>,
    pub(super) body: Vec<u8>,
    /// Whether the request changes nothing, so that `-stale` applies to it.
    pub(super) is_read: bool,
}

impl<'a> ApiRequest<'a> {
    pub(super) fn get(context: &'a str, path: impl Into<String>) -> Self {
        Self { method: Method::GET, is_read: true, ..Self::put(context, path, Vec::new()) }
    }

    pub(super) fn put(context: &'a str, path: impl Into<String>, body: Vec<u8>) -> Self {
        Self {
            context,
            method: Method::PUT,
            path: path.into(),
            query: vec![],
            body,
            is_read: false,
        }
    }

    pub(super) fn delete(context: &'a str, path: impl Into<String>) -> Self {
        Self { method: Method::DELETE, ..Self::put(context, path, Vec::new()) }
    }

    /// Adds a query parameter.
    pub(super) fn with_param(mut self, name: &'a str, value: Option<String>) -> Self {
        self.query.push((name, value));
        self
    }
}

pub(super) struct HttpResponse {
    pub(super) status: u16,
    /// The `X-Consul-Index` header, or 0 if it is missing.
    pub(super) index: u64,
    /// Whether the `X-Consul-KnownLeader` header is `true`.
    pub(super) has_leader: bool,
    /// The agent's explanation of why it has no server or no leader.
    cause: Option<String>,
    /// Whether the request had an ACL token.
    has_token: bool,
    /// Whether the request was for a prefix under which the token may read no key.
    pub(super) is_whole_prefix_denied: bool,
    pub(super) body: Vec<u8>,
}

impl HttpResponse {
    /// Returns the body, or an error if the status is not 200.
    pub(super) fn into_body(self, context: &str) -> Result<Vec<u8>, CliError> {
        if self.status == 200 { Ok(self.body) } else { Err(self.into_error(context)) }
    }

    fn into_error(self, context: &str) -> CliError {
        let Self { status: code, cause, has_token, .. } = self;
        let body = String::from_utf8_lossy(&self.body).trim_end().to_owned();
        CliError::HttpStatus { context: context.to_owned(), code, body, cause, has_token }
    }

    /// Returns the body, or `None` if the agent reports that no key matches. Any other
    /// status except 200 is an error. The 404 for an unknown path has no index, whether it comes
    /// from an agent or from a proxy.
    pub(super) fn into_optional_body(self, context: &str) -> Result<Option<Vec<u8>>, CliError> {
        if self.status == 404 && self.body.is_empty() && self.index > 0 {
            return Ok(None);
        }
        self.into_body(context).map(Some)
    }
}

/// A client for one agent's HTTP API.
pub(super) struct AgentClient {
    /// A single-threaded runtime, which is enough for one request at a time.
    runtime: tokio::runtime::Runtime,
    http: reqwest::Client,
    /// The agent's address and the credentials to send.
    endpoint: endpoint::AgentEndpoint,
    /// Whether to add `?stale` to every read.
    stale: bool,
    datacenter: Option<String>,
    /// Whether a write has already compared `datacenter` with the agent's.
    is_datacenter_checked: Cell<bool>,
    /// Whether any response reported that ACLs filtered its results.
    is_filtered: Cell<bool>,
    /// Whether the last response was for a key prefix that the token may not read entirely.
    is_prefix_denied: Cell<bool>,
}

impl AgentClient {
    /// Creates a client with the default read timeout. It does not connect yet.
    pub(super) fn new(flags: &ClientFlags, output: &mut Output) -> Result<Self, CliError> {
        Self::new_with_timeout(flags, output, |builder| builder.read_timeout(READ_TIMEOUT))
    }

    /// Creates a client without a read timeout, for streams that can be idle indefinitely.
    pub(super) fn new_without_timeout(
        flags: &ClientFlags,
        output: &mut Output,
    ) -> Result<Self, CliError> {
        Self::new_with_timeout(flags, output, |builder| builder)
    }

    /// Creates a client whose read timeout is long enough for blocking queries.
    pub(super) fn for_blocking_queries(
        flags: &ClientFlags,
        output: &mut Output,
    ) -> Result<Self, CliError> {
        Self::new_with_timeout(flags, output, |builder| {
            builder.read_timeout(WAIT_MAX + READ_TIMEOUT)
        })
    }

    fn new_with_timeout(
        flags: &ClientFlags,
        output: &mut Output,
        set_timeout: impl FnOnce(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
    ) -> Result<Self, CliError> {
        if flags.rpc_addr.is_some() {
            output.print_diagnostic(
                "warning: -rpc-addr is ignored: commands use the HTTP API (-http-addr)",
            );
        }
        // Strip the line ending that a secret store or an environment file from Windows leaves after
        // a value.
        let env = |name: &str| {
            Some(
                std::env::var_os(name)?.to_string_lossy().trim_end_matches(['\r', '\n']).to_owned(),
            )
        };
        let endpoint = endpoint::resolve_endpoint(flags, &env)?;
        if let Some(file) = &endpoint.empty_token_file {
            output.print_diagnostic(&format!("warning: the token file {file} is empty"));
        }
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|source| CliError::System { context: "start the HTTP client", source })?;
        let http = tls::build_http_client(
            |it| set_timeout(it.connect_timeout(CONNECT_TIMEOUT)),
            &endpoint,
        )?;
        let datacenter = flags.datacenter.clone();
        let stale = flags.stale;
        let is_filtered = Cell::new(false);
        Ok(Self {
            runtime,
            http,
            endpoint,
            stale,
            datacenter,
            is_datacenter_checked: false.into(),
            is_filtered,
            is_prefix_denied: false.into(),
        })
    }

    /// Sends a request and returns the response body. Any status other than 200 is an error.
    pub(super) fn fetch(&self, request: &ApiRequest<'_>) -> Result<Vec<u8>, CliError> {
        let is_agent_write =
            request.method != Method::GET && request.path.starts_with("/v1/agent/");
        if is_agent_write && !self.is_datacenter_checked.get() {
            match self.require_local_datacenter() {
                // A token that may register services need not have `agent:read`.
                Ok(()) | Err(CliError::HttpStatus { code: 403, .. }) => {}
                Err(error) => return Err(error),
            }
            self.is_datacenter_checked.set(true);
        }
        self.block_on(self.send(request))?.into_body(request.context)
    }

    /// Refuses a `-datacenter` other than the agent's, for an action that would ignore the flag.
    /// The check needs `agent:read`.
    pub(super) fn require_local_datacenter(&self) -> Result<(), CliError> {
        let Some(requested) = &self.datacenter else { return Ok(()) };
        let request = ApiRequest::get("Error querying Consul agent", "/v1/agent/self");
        let local = self.fetch_json::<AgentSelf>(&request)?.config.datacenter;
        if local.eq_ignore_ascii_case(requested) {
            return Ok(());
        }
        Err(CliError::with_hint(
            format!(
                "The agent belongs to {local}, and this command cannot reach other datacenters"
            ),
            format!("select an agent of {requested} with -http-addr or CONSUL_HTTP_ADDR"),
        ))
    }

    /// Sends a request and returns the response body, or `None` if no key matches.
    pub(super) fn fetch_if_exists(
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

    /// Sends a request and passes each chunk of the response to `on_chunk` as it arrives. Blocks
    /// until the response ends.
    pub(super) fn stream_blocking(
        &self,
        request: &ApiRequest<'_>,
        on_chunk: impl FnMut(&[u8]) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        self.block_on(self.stream(request, on_chunk))
    }

    /// Streams a response like `stream_blocking`, for use inside [`AgentClient::block_on`].
    pub(super) async fn stream(
        &self,
        request: &ApiRequest<'_>,
        mut on_chunk: impl FnMut(&[u8]) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let unreachable = |error: reqwest::Error| self.unreachable_error(request.context, &error);
        let mut response = self.build_request(request).send().await.map_err(unreachable)?;
        self.remember_if_acl_filtered(&response);
        if response.status() != 200 {
            return Err(self.read_response(request, response).await?.into_error(request.context));
        }
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            on_chunk(&chunk)?;
        }
        Ok(())
    }

    /// Downloads a response into an unnamed temporary file, which only this process can read.
    ///
    /// `progress` is called with the number of bytes received so far.
    pub(super) fn download(
        &self,
        request: &ApiRequest<'_>,
        mut progress: impl FnMut(usize),
    ) -> Result<std::fs::File, CliError> {
        let error =
            |source| CliError::System { context: "write a temporary file (TMPDIR)", source };
        let mut file = tempfile::tempfile().map_err(error)?;
        let mut bytes = 0;
        self.stream_blocking(request, |chunk| {
            bytes += chunk.len();
            progress(bytes);
            file.write_all(chunk).map_err(error)
        })?;
        file.rewind().map_err(error)?;
        Ok(file)
    }

    /// Sends a request whose body is streamed from `file`.
    pub(super) fn upload(
        &self,
        request: &ApiRequest<'_>,
        file: std::fs::File,
    ) -> Result<Vec<u8>, CliError> {
        let body = tokio::fs::File::from_std(file);
        let http = self.build_request_with_body(request, body.into());
        self.block_on(self.send_and_read_body(request, http))?.into_body(request.context)
    }

    /// Fetches additional information, which must neither fail a command nor delay it for long.
    pub(super) fn try_fetch_json<T: serde::de::DeserializeOwned>(
        &self,
        request: &ApiRequest<'_>,
    ) -> Option<T> {
        self.try_fetch_json_within(request, OPTIONAL_REQUEST_TIMEOUT)
    }

    pub(super) fn try_fetch_json_within<T: serde::de::DeserializeOwned>(
        &self,
        request: &ApiRequest<'_>,
        timeout: Duration,
    ) -> Option<T> {
        let http = self.build_request(request).timeout(timeout);
        let response = self.block_on(self.send_and_read_body(request, http)).ok()?;
        serde_json::from_slice(&response.into_body(request.context).ok()?).ok()
    }

    fn build_request(&self, request: &ApiRequest<'_>) -> reqwest::RequestBuilder {
        self.build_request_with_body(request, request.body.clone().into())
    }

    fn build_request_with_body(
        &self,
        request: &ApiRequest<'_>,
        body: reqwest::Body,
    ) -> reqwest::RequestBuilder {
        let url = format!(
            "{}{}{}",
            self.endpoint.base_url,
            request.path,
            self.build_query_string(request)
        );
        let mut http =
            self.http.request(request.method.clone(), url).header(TOOL_HEADER, "cli").body(body);
        if let Some(token) = &self.endpoint.token {
            http = http.header("X-Consul-Token", token);
        }
        if let Some((user, password)) = &self.endpoint.auth {
            http = http.basic_auth(user, Some(password));
        }
        http
    }

    /// Returns the agent's host without the port, or `None` for a UNIX socket.
    pub(super) fn host(&self) -> Option<&str> {
        self.endpoint.host()
    }

    /// Runs a future on the client's runtime, for commands that send concurrent requests or also
    /// wait for other events.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Sends a request and returns the response, regardless of its status. For use inside
    /// [`AgentClient::block_on`].
    pub(super) async fn send(&self, request: &ApiRequest<'_>) -> Result<HttpResponse, CliError> {
        self.send_and_read_body(request, self.build_request(request)).await
    }

    async fn send_and_read_body(
        &self,
        request: &ApiRequest<'_>,
        http: reqwest::RequestBuilder,
    ) -> Result<HttpResponse, CliError> {
        let unreachable = |error: reqwest::Error| self.unreachable_error(request.context, &error);
        self.read_response(request, http.send().await.map_err(unreachable)?).await
    }

    async fn read_response(
        &self,
        request: &ApiRequest<'_>,
        mut response: reqwest::Response,
    ) -> Result<HttpResponse, CliError> {
        let unreachable = |error: reqwest::Error| self.unreachable_error(request.context, &error);
        let index = response.headers().get("X-Consul-Index").and_then(|index| index.to_str().ok());
        let index = index.and_then(|index| index.parse().ok()).unwrap_or_default();
        self.remember_if_acl_filtered(&response);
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
        let status = response.status().as_u16();
        let cause = hint_header(&response);
        let has_token = self.endpoint.token.as_ref().is_some_and(|token| !token.is_empty());
        let is_whole_prefix_denied = response
            .headers()
            .get(PREFIX_DENIED_HEADER)
            .is_some_and(|it| it == WHOLE_PREFIX_DENIED);
        Ok(HttpResponse {
            status,
            index,
            has_leader,
            cause,
            has_token,
            is_whole_prefix_denied,
            body,
        })
    }

    fn remember_if_acl_filtered(&self, response: &reqwest::Response) {
        self.is_prefix_denied.set(response.headers().contains_key(PREFIX_DENIED_HEADER));
        if response.headers().get(FILTERED_HEADER).is_some_and(|filtered| filtered == "true") {
            self.is_filtered.set(true);
        }
    }

    /// Returns whether any response reported that ACLs filtered its results.
    pub(super) fn is_filtered(&self) -> bool {
        self.is_filtered.get()
    }

    fn build_query_string(&self, request: &ApiRequest<'_>) -> String {
        let stale = self.stale && request.is_read;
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
        let context = context.to_owned();
        let address = redact(&self.endpoint.display_address).into_owned();
        if error.is_builder() {
            let message = format!("{context}: {address} is not a valid agent address");
            return CliError::with_hint(message, endpoint::ADDRESS_FORMS_HINT.to_owned());
        }
        let reason = if error.is_timeout() {
            "no answer in time".to_owned()
        } else {
            root_cause_message(error)
        };
        let matching_hint = tls::TLS_HINTS.iter().find(|(part, _)| reason.contains(part));
        let hint = matching_hint.map_or(
            "is the agent running? start one with `lictor agent -dev`, or set its address with `-http-addr` or CONSUL_HTTP_ADDR",
            |(_, hint)| hint,
        );
        CliError::Unreachable { context, address, reason, hint }
    }
}

/// Decodes a JSON response body.
pub(super) fn decode_json<T: serde::de::DeserializeOwned>(
    context: &str,
    body: &[u8],
) -> Result<T, CliError> {
    serde_json::from_slice(body).map_err(|error| invalid_json_error(context, &error))
}

pub(super) fn invalid_json_error(context: &str, error: &serde_json::Error) -> CliError {
    CliError::InvalidResponse { context: context.to_owned(), reason: error.to_string() }
}

fn hint_header(response: &reqwest::Response) -> Option<String> {
    response.headers().get(HINT_HEADER)?.to_str().ok().map(str::to_owned)
}

/// Help heading of [`ClientFlags`]. The `help` module uses it to recognize these flags.
pub(super) const CONNECTION_HEADING: &str = "HTTP API Options";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Read timeout for responses; longer than any leader election and any of the agent's own timeouts.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest time that a blocking query without a `wait` parameter can take: the default wait
/// time plus the maximum jitter that the agent adds.
const WAIT_MAX: Duration = Duration::from_secs(320);

/// Slightly longer than a server waits for the diagnostics of another.
const OPTIONAL_REQUEST_TIMEOUT: Duration = Duration::from_millis(2_500);
