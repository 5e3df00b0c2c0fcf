//! Reads the `kubernetes` blocks.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::locality::Locality;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Priority;
use lictor_base::model::principal::TokenSecret;

use crate::build::report_error_at_key;
use crate::definition::service::{LOCALITY_SCHEMA, read_locality};
use crate::dns::primary::labeled_blocks;
use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::schema::keys::supported_key;
use crate::schema::{KeyMatching, Schema, SchemaType};
use crate::syntax::value::ConfigValue;

/// A Kubernetes cluster whose Services the leader registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesConfig {
    /// The node that holds the cluster's instances.
    pub node: NodeName,
    /// The API server's URL; `None` for the cluster in which this agent runs.
    pub server: Option<String>,
    pub ca_file: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
    /// Determines the service names that the cluster may claim. `None` selects the agent's token
    /// for services from files.
    pub acl_token: Option<TokenSecret>,
    pub sync_all: bool,
    /// Empty for all namespaces.
    pub namespaces: Vec<String>,
    pub exclude_namespaces: Vec<String>,
    pub service_prefix: String,
    pub namespace_suffix: bool,
    pub tags: Vec<String>,
    pub load_balancer_endpoints: bool,
    pub sync_cluster_ip_services: bool,
    /// Whether to honor `publishNotReadyAddresses`.
    pub publish_not_ready: bool,
    /// The types of node address that a NodePort uses, in order of preference.
    pub node_address_types: &'static [&'static str],
    pub priority: Priority,
    pub locality: Option<Arc<Locality>>,
    /// How long the API may be unusable before the node becomes critical.
    pub unreachable_timeout: Option<Duration>,
    /// How long to keep the healthy instances that a restored etcd lacks.
    pub restore_grace: Duration,
}

pub(crate) fn read_kubernetes_clusters(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> Vec<KubernetesConfig> {
    let mut clusters: Vec<KubernetesConfig> = Vec::new();
    for block in labeled_blocks(root, "kubernetes") {
        let error = match NodeName::new(&block.key) {
            Ok(node) if clusters.iter().all(|it| it.node != node) => {
                clusters.push(read_cluster(diagnostics, node, &block.value));
                continue;
            }
            Ok(node) => format!("two `kubernetes` blocks are named `{node}`"),
            Err(error) => format!("the name of a `kubernetes` block is invalid: {error}"),
        };
        diagnostics.report(ConfigError::at(&block.location, error), "");
    }
    clusters
}

fn read_cluster(
    diagnostics: &mut Diagnostics,
    node: NodeName,
    block: &ConfigValue,
) -> KubernetesConfig {
    let text = |key| Some(read::get_str(block, key).trim()).filter(|text| !text.is_empty());
    let server = text("server").map(|url| url.trim_end_matches('/').to_owned());
    if server.as_deref().is_some_and(|url| !is_encrypted_or_local(url)) {
        let error = "`server` must be `https://HOST:PORT`, or `http://IP:PORT` on loopback";
        report_error_at_key(diagnostics, block, "server", error);
    }
    // The pod's own token must not be sent to another cluster.
    let file = |key, default| {
        text(key)
            .map(PathBuf::from)
            .or_else(|| server.is_none().then(|| [SERVICE_ACCOUNT_DIR, default].iter().collect()))
    };
    let list = |key, default: &[&str]| match block.get(key) {
        Some(_) => read::get_strings(block, key),
        None => default.iter().map(ToString::to_string).collect(),
    };
    let priority = read::get_integer_in_range(diagnostics, block, "priority", 0..=u16::MAX.into());
    KubernetesConfig {
        node,
        ca_file: file("ca_file", "ca.crt"),
        token_file: file("token_file", "token"),
        server,
        acl_token: text("acl_token").map(TokenSecret::new),
        sync_all: read::get_bool(block, "sync_all").unwrap_or(false),
        namespaces: list("namespaces", &[]),
        exclude_namespaces: list("exclude_namespaces", &["kube-system", "kube-public"]),
        service_prefix: read::get_str(block, "service_prefix").to_owned(),
        namespace_suffix: read::get_bool(block, "namespace_suffix").unwrap_or(true),
        tags: list("tags", &["k8s"]),
        load_balancer_endpoints: read::get_bool(block, "load_balancer_endpoints").unwrap_or(false),
        sync_cluster_ip_services: read::get_bool(block, "sync_cluster_ip_services").unwrap_or(true),
        publish_not_ready: read::get_bool(block, "publish_not_ready").unwrap_or(false),
        node_address_types: read_node_address_types(diagnostics, block),
        priority: priority.and_then(|number| number.try_into().ok()).unwrap_or_default(),
        locality: read_locality(diagnostics, block),
        unreachable_timeout: read::get_duration(block, "unreachable_timeout")
            .filter(|it| !it.is_zero()),
        restore_grace: read::get_duration(block, "restore_grace").unwrap_or(RESTORE_GRACE),
    }
}

fn read_node_address_types(
    diagnostics: &mut Diagnostics,
    block: &ConfigValue,
) -> &'static [&'static str] {
    let text = read::get_str(block, "node_port_sync_type");
    match text.to_ascii_lowercase().replace(['_', '-', ' '], "").as_str() {
        "" | "externalfirst" => &["ExternalIP", "InternalIP"],
        "externalonly" => &["ExternalIP"],
        "internalonly" => &["InternalIP"],
        _ => {
            let error = "`node_port_sync_type` must be ExternalFirst, ExternalOnly or InternalOnly";
            report_error_at_key(diagnostics, block, "node_port_sync_type", error);
            &[]
        }
    }
}

fn is_encrypted_or_local(url: &str) -> bool {
    match url.to_ascii_lowercase().split_once("://") {
        Some(("https", _)) => true,
        Some(("http", rest)) => rest.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback()),
        _ => false,
    }
}

const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const RESTORE_GRACE: Duration = Duration::from_secs(300);

pub(crate) static KUBERNETES_SCHEMA: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported_key("server", SchemaType::Text),
        supported_key("ca_file", SchemaType::Text),
        supported_key("token_file", SchemaType::Text),
        supported_key("acl_token", SchemaType::Text),
        supported_key("sync_all", SchemaType::Bool),
        supported_key("namespaces", SchemaType::Texts),
        supported_key("exclude_namespaces", SchemaType::Texts),
        supported_key("service_prefix", SchemaType::Text),
        supported_key("namespace_suffix", SchemaType::Bool),
        supported_key("tags", SchemaType::Texts),
        supported_key("load_balancer_endpoints", SchemaType::Bool),
        supported_key("sync_cluster_ip_services", SchemaType::Bool),
        supported_key("publish_not_ready", SchemaType::Bool),
        supported_key("node_port_sync_type", SchemaType::Text),
        supported_key("priority", SchemaType::Integer),
        supported_key("locality", SchemaType::Object(&LOCALITY_SCHEMA)),
        supported_key("unreachable_timeout", SchemaType::Duration),
        supported_key("restore_grace", SchemaType::Duration),
    ],
};
