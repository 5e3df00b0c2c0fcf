//! Implements `lictor acl token`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use lictor_base::model::marker::UNKNOWN_TOKEN;

use crate::api::Verbatim;
use crate::api::acl::Token;
use crate::client::{AgentClient, ApiRequest, endpoint};
use crate::error::CliError;
use crate::output::Output;
use crate::security::acl::expanded::format_expanded_token;
use crate::security::acl::format::{format_listed_token, format_token};
use crate::security::acl::grants::{
    GrantFlags, LinkKind, MergedLists, TemplateUpdateFlags, append_to_list, build_links,
    parse_node_identities, parse_service_identities, update_list,
};
use crate::security::acl::{
    AclOutputFlags, delete_acl_object, resolve_id_prefix, save_acl_object, set_if_given,
};

#[derive(Subcommand)]
pub(crate) enum TokenCommand {
    /// Creates a token with the same permissions as an existing one
    #[command(
        after_help = "lictor acl token clone -id 52335370\nlictor acl token clone -id 52335370 -description \"for the new host\""
    )]
    Clone(TokenCloneFlags),
    /// Creates a token
    #[command(
        after_help = "lictor acl token create -description \"web servers\" -policy-name web\nlictor acl token create -service-identity web -expires-ttl 1h"
    )]
    Create(Box<TokenCreateFlags>),
    /// Deletes a token
    #[command(
        after_help = "lictor acl token delete -id 52335370\nlictor acl token delete -id 52335370-8a39-474a-6d80-8b77a9a9354c"
    )]
    Delete(TokenDeleteFlags),
    /// Lists tokens; with `acl:write`, the JSON format includes their secrets
    #[command(after_help = "lictor acl token list\nlictor acl token list -format json")]
    List(AclOutputFlags),
    /// Shows a token
    #[command(
        after_help = "lictor acl token read -accessor-id 52335370 -expanded\nlictor acl token read -self"
    )]
    Read(TokenReadFlags),
    /// Updates a token; omitted fields are unchanged
    #[command(
        after_help = "lictor acl token update -accessor-id 52335370 -append-policy-name web\nlictor acl token update -id 00000000-0000-0000-0000-000000000002 -policy-name dns"
    )]
    Update(Box<TokenUpdateFlags>),
}

#[derive(Args)]
struct TokenFlags {
    /// Name of the token
    #[arg(long)]
    name: Option<String>,
    /// Description of the token
    #[arg(long)]
    description: Option<String>,
    /// ID of a role to attach, or a unique prefix; may be repeated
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
    fn apply_to_token(
        &self,
        client: &AgentClient,
        token: &mut Token,
        merged: MergedLists,
    ) -> Result<(), CliError> {
        set_if_given(&mut token.name, self.name.as_ref());
        set_if_given(&mut token.description, self.description.as_ref());
        let roles = build_links(client, LinkKind::Role, &self.role_id, &self.role_name)?;
        update_list(&mut token.roles, roles, merged.roles);
        self.grants.apply_to_grants(client, &mut token.grants, merged)
    }
}

/// Flags that select a token.
#[derive(Args)]
struct AccessorFlags {
    /// Accessor ID of the token, a unique prefix, or `anonymous`
    #[arg(long, value_name = "ID")]
    accessor_id: Option<String>,
    /// Same as `-accessor-id`
    #[arg(long)]
    id: Option<String>,
}

impl AccessorFlags {
    /// Returns the full accessor ID.
    fn resolve(&self, client: &AgentClient) -> Result<String, CliError> {
        if self.accessor_id.as_ref().zip(self.id.as_ref()).is_some_and(|(one, other)| one != other)
        {
            return Err(CliError::message("-id and -accessor-id differ; give only one of them"));
        }
        let id = self.accessor_id.as_ref().or(self.id.as_ref());
        if id.is_some_and(|id| id == "anonymous") {
            return Ok(ANONYMOUS_ACCESSOR.to_owned());
        }
        resolve_id_prefix(client, "token", &list_tokens_request(), id)
    }
}

/// Flags that add to a token's lists. Each conflicts with the flags that replace the same list.
#[derive(Args)]
struct AppendFlags {
    /// ID of a policy to add, or a unique prefix; may be repeated
    #[arg(long = "append-policy-id", value_name = "ID", conflicts_with_all = ["policy_id", "policy_name"])]
    policy_ids: Vec<String>,
    /// Name of a policy to add; may be repeated
    #[arg(long = "append-policy-name", value_name = "NAME", conflicts_with_all = ["policy_id", "policy_name"])]
    policy_names: Vec<String>,
    /// ID of a role to add, or a unique prefix; may be repeated
    #[arg(long = "append-role-id", value_name = "ID", conflicts_with_all = ["role_id", "role_name"])]
    role_ids: Vec<String>,
    /// Name of a role to add; may be repeated
    #[arg(long = "append-role-name", value_name = "NAME", conflicts_with_all = ["role_id", "role_name"])]
    role_names: Vec<String>,
    /// Service identity to add; may be repeated
    #[arg(
        long = "append-service-identity",
        value_name = "NAME:DATACENTER,…",
        conflicts_with = "service_identity"
    )]
    services: Vec<String>,
    /// Node identity to add; may be repeated
    #[arg(
        long = "append-node-identity",
        value_name = "NAME:DATACENTER",
        conflicts_with = "node_identity"
    )]
    nodes: Vec<String>,
}

impl AppendFlags {
    fn apply_to_token(&self, client: &AgentClient, token: &mut Token) -> Result<(), CliError> {
        let policies = build_links(client, LinkKind::Policy, &self.policy_ids, &self.policy_names)?;
        let grants = &mut token.grants;
        append_to_list(&mut grants.policies, policies);
        let roles = build_links(client, LinkKind::Role, &self.role_ids, &self.role_names)?;
        append_to_list(&mut token.roles, roles);
        append_to_list(&mut grants.service_identities, parse_service_identities(&self.services));
        append_to_list(&mut grants.node_identities, parse_node_identities(&self.nodes));
        Ok(())
    }
}

#[derive(Args)]
pub(crate) struct TokenCreateFlags {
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
pub(crate) struct TokenUpdateFlags {
    #[command(flatten)]
    accessor: AccessorFlags,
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
    append: AppendFlags,
    #[command(flatten)]
    templates: TemplateUpdateFlags,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(crate) struct TokenCloneFlags {
    #[command(flatten)]
    accessor: AccessorFlags,
    /// Description of the new token
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(crate) struct TokenDeleteFlags {
    #[command(flatten)]
    accessor: AccessorFlags,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(crate) struct TokenReadFlags {
    #[command(flatten)]
    accessor: AccessorFlags,
    /// Also shows the rules of the token's policies, identities and roles
    #[arg(long)]
    expanded: bool,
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
        TokenCommand::Delete(flags) => delete(flags, output),
        TokenCommand::List(flags) => {
            flags.fetch_and_print_list(&list_tokens_request(), output, format_listed_token, "\n\n")
        }
        TokenCommand::Read(flags) => read(flags, output),
        TokenCommand::Update(flags) => update(flags, output),
    }
}

/// The API reports success for an ID that names no token, because Nomad depends on that.
fn delete(flags: &TokenDeleteFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let accessor = flags.accessor.resolve(&client)?;
    // Unlike an accessor ID, a secret is case-sensitive.
    for spelling in BTreeSet::from([accessor.clone(), accessor.to_lowercase()]) {
        reject_secret(&client, &spelling)?;
    }
    // The API gives the same error if the caller's own token is unknown.
    if let Err(CliError::HttpStatus { code: 403, body, .. }) = read_token(&client, &accessor)
        && body.contains(UNKNOWN_TOKEN)
        && read_token(&client, "self").is_ok()
    {
        return Err(CliError::with_hint(
            "No token was deleted: no token has this accessor ID",
            "`lictor acl token list` shows the tokens",
        ));
    }
    delete_acl_object(&client, "Token", &accessor, output)
}

fn reject_secret(client: &AgentClient, id: &str) -> Result<(), CliError> {
    let request = read_token_request("self").with_param("token", Some(id.to_owned()));
    match client.fetch_json::<Token>(&request) {
        Ok(Token { accessor, .. }) if !accessor.eq_ignore_ascii_case(id) => {
            Err(CliError::with_hint(
                "No token was deleted: this ID is a token's secret, not its accessor ID",
                format!("run `lictor acl token delete -id {accessor}`"),
            ))
        }
        Ok(_) | Err(CliError::HttpStatus { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

fn read(flags: &TokenReadFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let mut accessor =
        if flags.own { "self".to_owned() } else { flags.accessor.resolve(&client)? };
    if !flags.expanded {
        return flags.listing.print(&read_token(&client, &accessor)?, output, format_token);
    }
    if flags.own {
        // `/v1/acl/token/self` does not expand the token.
        accessor = read_token(&client, &accessor)?.decoded.accessor;
    }
    let request = read_token_request(&accessor).with_param("expanded", Some("true".to_owned()));
    flags.listing.print(&client.fetch_json(&request)?, output, format_expanded_token)
}

fn create(flags: &TokenCreateFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let mut token = Token {
        accessor: flags.accessor.clone().unwrap_or_default(),
        secret: flags.secret.clone().unwrap_or_default(),
        local: flags.local,
        expiration_ttl: flags.expires_ttl.clone(),
        ..Token::default()
    };
    flags.token.apply_to_token(&client, &mut token, MergedLists::default())?;
    let stored = save_acl_object(&client, "Failed to create new token", "/v1/acl/token", &token)?;
    flags.listing.print(&stored, output, format_token)
}

fn update(flags: &TokenUpdateFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let accessor = flags.accessor.resolve(&client)?;
    let mut token = read_token(&client, &accessor)?.decoded;
    let merged = MergedLists {
        policies: flags.merge_policies,
        roles: flags.merge_roles,
        services: flags.merge_service_identities,
        nodes: flags.merge_node_identities,
        templates: false,
    };
    flags.token.apply_to_token(&client, &mut token, merged)?;
    flags.append.apply_to_token(&client, &mut token)?;
    flags.templates.apply_to_grants(&flags.token.grants, &mut token.grants)?;
    let context = format!("Failed to update token {accessor}");
    let stored = save_acl_object(&client, &context, &format!("/v1/acl/token/{accessor}"), &token)?;
    flags.listing.print(&stored, output, format_token)
}

fn clone_token(flags: &TokenCloneFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let accessor = flags.accessor.resolve(&client)?;
    let description = flags.description.clone().unwrap_or_default();
    let token = Token { description, ..Token::default() };
    let path = format!("/v1/acl/token/{accessor}/clone");
    let stored = save_acl_object(&client, "Error cloning token", &path, &token)?;
    flags.listing.print(&stored, output, format_token)
}

fn read_token(client: &AgentClient, accessor: &str) -> Result<Verbatim<Token>, CliError> {
    client.fetch_json(&read_token_request(accessor))
}

fn read_token_request(accessor: &str) -> ApiRequest<'static> {
    let path = format!("/v1/acl/token/{}", endpoint::percent_encode(accessor));
    ApiRequest::get("Error reading token", path)
}

fn list_tokens_request() -> ApiRequest<'static> {
    ApiRequest::get("Failed to retrieve the token list", "/v1/acl/tokens")
}

/// Accessor ID of the anonymous token, which applies to requests without a token. Consul's guides
/// call it `anonymous`.
pub(super) const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";
