//! Implements `lictor acl role`.

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use crate::cli::acl::format::{format_role, format_roles, string_field};
use crate::cli::acl::{
    AclOutputFlags, AclSelectFlags, IdOrNameFlags, build_policy_or_role_links, delete_acl_object,
    initial_fields_for_update, parse_node_identity, parse_service_identity, save_acl_object,
    set_field_if_some, set_list_unless_empty,
};
use crate::cli::client::{AgentClient, ApiRequest, decode_json};
use crate::cli::error::CliError;
use crate::cli::output::Output;

#[derive(Subcommand)]
pub(in crate::cli) enum RoleCommand {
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
    Update(RoleFlags),
}

#[derive(Args)]
pub(in crate::cli) struct RoleFlags {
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

/// Flags that attach policies and identities to a role or token.
#[derive(Args)]
pub(super) struct GrantFlags {
    /// ID of a policy to attach; may be repeated
    #[arg(long, value_name = "ID")]
    policy_id: Vec<String>,
    /// Name of a policy to attach; may be repeated
    #[arg(long, value_name = "NAME")]
    policy_name: Vec<String>,
    /// Service identity, which lets a service register itself; may be repeated
    #[arg(long, value_name = "NAME:DATACENTER,…")]
    service_identity: Vec<String>,
    /// Node identity, which lets an agent register its node; may be repeated
    #[arg(long, value_name = "NAME:DATACENTER")]
    node_identity: Vec<String>,
    /// Policy template to attach, such as `builtin/service`
    #[arg(long, value_name = "TEMPLATE")]
    templated_policy: Option<String>,
    /// Variable for the policy template, such as `name:web`
    #[arg(long, value_name = "VARIABLE:VALUE", requires = "templated_policy", value_parser = parse_template_variable)]
    var: Vec<(String, String)>,
}

impl GrantFlags {
    /// Writes the policies and identities given by these flags into `object`, the JSON of a role or
    /// token.
    pub(super) fn apply_to_role_or_token(&self, object: &mut Map<String, Value>) {
        set_list_unless_empty(
            object,
            "Policies",
            build_policy_or_role_links(&self.policy_id, &self.policy_name),
        );
        let services =
            self.service_identity.iter().map(|text| parse_service_identity(text)).collect();
        set_list_unless_empty(object, "ServiceIdentities", services);
        let nodes = self.node_identity.iter().map(|text| parse_node_identity(text)).collect();
        set_list_unless_empty(object, "NodeIdentities", nodes);
        let templated = self.templated_policy.iter().map(|name| {
            let variables = self.var.iter().map(|(name, value)| (name.clone(), json!(value)));
            let variables: Map<String, Value> = variables.collect();
            json!({ "TemplateName": name, "TemplateVariables": variables })
        });
        set_list_unless_empty(object, "TemplatedPolicies", templated.collect());
    }
}

fn parse_template_variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once(':').ok_or("expected `:` between variable and value")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) fn run(command: &RoleCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        RoleCommand::Create(flags) => {
            let client = flags.listing.open_client(output)?;
            save_role(
                &client,
                "Failed to create new role",
                "/v1/acl/role",
                Map::new(),
                flags,
                output,
            )
        }
        RoleCommand::Delete(flags) => {
            let client = flags.listing.open_client(output)?;
            let role = read_role(&client, &flags.object)?;
            delete_acl_object(&client, "Role", string_field(&role, "ID"), output)
        }
        RoleCommand::List(flags) => {
            let client = flags.open_client(output)?;
            flags.print(&client.fetch_json(&list_roles_request())?, output, format_roles)
        }
        RoleCommand::Read(flags) => {
            let client = flags.listing.open_client(output)?;
            flags.listing.print(&read_role(&client, &flags.object)?, output, format_role)
        }
        RoleCommand::Update(flags) => {
            let client = flags.listing.open_client(output)?;
            let role = read_role(&client, &flags.role)?;
            let path = format!("/v1/acl/role/{}", string_field(&role, "ID"));
            let role = initial_fields_for_update(role, flags.no_merge);
            save_role(&client, "Error updating role", &path, role, flags, output)
        }
    }
}

fn save_role(
    client: &AgentClient,
    context: &str,
    path: &str,
    mut role: Map<String, Value>,
    flags: &RoleFlags,
    output: &mut Output,
) -> Result<(), CliError> {
    let existing = role.clone();
    set_field_if_some(&mut role, "Name", flags.role.name.clone());
    set_field_if_some(&mut role, "Description", flags.description.clone());
    flags.grants.apply_to_role_or_token(&mut role);
    for key in ["Policies", "ServiceIdentities", "NodeIdentities", "TemplatedPolicies"] {
        prepend_existing_list_entries(&existing, &mut role, key);
    }
    flags.listing.print(&save_acl_object(client, context, path, role)?, output, format_role)
}

/// Keeps the stored entries of a list such as `Policies` in an update, by prepending
/// `existing[key]` to `object[key]` without duplicates.
///
/// If both lists have a service identity for the same service, only the one in `object` is kept.
pub(super) fn prepend_existing_list_entries(
    existing: &Map<String, Value>,
    object: &mut Map<String, Value>,
    key: &str,
) {
    let retained = existing.get(key).and_then(Value::as_array);
    let (Some(retained), Some(Value::Array(list))) = (retained, object.get_mut(key)) else {
        return;
    };
    let service = |identity: &Value| identity.get("ServiceName").cloned();
    let is_replaced = |entry: &Value| {
        list.contains(entry)
            || list.iter().any(|new| service(new).is_some_and(|it| Some(it) == service(entry)))
    };
    let retained: Vec<Value> =
        retained.iter().filter(|entry| !is_replaced(entry)).cloned().collect();
    list.splice(0..0, retained);
}

fn read_role(client: &AgentClient, role: &IdOrNameFlags) -> Result<Value, CliError> {
    let (path, id_or_name) = role.resolve_api_path(client, "role", &list_roles_request())?;
    let context = "Error reading role";
    let found = client.fetch_if_exists(&ApiRequest::get(context, path))?;
    let found = found.ok_or_else(|| CliError::Message(format!("Role not found: {id_or_name}")))?;
    decode_json(context, &found)
}

fn list_roles_request() -> ApiRequest<'static> {
    ApiRequest::get("Failed to retrieve the role list", "/v1/acl/roles")
}
