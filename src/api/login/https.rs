//! Requests to another system: JSON in, JSON out, and nobody waits for ever.

use lictor_base::tls::{TrustRoots, client_config};
use reqwest::redirect::Policy;
use reqwest::{Client, Method};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use tokio::sync::OnceCell;

use crate::login::TIMEOUT;

/// Asks one other system.
pub(in crate::login) struct HttpsClient {
    /// Who vouches for its certificate; the machine's own authorities, if there are none.
    authorities: Vec<CertificateDer<'static>>,
    /// How often it may send on.
    redirects: usize,
    /// Made when it is first needed: reading the machine's authorities takes time.
    made: OnceCell<Client>,
}

pub(in crate::login) struct Request<'a> {
    /// `GET`, or `POST` where there is a body.
    pub(in crate::login) url: &'a str,
    /// What proves who we are; empty for those whom anybody may ask.
    pub(in crate::login) bearer: &'a str,
    pub(in crate::login) body: Option<&'a Value>,
}

/// Why there is no answer.
#[derive(Debug)]
pub(in crate::login) struct AskFault {
    pub(in crate::login) why: String,
    /// Whether the other system is down, rather than that it has no such answer.
    pub(in crate::login) is_down: bool,
}

/// That a system answers otherwise than it should.
impl From<&str> for AskFault {
    fn from(why: &str) -> Self {
        Self { why: why.to_owned(), is_down: false }
    }
}

fn down(why: String) -> AskFault {
    AskFault { why, is_down: true }
}

impl HttpsClient {
    /// Takes certificates in PEM form. Nothing where text is stated that holds none.
    pub(in crate::login) fn new(pem: &str, redirects: usize) -> Option<Self> {
        let authorities = CertificateDer::pem_slice_iter(pem.as_bytes());
        let authorities = authorities.collect::<Result<Vec<_>, _>>().ok()?;
        let is_fit = pem.trim().is_empty() || !authorities.is_empty();
        is_fit.then(|| Self { authorities, redirects, made: OnceCell::new() })
    }

    /// The answer to a question that is answered with success.
    ///
    /// # Errors
    /// [`AskFault`]
    pub(in crate::login) async fn ask(&self, request: &Request<'_>) -> Result<Value, AskFault> {
        let client = self.client().await.map_err(down)?;
        let method = if request.body.is_some() { Method::POST } else { Method::GET };
        let mut call = client.request(method, request.url).header("Accept", "application/json");
        if !request.bearer.is_empty() {
            call = call.bearer_auth(request.bearer);
        }
        if let Some(body) = request.body {
            call = call.header("Content-Type", "application/json").body(body.to_string());
        }
        let mut response = call.send().await.map_err(|fault| down(last_cause(&fault)))?;
        let status = response.status();
        if !status.is_success() {
            let why = format!("it answered {status}");
            return Err(AskFault { why, is_down: status.is_server_error() });
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|fault| down(last_cause(&fault)))? {
            body.extend_from_slice(&chunk);
            if ANSWER_BYTES_MAX < body.len() {
                let why = format!("its answer has more than {ANSWER_BYTES_MAX} bytes");
                return Err(AskFault { why, is_down: false });
            }
        }
        serde_json::from_slice(&body).map_err(|_| "its answer is no JSON".into())
    }

    async fn client(&self) -> Result<&Client, String> {
        let make = || async {
            let (authorities, redirects) = (self.authorities.clone(), self.redirects);
            // The machine's authorities are read from disk: not on an async thread.
            let made = tokio::task::spawn_blocking(move || build(authorities, redirects)).await;
            made.map_err(|fault| fault.to_string())?
        };
        self.made.get_or_try_init(make).await
    }
}

fn build(authorities: Vec<CertificateDer<'static>>, redirects: usize) -> Result<Client, String> {
    // Whoever installs it first wins, and everybody installs the same one.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let policy = if redirects == 0 { Policy::none() } else { Policy::limited(redirects) };
    let trusted =
        if authorities.is_empty() { TrustRoots::System } else { TrustRoots::Custom(authorities) };
    let config = client_config(trusted, None).map_err(|fault| last_cause(&fault))?;
    let builder = Client::builder().timeout(TIMEOUT).redirect(policy);
    builder.tls_backend_preconfigured(config).build().map_err(|fault| last_cause(&fault))
}

/// What the system said, without the URL over and over.
fn last_cause(fault: &dyn std::error::Error) -> String {
    let mut last = fault;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

/// The longest answer that is read: the keys of the largest providers take a few thousand.
const ANSWER_BYTES_MAX: usize = 1 << 20;
