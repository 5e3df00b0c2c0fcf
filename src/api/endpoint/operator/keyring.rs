//! `/v1/operator/keyring`: the keys that the gossip is encrypted with, on all agents of all datacenters.
//!
//! A server asks the pool of all servers and that of its own datacenter, and has one server of each other datacenter ask
//! the pool there.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use axum::body::{Body, Bytes};
use axum::http::Method;
use axum::response::Response;
use lictor_base::model::gossip_key::{GossipKey, KeyringOperation, MemberKeyringReport};
use serde_json::Value;

use crate::Api;
use crate::answer::{empty, json};
use crate::fault::Fault;
use crate::json::object::{Object, parse};
use crate::json::operator::KeyringJson;
use crate::relay::send_on;
use crate::request::body::read_json;
use crate::request::call::Call;
use crate::request::guard::Permission as _;

/// The keys and how many agents have them, or that there are none, in the words that scripts look for.
pub(crate) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_keyring().or_lack("keyring:read", "")?;
    let is_local_only = is_local_only(&call)?;
    let mut errors = Errors::default();
    let mut pools = Vec::new();
    for is_wan in pools_asked(&call, is_local_only) {
        let answers = api.services.program.order_keys(is_wan, KeyringOperation::List).await;
        errors.note(&api, is_wan, &answers);
        pools.push(serde_json::to_value(keyring(&api, is_wan, &answers)).unwrap_or_default());
    }
    if !is_local_only {
        for body in ask_abroad(&api, &call, &Method::GET, &Bytes::new(), &mut errors).await {
            let theirs: Vec<Value> = serde_json::from_slice(&body).unwrap_or_default();
            pools.extend(theirs);
        }
    }
    errors.into_result()?;
    json(call.pretty, &pools)
}

/// Has all agents understand a further key.
pub(crate) async fn install(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    change(&api, &call, body, &Method::POST, KeyringOperation::Install).await
}

/// Has all agents encrypt with a key.
pub(crate) async fn choose(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    change(&api, &call, body, &Method::PUT, KeyringOperation::Use).await
}

/// Has all agents forget a key.
pub(crate) async fn remove(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    change(&api, &call, body, &Method::DELETE, KeyringOperation::Remove).await
}

async fn change(
    api: &Api,
    call: &Call,
    body: Body,
    method: &Method,
    order: fn(GossipKey) -> KeyringOperation,
) -> Result<Response, Fault> {
    call.acl.can_write_keyring().or_lack("keyring:write", "")?;
    if is_local_only(call)? {
        let text = "Invalid use of local-only: local-only can only be set for list requests";
        return Err(bad(text));
    }
    let body = read_json(body).await?;
    let key = parse(&body)
        .and_then(|value| Ok(Object::root(&value, "keyringArgs")?.text("Key")?.to_owned()));
    let key = key.map_err(|fault| bad(&fault.to_string()))?;
    let mut errors = Errors::default();
    match GossipKey::new(&key) {
        Ok(key) => {
            for is_wan in pools_asked(call, false) {
                let answers = api.services.program.order_keys(is_wan, order(key.clone())).await;
                errors.note(api, is_wan, &answers);
            }
            ask_abroad(api, call, method, &body, &mut errors).await;
        }
        Err(fault) => {
            for is_wan in pools_asked(call, false) {
                errors.0.push(format!("{} error: {fault}", pool_name(api, is_wan)));
            }
        }
    }
    errors.into_result().map(|()| empty())
}

/// Whether each pool to ask is that of all datacenters.
fn pools_asked(call: &Call, is_local_only: bool) -> impl Iterator<Item = bool> + use<> {
    let asks_all = !is_local_only && !is_from_abroad(call);
    [true, false].into_iter().filter(move |is_wan| !is_wan || asks_all)
}

/// Whether a server of another datacenter asks. It asks the pool of all servers and the other datacenters itself.
fn is_from_abroad(call: &Call) -> bool {
    call.is_from_abroad()
}

/// Has the other datacenters do the same in their own pools, and returns what they say.
async fn ask_abroad(
    api: &Api,
    call: &Call,
    method: &Method,
    body: &Bytes,
    errors: &mut Errors,
) -> Vec<Bytes> {
    let mut answers = Vec::new();
    if is_from_abroad(call) {
        return answers;
    }
    let names = api.datacenters().into_iter().map(|area| area.datacenter);
    for name in names.filter(|name| *name != api.options.datacenter) {
        let read = match send_on(api, call, name.folded(), method.clone(), body.clone()).await {
            Ok(response) => {
                let is_fine = response.status().is_success();
                read_json(response.into_body()).await.map(|body| (is_fine, body))
            }
            Err(fault) => Err(fault),
        };
        match read {
            Ok((true, body)) => answers.push(body),
            Ok((false, body)) => {
                let text = String::from_utf8_lossy(&body);
                let lines = text.lines().filter_map(|line| line.trim().strip_prefix("* "));
                let before = errors.0.len();
                errors.0.extend(lines.map(str::to_owned));
                if errors.0.len() == before {
                    errors.0.push(format!("{name} (LAN) error: {}", text.trim()));
                }
            }
            Err(fault) => errors.0.push(format!("{name} (LAN) error: {fault}")),
        }
    }
    answers
}

/// How many members have each key.
fn keyring(api: &Api, is_wan: bool, answers: &[MemberKeyringReport]) -> KeyringJson {
    let (mut keys, mut primary_keys) = (BTreeMap::new(), BTreeMap::new());
    for MemberKeyringReport { report, .. } in answers {
        for key in &report.keys {
            *keys.entry(key.to_string()).or_insert(0) += 1;
        }
        if let Some(key) = report.keys.first() {
            *primary_keys.entry(key.to_string()).or_insert(0) += 1;
        }
    }
    KeyringJson {
        wan: is_wan,
        datacenter: api.options.datacenter.to_string(),
        segment: "",
        keys,
        primary_keys,
        num_nodes: answers.len(),
    }
}

/// What `?local-only` says, after `?relay-factor`, of which nothing comes.
fn is_local_only(call: &Call) -> Result<bool, Fault> {
    if let Some(text) = call.params.stated("relay-factor") {
        let wrong = |fault: std::num::ParseIntError| {
            let why = match fault.kind() {
                std::num::IntErrorKind::PosOverflow | std::num::IntErrorKind::NegOverflow => {
                    "value out of range"
                }
                _ => "invalid syntax",
            };
            bad(&format!("Error parsing relay factor: strconv.Atoi: parsing {text:?}: {why}"))
        };
        let factor: i64 = text.parse().map_err(wrong)?;
        if !(0..=RELAY_FACTOR_MAX).contains(&factor) {
            let text = format!("Relay factor must be in range: [0, {RELAY_FACTOR_MAX}]");
            return Err(bad(&format!("Invalid relay-factor: {text}")));
        }
    }
    call.switch("local-only")
}

fn bad(text: &str) -> Fault {
    Fault::Invalid(format!("Bad request: {text}"))
}

/// What went wrong, told as Consul does.
#[derive(Default)]
struct Errors(Vec<String>);

impl Errors {
    /// Notes the members of a pool that did not do what they were told.
    fn note(&mut self, api: &Api, is_wan: bool, answers: &[MemberKeyringReport]) {
        let refused = answers.iter().filter_map(|answer| {
            answer.report.refusal.as_ref().map(|reason| format!("{}: {reason}", answer.node))
        });
        let refused: Vec<String> = refused.collect();
        if !refused.is_empty() {
            let (pool, count) = (pool_name(api, is_wan), refused.len());
            self.0.push(format!("{pool} error: {count}/{} nodes reported failure", answers.len()));
            self.0.extend(refused);
        }
    }

    fn into_result(self) -> Result<(), Fault> {
        if self.0.is_empty() {
            return Ok(());
        }
        let mut text = format!("{} errors occurred:\n", self.0.len());
        for line in self.0 {
            let _ = writeln!(text, "\t* {line}");
        }
        Err(Fault::Refused(text + "\n"))
    }
}

fn pool_name(api: &Api, is_wan: bool) -> String {
    if is_wan { "WAN".to_owned() } else { format!("{} (LAN)", api.options.datacenter) }
}

/// How many others may pass an answer on (Serf's bound).
const RELAY_FACTOR_MAX: i64 = 5;
