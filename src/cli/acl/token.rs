//! Implements `lictor acl token`.

use clap::{Args, Subcommand};
use serde_json::{Map, Value};

use crate::cli::acl::format::{format_token, format_tokens};
use crate::cli::acl::role::{GrantFlags, prepend_existing_list_entries};
use crate::cli::acl::{
    AclOutputFlags, build_policy_or_role_links, delete_acl_object, resolve_id_prefix,
    save_acl_object, set_field_if_some, set_list_unless_empty,
};
use crate::cli::client::{AgentClient, ApiRequest, endpoint};
use crate::cli::error::CliError;
use crate::cli::output::Output;

#[derive(Subcommand)]
pub(in crate::cli) enum TokenCommand {
    /// Creates a token with the same permissions as an existing one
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
    /// Updates a token; omitted fields are unchanged
    #[command(
        after_help = "lictor acl token update -id 52335370 -policy-name web\nlictor acl token update -id 00000000-0000-0000-0000-000000000002 -policy-name dns"
    )]
    Update(TokenUpdateFlags),
}

#[derive(Args)]
struct TokenFlags {
    /// Description of the token
    #[arg(long)]
    description: Option<String>,
    /// ID of a role to attach; may be repeated
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
    /// Name of a role to attach; may be repeated
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
    #[command(flatten)]
    grants: GrantFlags,
}

impl TokenFlags {
    /// Sets the fields of `token` for which a flag was given.
    fn apply_to_token(&self, token: &mut Map<String, Value>) {
        set_field_if_some(token, "Description", self.description.clone());
        set_list_unless_empty(
            token,
            "Roles",
            build_policy_or_role_links(&self.role_id, &self.role_name),
        );
        self.grants.apply_to_role_or_token(token);
    }
}

#[derive(Args)]
pub(in crate::cli) struct TokenCreateFlags {
    /// Accessor ID; random by default
    #[arg(long, value_name = "UUID")]
    accessor: Option<String>,
    /// Secret ID; random by default
    #[arg(long, value_name = "UUID")]
    secret: Option<String>,
    /// Makes the token local to its datacenter
    #[arg(long)]
    local: bool,
    /// Lifetime of the token, such as `1h`; unlimited by default
    #[arg(long, value_name = "DURATION")]
    expires_ttl: Option<String>,
    #[command(flatten)]
    token: TokenFlags,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(in crate::cli) struct TokenUpdateFlags {
    /// Accessor ID of the token, or a unique prefix
    #[arg(long)]
    id: Option<String>,
    /// Adds to the token's policies instead of replacing them
    #[arg(long)]
    merge_policies: bool,
    /// Adds to the token's roles instead of replacing them
    #[arg(long)]
    merge_roles: bool,
    /// Adds to the token's service identities instead of replacing them
    #[arg(long)]
    merge_service_identities: bool,
    /// Adds to the token's node identities instead of replacing them
    #[arg(long)]
    merge_node_identities: bool,
    #[command(flatten)]
    token: TokenFlags,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(in crate::cli) struct TokenCloneFlags {
    /// Accessor ID of the token to clone, or a unique prefix
    #[arg(long)]
    id: Option<String>,
    /// Description of the new token
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    listing: AclOutputFlags,
}

/// Flags of the commands that show or delete a token or binding rule.
#[derive(Args)]
pub(in crate::cli) struct AclIdFlags {
    /// ID of the token or binding rule, or a unique prefix
    #[arg(long)]
    pub(super) id: Option<String>,
    #[command(flatten)]
    pub(super) listing: AclOutputFlags,
}

#[derive(Args)]
pub(in crate::cli) struct TokenReadFlags {
    /// Accessor ID of the token, or a unique prefix
    #[arg(long)]
    id: Option<String>,
    /// Shows the current token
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
            delete_acl_object(
                &client,
                "Token",
                &resolve_accessor_id(&client, flags.id.as_ref())?,
                output,
            )
        }
        TokenCommand::List(flags) => {
            let client = flags.open_client(output)?;
            flags.print(&client.fetch_json(&list_tokens_request())?, output, format_tokens)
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
    flags.token.apply_to_token(&mut token);
    set_field_if_some(&mut token, "AccessorID", flags.accessor.clone());
    set_field_if_some(&mut token, "SecretID", flags.secret.clone());
    set_field_if_some(&mut token, "Local", flags.local.then_some(true));
    set_field_if_some(&mut token, "ExpirationTTL", flags.expires_ttl.clone());
    let stored = save_acl_object(&client, "Failed to create new token", "/v1/acl/token", token)?;
    flags.listing.print(&stored, output, format_token)
}

fn update(flags: &TokenUpdateFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let accessor = resolve_accessor_id(&client, flags.id.as_ref())?;
    let mut token = read_token(&client, &accessor)?.as_object().cloned().unwrap_or_default();
    let existing = token.clone();
    flags.token.apply_to_token(&mut token);
    let merged = [
        ("Policies", flags.merge_policies),
        ("Roles", flags.merge_roles),
        ("ServiceIdentities", flags.merge_service_identities),
        ("NodeIdentities", flags.merge_node_identities),
    ];
    for (key, _) in merged.into_iter().filter(|(_, is_merged)| *is_merged) {
        prepend_existing_list_entries(&existing, &mut token, key);
    }
    let context = format!("Failed to update token {accessor}");
    let stored = save_acl_object(&client, &context, &format!("/v1/acl/token/{accessor}"), token)?;
    flags.listing.print(&stored, output, format_token)
}

fn clone_token(flags: &TokenCloneFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let accessor = resolve_accessor_id(&client, flags.id.as_ref())?;
    let mut token = Map::new();
    set_field_if_some(&mut token, "Description", flags.description.clone());
    let path = format!("/v1/acl/token/{accessor}/clone");
    let stored = save_acl_object(&client, "Error cloning token", &path, token)?;
    flags.listing.print(&stored, output, format_token)
}

fn read_token(client: &AgentClient, accessor: &str) -> Result<Value, CliError> {
    let path = format!("/v1/acl/token/{}", endpoint::percent_encode(accessor));
    client.fetch_json(&ApiRequest::get("Error reading token", path))
}

fn list_tokens_request() -> ApiRequest<'static> {
    ApiRequest::get("Failed to retrieve the token list", "/v1/acl/tokens")
}

/// Expands an accessor ID prefix, or the name `anonymous`, to the full accessor ID.
fn resolve_accessor_id(client: &AgentClient, id: Option<&String>) -> Result<String, CliError> {
    if id.is_some_and(|id| id == "anonymous") {
        return Ok(ANONYMOUS_ACCESSOR.to_owned());
    }
    resolve_id_prefix(client, "token", &list_tokens_request(), id)
}

/// Accessor ID of the anonymous token, which applies to requests without a token. Consul's guides
/// call it `anonymous`.
pub(super) const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";
