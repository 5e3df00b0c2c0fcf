//! Maps a Service to catalog instances, with the annotations, names and metadata of consul-k8s.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use lictor_base::model::address::Address;
use lictor_base::model::limits::KUBERNETES_ANNOTATION_BYTES_MAX;
use lictor_base::model::locality::Locality;
use lictor_base::model::meta;
use lictor_base::model::name::{ServiceId, ServiceName};
use lictor_base::model::named_port::{NamedPort, NamedPorts};
use lictor_base::model::node::Meta;
use lictor_base::model::number::Weights;
use lictor_base::model::service::{
    CONSUL_SERVICE, KUBERNETES_NAMESPACE_META_KEY, Service, parse_tags, split_tags,
};
use lictor_config::KubernetesConfig;

use crate::kubernetes::inventory::Inventory;
use crate::kubernetes::objects::{KubeService, Metadata};
use crate::kubernetes::targets::{Readiness, Target, find_targets};

/// The instances that the catalog should have for one Service.
#[derive(Default)]
pub(super) struct MappedService {
    /// An instance without a definition keeps the one in the catalog, if it has any. An invalid
    /// annotation therefore neither removes a healthy pod nor retains a deleted one.
    pub(super) instances: BTreeMap<ServiceId, (Readiness, Option<Service>)>,
    /// The name in the catalog; `None` unless the Service is selected.
    pub(super) name: Option<ServiceName>,
    /// The reason why definitions are missing or outdated.
    pub(super) error: Option<String>,
}

/// Returns the error to report if the cluster may not use a service name.
pub(super) type NameCheck<'a> = &'a dyn Fn(&ServiceName) -> Result<(), String>;

/// If the Service is invalid, its instances take their definition from `last_valid`.
pub(super) fn map_service(
    config: &KubernetesConfig,
    inventory: &Inventory,
    key: &str,
    last_valid: Option<&Service>,
    authorize: NameCheck<'_>,
) -> MappedService {
    let Some(service) = inventory.services.get(key).filter(|it| is_selected(config, it)) else {
        return MappedService::default();
    };
    let targets = find_targets(config, inventory, key, service);
    let template = Template::parse(config, service);
    let name = last_valid.map(|it| &it.name).or(template.as_ref().ok().map(|it| &it.name)).cloned();
    let template = template.and_then(|it| authorize(&it.name).map(|()| it));
    let fallback = LazyCell::new(|| {
        let model = last_valid.filter(|it| authorize(&it.name).is_ok())?;
        Some(Template::from_instance(config, service, model, &targets))
    });
    let mut mapped =
        MappedService { name, error: template.as_ref().err().cloned(), ..MappedService::default() };
    for (address, target) in &targets {
        let Ok(id) = ServiceId::new(&format!("{key}{ID_SEPARATOR}{address}")) else { continue };
        let definition = template.as_ref().ok().map(|it| it.build_instance(&id, address, target));
        let definition = definition.transpose().unwrap_or_else(|error| {
            mapped.error = Some(error.to_string());
            None
        });
        let definition =
            definition.or_else(|| fallback.as_ref()?.build_instance(&id, address, target).ok());
        mapped.instances.insert(id, (target.readiness, definition));
    }
    mapped
}

/// Returns the key of the Service that an instance belongs to.
pub(super) fn service_key_of(id: &ServiceId) -> Option<&str> {
    id.folded().split_once(ID_SEPARATOR).map(|(key, _)| key)
}

fn is_selected(
    config: &KubernetesConfig,
    KubeService { metadata, spec, .. }: &KubeService,
) -> bool {
    let is_in = |list: &[String]| {
        list.iter().any(|it| it == "*" || it.eq_ignore_ascii_case(&metadata.namespace))
    };
    let is_enabled = match metadata
        .annotations
        .get("sync")
        .map(|it| it.trim().to_ascii_lowercase())
        .as_deref()
    {
        Some("1" | "t" | "true") => true,
        Some("0" | "f" | "false") => false,
        _ => config.sync_all,
    };
    is_enabled
        && (config.sync_cluster_ip_services || !matches!(&*spec.kind, "ClusterIP" | ""))
        && (config.namespaces.is_empty() || is_in(&config.namespaces))
        && !is_in(&config.exclude_namespaces)
}

/// The fields that all instances of a Service share.
struct Template<'a> {
    config: &'a KubernetesConfig,
    service: &'a KubeService,
    name: ServiceName,
    tags: Vec<String>,
    meta: Meta,
    weights: Weights,
    default_port: Option<String>,
}

impl<'a> Template<'a> {
    fn parse(config: &'a KubernetesConfig, service: &'a KubeService) -> Result<Self, String> {
        let Metadata { name, namespace, annotations, .. } = &service.metadata;
        if KUBERNETES_ANNOTATION_BYTES_MAX
            < annotations.iter().map(|(key, it)| key.len() + it.len()).sum()
        {
            return Err(format!("its annotations exceed {KUBERNETES_ANNOTATION_BYTES_MAX} bytes"));
        }
        let annotation = |key| annotations.get(key).map(|it| it.trim());
        let name = match annotation("name") {
            Some(name) => name.to_owned(),
            None if config.namespace_suffix => {
                format!("{}{name}-{namespace}", config.service_prefix)
            }
            None => format!("{}{name}", config.service_prefix),
        };
        let name = ServiceName::new(&name).map_err(|error| format!("invalid name: {error}"))?;
        if name.folded() == CONSUL_SERVICE {
            return Err(format!("the name `{name}` is reserved for the servers"));
        }
        let annotated = annotations.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix("meta-")?.to_owned(), value.clone()))
        });
        let ports = service
            .spec
            .ports
            .iter()
            .filter_map(|it| Some((format!("port-{}", it.name), it.number?.to_string())));
        // The source comes last, so that no annotation can forge it.
        let source =
            [("external-source", "kubernetes"), (KUBERNETES_NAMESPACE_META_KEY, namespace)];
        let meta =
            ports.chain(annotated).chain(source.map(|(key, value)| (key.into(), value.into())));
        let weight = annotation("weight").and_then(|it| it.parse().ok());
        Ok(Self {
            config,
            service,
            name,
            tags: config
                .tags
                .iter()
                .cloned()
                .chain(split_tags(annotation("tags").unwrap_or_default()))
                .collect(),
            meta: meta::parse(meta.collect()).map_err(|error| error.to_string())?,
            weights: Weights::clamped(weight.unwrap_or(1), 1),
            default_port: annotation("port").map(str::to_owned),
        })
    }

    /// Recovers the template from an instance in the catalog, which outlasts an election.
    fn from_instance(
        config: &'a KubernetesConfig,
        service: &'a KubeService,
        model: &Service,
        targets: &BTreeMap<&str, Target<'_>>,
    ) -> Self {
        let mut meta = Meta::clone(&model.meta);
        let [_, pod_name, ..] = POD_META_KEYS.map(|key| meta.remove(key));
        let mut host_names =
            targets.values().filter_map(|it| it.endpoint?.hostname.as_ref()).chain(&pod_name);
        let mut tags: Vec<_> = model.tags.iter().map(|it| it.as_str().to_owned()).collect();
        tags.pop_if(|last| host_names.any(|name| name == last));
        let default_port = model.ports.iter().enumerate().find(|(_, it)| it.is_default).and_then(
            |(index, port)| {
                let is_named = service.spec.ports.iter().any(|it| it.name == port.name);
                (0 < index)
                    .then(|| if is_named { port.name.clone() } else { port.port.to_string() })
            },
        );
        Self {
            config,
            service,
            name: model.name.clone(),
            tags,
            meta,
            weights: model.weights,
            default_port,
        }
    }

    fn build_instance(
        &self,
        id: &ServiceId,
        address: &str,
        target: &Target<'_>,
    ) -> Result<Service, Box<dyn std::error::Error>> {
        let mut meta = self.meta.clone();
        let mut tags: Vec<_> = self.tags.iter().map(String::as_str).collect();
        if let Some(endpoint) = target.endpoint {
            tags.extend(endpoint.hostname.as_deref());
            let pod = &endpoint.target_ref;
            let values = [&pod.kind, &pod.name, &endpoint.node_name, &endpoint.zone];
            let entries =
                POD_META_KEYS.into_iter().zip(values).filter(|(_, value)| !value.is_empty());
            meta.extend(entries.map(|(key, value)| (key.to_owned(), value.clone())));
        }
        let ports = NamedPorts::new(self.build_ports(target), 0)?;
        let is_external = target.endpoint.is_none() && target.node.is_none();
        Ok(Service {
            tags: parse_tags(&tags)?,
            address: Some(Address::new(address)?),
            meta: Arc::new(meta::parse(meta)?),
            port: ports.default_port().unwrap_or(0),
            weights: if is_external { self.weights } else { Weights::default() },
            priority: self.config.priority,
            locality: self.find_locality(target),
            ports,
            ..Service::new(id.clone(), self.name.clone())
        })
    }

    fn build_ports(&self, target: &Target<'_>) -> Vec<NamedPort> {
        let mut ports: Vec<_> = target.ports.iter().map(|(name, port)| (*name, *port)).collect();
        let declared = &self.service.spec.ports;
        ports.sort_by_cached_key(|(name, _)| {
            declared.iter().take_while(|it| it.name != *name).count()
        });
        let default_port = self.default_port.as_deref();
        let number = default_port.and_then(|it| it.parse().ok()).filter(|it| *it != 0);
        let is_default =
            |(name, port): &(&str, u16)| Some(*name) == default_port || Some(*port) == number;
        if !ports.iter().any(is_default) {
            ports.extend(number.map(|number| ("", number)));
        }
        let default = ports.iter().position(is_default).unwrap_or(0);
        let named = ports.into_iter().enumerate().map(|(index, (name, port))| {
            let name = if name.is_empty() { format!("port{}", index + 1) } else { name.to_owned() };
            NamedPort { name, port, is_default: index == default }
        });
        named.collect()
    }

    /// The configured region and zone take precedence over the labels of the target's node.
    fn find_locality(&self, target: &Target<'_>) -> Option<Arc<Locality>> {
        let configured = self.config.locality.as_deref();
        let labels = target.node.map(|it| &it.metadata.labels);
        let region = configured.map(|it| &it.region).or(labels.map(|it| &it.region))?;
        let zones = [
            configured.map(|it| &it.zone),
            target.endpoint.map(|it| &it.zone),
            labels.map(|it| &it.zone),
        ];
        let zone = zones.into_iter().flatten().find(|it| !it.is_empty());
        Locality::new(region, zone.map_or("", String::as_str)).ok()?
    }
}

/// Separates the Service's key from the address in an instance's ID.
pub(super) const ID_SEPARATOR: char = '@';
const POD_META_KEYS: [&str; 4] = [
    "external-k8s-ref-kind",
    "external-k8s-ref-name",
    "external-k8s-node-name",
    "external-k8s-topology-zone",
];
