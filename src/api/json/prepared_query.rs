//! Prepared queries: what clients state, and what they are shown of it.

use std::collections::BTreeMap;

use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::{
    FailoverTarget, PreparedQuery, PreparedQueryId, QueryFailover, QueryTemplate, REDACTED_TOKEN,
    ServiceQuery, TemplateKind,
};
use lictor_base::model::session::SessionId;
use serde::Serialize;

use crate::error::ApiError;
use crate::json::object::{JsonObject, parse_json};
use crate::json::service::InstanceJson;
use crate::json::{non_empty_list, non_empty_map};
use crate::request::call::ApiCall;

/// A query as a client states it.
pub(crate) struct PreparedQueryInput {
    /// The id in the body, which nobody may choose.
    pub id: String,
    /// The type of template, where it is none that there is.
    pub unknown_template: Option<String>,
    /// The rest, under an id that was stamped.
    pub query: PreparedQuery,
}

/// Reads a query; `id` is stamped on it.
///
/// # Errors
/// [`ApiError::Decode`], where it is no JSON of the right types.
pub(crate) fn parse_query(
    body: &[u8],
    id: PreparedQueryId,
) -> Result<PreparedQueryInput, ApiError> {
    let value = parse_json(body)?;
    let root = JsonObject::from_value(&value, "structs.PreparedQuery")?;
    let root = root.with_name("PreparedQuery").allow_only(QUERY_KEYS)?;
    let dns = root.get_object("DNS", "structs.QueryDNSOptions")?;
    let dns = dns
        .map(|dns| dns.with_name("QueryDNSOptions.DNS").allow_only(&["TTL"])?.get_str("TTL"))
        .transpose()?
        .unwrap_or_default();
    let service = root.get_object("Service", "structs.ServiceQuery")?;
    let (template, unknown_template) =
        match root.get_object("Template", "structs.QueryTemplateOptions")? {
            Some(object) => parse_template(
                &object.with_name("QueryTemplateOptions.Template").allow_only(TEMPLATE_KEYS)?,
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
                &object.with_name("ServiceQuery.Service").allow_only(SERVICE_KEYS)?,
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
                .with_name("QueryDatacenterOptions.Service.Failover")
                .allow_only(FAILOVER_KEYS)?,
        )?,
        None => QueryFailover::default(),
    };
    Ok(ServiceQuery {
        service: object.get_str("Service")?.to_owned(),
        failover,
        only_passing: object.get_bool("OnlyPassing")?,
        ignore_check_ids: owned_strings(object, "IgnoreCheckIDs")?,
        near: object.get_str("Near")?.to_owned(),
        tags: owned_strings(object, "Tags")?,
        node_meta: object.get_string_map("NodeMeta")?,
        service_meta: object.get_string_map("ServiceMeta")?,
        connect: object.get_bool("Connect")?,
    })
}

fn parse_failover(object: &JsonObject<'_>) -> Result<QueryFailover, ApiError> {
    let target = |object: JsonObject<'_>| {
        let object = object.allow_only(TARGET_KEYS)?;
        let datacenter = object.get_str("Datacenter")?.to_owned();
        Ok(FailoverTarget { datacenter, peer: object.get_str("Peer")?.to_owned() })
    };
    let targets = object.get_objects("Targets", "QueryFailoverTarget")?;
    Ok(QueryFailover {
        nearest_n: object.get_i64("NearestN")?.unwrap_or_default(),
        datacenters: owned_strings(object, "Datacenters")?,
        targets: targets.into_iter().map(target).collect::<Result<_, ApiError>>()?,
    })
}

fn owned_strings(object: &JsonObject<'_>, key: &str) -> Result<Vec<String>, ApiError> {
    Ok(object.get_str_list(key)?.into_iter().map(str::to_owned).collect())
}

/// The answer to a creation.
#[derive(Serialize)]
pub(crate) struct QueryCreatedJson<'a> {
    #[serde(rename = "ID")]
    pub id: &'a str,
}

/// A query as it is shown.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PreparedQueryJson<'a> {
    /// What it is found by.
    #[serde(rename = "ID")]
    id: &'a str,
    /// What it is asked by.
    name: &'a str,
    /// With what it ends.
    session: String,
    /// What it is executed with.
    token: &'a str,
    /// Whether it is a template.
    template: QueryTemplateJson<'a>,
    service: ServiceQueryJson<'a>,
    /// How it is told.
    #[serde(rename = "DNS")]
    dns: QueryDnsJson<'a>,
    /// When it was created.
    create_index: Revision,
    /// When it last changed.
    modify_index: Revision,
}

/// How one query answers many names.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct QueryTemplateJson<'a> {
    /// Whether it does.
    r#type: &'static str,
    /// What takes names apart.
    regexp: &'a str,
    /// Whether empty tags are left out.
    remove_empty_tags: bool,
}

/// Which instances of a service.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceQueryJson<'a> {
    service: &'a str,
    /// Where else to look.
    failover: FailoverJson<'a>,
    /// Whether warning ones are left out.
    only_passing: bool,
    /// Checks that do not count.
    #[serde(rename = "IgnoreCheckIDs")]
    ignore_check_ids: Option<&'a [String]>,
    near: &'a str,
    tags: Option<&'a [String]>,
    node_meta: Option<&'a BTreeMap<String, String>>,
    service_meta: Option<&'a BTreeMap<String, String>>,
    /// Whether the mesh is meant.
    connect: bool,
}

/// Where else to look.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct FailoverJson<'a> {
    /// In so many of the nearest.
    nearest_n: i64,
    /// In these.
    datacenters: Option<&'a [String]>,
    /// In these, stated at more length; 1.8 does not know it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    targets: Vec<FailoverTargetJson<'a>>,
}

/// A place to look.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct FailoverTargetJson<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    peer: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    datacenter: &'a str,
}

/// How a query is told over DNS.
#[derive(Serialize)]
struct QueryDnsJson<'a> {
    #[serde(rename = "TTL")]
    ttl: &'a str,
}

impl<'a> PreparedQueryJson<'a> {
    /// Shows a query as the caller may see it: a token is as good as what it opens.
    pub(crate) fn new(query: &'a PreparedQuery, call: &ApiCall) -> Self {
        let is_hidden = !query.token.is_empty() && !call.acl.can_write_acl();
        let (template, service) = (&query.template, &query.service);
        let failover = &service.failover;
        let target = |target: &'a FailoverTarget| FailoverTargetJson {
            peer: &target.peer,
            datacenter: &target.datacenter,
        };
        Self {
            id: query.id.as_str(),
            name: &query.name,
            session: query.session.map(String::from).unwrap_or_default(),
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
            },
            dns: QueryDnsJson { ttl: &query.dns_ttl },
            create_index: query.create_revision,
            modify_index: query.modify_revision,
        }
    }
}

/// How fresh an answer is: these queries say it in their body too.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct QueryMetaJson {
    /// Always 0: nobody waits for one.
    pub index: u64,
    /// Nanoseconds since the leader was heard.
    pub last_contact: u128,
    /// Whether there is a leader.
    pub known_leader: bool,
    /// How fresh it is.
    pub consistency_level: &'static str,
}

/// What came of a query.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct QueryResultJson<'a> {
    /// The service that was meant.
    pub service: &'a str,
    pub nodes: Vec<InstanceJson<'a>>,
    /// How it is told over DNS.
    #[serde(rename = "DNS")]
    dns: QueryDnsJson<'a>,
    /// Where they were found.
    pub datacenter: &'a str,
    /// How many other places were asked.
    pub failovers: usize,
    /// How fresh it is.
    #[serde(flatten)]
    pub freshness: QueryMetaJson,
}

impl<'a> QueryResultJson<'a> {
    /// Shows what came of a query, here.
    pub(crate) fn new(
        query: &'a PreparedQuery,
        nodes: Vec<InstanceJson<'a>>,
        datacenter: &'a str,
        freshness: QueryMetaJson,
    ) -> Self {
        let dns = QueryDnsJson { ttl: &query.dns_ttl };
        Self { service: &query.service.service, nodes, dns, datacenter, failovers: 0, freshness }
    }

    /// The same after so many other datacenters were asked.
    pub(crate) fn with_failovers(self, failovers: usize) -> Self {
        Self { failovers, ..self }
    }

    /// The same where the caller may not see the service.
    pub(crate) fn without_service(self) -> Self {
        Self { service: "", ..self }
    }
}

/// A query as a name means it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct QueryExplanationJson<'a> {
    pub query: PreparedQueryJson<'a>,
    /// How fresh it is.
    #[serde(flatten)]
    pub freshness: QueryMetaJson,
}

/// The one type of template.
const NAME_PREFIX_MATCH: &str = "name_prefix_match";

/// Fields of a query. What it is shown with may be sent back.
const QUERY_KEYS: &[&str] =
    &["ID", "Name", "Session", "Token", "Template", "Service", "DNS", "CreateIndex", "ModifyIndex"];

/// Fields of a template.
const TEMPLATE_KEYS: &[&str] = &["Type", "Regexp", "RemoveEmptyTags"];

/// Fields of a service query.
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
];

/// Fields of what to do where nothing is found.
const FAILOVER_KEYS: &[&str] = &["NearestN", "Datacenters", "Targets"];

/// Fields of a place to look.
const TARGET_KEYS: &[&str] = &["Peer", "Datacenter"];
