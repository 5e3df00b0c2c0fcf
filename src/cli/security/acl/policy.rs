//! Implements `lictor acl policy`.

use clap::{Args, Subcommand};

use crate::api::Verbatim;
use crate::api::acl::Policy;
use crate::client::{AgentClient, ApiRequest};
use crate::error::CliError;
use crate::output::Output;
use crate::security::acl::format::{format_listed_policy, format_policy};
use crate::security::acl::{
    AclOutputFlags, AclSelectFlags, IdOrNameFlags, delete_acl_object, read_file_stdin_or_literal,
    reject_id_of_new_object, save_acl_object, set_if_given,
};

#[derive(Subcommand)]
pub(crate) enum PolicyCommand {
    /// Creates a policy
    #[command(
        after_help = "lictor acl policy create -name web -rules @web.hcl\nlictor acl policy create -name reader -rules 'key_prefix \"\" { policy = \"read\" }'"
    )]
    Create(PolicyFlags),
    /// Deletes a policy
    #[command(
        after_help = "lictor acl policy delete -name web\nlictor acl policy delete -id 85cab7c7-348a-1a9f-535a-67f73964cab5"
    )]
    Delete(AclSelectFlags),
    /// Lists policies
    #[command(after_help = "lictor acl policy list\nlictor acl policy list -format json")]
    List(AclOutputFlags),
    /// Shows a policy
    #[command(
        after_help = "lictor acl policy read -name web\nlictor acl policy read -id 85cab7c7-348a-1a9f-535a-67f73964cab5"
    )]
    Read(AclSelectFlags),
    /// Updates a policy; omitted fields are unchanged
    #[command(
        after_help = "lictor acl policy update -name web -rules @web.hcl\nlictor acl policy update -id 85cab7c7-348a-1a9f-535a-67f73964cab5 -name web2"
    )]
    Update(PolicyFlags),
}

#[derive(Args)]
pub(crate) struct PolicyFlags {
    #[command(flatten)]
    policy: IdOrNameFlags,
    /// Description of the policy
    #[arg(long)]
    description: Option<String>,
    /// The rules, `@FILE`, or `-` for standard input
    #[arg(long)]
    rules: Option<String>,
    /// Restricts the policy to this datacenter; may be repeated
    #[arg(long, value_name = "DATACENTER")]
    valid_datacenter: Vec<String>,
    /// Replaces the policy instead of merging the changes
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    listing: AclOutputFlags,
}

pub(super) fn run(command: &PolicyCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        PolicyCommand::Create(flags) => create(flags, output),
        PolicyCommand::Delete(flags) => {
            let client = flags.listing.open_client(output)?;
            let policy = read_policy(&client, &flags.object)?;
            flags.object.check_name(&policy.decoded.name)?;
            delete_acl_object(&client, "Policy", &policy.decoded.id, output)
        }
        PolicyCommand::List(flags) => {
            flags.fetch_and_print_list(&list_policies_request(), output, format_listed_policy, "\n")
        }
        PolicyCommand::Read(flags) => {
            let client = flags.listing.open_client(output)?;
            flags.listing.print(&read_policy(&client, &flags.object)?, output, format_policy)
        }
        PolicyCommand::Update(flags) => update(flags, output),
    }
}

fn create(flags: &PolicyFlags, output: &mut Output) -> Result<(), CliError> {
    reject_id_of_new_object(flags.policy.id.as_ref())?;
    if flags.policy.name.is_none() {
        return Err(CliError::message("Missing required '-name' flag"));
    }
    let client = flags.listing.open_client(output)?;
    let mut policy = Policy::default();
    flags.apply_to_policy(&mut policy)?;
    let stored =
        save_acl_object(&client, "Failed to create new policy", "/v1/acl/policy", &policy)?;
    flags.listing.print(&stored, output, format_policy)
}

fn update(flags: &PolicyFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let existing = read_policy(&client, &flags.policy)?.decoded;
    let path = format!("/v1/acl/policy/{}", existing.id);
    let mut policy = if flags.no_merge { Policy::default() } else { existing };
    flags.apply_to_policy(&mut policy)?;
    let stored = save_acl_object(&client, "Error updating policy", &path, &policy)?;
    flags.listing.print(&stored, output, format_policy)
}

impl PolicyFlags {
    /// Sets the fields of `policy` for which a flag was given.
    fn apply_to_policy(&self, policy: &mut Policy) -> Result<(), CliError> {
        set_if_given(&mut policy.name, self.policy.name.as_ref());
        set_if_given(&mut policy.description, self.description.as_ref());
        if let Some(rules) = &self.rules {
            policy.rules = read_file_stdin_or_literal(rules)?;
        }
        if !self.valid_datacenter.is_empty() {
            policy.datacenters.clone_from(&self.valid_datacenter);
        }
        Ok(())
    }
}

fn read_policy(client: &AgentClient, policy: &IdOrNameFlags) -> Result<Verbatim<Policy>, CliError> {
    let (path, _) = policy.resolve_api_path(client, "policy", &list_policies_request())?;
    client.fetch_json(&ApiRequest::get("Error reading policy", path))
}

pub(super) fn list_policies_request() -> ApiRequest<'static> {
    ApiRequest::get("Failed to retrieve the policy list", "/v1/acl/policies")
}
