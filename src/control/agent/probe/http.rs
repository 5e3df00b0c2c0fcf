//! HTTP: 2xx passes, 429 (Too Many Requests, RFC 6585 §4) warns, anything else is critical.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use lictor_base::model::health::Status;
use lictor_base::model::limits::{CHECK_BODY_READ_BYTES_MAX, CHECK_REDIRECTS_MAX};
use lictor_base::model::time::GoDuration;
use lictor_base::tls::{Trusted, client_config};
use reqwest::header::{
    ACCEPT, CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue,
};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, Response, StatusCode};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use crate::agent::probe::ProbeResult;
use crate::agent::probe::names::AddressLookup;
use crate::agent::probe::output::Tail;
use crate::agent::probe::url::UrlTarget;

/// The clients that all HTTP checks share. Each is made when it is first needed: reading the machine's
/// root certificates costs time and memory that an agent without HTTP checks does not owe.
#[derive(Debug)]
pub(super) struct HttpClients {
    /// One for each kind of [`HttpOptions`].
    made: [OnceCell<Client>; 4],
    /// Where they find the addresses of hosts.
    names: AddressLookup,
}

/// Options that a whole HTTP client has; checks with equal ones share a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct HttpOptions {
    /// `tls_skip_verify`.
    pub(super) takes_any_certificate: bool,
    /// `disable_redirects`.
    pub(super) stays: bool,
}

/// The request of an HTTP check.
pub(super) struct HttpProbe<'a> {
    pub(super) url: &'a str,
    /// How; GET where it is empty.
    pub(super) method: &'a str,
    pub(super) header: &'a BTreeMap<String, Vec<String>>,
    pub(super) body: &'a str,
    /// What the client does by itself.
    pub(super) manners: HttpOptions,
    /// How long it may take, body included.
    pub(super) timeout: Duration,
    /// How much of the body is kept.
    pub(super) output_bytes_max: usize,
}

/// Asks once. The code decides, whatever becomes of the body.
pub(super) async fn run(request: &HttpProbe<'_>, clients: &HttpClients) -> ProbeResult {
    let method = if request.method.is_empty() { "GET" } else { request.method };
    let url = request.url;
    let give_up = Instant::now() + request.timeout;
    match timeout_at(give_up, ask(request, method, clients)).await {
        Ok(Ok(response)) => {
            let code = response.status();
            let mut tail = Tail::new(request.output_bytes_max);
            // What has arrived is shown, also of a body that does not end.
            let _ = timeout_at(give_up, read_body(response, &mut tail)).await;
            let body = tail.text();
            let reason = code.canonical_reason().unwrap_or_default();
            let number = code.as_u16();
            ProbeResult {
                status: status_of(code),
                output: format!("HTTP {method} {url}: {number} {reason} Output: {body}"),
            }
        }
        Ok(Err(fault)) => ProbeResult::critical(format!("HTTP {method} {url}: {fault}")),
        Err(_) => {
            let limit = GoDuration(request.timeout);
            ProbeResult::critical(format!("HTTP {method} {url}: no answer within {limit}"))
        }
    }
}

fn status_of(code: StatusCode) -> Status {
    if code.is_success() {
        return Status::Passing;
    }
    if code == StatusCode::TOO_MANY_REQUESTS {
        return Status::Warning;
    }
    Status::Critical
}

async fn ask(
    request: &HttpProbe<'_>,
    method: &str,
    clients: &HttpClients,
) -> Result<Response, String> {
    let method = Method::from_bytes(method.as_bytes()).map_err(|fault| fault.to_string())?;
    let client = clients.client(request.manners).await?;
    let mut headers = headers(request)?;
    if request.body.is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(&method) {
        // RFC 9110 §8.6: some servers answer 411 without it.
        headers.entry(CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
    }
    let target = UrlTarget::of(request.url);
    if let Some(host) = target.host_header {
        let host = HeaderValue::from_str(&host).map_err(|fault| fault.to_string())?;
        headers.entry(HOST).or_insert(host);
    }
    let mut call = client.request(method, &*target.url).headers(headers);
    if !request.body.is_empty() {
        call = call.body(request.body.to_owned());
    }
    call.send().await.map_err(|fault| chain(&fault))
}

/// Reads as much of a body as counts; the rest is never fetched.
async fn read_body(mut response: Response, tail: &mut Tail) {
    while tail.total() < CHECK_BODY_READ_BYTES_MAX {
        let Ok(Some(chunk)) = response.chunk().await else { return };
        tail.push(&chunk);
    }
}

fn headers(request: &HttpProbe<'_>) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, HeaderValue::from_static("text/plain, text/*, */*"));
    // A check has to find out whether a new connection works, so none is kept.
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    for (name, values) in request.header {
        let header = HeaderName::from_bytes(name.as_bytes())
            .map_err(|_| format!("`{name}` is no name of a header"))?;
        headers.remove(&header);
        for value in values {
            let value = HeaderValue::from_str(value)
                .map_err(|_| format!("`{value}` is no value of the header `{name}`"))?;
            headers.append(header.clone(), value);
        }
    }
    Ok(headers)
}

impl HttpClients {
    pub(super) fn new(names: AddressLookup) -> Self {
        Self { made: Default::default(), names }
    }

    async fn client(&self, manners: HttpOptions) -> Result<&Client, String> {
        let [plain, staying, trusting, both] = &self.made;
        let cell = match (manners.takes_any_certificate, manners.stays) {
            (false, false) => plain,
            (false, true) => staying,
            (true, false) => trusting,
            (true, true) => both,
        };
        cell.get_or_try_init(|| async move {
            // Root certificates are read from disk: not on an async thread.
            let names = self.names.clone();
            let made = tokio::task::spawn_blocking(move || build(manners, &names)).await;
            made.map_err(|fault| fault.to_string())?
        })
        .await
    }
}

fn build(manners: HttpOptions, names: &AddressLookup) -> Result<Client, String> {
    install_provider();
    let policy = if manners.stays { Policy::none() } else { Policy::limited(CHECK_REDIRECTS_MAX) };
    let builder = Client::builder()
        .user_agent("Consul Health Check")
        // As Go writes them: not every target that is checked reads names in any case.
        .http1_title_case_headers()
        .pool_max_idle_per_host(0)
        .redirect(policy)
        .dns_resolver(names.clone())
        // A check is about the target, not about a proxy on the way to it.
        .no_proxy();
    let trusted = if manners.takes_any_certificate { Trusted::Anybody } else { Trusted::Machine };
    let builder = match client_config(trusted, None) {
        Ok(config) => builder.tls_backend_preconfigured(config),
        Err(fault) => {
            // A machine without root certificates (a bare container) can still check plain HTTP.
            tracing::warn!("HTTPS checks will fail, no root certificates: {fault}");
            builder.tls_certs_only([])
        }
    };
    builder.build().map_err(|fault| chain(&fault))
}

/// Has reqwest use the one crypto provider of this program.
pub(super) fn install_provider() {
    // Whoever installs it first wins, and everybody installs the same one.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

/// The last cause of a fault: what the system said, without the URL over and over.
pub(super) fn chain(fault: &dyn Error) -> String {
    let mut last = fault;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}
