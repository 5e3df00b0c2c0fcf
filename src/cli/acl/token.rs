//! `lictor acl token`

use clap::{Args, Subcommand};
use serde_json::{Map, Value};

use crate::cli::acl::format::{format_token, format_tokens};
use crate::cli::acl::role::{GrantFlags, merge_list_field};
use crate::cli::acl::{
    AclOutputFlags, build_links, delete_object, put_object, resolve_id_prefix, set_field,
    set_list_field,
};
use crate::cli::client::{AgentClient, ApiRequest, endpoint};
use crate::cli::error::CliError;
use crate::cli::output::Output;

#[derive(Subcommand)]
pub(in crate::cli) enum TokenCommand {
    /// Makes another token that may do the same
    #[command(
        after_help = "lictor acl token clone -id 52335370\nlictor acl token clone -id 52335370 -description \"for the new host\""
    )]
    Clone(TokenCloneFlags),
    /// Creates a token
    #[command(
        after_help = "lictor acl token create -description \"web servers\" -policy-name web\nlictor acl token create -service-identity web -expires-ttl 1h"
    )]
    Create(TokenCreateFlags),
    /// Deletes a token
    #[command(
        after_help = "lictor acl token delete -id 52335370\nlictor acl token delete -id 52335370-8a39-474a-6d80-8b77a9a9354c"
    )]
    Delete(AclIdFlags),
    /// Lists tokens, without their secrets
    #[command(after_help = "lictor acl token list\nlictor acl token list -format json")]
    List(AclOutputFlags),
    /// Shows a token
    #[command(after_help = "lictor acl token read -id 52335370\nlictor acl token read -self")]
    Read(TokenReadFlags),
    /// Changes a token; what is not named stays
    #[command(
        after_help = "lictor acl token update -id 52335370 -policy-name web\nlictor acl token update -id 00000000-0000-0000-0000-000000000002 -policy-name dns"
    )]
    Update(TokenUpdateFlags),
}

#[derive(Args)]
struct TokenFlags {
    /// For people
    #[arg(long)]
    description: Option<String>,
    /// A role by its id; may be repeated
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
    /// A role by its name; may be repeated
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
    #[command(flatten)]
    grants: GrantFlags,
}

impl TokenFlags {
    /// Changes what the flags name.
    fn apply_to(&self, token: &mut Map<String, Value>) {
        set_field(token, "Description", self.description.clone());
        set_list_field(token, "Roles", build_links(&self.role_id, &self.role_name));
        self.grants.apply_to(token);
    }
}

#[derive(Args)]
pub(in crate::cli) struct TokenCreateFlags {
    /// Its accessor, if not a random one
    #[arg(long, value_name = "UUID")]
    accessor: Option<String>,
    /// Its secret, if not a random one
    #[arg(long, value_name = "UUID")]
    secret: Option<String>,
    /// Keeps it in its datacenter
    #[arg(long)]
    local: bool,
    /// How long it lives, if not for ever: `1h`
    #[arg(long, value_name = "DURATION")]
    expires_ttl: Option<String>,
    #[command(flatten)]
    token: TokenFlags,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(in crate::cli) struct TokenUpdateFlags {
    /// Its accessor, or how that begins
    #[arg(long)]
    id: Option<String>,
    /// Adds to its policies, rather than that these take their place
    #[arg(long)]
    merge_policies: bool,
    /// The same of its roles
    #[arg(long)]
    merge_roles: bool,
    /// The same of its service identities
    #[arg(long)]
    merge_service_identities: bool,
    /// The same of its node identities
    #[arg(long)]
    merge_node_identities: bool,
    #[command(flatten)]
    token: TokenFlags,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(in crate::cli) struct TokenCloneFlags {
    /// Its accessor, or how that begins
    #[arg(long)]
    id: Option<String>,
    /// For people
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    listing: AclOutputFlags,
}

/// A token or binding rule to show or delete.
#[derive(Args)]
pub(in crate::cli) struct AclIdFlags {
    /// Its id, or how that begins
    #[arg(long)]
    pub(super) id: Option<String>,
    #[command(flatten)]
    pub(super) listing: AclOutputFlags,
}

#[derive(Args)]
pub(in crate::cli) struct TokenReadFlags {
    /// Its accessor, or how that begins
    #[arg(long)]
    id: Option<String>,
    /// The one that is in use
    #[arg(long = "self")]
    own: bool,
    #[command(flatten)]
    listing: AclOutputFlags,
}

pub(super) fn run(command: &TokenCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        TokenCommand::Clone(flags) => clone_token(flags, output),
        TokenCommand::Create(flags) => create(flags, output),
        TokenCommand::Delete(flags) => {
            let client = flags.listing.open_client(output)?;
            delete_object(
                &client,
                "Token",
                &resolve_accessor_id(&client, flags.id.as_ref())?,
                output,
            )
        }
        TokenCommand::List(flags) => {
            let client = flags.open_client(output)?;
            flags.print(&client.fetch_json(&list_request())?, output, format_tokens)
        }
        TokenCommand::Read(flags) => {
            let client = flags.listing.open_client(output)?;
            let accessor = if flags.own {
                "self".to_owned()
            } else {
                resolve_accessor_id(&client, flags.id.as_ref())?
            };
            flags.listing.print(&read_token(&client, &accessor)?, output, format_token)
        }
        TokenCommand::Update(flags) => update(flags, output),
    }
}

fn create(flags: &TokenCreateFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let mut token = Map::new();
    flags.token.apply_to(&mut token);
    set_field(&mut token, "AccessorID", flags.accessor.clone());
    set_field(&mut token, "SecretID", flags.secret.clone());
    set_field(&mut token, "Local", flags.local.then_some(true));
    set_field(&mut token, "ExpirationTTL", flags.expires_ttl.clone());
    let stored = put_object(&client, "Failed to create new token", "/v1/acl/token", token)?;
    flags.listing.print(&stored, output, format_token)
}

fn update(flags: &TokenUpdateFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let accessor = resolve_accessor_id(&client, flags.id.as_ref())?;
    let mut token = read_token(&client, &accessor)?.as_object().cloned().unwrap_or_default();
    let existing = token.clone();
    flags.token.apply_to(&mut token);
    let merged = [
        ("Policies", flags.merge_policies),
        ("Roles", flags.merge_roles),
        ("ServiceIdentities", flags.merge_service_identities),
        ("NodeIdentities", flags.merge_node_identities),
    ];
    for (key, _) in merged.into_iter().filter(|(_, is_merged)| *is_merged) {
        merge_list_field(&existing, &mut token, key);
    }
    let context = format!("Failed to update token {accessor}");
    let stored = put_object(&client, &context, &format!("/v1/acl/token/{accessor}"), token)?;
    flags.listing.print(&stored, output, format_token)
}

fn clone_token(flags: &TokenCloneFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let accessor = resolve_accessor_id(&client, flags.id.as_ref())?;
    let mut token = Map::new();
    set_field(&mut token, "Description", flags.description.clone());
    let path = format!("/v1/acl/token/{accessor}/clone");
    let stored = put_object(&client, "Error cloning token", &path, token)?;
    flags.listing.print(&stored, output, format_token)
}

fn read_token(client: &AgentClient, accessor: &str) -> Result<Value, CliError> {
    let path = format!("/v1/acl/token/{}", endpoint::percent_encode(accessor));
    client.fetch_json(&ApiRequest::get("Error reading token", path))
}

fn list_request() -> ApiRequest<'static> {
    ApiRequest::get("Failed to retrieve the token list", "/v1/acl/tokens")
}

/// The accessor that a flag names, whole or by its beginning.
fn resolve_accessor_id(client: &AgentClient, id: Option<&String>) -> Result<String, CliError> {
    if id.is_some_and(|id| id == "anonymous") {
        return Ok(ANONYMOUS_ACCESSOR.to_owned());
    }
    resolve_id_prefix(client, "token", &list_request(), id)
}

/// The token of clients that show none. Consul's guides call it `anonymous`.
pub(super) const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";
