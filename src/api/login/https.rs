//! Sends JSON requests to an identity provider, with a timeout.

use lictor_base::http_client::{self, BodyError, BodyReader, ProxyUse};
use lictor_base::tls::{TrustRoots, client_config};
use lictor_base::util::error_chain::root_cause_message;
use reqwest::redirect::Policy;
use reqwest::{Client, Method, StatusCode};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use tokio::sync::OnceCell;

use crate::login::REQUEST_TIMEOUT;

/// An HTTPS client for one identity provider.
pub(in crate::login) struct HttpsClient {
    /// Trusted CA certificates. If empty, the system roots are used.
    ca_certs: Vec<CertificateDer<'static>>,
    redirects_max: usize,
    /// Built lazily, because loading the system roots is slow.
    client: OnceCell<Client>,
}

pub(in crate::login) struct JsonRequest<'a> {
    /// Requested with `GET`, or with `POST` if there is a body.
    pub(in crate::login) url: &'a str,
    /// Bearer token for the request; empty for public endpoints.
    pub(in crate::login) bearer: &'a str,
    pub(in crate::login) body: Option<&'a Value>,
}

#[derive(Debug)]
pub(in crate::login) struct FetchError {
    pub(in crate::login) reason: String,
    /// Whether the provider is down or overloaded, as opposed to rejecting the request or sending an
    /// invalid response.
    pub(in crate::login) is_unavailable: bool,
    /// The status of a response that reports an error.
    pub(in crate::login) status: Option<StatusCode>,
}

/// Converts a message into the error for a provider that is reachable but sent an invalid response.
impl From<&str> for FetchError {
    fn from(reason: &str) -> Self {
        Self { reason: reason.to_owned(), is_unavailable: false, status: None }
    }
}

fn provider_unavailable_error(reason: String) -> FetchError {
    FetchError { reason, is_unavailable: true, status: None }
}

impl HttpsClient {
    /// Creates a client that trusts the CA certificates in `pem`. Returns `None` if `pem` is
    /// neither blank nor valid.
    pub(in crate::login) fn new(pem: &str, redirects_max: usize) -> Option<Self> {
        let ca_certs = CertificateDer::pem_slice_iter(pem.as_bytes());
        let ca_certs = ca_certs.collect::<Result<Vec<_>, _>>().ok()?;
        let is_valid = pem.trim().is_empty() || !ca_certs.is_empty();
        is_valid.then(|| Self { ca_certs, redirects_max, client: OnceCell::new() })
    }

    /// Sends the request and parses the JSON response.
    ///
    /// # Errors
    /// Returns an error if the request fails, the status is not 2xx, or the body is too large or
    /// not JSON.
    pub(in crate::login) async fn fetch_json(
        &self,
        request: &JsonRequest<'_>,
    ) -> Result<Value, FetchError> {
        let client = self.get_or_build_client().await.map_err(provider_unavailable_error)?;
        let method = if request.body.is_some() { Method::POST } else { Method::GET };
        let mut builder = client.request(method, request.url).header("Accept", ACCEPTED_TYPES);
        if !request.bearer.is_empty() {
            builder = builder.bearer_auth(request.bearer);
        }
        if let Some(body) = request.body {
            builder = builder.header("Content-Type", "application/json").body(body.to_string());
        }
        let response = builder
            .send()
            .await
            .map_err(|error| provider_unavailable_error(root_cause_message(&error)))?;
        let status = response.status();
        if !status.is_success() {
            let reason = format!("the server returned {status}");
            let is_unavailable = status.is_server_error()
                || [StatusCode::TOO_MANY_REQUESTS, StatusCode::REQUEST_TIMEOUT].contains(&status);
            return Err(FetchError { reason, is_unavailable, status: Some(status) });
        }
        let body = BodyReader::new(response, RESPONSE_BYTES_MAX).read_to_end().await;
        let body = body.map_err(|error| FetchError {
            is_unavailable: matches!(error, BodyError::Read(_)),
            ..error.to_string().as_str().into()
        })?;
        serde_json::from_slice(&body).map_err(|_| "the response is not valid JSON".into())
    }

    async fn get_or_build_client(&self) -> Result<&Client, String> {
        let init = || async {
            let ca_certs = self.ca_certs.clone();
            let redirects_max = self.redirects_max;
            // Loading the system roots reads from disk, so it must not run on an async thread.
            let built =
                tokio::task::spawn_blocking(move || build_client(ca_certs, redirects_max)).await;
            built.map_err(|error| error.to_string())?
        };
        self.client.get_or_try_init(init).await
    }
}

fn build_client(
    ca_certs: Vec<CertificateDer<'static>>,
    redirects_max: usize,
) -> Result<Client, String> {
    let policy = if redirects_max == 0 { Policy::none() } else { Policy::limited(redirects_max) };
    let roots = if ca_certs.is_empty() { TrustRoots::System } else { TrustRoots::Custom(ca_certs) };
    let config = client_config(roots, None).map_err(|error| root_cause_message(&error))?;
    let builder = http_client::builder(Some(config), ProxyUse::FromEnvironment);
    builder
        .timeout(REQUEST_TIMEOUT)
        .redirect(policy)
        .build()
        .map_err(|error| root_cause_message(&error))
}

/// Kubernetes offers its signing keys only as the second type (RFC 7517 §8.5).
const ACCEPTED_TYPES: &str = "application/json, application/jwk-set+json";

/// Response size limit. The key sets of the largest providers take a few kilobytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
