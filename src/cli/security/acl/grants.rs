//! Defines the flags that attach policies, identities and templated policies to a token or role.

use std::ffi::OsStr;

use clap::Args;
use lictor_config::parse_templated_policies;
use serde_json::json;

use crate::api::acl::{AclLink, Grants, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use crate::client::AgentClient;
use crate::error::CliError;
use crate::file;
use crate::security::acl::policy::list_policies_request;
use crate::security::acl::resolve_id_prefix;
use crate::security::acl::role::list_roles_request;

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
    /// Updates each list for which a flag was given.
    pub(super) fn apply_to_grants(
        &self,
        client: &AgentClient,
        grants: &mut Grants,
        merged: MergedLists,
    ) -> Result<(), CliError> {
        let policies = build_links(client, LinkKind::Policy, &self.policy_id, &self.policy_name)?;
        update_list(&mut grants.policies, policies, merged.policies);
        let services = parse_service_identities(&self.service_identity);
        update_list(&mut grants.service_identities, services, merged.services);
        let nodes = parse_node_identities(&self.node_identity);
        update_list(&mut grants.node_identities, nodes, merged.nodes);
        let source = TemplateSource {
            name: self.templated_policy.as_deref(),
            file: self.templated_policy_file.as_deref(),
            variables: &self.var,
        };
        match source.read()? {
            Some(added) if merged.templates => {
                append_to_list(&mut grants.templated_policies, added);
            }
            Some(replacement) => grants.templated_policies = replacement,
            None => {}
        }
        Ok(())
    }
}

/// The lists of a token or role that flags add to. Flags replace the other lists.
#[derive(Clone, Copy, Default)]
pub(super) struct MergedLists {
    pub(super) policies: bool,
    pub(super) roles: bool,
    pub(super) services: bool,
    pub(super) nodes: bool,
    pub(super) templates: bool,
}

impl MergedLists {
    pub(super) const ALL: Self =
        Self { policies: true, roles: true, services: true, nodes: true, templates: true };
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
    #[arg(long, value_name = "TEMPLATE", group = "template", conflicts_with_all = TEMPLATED_POLICY_FLAGS)]
    replace_templated_policy: Option<String>,
    /// File with templated policies that replace all existing ones
    #[arg(long, value_name = "FILE", conflicts_with_all = TEMPLATED_POLICY_FLAGS)]
    replace_templated_policy_file: Option<String>,
}

impl TemplateUpdateFlags {
    pub(super) fn apply_to_grants(
        &self,
        flags: &GrantFlags,
        grants: &mut Grants,
    ) -> Result<(), CliError> {
        let replacing = TemplateSource {
            name: self.replace_templated_policy.as_deref(),
            file: self.replace_templated_policy_file.as_deref(),
            variables: &flags.var,
        };
        if let Some(replacement) = replacing.read()? {
            grants.templated_policies = replacement;
        }
        let appended = TemplateSource {
            name: self.append_templated_policy.as_deref(),
            file: self.append_templated_policy_file.as_deref(),
            variables: &flags.var,
        };
        append_to_list(&mut grants.templated_policies, appended.read()?.unwrap_or_default());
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
    pub(super) fn read(&self) -> Result<Option<Vec<TemplatedPolicy>>, CliError> {
        let build = |template: &str, variables: &[(String, String)]| TemplatedPolicy {
            template_name: template.to_owned(),
            template_variables: Some(
                variables.iter().map(|(key, value)| (key.clone(), json!(value))).collect(),
            ),
            ..TemplatedPolicy::default()
        };
        let mut policies = Vec::from_iter(self.name.map(|name| build(name, self.variables)));
        if let Some(path) = self.file {
            let text = file::read_text(OsStr::new(path))?;
            let parsed = parse_templated_policies(path, &text).map_err(CliError::Message)?;
            policies.extend(
                parsed.into_iter().map(|it| build(&it.template, &[("name".to_owned(), it.name)])),
            );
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

/// Builds a `Policies` or `Roles` list from IDs or ID prefixes, and names.
pub(super) fn build_links(
    client: &AgentClient,
    kind: LinkKind,
    ids: &[String],
    names: &[String],
) -> Result<Vec<AclLink>, CliError> {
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
        links.push(AclLink { id, ..AclLink::default() });
    }
    links.extend(names.iter().map(|name| AclLink { name: name.clone(), ..AclLink::default() }));
    Ok(links)
}

/// Parses service identities such as `web:dc1,dc2`. Without a datacenter list, an identity applies
/// in all datacenters.
pub(super) fn parse_service_identities(values: &[String]) -> Vec<ServiceIdentity> {
    let identities = values.iter().map(|text| {
        let (name, datacenters) = match text.split_once(':') {
            Some((name, list)) => (name, list.split(',').map(str::to_owned).collect()),
            None => (text.as_str(), Vec::new()),
        };
        ServiceIdentity { service_name: name.to_owned(), datacenters, ..Default::default() }
    });
    identities.collect()
}

/// Parses node identities of the form `NODE:DATACENTER`.
pub(super) fn parse_node_identities(values: &[String]) -> Vec<NodeIdentity> {
    let identities = values.iter().map(|text| {
        let (name, datacenter) = text.split_once(':').unwrap_or((text.as_str(), ""));
        let node_name = name.to_owned();
        let datacenter = datacenter.to_owned();
        NodeIdentity { node_name, datacenter, ..NodeIdentity::default() }
    });
    identities.collect()
}

/// Adds `entries` to `list` if `is_merged` is set, and otherwise replaces it. Without entries, the
/// list is unchanged.
pub(super) fn update_list<T: Grant>(list: &mut Vec<T>, entries: Vec<T>, is_merged: bool) {
    if !is_merged && !entries.is_empty() {
        list.clear();
    }
    append_to_list(list, entries);
}

/// Adds `entries` to `list`, and removes the existing entries that they supersede.
pub(super) fn append_to_list<T: Grant>(list: &mut Vec<T>, entries: Vec<T>) {
    list.retain(|old| !entries.iter().any(|new| new.is_same_grant(old)));
    list.extend(entries);
}

/// An entry of one of the lists of a token or role.
pub(super) trait Grant {
    fn is_same_grant(&self, other: &Self) -> bool;
}

impl Grant for AclLink {
    /// A link by name differs from a link by ID. The server removes such duplicates.
    fn is_same_grant(&self, other: &Self) -> bool {
        self == other
    }
}

impl Grant for ServiceIdentity {
    fn is_same_grant(&self, other: &Self) -> bool {
        self.service_name == other.service_name
    }
}

impl Grant for NodeIdentity {
    fn is_same_grant(&self, other: &Self) -> bool {
        self == other
    }
}

impl Grant for TemplatedPolicy {
    /// Ignores `TemplateID`, which only the server sets.
    fn is_same_grant(&self, other: &Self) -> bool {
        self.template_name == other.template_name
            && self.name_variable().unwrap_or("") == other.name_variable().unwrap_or("")
            && self.datacenters == other.datacenters
    }
}

const TEMPLATED_POLICY_FLAGS: [&str; 2] = ["templated_policy", "templated_policy_file"];

const NON_APPENDING_FLAGS: [&str; 4] = [
    "templated_policy",
    "templated_policy_file",
    "replace_templated_policy",
    "replace_templated_policy_file",
];
