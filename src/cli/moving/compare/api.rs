//! What a cluster's HTTP API says → facts. No fact has a secret or the value of a key in it.

use std::io::BufReader;

use data_encoding::HEXLOWER;
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::imported_node::{IMPORT_LOCK_KEY, IMPORTED_CHECK_ID};
use lictor_base::model::service::CONSUL_SERVICE;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::cli::client::{Request, endpoint};
use crate::cli::fault::Fault;
use crate::cli::moving::compare::{ComparedCluster, Fact, OWN_SERVERS, Survey};
use crate::cli::moving::dump::{Dump, pick};
use crate::cli::moving::{items, sees_a_part, text};

/// Nodes, instances and the states of checks; only those of one service, if that is named.
pub(super) fn catalog(dump: &Dump, only: Option<&str>, survey: &mut Survey) {
    for (key, node) in &dump.0 {
        let fact = |excuse| Fact { node: Some(key.clone()), excuse };
        if only.is_none() {
            let mut meta = node.meta.clone();
            // Agents state these themselves, each version others.
            meta.retain(|name, _| !name.starts_with("consul-"));
            meta.sort_keys();
            let answer = survey.answer(format!("node {key}"));
            answer.excuse = node.is_server.then_some(OWN_SERVERS);
            *answer.add(format!("{} {}", text(&node.machine, "Address"), Value::Object(meta))) =
                fact(None);
        }
        for service in node.services.values() {
            let name = text(service, "Service").to_lowercase();
            if only.is_none_or(|only| only == name) {
                let (id, fields) =
                    (text(service, "ID"), pick(service, "Address Port Tags Meta Weights"));
                let answer = survey.answer(format!("service {name}"));
                *answer.add(format!("{id} on {key} {fields}")) =
                    fact((name == CONSUL_SERVICE).then_some(OWN_SERVERS));
            }
        }
        for check in node.checks.values() {
            let service = node.services.get(&text(check, "ServiceID").to_lowercase());
            let service = service.map(|service| text(service, "Service").to_lowercase());
            if only.is_none() || only == service.as_deref() {
                let id = text(check, "CheckID");
                let excuse = [SERF_HEALTH, IMPORTED_CHECK_ID]
                    .contains(&id)
                    .then_some("each cluster sees its own agents");
                *survey
                    .answer(format!("check {id} on {key}"))
                    .add(text(check, "Status").to_owned()) = fact(excuse);
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HashedPair {
    key: String,
    flags: u64,
    #[serde(deserialize_with = "hash_value")]
    value: String,
}

fn hash_value<'de, D: Deserializer<'de>>(source: D) -> Result<String, D::Error> {
    Ok(hash(&Option::<String>::deserialize(source)?.unwrap_or_default()))
}

fn hash(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text)).chars().take(HASH_DIGITS).collect()
}

/// The answer goes through a file, so that only one value is in memory at a time.
pub(super) fn keys(cluster: &ComparedCluster, survey: &mut Survey) -> Result<(), Fault> {
    let request = Request::get(cluster.doing, "/v1/kv/").with("recurse", None);
    let file = match cluster.client.download(&request, |_| {}) {
        Err(Fault::Answered { code: 404, .. }) => return Ok(()),
        downloaded => downloaded?,
    };
    let pairs: Vec<HashedPair> =
        serde_json::from_reader(BufReader::new(file)).map_err(|fault| Fault::Garbled {
            doing: cluster.doing.to_owned(),
            reason: fault.to_string(),
        })?;
    for HashedPair { key, flags, value } in pairs {
        let fact = survey
            .answer(format!("key {key}"))
            .add(format!("value with hash {value}, flags {flags}"));
        fact.excuse =
            (key == IMPORT_LOCK_KEY).then_some("it is the lock of `lictor import -follow`");
    }
    Ok(())
}

/// What each prepared query asks for, and what those with a name find.
pub(super) fn queries(cluster: &ComparedCluster, survey: &mut Survey) -> Result<(), Fault> {
    for query in cluster.read("/v1/query")?.as_array().into_iter().flatten() {
        let part = |name| query.get(name).unwrap_or(&Value::Null);
        let (name, is_template) = (text(query, "Name"), !text(part("Template"), "Type").is_empty());
        if name.is_empty() && !is_template {
            continue;
        }
        let answer = survey.answer(format!("query {name}"));
        let wanted = pick(
            part("Service"),
            "Service Tags OnlyPassing IgnoreCheckIDs Near NodeMeta ServiceMeta",
        );
        answer.add(format!("{wanted} {}", pick(part("Template"), "Regexp RemoveEmptyTags")));
        if is_template {
            continue;
        }
        let found =
            cluster.read(&format!("/v1/query/{}/execute", endpoint::encode(text(query, "ID"))))?;
        for instance in items(&found, "Nodes") {
            let at = |path| instance.pointer(path).and_then(Value::as_str).unwrap_or_default();
            let node = at("/Node/Node").to_lowercase();
            let shown = format!("{} on {node}", at("/Service/ID"));
            answer.add(shown).node = Some(node);
        }
    }
    Ok(())
}

/// Tokens and roles with what they grant, and the rules of policies. A cluster without ACLs has none.
pub(super) fn access_control(cluster: &ComparedCluster, survey: &mut Survey) -> Result<(), Fault> {
    let list = |path| match cluster.read(path) {
        Ok(Value::Array(items)) => Ok(items),
        // Old versions of Consul lack some of these paths.
        Ok(_) | Err(Fault::Answered { code: 401 | 404, .. }) => Ok(Vec::new()),
        Err(Fault::Answered { code: 403, .. }) => Err(sees_a_part(cluster.doing, "token")),
        Err(fault) => Err(fault),
    };
    for token in list("/v1/acl/tokens")? {
        let end = OffsetDateTime::parse(text(&token, "ExpirationTime"), &Rfc3339);
        let answer = survey.answer(format!("token {}", text(&token, "AccessorID")));
        answer.excuse =
            end.is_ok_and(|end| end <= OffsetDateTime::now_utc()).then_some("it has expired");
        answer.add(format!("{:?} with {}", text(&token, "Description"), grants(&token)));
    }
    for role in list("/v1/acl/roles")? {
        survey.answer(format!("role {}", text(&role, "Name"))).add(grants(&role));
    }
    // The built-in policy has the rules of its version.
    for listed in
        list("/v1/acl/policies")?.iter().filter(|it| text(it, "Name") != "global-management")
    {
        let policy =
            cluster.read(&format!("/v1/acl/policy/{}", endpoint::encode(text(listed, "ID"))))?;
        let rules = format!(
            "rules with hash {} {}",
            hash(text(&policy, "Rules")),
            pick(&policy, "Datacenters")
        );
        survey.answer(format!("policy {}", text(&policy, "Name"))).add(rules);
    }
    Ok(())
}

/// The policies, roles and identities of a token or role.
fn grants(owner: &Value) -> String {
    let lists = [
        ("policy", "Policies", "Name"),
        ("role", "Roles", "Name"),
        ("service", "ServiceIdentities", "ServiceName"),
        ("node", "NodeIdentities", "NodeName"),
        ("template", "TemplatedPolicies", "TemplateName"),
    ];
    let mut all = Vec::new();
    for (word, list, name) in lists {
        all.extend(items(owner, list).iter().map(|item| format!("{word} {}", text(item, name))));
    }
    all.sort();
    if all.is_empty() { "no policy".to_owned() } else { all.join(", ") }
}

const HASH_DIGITS: usize = 12;
