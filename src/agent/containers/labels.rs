//! Builds service definitions from a container's `SERVICE_*` labels and environment variables.
//!
//! Each service is written as a registration request and parsed like one, so the API's rules and
//! limits apply.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use lictor_base::model::check::CONTAINER_CHECK_PREFIX;
use lictor_base::model::config::containers::{ContainerAddress, ContainerConfig};
use lictor_base::model::definition::{CheckDefinition, Probe, ServiceDefinition};
use lictor_base::model::limits::{CONTAINER_CHECK_TIMEOUT_MAX, CONTAINER_SERVICES_MAX};
use lictor_base::model::maintenance::Failback;
use lictor_base::model::marker::CONTAINER_NOTES_PARTS;
use lictor_base::model::name::{CheckId, NodeName, ServiceName};
use lictor_base::model::number::{Priority, Weights};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::service::{CONSUL_SERVICE, split_tags};
use lictor_base::model::time::{GoDuration, parse_duration};
use serde_json::{Value, json};

use crate::containers::details::{ContainerDetails, PortBinding};
use crate::containers::network::choose_internal_address;
use crate::containers::{FIX_LABELS, SkipReason};
use crate::local::build_agent_owned_check;
use crate::probe::engine::EngineKind;

/// The inputs, apart from the container, that determine its services.
#[derive(Clone, Debug)]
pub(super) struct LabelContext {
    pub(super) config: ContainerConfig,
    pub(super) node: NodeName,
    pub(super) node_address: IpAddr,
    pub(super) engine: EngineKind,
}

/// Returns the services of a container. A container without a service name has none. Those of an
/// exited container have valid names and IDs, but no usable addresses.
///
/// # Errors
/// Returns the reason why the container must be skipped.
pub(super) fn build_services(
    container: &ContainerDetails,
    context: &LabelContext,
) -> Result<Vec<ServiceDefinition>, SkipReason> {
    let settings = ContainerSettings::read(container);
    if container.is_one_off() {
        return Ok(Vec::new());
    }
    if settings.lacks_name() {
        let next_step = "add the label `SERVICE_NAME`, or `SERVICE_IGNORE=true`";
        return Err(SkipReason::new("it has `SERVICE_*` labels, but no service name", next_step));
    }
    if !settings.0.keys().any(|port| settings.is_registered(*port)) {
        return Ok(Vec::new());
    }
    if SETTINGS_MAX < settings.0.values().map(|port| port.0.len()).sum() {
        return Err(format!("it has more than {SETTINGS_MAX} `SERVICE_*` settings").into());
    }
    if container.has_lost_network {
        return Err(SkipReason::new(
            "the container whose network it shares has stopped or restarted",
            "restart it once that container runs",
        ));
    }
    let endpoints = find_endpoints(container, &settings, context)?;
    let mut services = Vec::new();
    for endpoint in endpoints.iter().filter(|it| settings.is_registered(Some(it.port.number))) {
        if services.len() == CONTAINER_SERVICES_MAX {
            let cause = format!("it defines more than {CONTAINER_SERVICES_MAX} services");
            return Err(SkipReason::new(&cause, "name single ports with `SERVICE_<port>_NAME`"));
        }
        let settings = settings.for_port(endpoint.port.number);
        let has_siblings = 1 < endpoints.len();
        let source = ServiceSource { container, context, endpoint, settings, has_siblings };
        services.push(source.build()?);
    }
    let is_ignored = |it: &Endpoint| settings.is_ignored(Some(it.port.number));
    if services.is_empty() && !endpoints.iter().any(is_ignored) && settings.is_deliberate() {
        return Err(SkipReason::new(
            "it has a service name, but no published port for it",
            "publish one with `-p`, or set `containers.address` to `internal`",
        ));
    }
    Ok(services)
}

/// Returns a problem for each setting that is capped or has no effect.
pub(super) fn build_label_problems(container: &ContainerDetails) -> Vec<AgentProblem> {
    let settings = ContainerSettings::read(container);
    let values = settings.0.values().flat_map(|port| &port.0).filter(|(_, it)| !it.text.is_empty());
    let problems = values.filter_map(|(key, LabelValue { name, text, .. })| {
        let defect = match key.as_str() {
            "check_timeout" if is_timeout_too_long(text) => {
                format!("is capped at {}", GoDuration(CONTAINER_CHECK_TIMEOUT_MAX))
            }
            "priority" if parse_priority(text).is_none() => {
                "is not a number from 0 to 65535".into()
            }
            "failback" if parse_failback(text).is_none() => "is neither `true` nor `false`".into(),
            "weight" if parse_weight(text).is_none() => "is not a number from 1 to 65535".into(),
            _ => return None,
        };
        let container = container.name();
        let cause = format!("container `{container}`: `{name}` {defect}");
        Some(AgentProblem::warning(&format!("container {container} ({name})"), &cause, FIX_LABELS))
    });
    problems.collect()
}

/// Returns the first valid service name in the settings of a container.
pub(super) fn find_service_name(container: &ContainerDetails) -> Option<ServiceName> {
    let settings = ContainerSettings::read(container);
    settings.0.values().find_map(|port| ServiceName::new(port.text("name")?).ok())
}

fn parse_failback(text: &str) -> Option<Failback> {
    text.to_ascii_lowercase().parse().ok().map(Failback)
}

fn parse_priority(text: &str) -> Option<Priority> {
    text.parse().ok().map(Priority)
}

fn parse_weight(text: &str) -> Option<Weights> {
    Weights::new(text.parse().ok()?, 1).ok()
}

fn is_timeout_too_long(text: &str) -> bool {
    parse_duration(text).is_ok_and(|timeout| CONTAINER_CHECK_TIMEOUT_MAX < timeout)
}

/// The `SERVICE_*` settings of a container, by the port that they apply to. `None` is every port.
struct ContainerSettings<'a>(BTreeMap<Option<u16>, PortSettings<'a>>);

/// Settings by their lowercase key without the prefix, such as `check_http`.
#[derive(Clone, Default)]
struct PortSettings<'a>(BTreeMap<String, LabelValue<'a>>);

#[derive(Clone, Copy)]
struct LabelValue<'a> {
    /// The full name of the label or variable, for messages.
    name: &'a str,
    text: &'a str,
    is_label: bool,
    is_per_port: bool,
}

impl<'a> ContainerSettings<'a> {
    /// Reads the settings. A label overrides a variable, and an empty value clears an image's.
    fn read(container: &'a ContainerDetails) -> Self {
        let variables = container.config.env.iter().flatten().filter_map(|it| it.split_once('='));
        // In reverse order, `SERVICE_NAME` overrides an image's `SERVICE_name`.
        let labels = container.config.labels.iter().flatten().rev();
        let all = (variables.map(|(name, text)| (name, text, false)))
            .chain(labels.map(|(name, text)| (name.as_str(), text.as_str(), true)));
        let mut by_port: BTreeMap<_, PortSettings<'_>> = BTreeMap::new();
        for (name, text, is_label) in all {
            let Some(key) = name.strip_prefix("SERVICE_") else { continue };
            let (port, key) = (key.split_once('_'))
                .and_then(|(port, rest)| Some((Some(port.parse().ok()?), rest)))
                .unwrap_or((None, key));
            let is_per_port = port.is_some();
            let value = LabelValue { name, text: text.trim(), is_label, is_per_port };
            by_port.entry(port).or_default().0.insert(key.to_ascii_lowercase(), value);
        }
        Self(by_port)
    }

    fn is_registered(&self, port: Option<u16>) -> bool {
        let name = [port, None].iter().find_map(|port| self.0.get(port)?.text("name"));
        name.is_some_and(|name| !name.is_empty()) && !self.is_ignored(port)
    }

    /// Returns whether labels describe a service that has no name. Variables do not count, because
    /// programs use that prefix for their own settings, and an empty name is deliberate.
    fn lacks_name(&self) -> bool {
        let describes_service = |(port, settings): (&Option<u16>, &PortSettings<'_>)| {
            let mut labels = settings.0.iter().filter(|(_, it)| it.is_label && !it.text.is_empty());
            !self.is_ignored(*port) && labels.any(|(key, _)| key != "ignore")
        };
        self.0.values().all(|port| port.text("name").is_none())
            && self.0.iter().any(describes_service)
    }

    /// Returns whether the settings are certainly meant for a registration. Many programs read
    /// variables such as `SERVICE_NAME` and `SERVICE_VERSION` for their own logs and traces.
    fn is_deliberate(&self) -> bool {
        self.0.values().flat_map(|port| &port.0).any(|(key, value)| {
            value.is_label || value.is_per_port || key == "tags" || key.starts_with("check_")
        })
    }

    /// A per-port setting of an image cannot undo the operator's `SERVICE_IGNORE`.
    fn is_ignored(&self, port: Option<u16>) -> bool {
        [port, None].iter().any(|port| self.0.get(port).is_some_and(|it| it.is_on("ignore")))
    }

    fn for_port(&self, port: u16) -> PortSettings<'a> {
        let mut merged = self.0.get(&None).cloned().unwrap_or_default();
        merged.0.extend(self.0.get(&Some(port)).cloned().unwrap_or_default().0);
        merged.0.retain(|_, value| !value.text.is_empty());
        merged
    }
}

impl<'a> PortSettings<'a> {
    fn text(&self, key: &str) -> Option<&'a str> {
        self.0.get(key).map(|value| value.text)
    }

    fn is_on(&self, key: &str) -> bool {
        let is_off =
            |text: &str| ["", "false", "no", "0"].iter().any(|it| text.eq_ignore_ascii_case(it));
        self.text(key).is_some_and(|text| !is_off(text))
    }
}

/// A port inside a container.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ContainerPort {
    number: u16,
    is_udp: bool,
}

impl ContainerPort {
    /// Parses a string such as `80/tcp`.
    fn parse(text: &str) -> Option<Self> {
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let number = number.parse().ok()?;
        matches!(protocol, "tcp" | "udp").then_some(Self { number, is_udp: protocol == "udp" })
    }
}

/// The address at which clients reach a port of a container.
struct Endpoint {
    port: ContainerPort,
    /// `None` for the node's address.
    address: Option<IpAddr>,
    service_port: u16,
}

fn find_endpoints(
    container: &ContainerDetails,
    settings: &ContainerSettings<'_>,
    context: &LabelContext,
) -> Result<Vec<Endpoint>, SkipReason> {
    let mut ports = find_own_ports(container, settings);
    let is_published =
        context.config.address == ContainerAddress::Published && !container.is_on_host_network();
    if is_published && container.has_exited() {
        let bindings = container.host_config.port_bindings.iter().flatten();
        let bound: BTreeSet<_> = bindings.filter_map(|(it, _)| ContainerPort::parse(it)).collect();
        let may_be_service = settings.is_deliberate() || container.network_owner().is_some();
        if (!bound.is_empty() || !may_be_service) && !container.host_config.publish_all_ports {
            ports = bound;
        }
    } else if is_published {
        // The bindings of a shared network include the ports of the other containers.
        let is_own = |port: &ContainerPort| ports.is_empty() || ports.contains(port);
        let bindings = container.network_settings.ports.iter().flatten();
        let published = bindings.filter_map(|(port, bindings)| {
            published_endpoint(
                ContainerPort::parse(port).filter(is_own)?,
                bindings.as_ref()?,
                context,
            )
        });
        return Ok(published.collect());
    }
    if ports.is_empty() && !is_published {
        ports.insert(ContainerPort { number: 0, is_udp: false });
    }
    let endpoint = |port: ContainerPort| {
        let network = settings.for_port(port.number).text("network");
        let address = (!container.is_on_host_network() && !container.has_exited())
            .then(|| choose_internal_address(container, network.unwrap_or(&context.config.network)))
            .transpose()?;
        Ok(Endpoint { port, address, service_port: port.number })
    };
    ports.into_iter().map(endpoint).collect()
}

/// Returns the ports that a container exposes, publishes or names.
fn find_own_ports(
    container: &ContainerDetails,
    settings: &ContainerSettings<'_>,
) -> BTreeSet<ContainerPort> {
    let bound = container.network_settings.ports.iter().flatten().map(|(port, _)| port);
    let bound = bound.filter(|_| container.network_owner().is_none());
    let exposed = container.config.exposed_ports.iter().chain(&container.host_config.port_bindings);
    let exposed = exposed.flatten().map(|(port, _)| port).chain(bound);
    let mut ports: BTreeSet<_> = exposed.filter_map(|port| ContainerPort::parse(port)).collect();
    for (port, port_settings) in &settings.0 {
        if let Some(number) = *port
            && port_settings.0.contains_key("name")
            && !ports.contains(&ContainerPort { number, is_udp: true })
        {
            ports.insert(ContainerPort { number, is_udp: false });
        }
    }
    ports
}

/// Chooses among the bindings of a port. Docker has one for each address family.
fn published_endpoint(
    port: ContainerPort,
    bindings: &[PortBinding],
    context: &LabelContext,
) -> Option<Endpoint> {
    let parsed = bindings.iter().filter_map(|binding| {
        Some((binding.host_ip.parse::<IpAddr>().ok(), binding.host_port.parse().ok()?))
    });
    let is_other_family = |ip: IpAddr| ip.is_ipv4() != context.node_address.is_ipv4();
    let (ip, service_port) = parsed.min_by_key(|(ip, _)| {
        (ip.is_some_and(|ip| ip.is_loopback()), ip.is_some_and(is_other_family))
    })?;
    Some(Endpoint { port, address: ip.filter(|ip| !ip.is_unspecified()), service_port })
}

/// One port of a container, with the settings that apply to it.
struct ServiceSource<'a> {
    container: &'a ContainerDetails,
    context: &'a LabelContext,
    endpoint: &'a Endpoint,
    settings: PortSettings<'a>,
    /// Whether the container has other ports, so that a shared name or ID needs a suffix.
    has_siblings: bool,
}

impl ServiceSource<'_> {
    fn build(&self) -> Result<ServiceDefinition, SkipReason> {
        let ContainerPort { number, is_udp } = self.endpoint.port;
        let udp = if is_udp { ":udp" } else { "" };
        let with_suffix = |key: &str, suffix: String| {
            let value = self.settings.0.get(key)?;
            let is_shared = self.has_siblings && !value.is_per_port;
            Some(if is_shared { format!("{}{suffix}", value.text) } else { value.text.to_owned() })
        };
        let id = with_suffix("id", format!(":{number}"))
            .unwrap_or_else(|| format!("{}:{}:{number}", self.context.node, self.container.name()));
        let id =
            if self.has_siblings || self.settings.text("id").is_none() { id + udp } else { id };
        let request = json!({
            "ID": id,
            "Name": with_suffix("name", format!("-{number}")),
            "Address": self.endpoint.address,
            "Port": self.endpoint.service_port,
            "Tags": self.tags(),
            "Meta": self.meta()?,
            "Checks": self.checks()?,
        });
        let mut service = lictor_config::service_from_json(request.to_string().as_bytes())
            .map_err(|error| error.to_string())?;
        if [service.id.folded(), service.name.folded()].contains(&CONSUL_SERVICE) {
            return Err(
                format!("the service `{CONSUL_SERVICE}` is reserved for the servers").into()
            );
        }
        service.priority =
            self.settings.text("priority").and_then(parse_priority).unwrap_or_default();
        service.failback =
            self.settings.text("failback").and_then(parse_failback).unwrap_or_default();
        service.weights = self.settings.text("weight").and_then(parse_weight).unwrap_or_default();
        for check in &mut service.checks {
            if let Probe::Http { stays_at_origin, .. } = &mut check.probe {
                *stays_at_origin = true;
            }
        }
        service.checks.insert(0, self.state_check(&service)?);
        Ok(service)
    }

    fn tags(&self) -> Vec<String> {
        let config = &self.context.config;
        let mut tags: Vec<_> = split_tags(self.settings.text("tags").unwrap_or_default()).collect();
        tags.extend(config.tags.iter().cloned());
        tags.extend(self.endpoint.port.is_udp.then(|| "udp".to_owned()));
        for (name, text) in self.container.config.labels.iter().flatten() {
            if config.label_tags.iter().any(|prefix| name.starts_with(prefix)) {
                tags.push(format!("{name}={text}"));
            }
        }
        tags
    }

    /// Returns the labels that have no other meaning, and the keys that identify the source.
    fn meta(&self) -> Result<BTreeMap<&str, &str>, SkipReason> {
        let mut meta = BTreeMap::new();
        for (key, LabelValue { name, text, is_label, .. }) in &self.settings.0 {
            match key.strip_prefix("check_") {
                Some("script" | "cmd") => {
                    let cause = format!("`{name}` would run a program");
                    return Err(SkipReason::new(&cause, "use a HEALTHCHECK instead"));
                }
                Some(key) if *is_label && !CHECK_KEYS.contains(&key) => {
                    return Err(format!("`{name}` is not a known check setting").into());
                }
                None if *is_label && !["id", "name", "tags", "ignore"].contains(&key.as_str()) => {
                    meta.insert(key.as_str(), *text);
                }
                Some(_) | None => {}
            }
        }
        meta.insert("external-source", self.context.engine.as_str());
        meta.insert("container-name", self.container.name());
        Ok(meta)
    }

    fn checks(&self) -> Result<Vec<Value>, SkipReason> {
        let settings = &self.settings;
        let ip = self.endpoint.address.unwrap_or(self.context.node_address);
        let target = SocketAddr::new(ip, self.endpoint.service_port);
        let mut checks = Vec::new();
        for scheme in ["http", "https"] {
            let Some(path) = settings.0.get(&format!("check_{scheme}")) else { continue };
            // Any other text would become part of the URL's authority, as in `@other.example/`.
            if !path.text.starts_with('/') {
                return Err(format!("`{}` must be a path that starts with `/`", path.name).into());
            }
            let method = settings.text(&format!("check_{scheme}_method"));
            let method = method.unwrap_or("GET").to_ascii_uppercase();
            // On the host's network, a label can name the port of any program.
            if self.container.is_on_host_network() && !matches!(method.as_str(), "GET" | "HEAD") {
                return Err("on the host's network, a check must use GET or HEAD"
                    .to_owned()
                    .into());
            }
            let url = format!("{scheme}://{target}{}", path.text);
            checks.push(json!({ "HTTP": url, "Method": method }));
        }
        if settings.is_on("check_tcp") {
            checks.push(json!({ "TCP": target }));
        }
        if settings.is_on("check_grpc") {
            checks.push(
                json!({ "GRPC": target, "GRPCUseTLS": settings.is_on("check_grpc_use_tls") }),
            );
        }
        if self.endpoint.port.is_udp {
            // The TCP port with the same number may belong to another program.
            checks.clear();
        } else if target.port() == 0 && !checks.is_empty() {
            return Err(SkipReason::new(
                "its check needs a port",
                "name one with `SERVICE_<port>_NAME`",
            ));
        }
        let timeout_max = GoDuration(CONTAINER_CHECK_TIMEOUT_MAX).to_string();
        let timeout = self.duration("check_timeout")?;
        let periodic = json!({
            "Interval": self.duration("check_interval")?.unwrap_or(CHECK_INTERVAL_DEFAULT),
            "Timeout": timeout.map(|it| if is_timeout_too_long(it) { &timeout_max } else { it }),
            "TLSSkipVerify": settings.is_on("check_tls_skip_verify"),
        });
        extend_objects(&mut checks, &periodic);
        checks.extend(self.duration("check_ttl")?.map(|ttl| json!({ "TTL": ttl })));
        let status = settings.text("check_initial_status").map(str::to_ascii_lowercase);
        extend_objects(&mut checks, &json!({ "Status": status }));
        Ok(checks)
    }

    /// Validates a duration, so that the error can name its label.
    fn duration(&self, key: &str) -> Result<Option<&str>, String> {
        let Some(LabelValue { name, text, .. }) = self.settings.0.get(key) else { return Ok(None) };
        match parse_duration(text) {
            Ok(duration) if !duration.is_zero() => Ok(Some(text)),
            Ok(_) | Err(_) => Err(format!("`{name}` must be a duration such as `10s`")),
        }
    }

    fn state_check(&self, service: &ServiceDefinition) -> Result<CheckDefinition, String> {
        let id = CheckId::new(&format!("{CONTAINER_CHECK_PREFIX}{}", service.id))
            .map_err(|it| it.to_string())?;
        let ContainerDetails { id: container, state, .. } = self.container;
        let [before_id, before_time] = CONTAINER_NOTES_PARTS;
        let notes = format!("{before_id}{container:.12}{before_time}{}", state.started_at);
        let check = build_agent_owned_check(id, "Container state", notes, Probe::Container);
        Ok(CheckDefinition { service_id: Some(service.id.clone()), ..check })
    }
}

/// Adds the fields of the object `fields` to each object.
fn extend_objects(objects: &mut [Value], fields: &Value) {
    for object in objects.iter_mut().filter_map(Value::as_object_mut) {
        object.extend(fields.as_object().cloned().unwrap_or_default());
    }
}

/// The keys that may follow `SERVICE_CHECK_`. `deregister_after` has no effect, because a service
/// is registered for exactly as long as its container runs.
const CHECK_KEYS: [&str; 13] = [
    "http",
    "http_method",
    "https",
    "https_method",
    "tcp",
    "grpc",
    "grpc_use_tls",
    "ttl",
    "interval",
    "timeout",
    "initial_status",
    "deregister_after",
    "tls_skip_verify",
];

/// Enough for several settings on each port of the largest container.
const SETTINGS_MAX: usize = 8 * CONTAINER_SERVICES_MAX;

const CHECK_INTERVAL_DEFAULT: &str = "10s";
