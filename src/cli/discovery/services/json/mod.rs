//! Converts a service definition to the body of `/v1/agent/service/register`, with Consul's field
//! names.

use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::name::Tag;
use lictor_base::model::time::GoDuration;
use lictor_config::probe_to_json;
use serde_json::{Map, Value, json};

/// Serializes a service together with its checks.
pub(super) fn service_to_json(service: &ServiceDefinition) -> Value {
    let tags: Vec<&str> = service.tags.iter().map(Tag::as_str).collect();
    let tagged: Map<String, Value> = service
        .tagged_addresses
        .iter()
        .map(|(network, tagged)| {
            (network.clone(), json!({ "Address": tagged.address, "Port": tagged.port }))
        })
        .collect();
    let address = service.address.as_ref().map_or_default(ToString::to_string);
    let mut body = json!({
        "ID": service.id.as_str(),
        "Name": service.name.as_str(),
        "Tags": tags,
        "Address": address,
        "TaggedAddresses": tagged,
        "Meta": service.meta,
        "Port": service.port,
        "Weights": { "Passing": service.weights.passing, "Warning": service.weights.warning },
        "EnableTagOverride": service.enable_tag_override,
        "Checks": service.checks.iter().map(check_to_json).collect::<Vec<_>>(),
        "Token": service.token,
    });
    if let (Value::Object(body), Some(mesh)) = (&mut body, &service.mesh) {
        let proxy: Value = serde_json::from_str(&mesh.proxy).unwrap_or_default();
        body.insert("Kind".to_owned(), json!(mesh.kind));
        body.insert("Proxy".to_owned(), proxy);
        body.insert("Connect".to_owned(), json!({ "Native": mesh.is_native }));
    }
    // Include these fields only if set, because Consul 1.8.7 rejects them.
    let ports = service.ports.iter();
    let ports =
        ports.map(|it| json!({ "Name": it.name, "Port": it.port, "Default": it.is_default }));
    let locality = service.locality.as_ref();
    let optional_fields = [
        ("Ports", (!service.ports.is_empty()).then(|| ports.collect())),
        ("SocketPath", (!service.socket_path.is_empty()).then(|| json!(service.socket_path))),
        ("Priority", (!service.priority.is_default()).then(|| json!(service.priority))),
        ("Failback", (!service.failback.is_default()).then(|| json!(service.failback))),
        ("Locality", locality.map(|it| json!({ "Region": it.region, "Zone": it.zone }))),
    ];
    if let Value::Object(body) = &mut body {
        let present = optional_fields.into_iter();
        body.extend(present.filter_map(|(key, value)| Some((key.to_owned(), value?))));
    }
    body
}

fn check_to_json(check: &CheckDefinition) -> Value {
    let mut body = json!({
        "CheckID": check.id.as_str(),
        "Name": check.name,
        "Notes": check.notes,
        "SuccessBeforePassing": check.success_before_passing,
        "FailuresBeforeCritical": check.failures_before_critical,
    });
    // Include these fields only if set, because Consul 1.8.7 does not know them or rejects empty
    // values.
    let optional_fields = [
        ("Status", check.initial_status.map(|status| json!(status.as_str()))),
        (
            "FailuresBeforeWarning",
            (0 < check.failures_before_warning).then(|| json!(check.failures_before_warning)),
        ),
        ("OutputMaxSize", check.output_bytes_max.map(|bytes| json!(bytes))),
        (
            "DeregisterCriticalServiceAfter",
            check.deregister_after.map(|after| json!(GoDuration(after).to_string())),
        ),
    ];
    let probe = probe_to_json(&check.probe);
    if let (Value::Object(body), Value::Object(probe)) = (&mut body, probe) {
        body.extend(probe);
        for (key, value) in optional_fields {
            if let Some(value) = value {
                body.insert(key.to_owned(), value);
            }
        }
    }
    body
}

#[cfg(test)]
mod tests;
