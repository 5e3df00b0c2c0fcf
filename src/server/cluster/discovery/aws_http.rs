//! Sends bounded HTTP requests to the EC2 API and the instance metadata service.

use std::time::Duration;

use lictor_base::http_client::{self, BodyReader, ProxyUse};
use lictor_base::tls::{TrustRoots, client_config};
use lictor_base::util::error_chain::root_cause_message;
use reqwest::{Client, RequestBuilder, StatusCode, Url};

pub(super) async fn build_client(
    url: &Url,
    proxy: ProxyUse,
    timeout: Option<Duration>,
) -> Result<Client, String> {
    let is_https = url.scheme() == "https";
    // Loading the system's root certificates blocks.
    let tls = tokio::task::spawn_blocking(move || {
        is_https.then(|| client_config(TrustRoots::System, None)).transpose()
    });
    let tls = tls.await.map_err(|error| error.to_string())?;
    let tls = tls.map_err(|error| root_cause_message(&error))?;
    let mut builder = http_client::builder(tls, proxy).connect_timeout(CONNECT_TIMEOUT);
    if let Some(timeout) = timeout {
        builder = builder.timeout(timeout);
    }
    builder.build().map_err(|error| root_cause_message(&error))
}

/// Sends a request, and returns the response's status and body.
pub(super) async fn fetch(request: RequestBuilder) -> Result<(StatusCode, String), String> {
    let response = request.send().await.map_err(|error| root_cause_message(&error))?;
    let status = response.status();
    let body = BodyReader::new(response, RESPONSE_BYTES_MAX).read_to_end().await;
    Ok((status, String::from_utf8_lossy(&body.map_err(|error| error.to_string())?).into_owned()))
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A full page of instances takes about 4 MB.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
