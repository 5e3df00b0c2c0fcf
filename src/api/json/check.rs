//! Serializes health checks, both from the catalog and from the local agent.
//!
//! Every response and every filter expression gets its checks from here, so this is where the
//! credentials of a check are hidden from a caller without write access.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::{Check, ExternalCheckDefinition, is_maintenance_id};
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_base::util::redact::redact_urls;
use lictor_state::acl::{AccessLevel, Authorizer, NamedResource};
use serde::{Serialize, Serializer};

use crate::json::service::TagsJson;
use crate::json::{non_empty_list, non_empty_map};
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
    output: Cow<'a, str>,
    /// The ID of the checked service; empty for a node check.
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: TagsJson<'a>,
    /// The kind of probe, such as `http` or `ttl`.
    r#type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    interval: Cow<'a, str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    timeout: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    exposed_port: Option<u16>,
    /// How to run the check (URL, interval, etc.), if that was given in a catalog registration.
    /// Empty for checks that an agent runs.
    definition: VisibleDefinition<'a>,
    create_index: Revision,
    modify_index: Revision,
    #[serde(skip_serializing_if = "CheckCause::is_plain")]
    cause: CheckCause,
}

impl<'a> CheckJson<'a> {
    /// Converts a check in the catalog for a caller with the permissions `acl`.
    pub(crate) fn new(check: &'a Check, acl: &Authorizer) -> Self {
        let service = check.service.as_ref();
        let settings = check.settings.as_deref();
        let shows_secrets = can_read_secrets(acl, &check.node, service.map(|it| &it.name));
        Self {
            node: check.node.as_str(),
            check_id: check.id.as_str(),
            name: &check.name,
            status: check.status_str(),
            notes: &check.notes,
            output: select_output(&check.output, shows_secrets),
            service_id: service.map_or("", |service| service.id.as_str()),
            service_name: service.map_or("", |service| service.name.as_str()),
            service_tags: TagsJson(service.map_or(&[], |service| &service.tags)),
            r#type: &check.kind,
            interval: Cow::Borrowed(settings.map_or("", |settings| &*settings.interval)),
            timeout: Cow::Borrowed(settings.map_or("", |settings| &*settings.timeout)),
            exposed_port: settings.map(|settings| settings.exposed_port).filter(|port| *port != 0),
            definition: VisibleDefinition {
                definition: check.definition.as_deref(),
                shows_secrets,
            },
            create_index: check.create_revision,
            modify_index: check.modify_revision,
            cause: check.cause(),
        }
    }

    /// Converts a check that is registered with the local agent, whose node is `node`.
    /// `CreateIndex` and `ModifyIndex` are 0, because only the catalog assigns them.
    pub(crate) fn from_local(
        check: &'a LocalCheck,
        local: &'a LocalView,
        node: &'a NodeName,
        acl: &Authorizer,
    ) -> Self {
        let definition = &*check.definition;
        let id = definition.id.as_str();
        let service = definition.service_id.as_ref().and_then(|id| local.services.get(id));
        let service = service.map(|service| &*service.definition);
        let settings = definition.probe.check_settings().unwrap_or_default();
        let shows_secrets = can_read_secrets(acl, node, service.map(|it| &it.name));
        Self {
            node: node.as_str(),
            check_id: id,
            name: &definition.name,
            status: check.status.as_str(),
            notes: &definition.notes,
            output: select_output(&check.output, shows_secrets),
            service_id: definition.service_id.as_ref().map_or("", |id| id.as_str()),
            service_name: service.map_or("", |service| service.name.as_str()),
            service_tags: TagsJson(service.map_or(&[], |service| &service.tags)),
            cause: CheckCause::None,
            r#type: if is_maintenance_id(id) { "maintenance" } else { definition.probe.kind() },
            interval: Cow::Owned(String::from(&*settings.interval)),
            timeout: Cow::Owned(String::from(&*settings.timeout)),
            exposed_port: None,
            definition: VisibleDefinition { definition: None, shows_secrets },
            create_index: Revision(0),
            modify_index: Revision(0),
        }
    }
}

/// Returns whether the caller may write to the check's service or node. A reader does not need
/// that permission, so it must not be reported as a missing rule.
fn can_read_secrets(acl: &Authorizer, node: &NodeName, service: Option<&ServiceName>) -> bool {
    let can_write = |kind, name| acl.allows_named_resource(kind, name, AccessLevel::Write);
    acl.allows_all()
        || service.is_some_and(|it| can_write(NamedResource::Service, it.folded()))
        || can_write(NamedResource::Node, node.folded())
}

/// lictor's own probes hide their credentials, but an output may also come from an external monitor,
/// a snapshot or a TTL update.
fn select_output(output: &str, shows_secrets: bool) -> Cow<'_, str> {
    if shows_secrets { Cow::Borrowed(output) } else { redact_urls(output) }
}

/// A check's definition as the caller may see it.
struct VisibleDefinition<'a> {
    definition: Option<&'a ExternalCheckDefinition>,
    shows_secrets: bool,
}

impl Serialize for VisibleDefinition<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let hidden = self.definition.filter(|_| !self.shows_secrets);
        let hidden = hidden.map(ExternalCheckDefinition::without_secrets);
        CheckDefinitionJson::new(hidden.as_ref().or(self.definition)).serialize(serializer)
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
    #[serde(rename = "TLSServerName", skip_serializing_if = "str::is_empty")]
    tls_server_name: &'a str,
    #[serde(rename = "DisableRedirects", skip_serializing_if = "std::ops::Not::not")]
    disable_redirects: bool,
    #[serde(rename = "TCPUseTLS", skip_serializing_if = "std::ops::Not::not")]
    tcp_use_tls: bool,
    #[serde(rename = "UDP", skip_serializing_if = "str::is_empty")]
    udp: &'a str,
    #[serde(rename = "H2PING", skip_serializing_if = "str::is_empty")]
    h2ping: &'a str,
    #[serde(rename = "H2PingUseTLS", skip_serializing_if = "std::ops::Not::not")]
    h2ping_use_tls: bool,
    #[serde(rename = "GRPC", skip_serializing_if = "str::is_empty")]
    grpc: &'a str,
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "std::ops::Not::not")]
    grpc_use_tls: bool,
    #[serde(rename = "OSService", skip_serializing_if = "str::is_empty")]
    os_service: &'a str,
    #[serde(rename = "ScriptArgs", skip_serializing_if = "Option::is_none")]
    script_args: Option<&'a [String]>,
    #[serde(rename = "DockerContainerID", skip_serializing_if = "str::is_empty")]
    docker_container_id: &'a str,
    #[serde(rename = "Shell", skip_serializing_if = "str::is_empty")]
    shell: &'a str,
    #[serde(rename = "AliasNode", skip_serializing_if = "str::is_empty")]
    alias_node: &'a str,
    #[serde(rename = "AliasService", skip_serializing_if = "str::is_empty")]
    alias_service: &'a str,
    #[serde(rename = "SessionName", skip_serializing_if = "str::is_empty")]
    session_name: &'a str,
    /// In nanoseconds, unlike the other durations, as in Consul.
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    ttl: Option<u64>,
    #[serde(rename = "OutputMaxSize", skip_serializing_if = "Option::is_none")]
    output_bytes_max: Option<u64>,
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
            tls_server_name: &definition.tls_server_name,
            disable_redirects: definition.disable_redirects,
            tcp_use_tls: definition.tcp_use_tls,
            udp: &definition.udp,
            h2ping: &definition.h2ping,
            h2ping_use_tls: definition.h2ping_use_tls,
            grpc: &definition.grpc,
            grpc_use_tls: definition.grpc_use_tls,
            os_service: &definition.os_service,
            script_args: non_empty_list(&definition.script_args),
            docker_container_id: &definition.docker_container_id,
            shell: &definition.shell,
            alias_node: &definition.alias_node,
            alias_service: &definition.alias_service,
            session_name: &definition.session_name,
            ttl: u64::try_from(definition.ttl.as_nanos()).ok().filter(|nanos| *nanos != 0),
            output_bytes_max: Some(definition.output_bytes_max).filter(|bytes| *bytes != 0),
        }
    }
}
