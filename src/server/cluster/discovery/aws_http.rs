//! Sends bounded HTTP requests to the EC2 API and the instance metadata service.

use std::error::Error;
use std::time::Duration;

use lictor_base::tls::{TrustRoots, client_config};
use lictor_base::util::error_chain::root_cause_message;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, RequestBuilder, StatusCode, Url};

/// Finishes a client for `url`. It follows no redirects, which would forward credentials.
pub(super) async fn build_client(builder: ClientBuilder, url: &Url) -> Result<Client, String> {
    let builder = builder.redirect(Policy::none()).connect_timeout(CONNECT_TIMEOUT);
    let is_https = url.scheme() == "https";
    // Loading the system's root certificates blocks.
    let built = tokio::task::spawn_blocking(move || -> Result<Client, String> {
        // This fails only if the provider is already installed, which is harmless.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let builder = if is_https {
            let config = client_config(TrustRoots::System, None);
            builder.tls_backend_preconfigured(config.map_err(|error| root_cause_message(&error))?)
        } else {
            builder.tls_certs_only([])
        };
        builder.build().map_err(|error| root_cause_message(&error))
    });
    built.await.map_err(|error| error.to_string())?
}

/// Sends a request, and returns the response's status and body.
pub(super) async fn fetch(request: RequestBuilder) -> Result<(StatusCode, String), String> {
    let mut response = request.send().await.map_err(|error| root_cause_message(&error))?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| root_cause_message(&error))? {
        if RESPONSE_BYTES_MAX < body.len() + chunk.len() {
            return Err(format!("the response exceeds {RESPONSE_BYTES_MAX} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status(), String::from_utf8_lossy(&body).into_owned()))
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A full page of instances takes about 4 MB.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
