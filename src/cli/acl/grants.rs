//! Defines the flags that attach policies, identities and templated policies to a token or role.

use std::ffi::OsStr;

use clap::Args;
use lictor_config::parse_templated_policies;
use serde_json::{Map, Value, json};

use crate::acl::policy::list_policies_request;
use crate::acl::role::list_roles_request;
use crate::acl::{resolve_id_prefix, set_field_if_some, set_list_unless_empty};
use crate::client::AgentClient;
use crate::error::CliError;
use crate::file;

/// Flags that attach policies and identities to a role or token.
#[derive(Args)]
pub(super) struct GrantFlags {
    /// ID of a policy to attach, or a unique prefix; may be repeated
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
    #[arg(long, value_name = "TEMPLATE", group = "template")]
    templated_policy: Option<String>,
    /// HCL or JSON file with templated policies to attach
    #[arg(long, value_name = "FILE")]
    templated_policy_file: Option<String>,
    /// Variable for the policy template, such as `name:web`
    #[arg(long, value_name = "VARIABLE:VALUE", requires = "template", value_parser = parse_template_variable)]
    var: Vec<(String, String)>,
}

impl GrantFlags {
    /// Replaces each list of `object`, the JSON of a role or token, for which a flag was given.
    pub(super) fn apply_to_role_or_token(
        &self,
        client: &AgentClient,
        object: &mut Map<String, Value>,
    ) -> Result<(), CliError> {
        let policies = build_links(client, LinkKind::Policy, &self.policy_id, &self.policy_name)?;
        set_list_unless_empty(object, "Policies", policies);
        let services = parse_service_identities(&self.service_identity);
        set_list_unless_empty(object, "ServiceIdentities", services);
        set_list_unless_empty(object, "NodeIdentities", parse_node_identities(&self.node_identity));
        let source = TemplateSource {
            name: self.templated_policy.as_deref(),
            file: self.templated_policy_file.as_deref(),
            variables: &self.var,
        };
        set_field_if_some(object, "TemplatedPolicies", source.read()?);
        Ok(())
    }
}

/// Flags that change the templated policies of an existing role or token. They require
/// [`GrantFlags`] in the same command, for `-var`.
#[derive(Args)]
pub(super) struct TemplateUpdateFlags {
    /// Policy template to add to the existing templated policies
    #[arg(long, value_name = "TEMPLATE", group = "template", conflicts_with_all = NON_APPENDING_FLAGS)]
    append_templated_policy: Option<String>,
    /// File with templated policies to add to the existing ones
    #[arg(long, value_name = "FILE", conflicts_with_all = NON_APPENDING_FLAGS)]
    append_templated_policy_file: Option<String>,
    /// Policy template that replaces all existing templated policies
    #[arg(long, value_name = "TEMPLATE", group = "template", conflicts_with_all = ATTACHING_FLAGS)]
    replace_templated_policy: Option<String>,
    /// File with templated policies that replace all existing ones
    #[arg(long, value_name = "FILE", conflicts_with_all = ATTACHING_FLAGS)]
    replace_templated_policy_file: Option<String>,
}

impl TemplateUpdateFlags {
    pub(super) fn apply_to_role_or_token(
        &self,
        grants: &GrantFlags,
        object: &mut Map<String, Value>,
    ) -> Result<(), CliError> {
        let replacing = TemplateSource {
            name: self.replace_templated_policy.as_deref(),
            file: self.replace_templated_policy_file.as_deref(),
            variables: &grants.var,
        };
        set_field_if_some(object, "TemplatedPolicies", replacing.read()?);
        let appended = TemplateSource {
            name: self.append_templated_policy.as_deref(),
            file: self.append_templated_policy_file.as_deref(),
            variables: &grants.var,
        };
        append_to_list(object, "TemplatedPolicies", appended.read()?.unwrap_or_default());
        Ok(())
    }
}

/// Templated policies as flags give them: a template with its variables, a file, or both.
pub(super) struct TemplateSource<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) file: Option<&'a str>,
    pub(super) variables: &'a [(String, String)],
}

impl TemplateSource<'_> {
    /// Returns entries for a `TemplatedPolicies` list, or `None` if neither flag was given.
    pub(super) fn read(&self) -> Result<Option<Vec<Value>>, CliError> {
        let mut policies = Vec::new();
        if let Some(name) = self.name {
            let variables = self.variables.iter().map(|(key, value)| (key.clone(), json!(value)));
            let variables: Map<String, Value> = variables.collect();
            policies.push(json!({ "TemplateName": name, "TemplateVariables": variables }));
        }
        if let Some(path) = self.file {
            let text = file::read_text(OsStr::new(path))?;
            let parsed = parse_templated_policies(path, &text).map_err(CliError::Message)?;
            policies.extend(parsed.iter().map(|policy| {
                let variables = json!({ "name": policy.name });
                json!({ "TemplateName": policy.template, "TemplateVariables": variables })
            }));
        }
        Ok(self.name.or(self.file).map(|_| policies))
    }
}

/// Parses `VARIABLE:VALUE`. Variable names are case-insensitive.
pub(super) fn parse_template_variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once(':').ok_or("expected `:` between variable and value")?;
    Ok((name.to_ascii_lowercase(), value.to_owned()))
}

#[derive(Clone, Copy)]
pub(super) enum LinkKind {
    Policy,
    Role,
}

/// Builds a `Policies` or `Roles` list: one `{"ID": …}` for each ID or ID prefix, and one
/// `{"Name": …}` for each name.
pub(super) fn build_links(
    client: &AgentClient,
    kind: LinkKind,
    ids: &[String],
    names: &[String],
) -> Result<Vec<Value>, CliError> {
    let (kind, list) = match kind {
        LinkKind::Policy => ("policy", list_policies_request()),
        LinkKind::Role => ("role", list_roles_request()),
    };
    let mut links = Vec::new();
    for id in ids {
        if id.is_empty() {
            return Err(CliError::Message(format!("A {kind} ID must not be empty")));
        }
        let id = resolve_id_prefix(client, kind, &list, Some(id))?;
        links.push(json!({ "ID": id }));
    }
    links.extend(names.iter().map(|name| json!({ "Name": name })));
    Ok(links)
}

/// Parses service identities such as `web:dc1,dc2`. Without a datacenter list, an identity applies
/// in all datacenters.
pub(super) fn parse_service_identities(values: &[String]) -> Vec<Value> {
    let identities = values.iter().map(|text| match text.split_once(':') {
        None => json!({ "ServiceName": text }),
        Some((name, datacenters)) => {
            let datacenters: Vec<&str> = datacenters.split(',').collect();
            json!({ "ServiceName": name, "Datacenters": datacenters })
        }
    });
    identities.collect()
}

/// Parses node identities of the form `NODE:DATACENTER`.
pub(super) fn parse_node_identities(values: &[String]) -> Vec<Value> {
    let identities = values.iter().map(|text| {
        let (name, datacenter) = text.split_once(':').unwrap_or((text.as_str(), ""));
        json!({ "NodeName": name, "Datacenter": datacenter })
    });
    identities.collect()
}

/// Restores the stored entries of a list that [`GrantFlags`] replaced, in front of the new entries.
pub(super) fn prepend_existing_list_entries(
    existing: &Map<String, Value>,
    object: &mut Map<String, Value>,
    key: &str,
) {
    let merged = merge_lists(list_field(existing, key), list_field(object, key).to_vec());
    set_list_unless_empty(object, key, merged);
}

/// Adds `entries` to a list such as `Policies`.
pub(super) fn append_to_list(object: &mut Map<String, Value>, key: &str, entries: Vec<Value>) {
    let merged = merge_lists(list_field(object, key), entries);
    set_list_unless_empty(object, key, merged);
}

fn list_field<'a>(object: &'a Map<String, Value>, key: &str) -> &'a [Value] {
    object.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// Concatenates two lists, without the entries of `stored` that an entry of `added` supersedes.
fn merge_lists(stored: &[Value], added: Vec<Value>) -> Vec<Value> {
    let retained = stored.iter().filter(|old| !added.iter().any(|new| is_same_grant(old, new)));
    let mut merged: Vec<Value> = retained.cloned().collect();
    merged.extend(added);
    merged
}

/// Compares service identities by service alone, and templated policies without `TemplateID`, which
/// only the server sets. The server removes duplicate policy and role links.
fn is_same_grant(left: &Value, right: &Value) -> bool {
    let pointers: &[&str] = if left.get("ServiceName").is_some() {
        &["/ServiceName"]
    } else if left.get("TemplateName").is_some() {
        &["/TemplateName", "/TemplateVariables/name", "/Datacenters"]
    } else {
        return left == right;
    };
    pointers.iter().all(|pointer| {
        let [left, right] = [left, right]
            .map(|entry| entry.pointer(pointer).filter(|value| value.as_str() != Some("")));
        left == right
    })
}

const ATTACHING_FLAGS: [&str; 2] = ["templated_policy", "templated_policy_file"];

const NON_APPENDING_FLAGS: [&str; 4] = [
    "templated_policy",
    "templated_policy_file",
    "replace_templated_policy",
    "replace_templated_policy_file",
];
