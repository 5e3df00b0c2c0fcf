//! Who may do what: `/v1/acl/*` as commands.

mod auth_method;

mod binding_rule;

mod missing;

mod policy;

mod role;

mod show;

mod token;

mod why;

use std::ffi::OsStr;

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

pub(in crate::cli) use crate::cli::acl::auth_method::required;
use crate::cli::acl::show::token_text;
use crate::cli::arguments::too_many;
use crate::cli::client::{AgentClient, ClientFlags, Request, endpoint};
use crate::cli::fault::Fault;
use crate::cli::file;
use crate::cli::listing::ListingFlags;
use crate::cli::output::Output;

/// What to do.
#[derive(Subcommand)]
pub(super) enum Verb {
    /// Creates, shows, changes and deletes auth methods, by which others log in
    #[command(subcommand)]
    AuthMethod(auth_method::Verb),
    /// Creates, shows, changes and deletes rules that say what who logs in gets
    #[command(subcommand)]
    BindingRule(binding_rule::Verb),
    /// Creates the first token that may do everything
    #[command(after_help = "lictor acl bootstrap\nlictor acl bootstrap -explain")]
    Bootstrap(BootstrapFlags),
    /// Lists the rules that tokens need before the default can be `deny`
    #[command(after_help = "lictor acl missing\nlictor acl missing -id anonymous > anonymous.hcl")]
    Missing(missing::Flags),
    /// Creates, shows, changes and deletes policies
    #[command(subcommand)]
    Policy(policy::Verb),
    /// Creates, shows, changes and deletes roles
    #[command(subcommand)]
    Role(role::Verb),
    /// Has the agent use another token
    #[command(
        after_help = "lictor acl set-agent-token agent 0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f\nlictor acl set-agent-token dns 0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f"
    )]
    SetAgentToken(AgentTokenFlags),
    /// Creates, shows, changes and deletes tokens
    #[command(subcommand)]
    Token(token::Verb),
    /// Translates rules of before Consul 1.4
    #[command(
        after_help = "lictor acl translate-rules @rules.hcl\nlictor acl translate-rules - < rules.hcl"
    )]
    TranslateRules(TranslateFlags),
    /// Shows the token that is in use
    #[command(after_help = "lictor acl whoami\nlictor acl whoami -token-file ./token")]
    Whoami(ObjectFlags),
    /// Says which rule lets a token do something, or not
    #[command(
        after_help = "lictor acl why service:write web\nlictor acl why -token-file ./token key:read app/config"
    )]
    Why(why::Flags),
}

#[derive(Args)]
pub(super) struct BootstrapFlags {
    /// Also prints what to do next
    #[arg(long)]
    explain: bool,
    #[command(flatten)]
    listing: ObjectFlags,
}

#[derive(Args)]
pub(super) struct AgentTokenFlags {
    /// `default`, `agent`, `recovery`, `dns` or `replication`, and the token
    #[arg(value_name = "KIND TOKEN")]
    words: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Args)]
pub(super) struct TranslateFlags {
    /// The rules, `@CLUSTER_ID_FILE`, or `-` for standard input
    #[arg(value_name = "RULES")]
    rules: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// The id or name of a policy or role.
#[derive(Args)]
struct NamedEntry {
    /// Its id
    #[arg(long)]
    id: Option<String>,
    /// Its name
    #[arg(long)]
    name: Option<String>,
}

impl NamedEntry {
    /// Where it is, and how it was named. `kind` is `policy` or `role`, `list` where all are.
    fn path(
        &self,
        client: &AgentClient,
        kind: &str,
        list: &Request<'_>,
    ) -> Result<(String, &str), Fault> {
        match (self.id.as_ref().filter(|id| !id.is_empty()), &self.name) {
            (Some(id), _) => {
                let whole = whole_id(client, kind, list, Some(id))?;
                Ok((format!("/v1/acl/{kind}/{}", endpoint::encode(&whole)), id))
            }
            (None, Some(name)) => {
                Ok((format!("/v1/acl/{kind}/name/{}", endpoint::encode(name)), name))
            }
            (None, None) => {
                let text = "Must specify either the -id or -name parameters";
                Err(Fault::Refused(text.to_owned()))
            }
        }
    }
}

/// A policy or role to show or delete.
#[derive(Args)]
pub(in crate::cli) struct Chosen {
    #[command(flatten)]
    object: NamedEntry,
    #[command(flatten)]
    listing: ObjectFlags,
}

/// The flags of a command that shows tokens, policies, roles and the like.
#[derive(Args)]
pub(in crate::cli) struct ObjectFlags {
    /// Also shows hashes and revisions
    #[arg(long)]
    meta: bool,
    #[command(flatten)]
    listing: ListingFlags,
}

impl ObjectFlags {
    fn open(&self, output: &mut Output) -> Result<AgentClient, Fault> {
        self.listing.open(output)
    }

    /// Prints what was found; for people, without hashes and revisions that they did not ask for.
    fn print(
        &self,
        found: &Value,
        output: &mut Output,
        pretty: impl FnOnce(&Value) -> String,
    ) -> Result<(), Fault> {
        let trim = |found: &Value| if self.meta { found.clone() } else { without_meta(found) };
        self.listing.print(found, output, |found| pretty(&trim(found)))
    }
}

/// An object, or each of a list, without what only programs look at.
fn without_meta(found: &Value) -> Value {
    match found {
        Value::Array(list) => list.iter().map(without_meta).collect(),
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(key, _)| !show::META.contains(&key.as_str()));
            Value::Object(kept.map(|(key, value)| (key.clone(), value.clone())).collect())
        }
        other => other.clone(),
    }
}

pub(super) fn run(verb: &Verb, output: &mut Output) -> Result<(), Fault> {
    match verb {
        Verb::AuthMethod(verb) => auth_method::run(verb, output),
        Verb::BindingRule(verb) => binding_rule::run(verb, output),
        Verb::Bootstrap(flags) => bootstrap(flags, output),
        Verb::Missing(flags) => missing::run(flags, output),
        Verb::Policy(verb) => policy::run(verb, output),
        Verb::Role(verb) => role::run(verb, output),
        Verb::SetAgentToken(flags) => set_agent_token(flags, output),
        Verb::Token(verb) => token::run(verb, output),
        Verb::TranslateRules(flags) => translate(flags, output),
        Verb::Whoami(flags) => whoami(flags, output),
        Verb::Why(flags) => why::run(flags, output),
    }
}

fn bootstrap(flags: &BootstrapFlags, output: &mut Output) -> Result<(), Fault> {
    let client = flags.listing.open(output)?;
    let request = Request::put("Failed ACL bootstrapping", "/v1/acl/bootstrap", vec![]);
    let token: Value = client.ask_json(&request)?;
    flags.listing.print(&token, output, token_text)?;
    if flags.explain {
        output.aside(NEXT_STEPS);
    }
    Ok(())
}

fn whoami(flags: &ObjectFlags, output: &mut Output) -> Result<(), Fault> {
    let client = flags.open(output)?;
    let request = Request::get("Error reading the token", "/v1/acl/token/self");
    let token: Value = client.ask_json(&request)?;
    flags.print(&token, output, token_text)
}

fn set_agent_token(flags: &AgentTokenFlags, output: &mut Output) -> Result<(), Fault> {
    let [kind, token] = flags.words.as_slice() else {
        return Err(Fault::Advised {
            text:
                "This command requires exactly two arguments: what the token is for, and the token"
                    .to_owned(),
            hint: "as in `lictor acl set-agent-token agent TOKEN`".to_owned(),
        });
    };
    let client = AgentClient::open(&flags.client, output)?;
    let doing = format!("Failed to set ACL token {kind:?}");
    let path = if kind == "recovery" { "agent_recovery" } else { kind.as_str() };
    let body = json!({ "Token": token }).to_string().into_bytes();
    client.ask(&Request::put(&doing, format!("/v1/agent/token/{path}"), body))?;
    output.line(&format!("ACL token {kind:?} set successfully"))
}

fn translate(flags: &TranslateFlags, output: &mut Output) -> Result<(), Fault> {
    let [rules] = flags.rules.as_slice() else {
        return Err(too_many("1", flags.rules.len()));
    };
    let client = AgentClient::open(&flags.client, output)?;
    let mut request = Request::put(
        "Error translating the rules",
        "/v1/acl/rules/translate",
        stated(rules)?.into_bytes(),
    );
    request.method = reqwest::Method::POST;
    output.bytes(&client.ask(&request)?)
}

/// Stores a policy, role or token, and returns it as it was stored.
fn store(
    client: &AgentClient,
    doing: &str,
    path: &str,
    object: Map<String, Value>,
) -> Result<Value, Fault> {
    client.ask_json(&Request::put(doing, path, Value::Object(object).to_string().into_bytes()))
}

/// What an update starts from: all that is there, unless the whole of it is replaced.
fn kept(before: Value, is_replaced: bool) -> Map<String, Value> {
    match before {
        Value::Object(fields) if !is_replaced => fields,
        _ => Map::new(),
    }
}

/// The whole id of something that a flag names by its id or how that begins. `kind` is `token` or the like, `list` where
/// all are.
fn whole_id(
    client: &AgentClient,
    kind: &str,
    list: &Request<'_>,
    id: Option<&String>,
) -> Result<String, Fault> {
    // Everything begins with an empty text, as a variable that was never set leaves it.
    let id = id.filter(|id| !id.is_empty());
    let id = id.ok_or_else(|| Fault::Refused("Must specify the -id parameter".to_owned()))?;
    if id.len() == UUID_CHARS {
        return Ok(id.clone());
    }
    let all: Value = client.ask_json(list)?;
    let key = if kind == "token" { "AccessorID" } else { "ID" };
    let ids = all.as_array().into_iter().flatten().map(|one| show::shown(one, key));
    match ids.filter(|found| found.starts_with(id.as_str())).collect::<Vec<_>>()[..] {
        [found] => Ok(found.to_owned()),
        [] => Err(Fault::Refused(format!("no such {kind} ID with prefix: {id}"))),
        _ => Err(Fault::Refused(format!("several {kind} IDs begin with {id}"))),
    }
}

/// Deletes a `Policy`, `Role` or `Token`.
fn delete(client: &AgentClient, kind: &str, id: &str, output: &mut Output) -> Result<(), Fault> {
    let word = kind.to_lowercase();
    let doing = format!("Error deleting {word} {id:?}");
    client.ask(&Request::delete(&doing, format!("/v1/acl/{word}/{id}")))?;
    output.line(&format!("{kind} {id:?} deleted successfully"))
}

/// A text as it is, or that of `@CLUSTER_ID_FILE` or standard input.
fn stated(text: &str) -> Result<String, Fault> {
    match text.strip_prefix('@') {
        Some(path) => file::text(OsStr::new(path)),
        None if text == "-" => file::text(OsStr::new(text)),
        None => Ok(text.to_owned()),
    }
}

/// Policies or roles by id and by name, as the API wants them.
fn links(ids: &[String], names: &[String]) -> Vec<Value> {
    let ids = ids.iter().map(|id| json!({ "ID": id }));
    ids.chain(names.iter().map(|name| json!({ "Name": name }))).collect()
}

/// `web:dc1,dc2` → a service and the datacenters where it is one; everywhere, if there are none.
fn service_identity(text: &str) -> Value {
    match text.split_once(':') {
        None => json!({ "ServiceName": text }),
        Some((name, datacenters)) => {
            let datacenters: Vec<&str> = datacenters.split(',').collect();
            json!({ "ServiceName": name, "Datacenters": datacenters })
        }
    }
}

/// `n1:dc1` → a node and its datacenter.
fn node_identity(text: &str) -> Value {
    let (name, datacenter) = text.split_once(':').unwrap_or((text, ""));
    json!({ "NodeName": name, "Datacenter": datacenter })
}

/// Changes a field, if something is stated.
fn set(object: &mut Map<String, Value>, key: &str, stated: Option<impl Into<Value>>) {
    if let Some(value) = stated {
        object.insert(key.to_owned(), value.into());
    }
}

/// The same of a list; an empty one states nothing.
fn set_list(object: &mut Map<String, Value>, key: &str, stated: Vec<Value>) {
    set(object, key, (!stated.is_empty()).then_some(stated));
}

/// Characters of a UUID with its hyphens.
const UUID_CHARS: usize = 36;

/// What an operator does after the first token.
const NEXT_STEPS: &str = "
Keep the SecretID: nobody can show it again without it. Then

  export CONSUL_HTTP_TOKEN=<SecretID>
  lictor acl policy create -name dns -rules 'service_prefix \"\" { policy = \"read\" } node_prefix \"\" { policy = \"read\" }'
  lictor acl token update -id 00000000-0000-0000-0000-000000000002 -policy-name dns

lets everybody see nodes and services, over DNS too. `lictor help security` goes on from there.";
