//! Parses and serializes prepared queries and their results.

use std::collections::BTreeMap;

use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::{
    FailoverTarget, PreparedQuery, PreparedQueryId, QueryFailover, QueryTemplate, REDACTED_TOKEN,
    ServiceQuery, TemplateKind, normalize_tenancy,
};
use lictor_base::model::session::SessionId;
use serde::Serialize;

use crate::error::ApiError;
use crate::json::object::{JsonObject, parse_json};
use crate::json::service::InstanceJson;
use crate::json::{non_empty_list, non_empty_map};
use crate::request::inputs::ReadInputs;

/// A prepared query parsed from a request body.
pub(crate) struct PreparedQueryInput {
    /// The `ID` field of the request body. It is not used as the query's ID, which clients may not
    /// choose.
    pub id: String,
    /// `Template.Type` from the request body if lictor does not support that type, so that
    /// validation can report it.
    pub unknown_template: Option<String>,
    /// The parsed query, with the ID that was passed to `parse_prepared_query`.
    pub query: PreparedQuery,
}

/// Parses a prepared query from a request body and assigns `id` to it.
/// # Errors
/// Returns [`ApiError::Decode`] if the body is not JSON or a field has the wrong type.
pub(crate) fn parse_prepared_query(
    body: &[u8],
    id: PreparedQueryId,
) -> Result<PreparedQueryInput, ApiError> {
    let value = parse_json(body)?;
    let root = JsonObject::from_value(&value, "structs.PreparedQuery")?;
    let root = root.with_type_name("PreparedQuery").reject_unknown_fields(QUERY_KEYS)?;
    let dns = root.get_object("DNS", "structs.QueryDNSOptions")?;
    let dns = dns
        .map(|dns| {
            dns.with_type_name("QueryDNSOptions.DNS")
                .reject_unknown_fields(&["TTL"])?
                .get_str("TTL")
        })
        .transpose()?
        .unwrap_or_default();
    let service = root.get_object("Service", "structs.ServiceQuery")?;
    let (template, unknown_template) =
        match root.get_object("Template", "structs.QueryTemplateOptions")? {
            Some(object) => parse_template(
                &object
                    .with_type_name("QueryTemplateOptions.Template")
                    .reject_unknown_fields(TEMPLATE_KEYS)?,
            )?,
            None => (QueryTemplate::default(), None),
        };
    let session = root.get_str("Session")?;
    let session = Some(session).filter(|id| !id.is_empty()).map(SessionId::parse).transpose();
    let session = session
        .map_err(|error| ApiError::Refused(format!("invalid session: index error: {error}")))?;
    let query = PreparedQuery {
        id,
        name: root.get_str("Name")?.to_owned(),
        session,
        token: root.get_str("Token")?.to_owned(),
        template,
        service: match service {
            Some(object) => parse_service_query(
                &object
                    .with_type_name("ServiceQuery.Service")
                    .reject_unknown_fields(SERVICE_KEYS)?,
            )?,
            None => ServiceQuery::default(),
        },
        dns_ttl: dns.to_owned(),
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    Ok(PreparedQueryInput { id: root.get_str("ID")?.to_owned(), unknown_template, query })
}

fn parse_template(object: &JsonObject<'_>) -> Result<(QueryTemplate, Option<String>), ApiError> {
    let kind = object.get_str("Type")?;
    let is_known = kind.is_empty() || kind == NAME_PREFIX_MATCH;
    let template = QueryTemplate {
        kind: if kind.is_empty() { TemplateKind::None } else { TemplateKind::NamePrefixMatch },
        regexp: object.get_str("Regexp")?.to_owned(),
        remove_empty_tags: object.get_bool("RemoveEmptyTags")?,
    };
    Ok((template, (!is_known).then(|| kind.to_owned())))
}

fn parse_service_query(object: &JsonObject<'_>) -> Result<ServiceQuery, ApiError> {
    let failover = match object.get_object("Failover", "structs.QueryDatacenterOptions")? {
        Some(object) => parse_failover(
            &object
                .with_type_name("QueryDatacenterOptions.Service.Failover")
                .reject_unknown_fields(FAILOVER_KEYS)?,
        )?,
        None => QueryFailover::default(),
    };
    Ok(ServiceQuery {
        service: object.get_str("Service")?.to_owned(),
        failover,
        only_passing: object.get_bool("OnlyPassing")?,
        ignore_check_ids: object.get_string_list("IgnoreCheckIDs")?,
        near: object.get_str("Near")?.to_owned(),
        tags: object.get_string_list("Tags")?,
        node_meta: object.get_string_map("NodeMeta")?,
        service_meta: object.get_string_map("ServiceMeta")?,
        connect: object.get_bool("Connect")?,
        peer: object.get_str("Peer")?.to_owned(),
        sameness_group: object.get_str("SamenessGroup")?.to_owned(),
        namespace: normalize_tenancy(object.get_str("Namespace")?).to_owned(),
        partition: normalize_tenancy(object.get_str("Partition")?).to_owned(),
    })
}

fn parse_failover(object: &JsonObject<'_>) -> Result<QueryFailover, ApiError> {
    let target = |object: JsonObject<'_>| {
        let object = object.reject_unknown_fields(TARGET_KEYS)?;
        Ok(FailoverTarget {
            datacenter: object.get_str("Datacenter")?.to_owned(),
            peer: object.get_str("Peer")?.to_owned(),
            namespace: normalize_tenancy(object.get_str("Namespace")?).to_owned(),
            partition: normalize_tenancy(object.get_str("Partition")?).to_owned(),
        })
    };
    let targets = object.get_objects("Targets", "QueryFailoverTarget")?;
    Ok(QueryFailover {
        nearest_n: object.get_i64("NearestN")?.unwrap_or_default(),
        datacenters: object.get_string_list("Datacenters")?,
        targets: targets.into_iter().map(target).collect::<Result<_, ApiError>>()?,
    })
}

#[derive(Serialize)]
pub(crate) struct QueryCreatedJson<'a> {
    #[serde(rename = "ID")]
    pub id: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PreparedQueryJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    /// The name by which the query is executed.
    name: &'a str,
    /// The query is deleted when this session ends. Empty if there is none.
    session: String,
    /// The ACL token that the query is executed with.
    token: &'a str,
    template: QueryTemplateJson<'a>,
    service: ServiceQueryJson<'a>,
    #[serde(rename = "DNS")]
    dns: QueryDnsJson<'a>,
    create_index: Revision,
    modify_index: Revision,
}

/// Template options, which let one query match many names.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct QueryTemplateJson<'a> {
    /// `name_prefix_match`, or empty if the query is not a template.
    r#type: &'static str,
    /// Regular expression that captures parts of the requested name.
    regexp: &'a str,
    remove_empty_tags: bool,
}

/// The criteria that select a service's instances.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceQueryJson<'a> {
    service: &'a str,
    failover: FailoverJson<'a>,
    /// If true, instances with a warning check are excluded too.
    only_passing: bool,
    /// Checks that are ignored when evaluating an instance's health.
    #[serde(rename = "IgnoreCheckIDs")]
    ignore_check_ids: Option<&'a [String]>,
    near: &'a str,
    tags: Option<&'a [String]>,
    node_meta: Option<&'a BTreeMap<String, String>>,
    service_meta: Option<&'a BTreeMap<String, String>>,
    /// Whether the query selects service mesh instances.
    connect: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    peer: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    sameness_group: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    partition: &'a str,
}

/// The datacenters to try if the query finds no local instances.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct FailoverJson<'a> {
    /// Number of nearest datacenters to try.
    nearest_n: i64,
    /// Explicit list of datacenters to try.
    datacenters: Option<&'a [String]>,
    /// Failover targets as objects that name a datacenter or a cluster peer. Consul 1.8 does not
    /// have this field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    targets: Vec<FailoverTargetJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct FailoverTargetJson<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    peer: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    datacenter: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    partition: &'a str,
}

/// Options for answering a prepared query over DNS.
#[derive(Serialize)]
struct QueryDnsJson<'a> {
    #[serde(rename = "TTL")]
    ttl: &'a str,
}

impl<'a> PreparedQueryJson<'a> {
    /// Converts a query for a response. Its token is a credential, so it is redacted unless the
    /// caller has `acl:write`.
    pub(crate) fn new(query: &'a PreparedQuery, call: &ReadInputs) -> Self {
        let is_hidden = !query.token.is_empty() && !call.acl.can_write_acl();
        let template = &query.template;
        let service = &query.service;
        let failover = &service.failover;
        let target = |target: &'a FailoverTarget| FailoverTargetJson {
            peer: &target.peer,
            datacenter: &target.datacenter,
            namespace: &target.namespace,
            partition: &target.partition,
        };
        Self {
            id: query.id.as_str(),
            name: &query.name,
            session: query.session.map_or_default(String::from),
            token: if is_hidden { REDACTED_TOKEN } else { &query.token },
            template: QueryTemplateJson {
                r#type: if query.is_template() { NAME_PREFIX_MATCH } else { "" },
                regexp: &template.regexp,
                remove_empty_tags: template.remove_empty_tags,
            },
            service: ServiceQueryJson {
                service: &service.service,
                failover: FailoverJson {
                    nearest_n: failover.nearest_n,
                    datacenters: non_empty_list(&failover.datacenters),
                    targets: failover.targets.iter().map(target).collect(),
                },
                only_passing: service.only_passing,
                ignore_check_ids: non_empty_list(&service.ignore_check_ids),
                near: &service.near,
                tags: non_empty_list(&service.tags),
                node_meta: non_empty_map(&service.node_meta),
                service_meta: non_empty_map(&service.service_meta),
                connect: service.connect,
                peer: &service.peer,
                sameness_group: &service.sameness_group,
                namespace: &service.namespace,
                partition: &service.partition,
            },
            dns: QueryDnsJson { ttl: &query.dns_ttl },
            create_index: query.create_revision,
            modify_index: query.modify_revision,
        }
    }
}

/// The index and leader contact of a read. Prepared query responses repeat these `X-Consul-*`
/// header values in the JSON body.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct QueryMetaJson {
    /// Always 0, because these endpoints do not support blocking queries.
    pub index: u64,
    /// Nanoseconds since the last contact with the leader.
    pub last_contact: u128,
    pub known_leader: bool,
    pub consistency_level: &'static str,
}

/// The result of executing a prepared query.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct QueryResultJson<'a> {
    /// The name of the service that the query resolved to.
    pub service: &'a str,
    pub nodes: Vec<InstanceJson<'a>>,
    #[serde(rename = "DNS")]
    dns: QueryDnsJson<'a>,
    /// The datacenter in which the instances were found.
    pub datacenter: &'a str,
    /// Number of remote datacenters that were queried.
    pub failovers: usize,
    #[serde(flatten)]
    pub freshness: QueryMetaJson,
}

impl<'a> QueryResultJson<'a> {
    /// Builds the result of executing a prepared query, with `failovers` (the number of remote
    /// datacenters queried) set to 0.
    pub(crate) fn new(
        query: &'a PreparedQuery,
        nodes: Vec<InstanceJson<'a>>,
        datacenter: &'a str,
        freshness: QueryMetaJson,
    ) -> Self {
        let dns = QueryDnsJson { ttl: &query.dns_ttl };
        Self { service: &query.service.service, nodes, dns, datacenter, failovers: 0, freshness }
    }

    pub(crate) fn with_failover_count(self, failovers: usize) -> Self {
        Self { failovers, ..self }
    }

    /// Clears the service name, for callers that may not read the service.
    pub(crate) fn without_service_name(self) -> Self {
        Self { service: "", ..self }
    }
}

/// The `/explain` response: the query that a name resolves to.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct QueryExplanationJson<'a> {
    pub query: PreparedQueryJson<'a>,
    #[serde(flatten)]
    pub freshness: QueryMetaJson,
}

/// The only supported template type.
const NAME_PREFIX_MATCH: &str = "name_prefix_match";

/// The JSON fields accepted in a prepared query. Read-only fields are included because clients
/// often read a query, edit it and send all of it back.
const QUERY_KEYS: &[&str] =
    &["ID", "Name", "Session", "Token", "Template", "Service", "DNS", "CreateIndex", "ModifyIndex"];

const TEMPLATE_KEYS: &[&str] = &["Type", "Regexp", "RemoveEmptyTags"];

const SERVICE_KEYS: &[&str] = &[
    "Service",
    "Failover",
    "OnlyPassing",
    "IgnoreCheckIDs",
    "Near",
    "Tags",
    "NodeMeta",
    "ServiceMeta",
    "Connect",
    "Peer",
    "SamenessGroup",
    "Namespace",
    "Partition",
];

const FAILOVER_KEYS: &[&str] = &["NearestN", "Datacenters", "Targets"];

const TARGET_KEYS: &[&str] = &["Peer", "Datacenter", "Namespace", "Partition"];
