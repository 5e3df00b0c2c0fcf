//! Sends single list and watch requests to one API server.

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use lictor_base::http_client::{self, BodyError, BodyReader, ProxyUse};
use lictor_base::model::address::Address;
use lictor_base::model::limits::KUBERNETES_RESPONSE_BYTES_MAX;
use lictor_base::network::Network;
use lictor_base::supervise::process::block_in_place;
use lictor_base::tls::{TrustRoots, client_config};
use lictor_base::util::error_chain::root_cause_message;
use lictor_base::util::text::decode_lossy;
use lictor_config::KubernetesConfig;
use parking_lot::Mutex;
use reqwest::{Client, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::timeout;

use crate::kubernetes::objects::{KubeObject, Resource, null_as_default};

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum KubeError {
    #[error("{0}")]
    Settings(String),
    #[error("the API server is unreachable: {0}")]
    Unreachable(String),
    #[error("the API server refuses the token")]
    Unauthorized,
    #[error("the token lacks a permission: {0}")]
    Forbidden(String),
    #[error("the resource version has expired")]
    Expired,
    /// Contains the `Retry-After` delay.
    #[error("the API server is overloaded")]
    Throttled(Duration),
    #[error("the API server has sent status {0} {1}")]
    Status(u16, String),
    #[error("the API server has sent {0}")]
    Response(String),
}

impl KubeError {
    /// Returns whether the error suggests a broken cluster, and not a mistake in this server's
    /// settings or a busy API server.
    pub(super) fn is_outage(&self) -> bool {
        !matches!(
            self,
            Self::Settings(_) | Self::Unauthorized | Self::Forbidden(_) | Self::Throttled(_)
        )
    }

    pub(super) fn next_step(&self) -> &'static str {
        match self {
            Self::Settings(_) => "correct the `kubernetes` block",
            Self::Unauthorized => "write a valid token to `token_file`",
            Self::Forbidden(_) => "apply the role in `lictor help kubernetes`",
            Self::Unreachable(_)
            | Self::Throttled(_)
            | Self::Status(..)
            | Self::Expired
            | Self::Response(_) => "check the API server",
        }
    }
}

impl From<reqwest::Error> for KubeError {
    fn from(error: reqwest::Error) -> Self {
        let message = root_cause_message(&error);
        // No request was sent, or rustls has rejected the certificate of a running API server.
        if error.is_builder() || message.starts_with("invalid peer certificate") {
            Self::Settings(message)
        } else {
            Self::Unreachable(message)
        }
    }
}

impl From<BodyError> for KubeError {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Read(error) => error.into(),
            BodyError::TooLarge(max) => {
                Self::Response(format!("a page or event of more than {max} bytes"))
            }
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    code: u16,
    message: String,
}

impl From<Status> for KubeError {
    fn from(Status { code, message }: Status) -> Self {
        match code {
            401 => Self::Unauthorized,
            403 => Self::Forbidden(message),
            410 => Self::Expired,
            _ => Self::Status(code, message),
        }
    }
}

#[derive(Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
pub(super) enum WatchEvent {
    #[serde(alias = "ADDED")]
    Modified(KubeObject),
    Deleted(KubeObject),
    Bookmark(KubeObject),
    Error(Status),
}

/// Both fields are required, so that a proxy's `{}` does not count as an empty list.
#[derive(Deserialize)]
#[serde(bound = "T: DeserializeOwned")]
pub(super) struct ListPage<T> {
    pub(super) metadata: ListMetadata,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) items: Vec<T>,
}

#[derive(Deserialize)]
pub(super) struct ListMetadata {
    #[serde(rename = "resourceVersion")]
    pub(super) version: String,
    #[serde(default, rename = "continue")]
    pub(super) next_page: String,
}

pub(super) struct KubeClient<'a> {
    pub(super) config: &'a KubernetesConfig,
    network: &'a Network,
    /// Dropped after a failure, so that the next request reads `ca_file` again.
    http: Mutex<Option<Client>>,
}

impl<'a> KubeClient<'a> {
    pub(super) fn new(config: &'a KubernetesConfig, network: &'a Network) -> Self {
        Self { config, network, http: Mutex::default() }
    }

    /// Lists one object, and returns the current resource version. Unlike a watch, this needs etcd.
    /// Unlike `/readyz`, it also tests the credentials.
    pub(super) async fn probe(&self, resource: Resource) -> Result<String, KubeError> {
        let body = async { Ok(self.get(resource, &[("limit", "1")]).await?.read_to_end().await?) };
        Ok(decode::<ListPage<IgnoredAny>>(&within(PROBE_TIMEOUT, body).await?)?.metadata.version)
    }

    pub(super) async fn list(
        &self,
        resource: Resource,
        page: &str,
    ) -> Result<ListPage<KubeObject>, KubeError> {
        let query = [("limit", PAGE_ITEMS), ("continue", page)];
        let body = async { Ok(self.get(resource, &query).await?.read_to_end().await?) };
        let body = within(PAGE_TIMEOUT, body).await?;
        block_in_place(|| match resource {
            Resource::Nodes => decode_page(&body, KubeObject::Node),
            Resource::Services => decode_page(&body, KubeObject::Service),
            Resource::Slices => decode_page(&body, KubeObject::EndpointSlice),
        })
    }

    pub(super) async fn watch(
        &self,
        resource: Resource,
        version: &str,
    ) -> Result<BodyReader, KubeError> {
        let query = [
            ("watch", "1"),
            ("resourceVersion", version),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", WATCH_SECONDS),
        ];
        within(WATCH_TIMEOUT, self.get(resource, &query)).await
    }

    async fn get(
        &self,
        resource: Resource,
        query: &[(&str, &str)],
    ) -> Result<BodyReader, KubeError> {
        let (mut url, _) = find_api_server(self.config)?;
        url.set_path(&format!("{}{}", url.path(), resource.path()));
        url.query_pairs_mut().extend_pairs(query);
        let response = match self.network {
            Network::System => self.send(url).await.inspect_err(|_| *self.http.lock() = None)?,
            Network::Simulated(network) => {
                let response = network.fetch(url).await;
                response.map_err(|error| KubeError::Unreachable(error.to_string()))?
            }
        };
        let code = response.status().as_u16();
        let retry_after =
            response.headers().get("retry-after").and_then(|it| it.to_str().ok()?.parse().ok());
        let body = BodyReader::new(response, KUBERNETES_RESPONSE_BYTES_MAX);
        match code {
            200 => Ok(body),
            429 => Err(KubeError::Throttled(Duration::from_secs(retry_after.unwrap_or(1)))),
            code => {
                Err(Status { code, ..decode(&body.read_to_end().await?).unwrap_or_default() }
                    .into())
            }
        }
    }

    async fn send(&self, url: Url) -> Result<reqwest::Response, KubeError> {
        let cached = self.http.lock().clone();
        let http = cached.map_or_else(|| block_in_place(|| build_client(self.config)), Ok)?;
        let mut request = self.http.lock().insert(http).get(url);
        // The kubelet replaces a pod's token before it expires.
        if let Some(path) = &self.config.token_file {
            let token = block_in_place(|| read_text(path))?;
            if token.trim().is_empty() {
                return Err(KubeError::Settings(format!(
                    "the token file {} is empty",
                    path.display()
                )));
            }
            if !token.trim().bytes().all(|it| it.is_ascii_graphic()) {
                let path = path.display();
                return Err(KubeError::Settings(format!(
                    "the token in {path} has a space, a line break or another invalid character"
                )));
            }
            request = request.bearer_auth(token.trim());
        }
        Ok(request.send().await?)
    }
}

/// Returns the next event of a watch, or `None` if the watch has ended or was cut.
pub(super) async fn read_event(watch: &mut BodyReader) -> Result<Option<WatchEvent>, KubeError> {
    match timeout(WATCH_TIMEOUT, watch.read_line()).await {
        Ok(Err(BodyError::Read(_))) | Err(_) => Ok(None),
        Ok(line) => line?.map(|line| decode(&line)).transpose(),
    }
}

/// Returns the API server's URL and host.
pub(super) fn find_api_server(config: &KubernetesConfig) -> Result<(Url, Address), KubeError> {
    let server = config.server.clone().or_else(find_own_cluster);
    let server = server
        .ok_or_else(|| KubeError::Settings("`server` is required outside a pod".to_owned()))?;
    let server = Url::parse(&format!("{server}/")).map_err(|error| invalid("server", &error))?;
    let host = Address::new(server.host_str().unwrap_or_default().trim_matches(['[', ']']));
    let host = host.map_err(|error| invalid("server", &error))?;
    Ok((server, host))
}

fn build_client(config: &KubernetesConfig) -> Result<Client, KubeError> {
    let roots = match &config.ca_file {
        Some(path) => {
            let pem = read_text(path)?;
            let roots: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
            if roots.is_empty() {
                return Err(KubeError::Settings(
                    "`ca_file` contains no PEM certificate".to_owned(),
                ));
            }
            TrustRoots::Custom(roots)
        }
        None => TrustRoots::System,
    };
    let tls = client_config(roots, None).map_err(|error| invalid("ca_file", &error))?;
    let builder = http_client::builder(Some(tls), ProxyUse::Never);
    Ok(builder.connect_timeout(PROBE_TIMEOUT).user_agent("lictor").build()?)
}

fn invalid(key: &str, error: &dyn Error) -> KubeError {
    KubeError::Settings(format!("`{key}` is invalid: {error}"))
}

async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, KubeError>>,
) -> Result<T, KubeError> {
    timeout(limit, request)
        .await
        .map_err(|_| KubeError::Unreachable("no response in time".to_owned()))?
}

fn decode_page<T: DeserializeOwned>(
    json: &[u8],
    wrap: fn(T) -> KubeObject,
) -> Result<ListPage<KubeObject>, KubeError> {
    let ListPage { metadata, items } = decode(json)?;
    Ok(ListPage { metadata, items: items.into_iter().map(wrap).collect() })
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, KubeError> {
    serde_json::from_slice(json)
        .map_err(|error| KubeError::Response(format!("an invalid response: {error}")))
}

fn read_text(path: &Path) -> Result<String, KubeError> {
    let bytes = fs_err::read(path).map_err(|error| KubeError::Settings(error.to_string()))?;
    Ok(decode_lossy(&bytes).into_owned())
}

fn find_own_cluster() -> Option<String> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").ok()?.parse().ok()?;
    Some(match host.parse() {
        Ok(ip) => format!("https://{}", SocketAddr::new(ip, port)),
        Err(_) => format!("https://{host}:{port}"),
    })
}

const PAGE_ITEMS: &str = "250";
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const PAGE_TIMEOUT: Duration = Duration::from_secs(40);
/// The API server sends no bookmarks in a watch of 10 seconds or less, and the load balancer in
/// kubeadm's guide cuts an idle one after 20.
const WATCH_SECONDS: &str = "15";
/// Detects a watch that a load balancer has dropped silently.
const WATCH_TIMEOUT: Duration = Duration::from_secs(20);
