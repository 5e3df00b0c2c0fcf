//! `lictor acl token`

use clap::{Args, Subcommand};
use serde_json::{Map, Value};

use crate::cli::acl::role::{Granted, merge};
use crate::cli::acl::show::{token_text, tokens_text};
use crate::cli::acl::{ObjectFlags, delete, links, set, set_list, store, whole_id};
use crate::cli::client::{AgentClient, Request, endpoint};
use crate::cli::fault::Fault;
use crate::cli::output::Output;

#[derive(Subcommand)]
pub(in crate::cli) enum Verb {
    /// Makes another token that may do the same
    #[command(
        after_help = "lictor acl token clone -id 52335370\nlictor acl token clone -id 52335370 -description \"for the new host\""
    )]
    Clone(Cloned),
    /// Creates a token
    #[command(
        after_help = "lictor acl token create -description \"web servers\" -policy-name web\nlictor acl token create -service-identity web -expires-ttl 1h"
    )]
    Create(CreatedToken),
    /// Deletes a token
    #[command(
        after_help = "lictor acl token delete -id 52335370\nlictor acl token delete -id 52335370-8a39-474a-6d80-8b77a9a9354c"
    )]
    Delete(ChosenId),
    /// Lists tokens, without their secrets
    #[command(after_help = "lictor acl token list\nlictor acl token list -format json")]
    List(ObjectFlags),
    /// Shows a token
    #[command(after_help = "lictor acl token read -id 52335370\nlictor acl token read -self")]
    Read(Read),
    /// Changes a token; what is not named stays
    #[command(
        after_help = "lictor acl token update -id 52335370 -policy-name web\nlictor acl token update -id 00000000-0000-0000-0000-000000000002 -policy-name dns"
    )]
    Update(Updated),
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
    grants: Granted,
}

impl TokenFlags {
    /// Changes what the flags name.
    fn lay_over(&self, token: &mut Map<String, Value>) {
        set(token, "Description", self.description.clone());
        set_list(token, "Roles", links(&self.role_id, &self.role_name));
        self.grants.lay_over(token);
    }
}

#[derive(Args)]
pub(in crate::cli) struct CreatedToken {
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
    listing: ObjectFlags,
}

#[derive(Args)]
pub(in crate::cli) struct Updated {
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
    listing: ObjectFlags,
}

#[derive(Args)]
pub(in crate::cli) struct Cloned {
    /// Its accessor, or how that begins
    #[arg(long)]
    id: Option<String>,
    /// For people
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    listing: ObjectFlags,
}

/// A token or binding rule to show or delete.
#[derive(Args)]
pub(in crate::cli) struct ChosenId {
    /// Its id, or how that begins
    #[arg(long)]
    pub(super) id: Option<String>,
    #[command(flatten)]
    pub(super) listing: ObjectFlags,
}

#[derive(Args)]
pub(in crate::cli) struct Read {
    /// Its accessor, or how that begins
    #[arg(long)]
    id: Option<String>,
    /// The one that is in use
    #[arg(long = "self")]
    own: bool,
    #[command(flatten)]
    listing: ObjectFlags,
}

pub(super) fn run(verb: &Verb, output: &mut Output) -> Result<(), Fault> {
    match verb {
        Verb::Clone(flags) => clone(flags, output),
        Verb::Create(flags) => create(flags, output),
        Verb::Delete(flags) => {
            let client = flags.listing.open(output)?;
            delete(&client, "Token", &find(&client, flags.id.as_ref())?, output)
        }
        Verb::List(flags) => {
            let client = flags.open(output)?;
            flags.print(&client.ask_json(&all())?, output, tokens_text)
        }
        Verb::Read(flags) => {
            let client = flags.listing.open(output)?;
            let accessor =
                if flags.own { "self".to_owned() } else { find(&client, flags.id.as_ref())? };
            flags.listing.print(&read(&client, &accessor)?, output, token_text)
        }
        Verb::Update(flags) => update(flags, output),
    }
}

fn create(flags: &CreatedToken, output: &mut Output) -> Result<(), Fault> {
    let client = flags.listing.open(output)?;
    let mut token = Map::new();
    flags.token.lay_over(&mut token);
    set(&mut token, "AccessorID", flags.accessor.clone());
    set(&mut token, "SecretID", flags.secret.clone());
    set(&mut token, "Local", flags.local.then_some(true));
    set(&mut token, "ExpirationTTL", flags.expires_ttl.clone());
    let stored = store(&client, "Failed to create new token", "/v1/acl/token", token)?;
    flags.listing.print(&stored, output, token_text)
}

fn update(flags: &Updated, output: &mut Output) -> Result<(), Fault> {
    let client = flags.listing.open(output)?;
    let accessor = find(&client, flags.id.as_ref())?;
    let mut token = read(&client, &accessor)?.as_object().cloned().unwrap_or_default();
    let before = token.clone();
    flags.token.lay_over(&mut token);
    let merged = [
        ("Policies", flags.merge_policies),
        ("Roles", flags.merge_roles),
        ("ServiceIdentities", flags.merge_service_identities),
        ("NodeIdentities", flags.merge_node_identities),
    ];
    for (key, _) in merged.into_iter().filter(|(_, is_merged)| *is_merged) {
        merge(&before, &mut token, key);
    }
    let doing = format!("Failed to update token {accessor}");
    let stored = store(&client, &doing, &format!("/v1/acl/token/{accessor}"), token)?;
    flags.listing.print(&stored, output, token_text)
}

fn clone(flags: &Cloned, output: &mut Output) -> Result<(), Fault> {
    let client = flags.listing.open(output)?;
    let accessor = find(&client, flags.id.as_ref())?;
    let mut token = Map::new();
    set(&mut token, "Description", flags.description.clone());
    let path = format!("/v1/acl/token/{accessor}/clone");
    let stored = store(&client, "Error cloning token", &path, token)?;
    flags.listing.print(&stored, output, token_text)
}

fn read(client: &AgentClient, accessor: &str) -> Result<Value, Fault> {
    let path = format!("/v1/acl/token/{}", endpoint::encode(accessor));
    client.ask_json(&Request::get("Error reading token", path))
}

fn all() -> Request<'static> {
    Request::get("Failed to retrieve the token list", "/v1/acl/tokens")
}

/// The accessor that a flag names, whole or by its beginning.
fn find(client: &AgentClient, id: Option<&String>) -> Result<String, Fault> {
    if id.is_some_and(|id| id == "anonymous") {
        return Ok(ANONYMOUS_ACCESSOR.to_owned());
    }
    whole_id(client, "token", &all(), id)
}

/// The token of clients that show none. Consul's guides call it `anonymous`.
pub(super) const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";
