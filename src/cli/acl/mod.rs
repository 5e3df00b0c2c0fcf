//! Who may do what: `/v1/acl/*` as commands.

mod auth_method;

mod binding_rule;

mod missing;

mod policy;

mod role;

mod format;

mod token;

mod why;

use std::ffi::OsStr;

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

pub(in crate::cli) use crate::cli::acl::auth_method::require_flag;
use crate::cli::acl::format::format_token;
use crate::cli::arguments::too_many_args_error;
use crate::cli::client::{AgentClient, ApiRequest, ClientFlags, endpoint};
use crate::cli::error::CliError;
use crate::cli::file;
use crate::cli::listing::ListingFlags;
use crate::cli::output::Output;

/// What to do.
#[derive(Subcommand)]
pub(super) enum AclCommand {
    /// Creates, shows, changes and deletes auth methods, by which others log in
    #[command(subcommand)]
    AuthMethod(auth_method::AuthMethodCommand),
    /// Creates, shows, changes and deletes rules that say what who logs in gets
    #[command(subcommand)]
    BindingRule(binding_rule::BindingRuleCommand),
    /// Creates the first token that may do everything
    #[command(after_help = "lictor acl bootstrap\nlictor acl bootstrap -explain")]
    Bootstrap(BootstrapFlags),
    /// Lists the rules that tokens need before the default can be `deny`
    #[command(after_help = "lictor acl missing\nlictor acl missing -id anonymous > anonymous.hcl")]
    Missing(missing::Flags),
    /// Creates, shows, changes and deletes policies
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Creates, shows, changes and deletes roles
    #[command(subcommand)]
    Role(role::RoleCommand),
    /// Has the agent use another token
    #[command(
        after_help = "lictor acl set-agent-token agent 0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f\nlictor acl set-agent-token dns 0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f"
    )]
    SetAgentToken(AgentTokenFlags),
    /// Creates, shows, changes and deletes tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Translates rules of before Consul 1.4
    #[command(
        after_help = "lictor acl translate-rules @rules.hcl\nlictor acl translate-rules - < rules.hcl"
    )]
    TranslateRules(TranslateFlags),
    /// Shows the token that is in use
    #[command(after_help = "lictor acl whoami\nlictor acl whoami -token-file ./token")]
    Whoami(AclOutputFlags),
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
    listing: AclOutputFlags,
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
struct IdOrNameFlags {
    /// Its id
    #[arg(long)]
    id: Option<String>,
    /// Its name
    #[arg(long)]
    name: Option<String>,
}

impl IdOrNameFlags {
    /// Where it is, and how it was named. `kind` is `policy` or `role`, `list` where all are.
    fn resolve_path(
        &self,
        client: &AgentClient,
        kind: &str,
        list: &ApiRequest<'_>,
    ) -> Result<(String, &str), CliError> {
        match (self.id.as_ref().filter(|id| !id.is_empty()), &self.name) {
            (Some(id), _) => {
                let full_id = resolve_id_prefix(client, kind, list, Some(id))?;
                Ok((format!("/v1/acl/{kind}/{}", endpoint::percent_encode(&full_id)), id))
            }
            (None, Some(name)) => {
                Ok((format!("/v1/acl/{kind}/name/{}", endpoint::percent_encode(name)), name))
            }
            (None, None) => {
                let text = "Must specify either the -id or -name parameters";
                Err(CliError::Message(text.to_owned()))
            }
        }
    }
}

/// A policy or role to show or delete.
#[derive(Args)]
pub(in crate::cli) struct AclSelectFlags {
    #[command(flatten)]
    object: IdOrNameFlags,
    #[command(flatten)]
    listing: AclOutputFlags,
}

/// The flags of a command that shows tokens, policies, roles and the like.
#[derive(Args)]
pub(in crate::cli) struct AclOutputFlags {
    /// Also shows hashes and revisions
    #[arg(long)]
    meta: bool,
    #[command(flatten)]
    listing: ListingFlags,
}

impl AclOutputFlags {
    fn open_client(&self, output: &mut Output) -> Result<AgentClient, CliError> {
        self.listing.open_client(output)
    }

    /// Prints what was found; for people, without hashes and revisions that they did not ask for.
    fn print(
        &self,
        object: &Value,
        output: &mut Output,
        pretty: impl FnOnce(&Value) -> String,
    ) -> Result<(), CliError> {
        let trim = |object: &Value| if self.meta { object.clone() } else { without_meta(object) };
        self.listing.print(object, output, |object| pretty(&trim(object)))
    }
}

/// An object, or each of a list, without what only programs look at.
fn without_meta(object: &Value) -> Value {
    match object {
        Value::Array(list) => list.iter().map(without_meta).collect(),
        Value::Object(fields) => {
            let retained =
                fields.iter().filter(|(key, _)| !format::META_KEYS.contains(&key.as_str()));
            Value::Object(retained.map(|(key, value)| (key.clone(), value.clone())).collect())
        }
        other => other.clone(),
    }
}

pub(super) fn run(command: &AclCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        AclCommand::AuthMethod(command) => auth_method::run(command, output),
        AclCommand::BindingRule(command) => binding_rule::run(command, output),
        AclCommand::Bootstrap(flags) => bootstrap(flags, output),
        AclCommand::Missing(flags) => missing::run(flags, output),
        AclCommand::Policy(command) => policy::run(command, output),
        AclCommand::Role(command) => role::run(command, output),
        AclCommand::SetAgentToken(flags) => set_agent_token(flags, output),
        AclCommand::Token(command) => token::run(command, output),
        AclCommand::TranslateRules(flags) => translate_rules(flags, output),
        AclCommand::Whoami(flags) => whoami(flags, output),
        AclCommand::Why(flags) => why::run(flags, output),
    }
}

fn bootstrap(flags: &BootstrapFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let request = ApiRequest::put("Failed ACL bootstrapping", "/v1/acl/bootstrap", vec![]);
    let token: Value = client.fetch_json(&request)?;
    flags.listing.print(&token, output, format_token)?;
    if flags.explain {
        output.print_stderr(NEXT_STEPS);
    }
    Ok(())
}

fn whoami(flags: &AclOutputFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.open_client(output)?;
    let request = ApiRequest::get("Error reading the token", "/v1/acl/token/self");
    let token: Value = client.fetch_json(&request)?;
    flags.print(&token, output, format_token)
}

fn set_agent_token(flags: &AgentTokenFlags, output: &mut Output) -> Result<(), CliError> {
    let [kind, token] = flags.words.as_slice() else {
        return Err(CliError::WithHint {
            message:
                "This command requires exactly two arguments: what the token is for, and the token"
                    .to_owned(),
            hint: "as in `lictor acl set-agent-token agent TOKEN`".to_owned(),
        });
    };
    let client = AgentClient::open(&flags.client, output)?;
    let context = format!("Failed to set ACL token {kind:?}");
    let path = if kind == "recovery" { "agent_recovery" } else { kind.as_str() };
    let body = json!({ "Token": token }).to_string().into_bytes();
    client.fetch(&ApiRequest::put(&context, format!("/v1/agent/token/{path}"), body))?;
    output.print_line(&format!("ACL token {kind:?} set successfully"))
}

fn translate_rules(flags: &TranslateFlags, output: &mut Output) -> Result<(), CliError> {
    let [rules] = flags.rules.as_slice() else {
        return Err(too_many_args_error("1", flags.rules.len()));
    };
    let client = AgentClient::open(&flags.client, output)?;
    let mut request = ApiRequest::put(
        "Error translating the rules",
        "/v1/acl/rules/translate",
        read_argument(rules)?.into_bytes(),
    );
    request.method = reqwest::Method::POST;
    output.print_bytes(&client.fetch(&request)?)
}

/// Stores a policy, role or token, and returns it as it was stored.
fn put_object(
    client: &AgentClient,
    context: &str,
    path: &str,
    object: Map<String, Value>,
) -> Result<Value, CliError> {
    client.fetch_json(&ApiRequest::put(
        context,
        path,
        Value::Object(object).to_string().into_bytes(),
    ))
}

/// What an update starts from: all that is there, unless the whole of it is replaced.
fn base_for_update(existing: Value, is_replaced: bool) -> Map<String, Value> {
    match existing {
        Value::Object(fields) if !is_replaced => fields,
        _ => Map::new(),
    }
}

/// The whole id of something that a flag names by its id or how that begins. `kind` is `token` or the like, `list` where
/// all are.
fn resolve_id_prefix(
    client: &AgentClient,
    kind: &str,
    list: &ApiRequest<'_>,
    id: Option<&String>,
) -> Result<String, CliError> {
    // Everything begins with an empty text, as a variable that was never set leaves it.
    let id = id.filter(|id| !id.is_empty());
    let id = id.ok_or_else(|| CliError::Message("Must specify the -id parameter".to_owned()))?;
    if id.len() == UUID_CHARS {
        return Ok(id.clone());
    }
    let all: Value = client.fetch_json(list)?;
    let key = if kind == "token" { "AccessorID" } else { "ID" };
    let ids = all.as_array().into_iter().flatten().map(|one| format::string_field(one, key));
    match ids.filter(|object| object.starts_with(id.as_str())).collect::<Vec<_>>()[..] {
        [object] => Ok(object.to_owned()),
        [] => Err(CliError::Message(format!("no such {kind} ID with prefix: {id}"))),
        _ => Err(CliError::Message(format!("several {kind} IDs begin with {id}"))),
    }
}

/// Deletes a `Policy`, `Role` or `Token`.
fn delete_object(
    client: &AgentClient,
    kind: &str,
    id: &str,
    output: &mut Output,
) -> Result<(), CliError> {
    let kind_lowercase = kind.to_lowercase();
    let context = format!("Error deleting {kind_lowercase} {id:?}");
    client.fetch(&ApiRequest::delete(&context, format!("/v1/acl/{kind_lowercase}/{id}")))?;
    output.print_line(&format!("{kind} {id:?} deleted successfully"))
}

/// A text as it is, or that of `@CLUSTER_ID_FILE` or standard input.
fn read_argument(text: &str) -> Result<String, CliError> {
    match text.strip_prefix('@') {
        Some(path) => file::read_text(OsStr::new(path)),
        None if text == "-" => file::read_text(OsStr::new(text)),
        None => Ok(text.to_owned()),
    }
}

/// Policies or roles by id and by name, as the API wants them.
fn build_links(ids: &[String], names: &[String]) -> Vec<Value> {
    let ids = ids.iter().map(|id| json!({ "ID": id }));
    ids.chain(names.iter().map(|name| json!({ "Name": name }))).collect()
}

/// `web:dc1,dc2` → a service and the datacenters where it is one; everywhere, if there are none.
fn parse_service_identity(text: &str) -> Value {
    match text.split_once(':') {
        None => json!({ "ServiceName": text }),
        Some((name, datacenters)) => {
            let datacenters: Vec<&str> = datacenters.split(',').collect();
            json!({ "ServiceName": name, "Datacenters": datacenters })
        }
    }
}

/// `n1:dc1` → a node and its datacenter.
fn parse_node_identity(text: &str) -> Value {
    let (name, datacenter) = text.split_once(':').unwrap_or((text, ""));
    json!({ "NodeName": name, "Datacenter": datacenter })
}

/// Changes a field, if something is stated.
fn set_field(object: &mut Map<String, Value>, key: &str, new_value: Option<impl Into<Value>>) {
    if let Some(value) = new_value {
        object.insert(key.to_owned(), value.into());
    }
}

/// The same of a list; an empty one states nothing.
fn set_list_field(object: &mut Map<String, Value>, key: &str, new_value: Vec<Value>) {
    set_field(object, key, (!new_value.is_empty()).then_some(new_value));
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
