//! Implements `lictor acl role`.

use clap::{Args, Subcommand};

use crate::api::Verbatim;
use crate::api::acl::Role;
use crate::client::{AgentClient, ApiRequest};
use crate::error::CliError;
use crate::output::Output;
use crate::security::acl::format::{format_listed_role, format_role};
use crate::security::acl::grants::{GrantFlags, MergedLists, TemplateUpdateFlags};
use crate::security::acl::{
    AclOutputFlags, AclSelectFlags, IdOrNameFlags, delete_acl_object, read_acl_object,
    reject_id_of_new_object, save_acl_object, set_if_given,
};

#[derive(Subcommand)]
pub(crate) enum RoleCommand {
    /// Creates a role
    #[command(
        after_help = "lictor acl role create -name web -policy-name web -policy-name reader\nlictor acl role create -name db -service-identity db"
    )]
    Create(RoleFlags),
    /// Deletes a role
    #[command(
        after_help = "lictor acl role delete -name web\nlictor acl role delete -id 4d6fd949-01a7-af81-8b82-a6bf2834bfa9"
    )]
    Delete(AclSelectFlags),
    /// Lists roles
    #[command(after_help = "lictor acl role list\nlictor acl role list -format json")]
    List(AclOutputFlags),
    /// Shows a role
    #[command(
        after_help = "lictor acl role read -name web\nlictor acl role read -id 4d6fd949-01a7-af81-8b82-a6bf2834bfa9"
    )]
    Read(AclSelectFlags),
    /// Updates a role; adds the given policies and identities to the existing ones
    #[command(
        after_help = "lictor acl role update -name web -policy-name writer\nlictor acl role update -id 4d6fd949-01a7-af81-8b82-a6bf2834bfa9 -description \"the web servers\""
    )]
    Update(RoleUpdateFlags),
}

#[derive(Args)]
pub(crate) struct RoleFlags {
    #[command(flatten)]
    role: IdOrNameFlags,
    /// Description of the role
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    grants: GrantFlags,
    /// Replaces the role instead of merging the changes
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    listing: AclOutputFlags,
}

impl RoleFlags {
    /// Sets the fields of `role` for which a flag was given, and adds to its lists.
    fn apply_to_role(&self, client: &AgentClient, role: &mut Role) -> Result<(), CliError> {
        set_if_given(&mut role.name, self.role.name.as_ref());
        set_if_given(&mut role.description, self.description.as_ref());
        self.grants.apply_to_grants(client, &mut role.grants, MergedLists::ALL)
    }
}

#[derive(Args)]
pub(crate) struct RoleUpdateFlags {
    #[command(flatten)]
    common: RoleFlags,
    #[command(flatten)]
    templates: TemplateUpdateFlags,
}

pub(super) fn run(command: &RoleCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        RoleCommand::Create(flags) => {
            reject_id_of_new_object(flags.role.id.as_ref())?;
            let client = flags.listing.open_client(output)?;
            let mut role = Role::default();
            flags.apply_to_role(&client, &mut role)?;
            let stored =
                save_acl_object(&client, "Failed to create new role", "/v1/acl/role", &role)?;
            flags.listing.print(&stored, output, format_role)
        }
        RoleCommand::Delete(flags) => {
            let client = flags.listing.open_client(output)?;
            let role = read_role(&client, &flags.object)?;
            flags.object.check_name(&role.decoded.name)?;
            delete_acl_object(&client, "Role", &role.decoded.id, output)
        }
        RoleCommand::List(flags) => {
            flags.fetch_and_print_list(&list_roles_request(), output, format_listed_role, "\n")
        }
        RoleCommand::Read(flags) => {
            let client = flags.listing.open_client(output)?;
            flags.listing.print(&read_role(&client, &flags.object)?, output, format_role)
        }
        RoleCommand::Update(RoleUpdateFlags { common: flags, templates }) => {
            let client = flags.listing.open_client(output)?;
            let role = read_role(&client, &flags.role)?.decoded;
            let path = format!("/v1/acl/role/{}", role.id);
            let mut role = if flags.no_merge { Role::default() } else { role };
            flags.apply_to_role(&client, &mut role)?;
            templates.apply_to_grants(&flags.grants, &mut role.grants)?;
            let stored = save_acl_object(&client, "Error updating role", &path, &role)?;
            flags.listing.print(&stored, output, format_role)
        }
    }
}

fn read_role(client: &AgentClient, role: &IdOrNameFlags) -> Result<Verbatim<Role>, CliError> {
    let (path, id_or_name) = role.resolve_api_path(client, "role", &list_roles_request())?;
    let request = ApiRequest::get("Error reading role", path);
    read_acl_object(client, &request, format!("Role not found: {id_or_name}"))
}

pub(super) fn list_roles_request() -> ApiRequest<'static> {
    ApiRequest::get("Failed to retrieve the role list", "/v1/acl/roles")
}
