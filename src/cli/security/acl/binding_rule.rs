//! Implements `lictor acl binding-rule`.

use clap::{Args, Subcommand};
use serde_json::{Map, json};

use crate::api::Verbatim;
use crate::api::acl::BindingRule;
use crate::client::{AgentClient, ApiRequest};
use crate::error::CliError;
use crate::output::Output;
use crate::security::acl::auth_method::require_flag;
use crate::security::acl::format::{format_binding_rule, format_listed_binding_rule};
use crate::security::acl::{
    AclOutputFlags, read_acl_object, reject_id_of_new_object, resolve_id_prefix, save_acl_object,
    set_if_given,
};

#[derive(Subcommand)]
pub(crate) enum BindingRuleCommand {
    /// Creates a binding rule
    #[command(
        after_help = "lictor acl binding-rule create -method sso -bind-type role -bind-name 'team-${value.team}'\nlictor acl binding-rule create -method kube -bind-type service -bind-name '${serviceaccount.name}' -selector 'serviceaccount.namespace==prod'"
    )]
    Create(BindingRuleFlags),
    /// Deletes a binding rule
    #[command(
        after_help = "lictor acl binding-rule delete -id 43cb72df\nlictor acl binding-rule delete -id 43cb72df-9c6f-4315-ac8a-01a9d98155ef"
    )]
    Delete(BindingRuleIdFlags),
    /// Lists binding rules
    #[command(
        after_help = "lictor acl binding-rule list\nlictor acl binding-rule list -method sso"
    )]
    List(BindingRuleListFlags),
    /// Shows a binding rule
    #[command(
        after_help = "lictor acl binding-rule read -id 43cb72df\nlictor acl binding-rule read -id 43cb72df -meta"
    )]
    Read(BindingRuleIdFlags),
    /// Updates a binding rule; omitted fields are unchanged
    #[command(
        after_help = "lictor acl binding-rule update -id 43cb72df -bind-name web\nlictor acl binding-rule update -id 43cb72df -selector 'admins in list.groups'"
    )]
    Update(BindingRuleFlags),
}

#[derive(Args)]
pub(crate) struct BindingRuleIdFlags {
    /// ID of the binding rule, or a unique prefix
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(crate) struct BindingRuleListFlags {
    /// Lists only the rules of this auth method
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(crate) struct BindingRuleFlags {
    /// ID of the rule to update, or a unique prefix
    #[arg(long)]
    id: Option<String>,
    /// Auth method that the rule belongs to
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    /// What to bind: `service` (the default), `node`, `role`, `policy` or `templated-policy`
    #[arg(long, value_name = "TYPE")]
    bind_type: Option<String>,
    /// Name to bind; `${…}` inserts an attribute of the login identity
    #[arg(long, value_name = "NAME")]
    bind_name: Option<String>,
    /// Variable for a templated policy, such as `name=${value.service}`
    #[arg(long, value_name = "VARIABLE=VALUE", value_parser = parse_name_variable)]
    bind_vars: Vec<String>,
    /// Filter that selects the matching logins; all logins by default
    #[arg(long, value_name = "FILTER")]
    selector: Option<String>,
    /// Description of the rule
    #[arg(long)]
    description: Option<String>,
    /// Replaces the rule instead of merging the changes
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    listing: AclOutputFlags,
}

pub(super) fn run(command: &BindingRuleCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        BindingRuleCommand::Create(flags) => {
            reject_id_of_new_object(flags.id.as_ref())?;
            require_flag(flags.method.as_ref(), "method")?;
            require_flag(flags.bind_name.as_ref(), "bind-name")?;
            let client = flags.listing.open_client(output)?;
            let context = "Failed to create new binding rule";
            let service = BindingRule { bind_type: "service".to_owned(), ..BindingRule::default() };
            flags.apply_save_and_print(&client, context, "/v1/acl/binding-rule", service, output)
        }
        BindingRuleCommand::Delete(flags) => {
            let client = flags.listing.open_client(output)?;
            let id = resolve_rule_id(&client, flags.id.as_ref())?;
            read_binding_rule(&client, &id)?;
            let context = format!("Error deleting binding rule {id:?}");
            client.fetch(&ApiRequest::delete(&context, binding_rule_path(&id)))?;
            output.print_line(&format!("Binding rule {id:?} deleted successfully"))
        }
        BindingRuleCommand::List(flags) => {
            let mut request = list_rules_request();
            if flags.method.is_some() {
                request = request.with_param("authmethod", flags.method.clone());
            }
            flags.listing.fetch_and_print_list(&request, output, format_listed_binding_rule, "\n")
        }
        BindingRuleCommand::Read(flags) => {
            let client = flags.listing.open_client(output)?;
            let id = resolve_rule_id(&client, flags.id.as_ref())?;
            flags.listing.print(&read_binding_rule(&client, &id)?, output, format_binding_rule)
        }
        BindingRuleCommand::Update(flags) => {
            let client = flags.listing.open_client(output)?;
            let id = resolve_rule_id(&client, flags.id.as_ref())?;
            let existing = read_binding_rule(&client, &id)?.decoded;
            let rule = if flags.no_merge { BindingRule::default() } else { existing };
            let context = "Error updating binding rule";
            flags.apply_save_and_print(&client, context, &binding_rule_path(&id), rule, output)
        }
    }
}

impl BindingRuleFlags {
    /// Applies the flags to `rule`, sends it to the agent with a PUT request, and prints the stored
    /// binding rule.
    fn apply_save_and_print(
        &self,
        client: &AgentClient,
        context: &str,
        path: &str,
        mut rule: BindingRule,
        output: &mut Output,
    ) -> Result<(), CliError> {
        set_if_given(&mut rule.auth_method, self.method.as_ref());
        set_if_given(&mut rule.bind_type, self.bind_type.as_ref());
        set_if_given(&mut rule.bind_name, self.bind_name.as_ref());
        // Only a templated policy has variables, so a change to another type removes them.
        if self.bind_type.as_ref().is_some_and(|kind| kind != "templated-policy") {
            rule.bind_vars = None;
        }
        if let Some(name) = self.bind_vars.last() {
            rule.bind_vars = Some(Map::from_iter([("Name".to_owned(), json!(name))]));
        }
        set_if_given(&mut rule.selector, self.selector.as_ref());
        set_if_given(&mut rule.description, self.description.as_ref());
        let stored = save_acl_object(client, context, path, &rule)?;
        self.listing.print(&stored, output, format_binding_rule)
    }
}

/// Parses `name=VALUE` and returns the value. No template has another variable.
fn parse_name_variable(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some((variable, value)) if variable.eq_ignore_ascii_case("name") => Ok(value.to_owned()),
        _ => Err("expected `name=VALUE`".to_owned()),
    }
}

fn read_binding_rule(client: &AgentClient, id: &str) -> Result<Verbatim<BindingRule>, CliError> {
    let context = format!("Error reading binding rule {id:?}");
    let request = ApiRequest::get(&context, binding_rule_path(id));
    read_acl_object(client, &request, format!("Binding rule not found with ID {id:?}"))
}

fn resolve_rule_id(client: &AgentClient, id: Option<&String>) -> Result<String, CliError> {
    resolve_id_prefix(client, "binding rule", &list_rules_request(), id)
}

fn binding_rule_path(id: &str) -> String {
    format!("/v1/acl/binding-rule/{id}")
}

fn list_rules_request() -> ApiRequest<'static> {
    ApiRequest::get("Failed to retrieve the binding rule list", "/v1/acl/binding-rules")
}
