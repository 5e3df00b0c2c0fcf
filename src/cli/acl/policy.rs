//! `lictor acl policy`

use clap::{Args, Subcommand};
use serde_json::{Map, Value};

use crate::cli::acl::show::{policies_text, policy_text, shown};
use crate::cli::acl::{Chosen, NamedEntry, ObjectFlags, delete, kept, set, stated, store};
use crate::cli::client::{AgentClient, Request};
use crate::cli::fault::Fault;
use crate::cli::output::Output;

#[derive(Subcommand)]
pub(in crate::cli) enum Verb {
    /// Creates a policy
    #[command(
        after_help = "lictor acl policy create -name web -rules @web.hcl\nlictor acl policy create -name reader -rules 'key_prefix \"\" { policy = \"read\" }'"
    )]
    Create(Stated),
    /// Deletes a policy
    #[command(
        after_help = "lictor acl policy delete -name web\nlictor acl policy delete -id 85cab7c7-348a-1a9f-535a-67f73964cab5"
    )]
    Delete(Chosen),
    /// Lists policies
    #[command(after_help = "lictor acl policy list\nlictor acl policy list -format json")]
    List(ObjectFlags),
    /// Shows a policy
    #[command(
        after_help = "lictor acl policy read -name web\nlictor acl policy read -id 85cab7c7-348a-1a9f-535a-67f73964cab5"
    )]
    Read(Chosen),
    /// Changes a policy; what is not named stays
    #[command(
        after_help = "lictor acl policy update -name web -rules @web.hcl\nlictor acl policy update -id 85cab7c7-348a-1a9f-535a-67f73964cab5 -name web2"
    )]
    Update(Stated),
}

#[derive(Args)]
pub(in crate::cli) struct Stated {
    #[command(flatten)]
    policy: NamedEntry,
    /// For people
    #[arg(long)]
    description: Option<String>,
    /// The rules, `@CLUSTER_ID_FILE`, or `-` for standard input
    #[arg(long)]
    rules: Option<String>,
    /// Where it applies, if not everywhere; may be repeated
    #[arg(long, value_name = "DATACENTER")]
    valid_datacenter: Vec<String>,
    /// Replaces the whole policy
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    listing: ObjectFlags,
}

pub(super) fn run(verb: &Verb, output: &mut Output) -> Result<(), Fault> {
    match verb {
        Verb::Create(flags) => create(flags, output),
        Verb::Delete(flags) => {
            let client = flags.listing.open(output)?;
            let policy = find(&client, &flags.object)?;
            delete(&client, "Policy", shown(&policy, "ID"), output)
        }
        Verb::List(flags) => {
            let client = flags.open(output)?;
            flags.print(&client.ask_json(&all())?, output, policies_text)
        }
        Verb::Read(flags) => {
            let client = flags.listing.open(output)?;
            flags.listing.print(&find(&client, &flags.object)?, output, policy_text)
        }
        Verb::Update(flags) => update(flags, output),
    }
}

fn create(flags: &Stated, output: &mut Output) -> Result<(), Fault> {
    if flags.policy.name.is_none() {
        return Err(Fault::Refused("Missing required '-name' flag".to_owned()));
    }
    let client = flags.listing.open(output)?;
    let mut policy = Map::new();
    flags.lay_over(&mut policy)?;
    let stored = store(&client, "Failed to create new policy", "/v1/acl/policy", policy)?;
    flags.listing.print(&stored, output, policy_text)
}

fn update(flags: &Stated, output: &mut Output) -> Result<(), Fault> {
    let client = flags.listing.open(output)?;
    let before = find(&client, &flags.policy)?;
    let path = format!("/v1/acl/policy/{}", shown(&before, "ID"));
    let mut policy = kept(before, flags.no_merge);
    flags.lay_over(&mut policy)?;
    let stored = store(&client, "Error updating policy", &path, policy)?;
    flags.listing.print(&stored, output, policy_text)
}

impl Stated {
    /// Changes what the flags name.
    fn lay_over(&self, policy: &mut Map<String, Value>) -> Result<(), Fault> {
        set(policy, "Name", self.policy.name.clone());
        set(policy, "Description", self.description.clone());
        set(policy, "Rules", self.rules.as_deref().map(stated).transpose()?);
        let datacenters =
            (!self.valid_datacenter.is_empty()).then(|| self.valid_datacenter.clone());
        set(policy, "Datacenters", datacenters);
        Ok(())
    }
}

fn find(client: &AgentClient, policy: &NamedEntry) -> Result<Value, Fault> {
    let (path, _) = policy.path(client, "policy", &all())?;
    client.ask_json(&Request::get("Error reading policy", path))
}

fn all() -> Request<'static> {
    Request::get("Failed to retrieve the policy list", "/v1/acl/policies")
}
