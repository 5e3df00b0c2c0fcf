//! Lists and watches the Nodes, Services and endpoint slices of one API server.

use std::error::Error;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use lictor_base::http_client::{self, BodyError, BodyReader, ProxyUse};
use lictor_base::model::address::Address;
use lictor_base::model::limits::{KUBERNETES_OBJECTS_MAX, KUBERNETES_RESPONSE_BYTES_MAX};
use lictor_base::supervise::process::block_in_place;
use lictor_base::tls::{TrustRoots, client_config};
use lictor_base::util::error_chain::root_cause_message;
use lictor_base::util::text::decode_lossy;
use lictor_config::KubernetesConfig;
use reqwest::{Client, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use crate::kubernetes::inventory::Inventory;
use crate::kubernetes::objects::{KubeObject, null_as_default};

/// The reason why a list or watch has ended. The caller must list again.
#[derive(Debug, thiserror::Error)]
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
    #[error("the API server has sent {0}")]
    Response(String),
}

impl KubeError {
    pub(super) fn next_step(&self) -> &'static str {
        match self {
            Self::Settings(_) => "correct the `kubernetes` block",
            Self::Unauthorized => "write a valid token to `token_file`",
            Self::Forbidden(_) => "apply the role in `lictor help kubernetes`",
            Self::Unreachable(_) | Self::Expired | Self::Response(_) => "check the API server",
        }
    }
}

impl From<reqwest::Error> for KubeError {
    fn from(error: reqwest::Error) -> Self {
        Self::Unreachable(root_cause_message(&error))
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
            _ => Self::Response(format!("status {code} {message}")),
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

impl WatchEvent {
    fn version(&self) -> &str {
        match self {
            Self::Modified(it) | Self::Deleted(it) | Self::Bookmark(it) => {
                &it.metadata().resource_version
            }
            Self::Error(_) => "",
        }
    }

    pub(super) fn apply_to(self, inventory: &mut Inventory) -> Result<(), KubeError> {
        inventory.observe_version(self.version());
        match self {
            Self::Modified(object) => inventory.insert(object),
            Self::Deleted(object) => inventory.remove(&object),
            Self::Bookmark(_) => {}
            Self::Error(status) => return Err(status.into()),
        }
        if KUBERNETES_OBJECTS_MAX < inventory.object_count() {
            return Err(KubeError::Response(format!(
                "more than {KUBERNETES_OBJECTS_MAX} objects and endpoints"
            )));
        }
        Ok(())
    }
}

/// Both fields are required, so that a proxy's `{}` does not count as an empty list.
#[derive(Deserialize)]
#[serde(bound = "T: DeserializeOwned")]
struct ListPage<T> {
    metadata: ListMetadata,
    #[serde(deserialize_with = "null_as_default")]
    items: Vec<T>,
}

#[derive(Deserialize)]
struct ListMetadata {
    #[serde(rename = "resourceVersion")]
    version: String,
    #[serde(default, rename = "continue")]
    next_page: String,
}

pub(super) type WatchEvents<'a> = BoxStream<'a, Result<WatchEvent, KubeError>>;

pub(super) struct KubeClient {
    http: Client,
    server: Url,
    pub(super) host: Address,
    token_file: Option<PathBuf>,
}

impl KubeClient {
    /// Reads the CA certificates from disk.
    pub(super) fn new(config: &KubernetesConfig) -> Result<Self, KubeError> {
        let invalid =
            |key, error: &dyn Error| KubeError::Settings(format!("`{key}` is invalid: {error}"));
        let server = config.server.clone().or_else(find_own_cluster);
        let server = server
            .ok_or_else(|| KubeError::Settings("`server` is required outside a pod".to_owned()))?;
        let server =
            Url::parse(&format!("{server}/")).map_err(|error| invalid("server", &error))?;
        let host = Address::new(server.host_str().unwrap_or_default().trim_matches(['[', ']']));
        let host = host.map_err(|error| invalid("server", &error))?;
        let roots = match &config.ca_file {
            Some(path) => {
                let pem = read_text(path)?;
                let roots: Vec<_> =
                    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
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
        let builder = builder.connect_timeout(CONNECT_TIMEOUT).timeout(REQUEST_TIMEOUT);
        let http = builder.user_agent("lictor").build()?;
        Ok(Self { http, server, host, token_file: config.token_file.clone() })
    }

    /// Returns all objects and their later changes. Fails unless every list is complete.
    pub(super) async fn list_and_watch(&self) -> Result<(Inventory, WatchEvents<'_>), KubeError> {
        let mut inventory = Inventory::default();
        let versions = [
            (NODES, self.list(NODES, KubeObject::Node, &mut inventory).await?),
            (SERVICES, self.list(SERVICES, KubeObject::Service, &mut inventory).await?),
            (SLICES, self.list(SLICES, KubeObject::EndpointSlice, &mut inventory).await?),
        ];
        let mut watches = Vec::new();
        for (path, version) in versions {
            let events = stream::try_unfold(self.watch(path, version).await?, async |mut watch| {
                Ok(Some((watch.next_event().await?, watch)))
            });
            watches.push(events.boxed());
        }
        Ok((inventory, stream::select_all(watches).boxed()))
    }

    /// Returns the resource version of the list.
    async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        wrap: fn(T) -> KubeObject,
        inventory: &mut Inventory,
    ) -> Result<String, KubeError> {
        let mut next_page = String::new();
        for _ in 0..PAGES_MAX {
            let response =
                self.get(path, &[("limit", PAGE_ITEMS), ("continue", &next_page)]).await?;
            let body = response.read_to_end().await?;
            let ListPage { metadata, items } = block_in_place(|| decode(&body))?;
            for item in items {
                WatchEvent::Modified(wrap(item)).apply_to(inventory)?;
            }
            if metadata.next_page.is_empty() {
                inventory.observe_version(&metadata.version);
                return Ok(metadata.version);
            }
            next_page = metadata.next_page;
        }
        Err(KubeError::Response(format!("a list of more than {PAGES_MAX} pages")))
    }

    async fn watch(&self, path: &'static str, version: String) -> Result<Watch<'_>, KubeError> {
        let query = [
            ("watch", "1"),
            ("resourceVersion", &version),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", WATCH_SECONDS),
        ];
        let response = self.get(path, &query).await?;
        Ok(Watch { client: self, path, version, response, opened: Instant::now() })
    }

    async fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<BodyReader, KubeError> {
        let mut url = self.server.clone();
        url.set_path(&format!("{}{path}", self.server.path()));
        url.query_pairs_mut().extend_pairs(query);
        let mut request = self.http.get(url);
        // The kubelet replaces a pod's token before it expires.
        if let Some(path) = &self.token_file {
            let token = block_in_place(|| read_text(path))?;
            if token.trim().is_empty() {
                return Err(KubeError::Settings(format!(
                    "the token file {} is empty",
                    path.display()
                )));
            }
            request = request.bearer_auth(token.trim());
        }
        let response = request.send().await?;
        let code = response.status().as_u16();
        let body = BodyReader::new(response, KUBERNETES_RESPONSE_BYTES_MAX);
        match code {
            200 => Ok(body),
            code => {
                Err(Status { code, ..decode(&body.read_to_end().await?).unwrap_or_default() }
                    .into())
            }
        }
    }
}

struct Watch<'a> {
    client: &'a KubeClient,
    path: &'static str,
    /// The version from which the next request resumes.
    version: String,
    response: BodyReader,
    opened: Instant,
}

impl Watch<'_> {
    /// Resumes only after a complete response. After a connection error, etcd may have been
    /// restored, and a watch from a version that it has not reached stays silent.
    async fn next_event(&mut self) -> Result<WatchEvent, KubeError> {
        loop {
            if let Some(line) = self.response.read_line().await? {
                let event: WatchEvent = decode(&line)?;
                event.version().clone_into(&mut self.version);
                return Ok(event);
            }
            sleep_until(self.opened + WATCH_INTERVAL_MIN).await;
            *self = self.client.watch(self.path, self.version.clone()).await?;
        }
    }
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

const NODES: &str = "api/v1/nodes";

const SERVICES: &str = "api/v1/services";

const SLICES: &str = "apis/discovery.k8s.io/v1/endpointslices";

const PAGE_ITEMS: &str = "250";

/// Ends a list whose pages repeat. Any other list reaches the limit of objects first.
const PAGES_MAX: usize = 10_000;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The API server sends no bookmarks in a watch of 10 seconds or less.
const WATCH_SECONDS: &str = "30";

/// Detects a watch that a load balancer has dropped silently.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);

const WATCH_INTERVAL_MIN: Duration = Duration::from_millis(250);
