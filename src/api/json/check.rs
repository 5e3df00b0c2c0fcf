//! Serializes health checks, both from the catalog and from the local agent.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::check::{
    Check, ExternalCheckDefinition, NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX,
};
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use serde::Serialize;

use crate::json::non_empty_map;
use crate::json::service::TagsJson;
use lictor_agent::{LocalCheck, LocalView};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CheckJson<'a> {
    node: &'a str,
    /// The check's ID, unique per node.
    #[serde(rename = "CheckID")]
    pub check_id: &'a str,
    name: &'a str,
    status: &'a str,
    notes: &'a str,
    /// Output of the most recent run.
    output: &'a str,
    /// The ID of the checked service; empty for a node check.
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: TagsJson<'a>,
    /// The kind of probe, such as `http` or `ttl`.
    r#type: &'a str,
    /// How to run the check (URL, interval, etc.), if that was given in a catalog registration.
    /// Empty for checks that an agent runs.
    definition: CheckDefinitionJson<'a>,
    create_index: Revision,
    modify_index: Revision,
}

impl<'a> CheckJson<'a> {
    pub(crate) fn new(check: &'a Check) -> Self {
        let service = check.service.as_ref();
        Self {
            node: check.node.as_str(),
            check_id: check.id.as_str(),
            name: &check.name,
            status: check.status_str(),
            notes: &check.notes,
            output: &check.output,
            service_id: service.map_or("", |service| service.id.as_str()),
            service_name: service.map_or("", |service| service.name.as_str()),
            service_tags: TagsJson(service.map_or(&[], |service| &service.tags)),
            r#type: &check.kind,
            definition: CheckDefinitionJson::new(check.definition.as_deref()),
            create_index: check.create_revision,
            modify_index: check.modify_revision,
        }
    }

    /// Converts a check that is registered with the local agent, whose node is `node`.
    /// `CreateIndex` and `ModifyIndex` are 0, because only the catalog assigns them.
    pub(crate) fn from_local(check: &'a LocalCheck, local: &'a LocalView, node: &'a str) -> Self {
        let definition = &*check.definition;
        let id = definition.id.as_str();
        let is_maintenance = id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX);
        let service = definition.service_id.as_ref().and_then(|id| local.services.get(id));
        let service = service.map(|service| &*service.definition);
        Self {
            node,
            check_id: id,
            name: &definition.name,
            status: check.status.as_str(),
            notes: &definition.notes,
            output: &check.output,
            service_id: definition.service_id.as_ref().map_or("", |id| id.as_str()),
            service_name: service.map_or("", |service| service.name.as_str()),
            service_tags: TagsJson(service.map_or(&[], |service| &service.tags)),
            r#type: if is_maintenance { "maintenance" } else { definition.probe.kind() },
            definition: CheckDefinitionJson::default(),
            create_index: Revision(0),
            modify_index: Revision(0),
        }
    }
}

/// A check's probe definition. Unset fields are omitted.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct CheckDefinitionJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    /// How long the check may stay critical before its service is deregistered.
    #[serde(skip_serializing_if = "Option::is_none")]
    deregister_critical_service_after: Option<String>,
    /// The URL of an HTTP check.
    #[serde(rename = "HTTP", skip_serializing_if = "str::is_empty")]
    http: &'a str,
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "std::ops::Not::not")]
    tls_skip_verify: bool,
    /// HTTP request headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    header: Option<&'a BTreeMap<String, Vec<String>>>,
    /// HTTP request method.
    #[serde(skip_serializing_if = "str::is_empty")]
    method: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    body: &'a str,
    /// The address that a TCP check connects to.
    #[serde(rename = "TCP", skip_serializing_if = "str::is_empty")]
    tcp: &'a str,
}

impl<'a> CheckDefinitionJson<'a> {
    fn new(definition: Option<&'a ExternalCheckDefinition>) -> Self {
        let Some(definition) = definition else { return Self::default() };
        let format_nonzero =
            |time: Duration| (!time.is_zero()).then(|| GoDuration(time).to_string());
        Self {
            interval: format_nonzero(definition.interval),
            timeout: format_nonzero(definition.timeout),
            deregister_critical_service_after: format_nonzero(definition.deregister_after),
            http: &definition.http,
            tls_skip_verify: definition.tls_skip_verify,
            header: non_empty_map(&definition.header),
            method: &definition.method,
            body: &definition.body,
            tcp: &definition.tcp,
        }
    }
}
