//! Builds the `DebugConfig` object of `/v1/agent/self`. It has every key of Consul 1.8.7, because
//! clients read many of them.
//!
//! Settings that lictor lacks are reported with Consul's defaults, from `debug_defaults.json`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use lictor_base::model::config::dns::STALE_AGE_MIN;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::name::{ServiceId, Tag};
use lictor_base::model::time::GoDuration;
use lictor_base::model::version::{BUILD_REVISION, CONSUL_VERSION};
use lictor_config::Config;
use serde_json::{Value, json};

use crate::start::settings::{
    AgentIdentity, advertised_wan_address, is_bootstrap_mode, node_attributes,
};

/// Returns the effective configuration for the API, including both configured and auto-detected
/// values.
pub(crate) fn to_json(config: &Config, identity: &AgentIdentity) -> Value {
    let mut all = serde_json::from_str(DEFAULTS).unwrap_or_default();
    for part in [
        config.debug_json(),
        identity_and_address_settings(config, identity),
        services_and_checks_json(config),
    ] {
        merge_json(&mut all, part);
    }
    all.sort_all_objects();
    all
}

/// Returns the settings that are derived from the node's identity and addresses.
fn identity_and_address_settings(config: &Config, identity: &AgentIdentity) -> Value {
    let tcp_url = |ip: IpAddr, port: Option<u16>| {
        port.map_or_default(|port| format!("tcp://{}", SocketAddr::new(ip, port)))
    };
    let advertised = identity.advertised;
    let bound = config.lan_bind_address();
    let advertised_wan = advertised_wan_address(config, identity);
    let ports = &config.ports;
    let dns = identity.dns.iter();
    let dns =
        dns.flat_map(|socket| ["tcp", "udp"].map(|protocol| format!("{protocol}://{socket}")));
    json!({
        "ACLDatacenter": config.datacenter.as_str(),
        "AdvertiseAddrLAN": advertised,
        "AdvertiseAddrWAN": advertised_wan,
        "Bootstrap": is_bootstrap_mode(config),
        // `bootstrap_expect = 1` is reported as `Bootstrap`.
        "BootstrapExpect": if is_bootstrap_mode(config) { 0 } else { config.bootstrap_expect },
        // These addresses contain the port that was actually bound, even if the configured port is 0.
        "DNSAddrs": dns.collect::<Vec<_>>(),
        "DNSAllowStale": STALE_AGE_MIN < config.dns.stale_age_max,
        "DNSMaxStale": GoDuration(config.dns.stale_age_max).to_string(),
        "NodeID": identity.id,
        "NodeName": identity.node.as_str(),
        "PrimaryDatacenter": config.datacenter.as_str(),
        "RPCAdvertiseAddr": tcp_url(advertised, ports.server),
        "RPCBindAddr": tcp_url(bound, ports.server),
        "Revision": BUILD_REVISION,
        "SerfAdvertiseAddrLAN": tcp_url(advertised, ports.serf_lan),
        "SerfAdvertiseAddrWAN": tcp_url(advertised_wan, ports.serf_wan),
        "SerfBindAddrLAN": tcp_url(bound, ports.serf_lan),
        "SerfBindAddrWAN": tcp_url(config.wan_bind_address(), ports.serf_wan),
        "TaggedAddresses": node_attributes(config, identity).tagged_addresses,
        "Version": CONSUL_VERSION,
    })
}

/// Returns the services and checks defined in configuration files. Tokens are hidden, like all
/// secrets in Consul's `DebugConfig`.
fn services_and_checks_json(config: &Config) -> Value {
    json!({
        "Checks": config.checks.iter().map(check_json).collect::<Vec<_>>(),
        "Services": config.services.iter().map(service_json).collect::<Vec<_>>(),
    })
}

fn service_json(service: &ServiceDefinition) -> Value {
    let tags: Vec<&str> = service.tags.iter().map(Tag::as_str).collect();
    let address = service.address.as_ref().map_or_default(ToString::to_string);
    json!({
        "Address": address,
        "Checks": service.checks.iter().map(check_json).collect::<Vec<_>>(),
        "EnableTagOverride": service.enable_tag_override,
        "ID": service.id.as_str(),
        "Kind": service.mesh.as_ref().map_or("", |mesh| &mesh.kind),
        "Meta": service.meta,
        "Name": service.name.as_str(),
        "Port": service.port,
        "Tags": tags,
        "Token": HIDDEN,
        "Weights": { "Passing": service.weights.passing, "Warning": service.weights.warning },
    })
}

fn check_json(check: &CheckDefinition) -> Value {
    let format_duration = |time: Duration| GoDuration(time).to_string();
    let timing = check.probe.timing();
    let ttl = check.probe.ttl().unwrap_or_default();
    json!({
        "ID": check.id.as_str(),
        "Interval": format_duration(timing.map_or_default(|timing| timing.interval)),
        "Name": check.name,
        "Notes": check.notes,
        "ServiceID": check.service_id.as_ref().map_or("", ServiceId::as_str),
        "Status": check.initial_status.map_or("", |status| status.as_str()),
        "TTL": format_duration(ttl),
        "Timeout": format_duration(timing.map_or_default(|timing| timing.timeout)),
        "Token": HIDDEN,
        "Type": check.probe.kind(),
    })
}

/// Merges `overlay` into `base` recursively. Keys that `overlay` lacks keep their values.
fn merge_json(base: &mut Value, overlay: Value) {
    match (base, overlay) {
        (Value::Object(base), Value::Object(overlay)) => {
            for (key, value) in overlay {
                merge_json(base.entry(key).or_insert(Value::Null), value);
            }
        }
        // A `null` in the overlay means that a string setting is unset, so keep the default from
        // `base`.
        (Value::String(_), Value::Null) => {}
        (base, overlay) => *base = overlay,
    }
}

/// Consul's default values for the settings that lictor lacks.
const DEFAULTS: &str = include_str!("debug_defaults.json");

/// Placeholder for secrets.
const HIDDEN: &str = "hidden";
