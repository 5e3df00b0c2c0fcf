//! Implements the `lictor acl` commands on top of the `/v1/acl/*` endpoints.

mod agent_token;

mod auth_method;

mod binding_rule;

mod expanded;

mod grants;

mod missing;

mod policy;

mod role;

mod format;

mod templated_policy;

mod token;

mod why;

use std::ffi::OsStr;

use clap::{Args, Subcommand};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::api::Verbatim;
use crate::api::acl::AclObjectId;
use crate::arguments::too_many_args_error;
use crate::client::{AgentClient, ApiRequest, ClientFlags, endpoint};
use crate::error::CliError;
use crate::file;
use crate::listing::ListingFlags;
use crate::output::Output;
pub(crate) use crate::security::acl::auth_method::require_flag;
use crate::security::acl::format::format_token;

/// Subcommands of `lictor acl`.
#[derive(Subcommand)]
pub(crate) enum AclCommand {
    /// Manages auth methods, which let applications log in
    #[command(subcommand)]
    AuthMethod(auth_method::AuthMethodCommand),
    /// Manages binding rules, which assign permissions at login
    #[command(subcommand)]
    BindingRule(binding_rule::BindingRuleCommand),
    /// Creates the initial management token; a file argument or `-` supplies its secret
    #[command(after_help = "lictor acl bootstrap -explain\nlictor acl bootstrap ./secret")]
    Bootstrap(BootstrapFlags),
    /// Lists the rules that tokens need before the default policy can be `deny`
    #[command(after_help = "lictor acl missing\nlictor acl missing -id anonymous > anonymous.hcl")]
    Missing(missing::Flags),
    /// Manages policies
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Manages roles
    #[command(subcommand)]
    Role(role::RoleCommand),
    /// Sets one of the agent's tokens
    #[command(
        after_help = "lictor acl set-agent-token agent 0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f\nlictor acl set-agent-token dns @dns.token"
    )]
    SetAgentToken(AgentTokenFlags),
    /// Lists, shows and previews policy templates
    #[command(subcommand)]
    TemplatedPolicy(templated_policy::TemplatedPolicyCommand),
    /// Manages tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Translates rules from the syntax used before Consul 1.4
    #[command(
        after_help = "lictor acl translate-rules @rules.hcl\nlictor acl translate-rules - < rules.hcl"
    )]
    TranslateRules(TranslateFlags),
    /// Shows the current token
    #[command(after_help = "lictor acl whoami\nlictor acl whoami -token-file ./token")]
    Whoami(AclOutputFlags),
    /// Shows which rule allows or denies an operation for a token
    #[command(
        after_help = "lictor acl why service:write web\nlictor acl why -token-file ./token key:read app/config"
    )]
    Why(why::Flags),
}

#[derive(Args)]
#[command(mut_arg("operands", |it| it.hide(false).value_name("FILE").help("File with the secret, or `-` for standard input")))]
pub(crate) struct BootstrapFlags {
    /// Also prints the next steps
    #[arg(long)]
    explain: bool,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(crate) struct AgentTokenFlags {
    /// Token kind (`default`, `agent`, `recovery`, `dns`, `replication` or
    /// `config_file_service_registration`), then the token, `@FILE`, or `-` for standard input
    #[arg(value_name = "KIND TOKEN")]
    words: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Args)]
pub(crate) struct TranslateFlags {
    /// The rules, `@FILE`, or `-` for standard input
    #[arg(value_name = "RULES")]
    rules: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Flags that select a policy or role by ID or by name.
#[derive(Args)]
struct IdOrNameFlags {
    /// ID of the policy or role, or a unique prefix
    #[arg(long)]
    id: Option<String>,
    /// Name of the policy or role
    #[arg(long)]
    name: Option<String>,
}

impl IdOrNameFlags {
    /// Refuses a name that does not belong to the object that `-id` has selected.
    fn check_name(&self, found: &str) -> Result<(), CliError> {
        match self.name.as_ref().filter(|name| !name.eq_ignore_ascii_case(found)) {
            Some(name) => Err(CliError::Message(format!(
                "-id selects {found:?}, but -name is {name:?}; nothing was changed"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the API path of the policy or role that `-id` or `-name` selects, together with the
    /// value of that flag.
    ///
    /// `kind` is `policy` or `role`. `list` is the request that lists all objects of that kind,
    /// which is used to expand an ID prefix.
    fn resolve_api_path(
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
                Err(CliError::message(text))
            }
        }
    }
}

/// Flags of the commands that show or delete a policy or role.
#[derive(Args)]
pub(crate) struct AclSelectFlags {
    #[command(flatten)]
    object: IdOrNameFlags,
    #[command(flatten)]
    listing: AclOutputFlags,
}

/// Output flags of the commands that print ACL objects.
#[derive(Args)]
pub(crate) struct AclOutputFlags {
    /// Also shows hashes and Raft indexes
    #[arg(long)]
    meta: bool,
    #[command(flatten)]
    listing: ListingFlags,
}

impl AclOutputFlags {
    fn open_client(&self, output: &mut Output) -> Result<AgentClient, CliError> {
        self.listing.open_client(output)
    }

    /// Prints an ACL object. The second argument of `pretty` is the `-meta` flag.
    fn print<T: DeserializeOwned + Default>(
        &self,
        object: &Verbatim<T>,
        output: &mut Output,
        pretty: impl FnOnce(&T, bool) -> String,
    ) -> Result<(), CliError> {
        self.listing.print(object, output, |object| pretty(&object.decoded, self.meta))
    }

    /// Fetches a list and prints its entries like `print`.
    fn fetch_and_print_list<T: DeserializeOwned>(
        &self,
        request: &ApiRequest<'_>,
        output: &mut Output,
        pretty: fn(&T, bool) -> String,
        separator: &str,
    ) -> Result<(), CliError> {
        let list: Verbatim<Vec<T>> = self.open_client(output)?.fetch_json(request)?;
        self.print(&list, output, |list, shows_meta| {
            list.iter().map(|entry| pretty(entry, shows_meta)).collect::<Vec<_>>().join(separator)
        })
    }
}

pub(crate) fn run(command: &AclCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        AclCommand::AuthMethod(command) => auth_method::run(command, output),
        AclCommand::BindingRule(command) => binding_rule::run(command, output),
        AclCommand::Bootstrap(flags) => bootstrap(flags, output),
        AclCommand::Missing(flags) => missing::run(flags, output),
        AclCommand::Policy(command) => policy::run(command, output),
        AclCommand::Role(command) => role::run(command, output),
        AclCommand::SetAgentToken(flags) => set_agent_token(flags, output),
        AclCommand::TemplatedPolicy(command) => templated_policy::run(command, output),
        AclCommand::Token(command) => token::run(command, output),
        AclCommand::TranslateRules(flags) => translate_rules(flags, output),
        AclCommand::Whoami(flags) => whoami(flags, output),
        AclCommand::Why(flags) => why::run(flags, output),
    }
}

fn bootstrap(flags: &BootstrapFlags, output: &mut Output) -> Result<(), CliError> {
    let (client, arguments) = flags.listing.listing.open_client_with_args(output)?;
    let body = match arguments {
        [] => Vec::new(),
        [path] => json!({ "BootstrapSecret": read_secret_file(path)? }).to_string().into_bytes(),
        _ => return Err(too_many_args_error("0 or 1", arguments.len())),
    };
    let request = ApiRequest::put("Failed ACL bootstrapping", "/v1/acl/bootstrap", body);
    flags.listing.print(&client.fetch_json(&request)?, output, format_token)?;
    if flags.explain {
        output.print_stderr(NEXT_STEPS);
    }
    Ok(())
}

/// Reads a secret from a file, or from standard input for `-`. An I/O error omits `path`, which may
/// be the secret itself, passed by mistake.
fn read_secret_file(path: &str) -> Result<String, CliError> {
    match file::read_text(OsStr::new(path)) {
        Ok(text) if text.trim().is_empty() => Err(CliError::Message(format!(
            "Error reading provided token: the token file {path} is empty"
        ))),
        Ok(text) => Ok(text.trim().to_owned()),
        Err(CliError::File(error)) => Err(CliError::with_hint(
            format!("Error reading provided token: {}", error.kind()),
            "name a file that contains the secret, or `-` for standard input",
        )),
        Err(error) => Err(error),
    }
}

fn whoami(flags: &AclOutputFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.open_client(output)?;
    let request = ApiRequest::get("Error reading the token", "/v1/acl/token/self");
    flags.print(&client.fetch_json(&request)?, output, format_token)
}

fn set_agent_token(flags: &AgentTokenFlags, output: &mut Output) -> Result<(), CliError> {
    let [kind, token] = flags.words.as_slice() else {
        return Err(CliError::with_hint(
            "This command requires exactly two arguments: the token kind and the token",
            "for example `lictor acl set-agent-token agent TOKEN`",
        ));
    };
    let token = match token.strip_prefix('@') {
        Some(path) => read_secret_file(path)?,
        None if token == "-" => read_secret_file(token)?,
        None => token.trim().to_owned(),
    };
    let client = AgentClient::new(&flags.client, output)?;
    let context = format!("Failed to set ACL token {kind:?}");
    let path = if kind == "recovery" { "agent_recovery" } else { kind.as_str() };
    let body = json!({ "Token": token }).to_string().into_bytes();
    // Check first, because a new default token can change the caller's own permissions.
    let warning = agent_token::find_problem(&client, &flags.client, path, &token, output);
    client.fetch(&ApiRequest::put(&context, format!("/v1/agent/token/{path}"), body))?;
    let result = if token.is_empty() { "removed" } else { "set" };
    output.print_line(&format!("ACL token {kind:?} {result} successfully"))?;
    if let Some(warning) = warning {
        output.print_diagnostic(&format!("warning: {warning}"));
    }
    Ok(())
}

fn translate_rules(flags: &TranslateFlags, output: &mut Output) -> Result<(), CliError> {
    let [rules] = flags.rules.as_slice() else {
        return Err(too_many_args_error("1", flags.rules.len()));
    };
    let client = AgentClient::new(&flags.client, output)?;
    let mut request = ApiRequest::put(
        "Error translating the rules",
        "/v1/acl/rules/translate",
        read_file_stdin_or_literal(rules)?.into_bytes(),
    );
    request.method = reqwest::Method::POST;
    output.print_bytes(&client.fetch(&request)?)
}

fn reject_id_of_new_object(id: Option<&String>) -> Result<(), CliError> {
    match id {
        Some(_) => Err(CliError::with_hint(
            "`create` takes no -id, because the server chooses the ID",
            "`update` changes an existing object",
        )),
        None => Ok(()),
    }
}

/// Reads an ACL object for which the API responds with an empty 404 if it does not exist.
fn read_acl_object<T: DeserializeOwned + Default>(
    client: &AgentClient,
    request: &ApiRequest<'_>,
    not_found_message: String,
) -> Result<Verbatim<T>, CliError> {
    client.fetch_json(request).map_err(|error| match error {
        CliError::HttpStatus { code: 404, body, .. } if body.is_empty() => {
            CliError::Message(not_found_message)
        }
        error => error,
    })
}

/// Writes an ACL object and returns the version that the server stored.
fn save_acl_object<T: Serialize + DeserializeOwned + Default>(
    client: &AgentClient,
    context: &str,
    path: &str,
    object: &T,
) -> Result<Verbatim<T>, CliError> {
    client.fetch_json(&ApiRequest::put(context, path, json!(object).to_string().into_bytes()))
}

/// Expands an ID prefix, or the name of a built-in policy, to the full ID.
///
/// `kind` is the object type, such as `token`. `list` is the request that lists all objects of that
/// kind.
fn resolve_id_prefix(
    client: &AgentClient,
    kind: &str,
    list: &ApiRequest<'_>,
    id: Option<&String>,
) -> Result<String, CliError> {
    // Reject an empty ID, as from `-id "$UNSET_VARIABLE"`, because an empty prefix would match
    // every object.
    let id = id.filter(|id| !id.is_empty());
    let id = id.ok_or_else(|| CliError::message("Must specify the -id parameter"))?;
    if id.len() == UUID_CHARS {
        return Ok(id.clone());
    }
    let builtin =
        BUILTIN_POLICIES.iter().find(|(name, _)| kind == "policy" && *name == id.as_str());
    if let Some((_, builtin_id)) = builtin {
        return Ok((*builtin_id).to_owned());
    }
    let all: Option<Vec<AclObjectId>> = client.fetch_json(list)?;
    let ids = all.iter().flatten().map(|it| if kind == "token" { &it.accessor } else { &it.id });
    match ids.filter(|object| object.starts_with(id.as_str())).collect::<Vec<_>>()[..] {
        [object] => Ok(object.clone()),
        [] => Err(CliError::Message(format!("no such {kind} ID with prefix: {id}"))),
        _ => Err(CliError::Message(format!("several {kind} IDs begin with {id}"))),
    }
}

/// Deletes an ACL object. `kind` is `Policy`, `Role` or `Token`.
fn delete_acl_object(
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

/// Returns the contents of the file for `@FILE`, standard input for `-`, and otherwise the argument
/// itself.
fn read_file_stdin_or_literal(text: &str) -> Result<String, CliError> {
    match text.strip_prefix('@') {
        Some(path) => file::read_text(OsStr::new(path)),
        None if text == "-" => file::read_text(OsStr::new(text)),
        None => Ok(text.to_owned()),
    }
}

/// Overwrites `field` if its flag was given.
fn set_if_given(field: &mut String, flag: Option<&String>) {
    if let Some(value) = flag {
        field.clone_from(value);
    }
}

/// Names and IDs of the policies that exist in every cluster.
pub(crate) const BUILTIN_POLICIES: [(&str, &str); 2] = [
    ("global-management", "00000000-0000-0000-0000-000000000001"),
    ("builtin/global-read-only", "00000000-0000-0000-0000-000000000002"),
];

/// Length of a UUID, including hyphens.
const UUID_CHARS: usize = 36;

/// Instructions that `lictor acl bootstrap -explain` prints.
const NEXT_STEPS: &str = "
Save the SecretID: only this token can read it again. Then run:

  export CONSUL_HTTP_TOKEN=<SecretID>
  lictor acl policy create -name dns -rules 'service_prefix \"\" { policy = \"read\" } node_prefix \"\" { policy = \"read\" }'
  lictor acl token update -id 00000000-0000-0000-0000-000000000002 -policy-name dns

lets all clients read nodes and services, including over DNS. See `lictor help acls` for more.";
