//! Fetches the data that `lictor compare` compares from a cluster's HTTP API, as sets of strings
//! ("facts"). No fact contains a secret or a KV value.

use std::io::BufReader;

use data_encoding::HEXLOWER;
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::imported_node::{IMPORT_LOCK_KEY, IMPORTED_CHECK_ID};
use lictor_base::model::kv::BACKUP_DEADLINE_KEY;
use lictor_base::model::service::CONSUL_SERVICE;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::client::{ApiRequest, endpoint};
use crate::cluster::migration::compare::{
    AnswerFact, ClusterAnswers, ComparedCluster, SERVERS_EXEMPTION,
};
use crate::cluster::migration::dump::{CatalogDump, select_non_empty_fields};
use crate::cluster::migration::{array_field, incomplete_read_access_error, str_field};
use crate::error::CliError;
use crate::security::acl::BUILTIN_POLICIES;

/// Collects nodes, service instances and check statuses. With `service_filter`, collects only that
/// service's instances and checks.
pub(super) fn collect_catalog_for_comparison(
    dump: &CatalogDump,
    service_filter: Option<&str>,
    answers: &mut ClusterAnswers,
) {
    for (key, node) in &dump.0 {
        let fact = |exemption| AnswerFact { node: Some(key.clone()), exemption };
        if service_filter.is_none() {
            let mut meta = node.meta.clone();
            // Ignore metadata keys that start with `consul-`: agents set them automatically, and
            // they differ between versions.
            meta.retain(|name, _| !name.starts_with("consul-"));
            meta.sort_keys();
            let answer = answers.get_or_insert_answer(format!("node {key}"));
            answer.exemption = node.is_server.then_some(SERVERS_EXEMPTION);
            *answer.add(format!(
                "{} {}",
                str_field(&node.attributes, "Address"),
                Value::Object(meta)
            )) = fact(None);
        }
        for service in node.services.values() {
            let name = str_field(service, "Service").to_lowercase();
            if service_filter.is_none_or(|service_filter| service_filter == name) {
                let id = str_field(service, "ID");
                let fields = select_non_empty_fields(service, "Address Port Tags Meta Weights");
                let answer = answers.get_or_insert_answer(format!("service {name}"));
                *answer.add(format!("{id} on {key} {fields}")) =
                    fact((name == CONSUL_SERVICE).then_some(SERVERS_EXEMPTION));
            }
        }
        for check in node.checks.values() {
            let service = node.services.get(&str_field(check, "ServiceID").to_lowercase());
            let service = service.map(|service| str_field(service, "Service").to_lowercase());
            if service_filter.is_none() || service_filter == service.as_deref() {
                let id = str_field(check, "CheckID");
                let exemption = [SERF_HEALTH, IMPORTED_CHECK_ID]
                    .contains(&id)
                    .then_some("each cluster sees its own agents");
                *answers
                    .get_or_insert_answer(format!("check {id} on {key}"))
                    .add(str_field(check, "Status").to_owned()) = fact(exemption);
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HashedKvPair {
    key: String,
    flags: u64,
    #[serde(deserialize_with = "deserialize_value_as_hash")]
    value: String,
}

fn deserialize_value_as_hash<'de, D: Deserializer<'de>>(source: D) -> Result<String, D::Error> {
    Ok(short_hash(&Option::<String>::deserialize(source)?.unwrap_or_default()))
}

fn short_hash(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text)).chars().take(HASH_DIGITS).collect()
}

/// Collects the hash and flags of every KV entry. The response is spooled to a file, so that only
/// one value is in memory at a time.
pub(super) fn collect_kv_for_comparison(
    cluster: &ComparedCluster,
    answers: &mut ClusterAnswers,
) -> Result<(), CliError> {
    let request = ApiRequest::get(cluster.context, "/v1/kv/").with_param("recurse", None);
    let file = match cluster.client.download(&request, |_| {}) {
        Err(CliError::HttpStatus { code: 404, .. }) => return Ok(()),
        downloaded => downloaded?,
    };
    let pairs: Vec<HashedKvPair> =
        serde_json::from_reader(BufReader::new(file)).map_err(|error| {
            CliError::InvalidResponse {
                context: cluster.context.to_owned(),
                reason: error.to_string(),
            }
        })?;
    for HashedKvPair { key, flags, value } in pairs {
        let fact = answers
            .get_or_insert_answer(format!("key {key}"))
            .add(format!("value with hash {value}, flags {flags}"));
        fact.exemption = match &*key {
            IMPORT_LOCK_KEY => Some("it is the lock of `lictor import -follow`"),
            BACKUP_DEADLINE_KEY => Some("`lictor snapshot backup` writes it"),
            _ => None,
        };
    }
    Ok(())
}

/// Collects the definition of each named or template prepared query, and the results of those that
/// are not templates.
pub(super) fn collect_prepared_queries(
    cluster: &ComparedCluster,
    answers: &mut ClusterAnswers,
) -> Result<(), CliError> {
    for query in cluster.get_json("/v1/query")?.as_array().into_iter().flatten() {
        let part = |name| query.get(name).unwrap_or(&Value::Null);
        let name = str_field(query, "Name");
        let is_template = !str_field(part("Template"), "Type").is_empty();
        if name.is_empty() && !is_template {
            continue;
        }
        let answer = answers.get_or_insert_answer(format!("query {name}"));
        let criteria = select_non_empty_fields(
            part("Service"),
            "Service Tags OnlyPassing IgnoreCheckIDs Near NodeMeta ServiceMeta Peer SamenessGroup",
        );
        answer.add(format!(
            "{criteria} {}",
            select_non_empty_fields(part("Template"), "Regexp RemoveEmptyTags")
        ));
        if is_template {
            continue;
        }
        let found = cluster.get_json(&format!(
            "/v1/query/{}/execute",
            endpoint::percent_encode(str_field(query, "ID"))
        ))?;
        for instance in array_field(&found, "Nodes") {
            let at = |path| instance.pointer(path).and_then(Value::as_str).unwrap_or_default();
            let node = at("/Node/Node").to_lowercase();
            let description = format!("{} on {node}", at("/Service/ID"));
            answer.add(description).node = Some(node);
        }
    }
    Ok(())
}

/// Collects tokens and roles with their grants, and the rules of policies. A cluster without ACLs
/// yields no facts.
pub(super) fn collect_acls_for_comparison(
    cluster: &ComparedCluster,
    answers: &mut ClusterAnswers,
) -> Result<(), CliError> {
    let list = |path| match cluster.get_json(path) {
        Ok(Value::Array(items)) => Ok(items),
        // Treat 401 (ACLs are disabled) and 404 (an old Consul version lacks the endpoint) as an
        // empty list.
        Ok(_) | Err(CliError::HttpStatus { code: 401 | 404, .. }) => Ok(Vec::new()),
        Err(CliError::HttpStatus { code: 403, .. }) => {
            Err(incomplete_read_access_error(cluster.context, "token"))
        }
        Err(error) => Err(error),
    };
    for token in list("/v1/acl/tokens")? {
        let expires_at = OffsetDateTime::parse(str_field(&token, "ExpirationTime"), &Rfc3339);
        let answer =
            answers.get_or_insert_answer(format!("token {}", str_field(&token, "AccessorID")));
        answer.exemption = expires_at
            .is_ok_and(|expires_at| expires_at <= OffsetDateTime::now_utc())
            .then_some("it has expired");
        answer.add(format!(
            "{:?} with {}",
            str_field(&token, "Description"),
            describe_grants(&token)
        ));
    }
    for role in list("/v1/acl/roles")? {
        answers
            .get_or_insert_answer(format!("role {}", str_field(&role, "Name")))
            .add(describe_grants(&role));
    }
    // Skip the built-in policies, whose existence and rules depend on the version.
    let is_builtin =
        |policy: &Value| BUILTIN_POLICIES.iter().any(|(_, id)| *id == str_field(policy, "ID"));
    for listed in list("/v1/acl/policies")?.iter().filter(|policy| !is_builtin(policy)) {
        let policy = cluster.get_json(&format!(
            "/v1/acl/policy/{}",
            endpoint::percent_encode(str_field(listed, "ID"))
        ))?;
        let rules = format!(
            "rules with hash {} {}",
            short_hash(str_field(&policy, "Rules")),
            select_non_empty_fields(&policy, "Datacenters")
        );
        answers.get_or_insert_answer(format!("policy {}", str_field(&policy, "Name"))).add(rules);
    }
    Ok(())
}

/// Formats the policies, roles and identities of a token or role as a sorted list.
fn describe_grants(owner: &Value) -> String {
    let lists = [
        ("policy", "Policies", "Name"),
        ("role", "Roles", "Name"),
        ("service", "ServiceIdentities", "ServiceName"),
        ("node", "NodeIdentities", "NodeName"),
        ("template", "TemplatedPolicies", "TemplateName"),
    ];
    let mut all = Vec::new();
    for (label, list, name) in lists {
        all.extend(
            array_field(owner, list)
                .iter()
                .map(|item| format!("{label} {}", str_field(item, name))),
        );
    }
    all.sort();
    if all.is_empty() { "no policy".to_owned() } else { all.join(", ") }
}

const HASH_DIGITS: usize = 12;
