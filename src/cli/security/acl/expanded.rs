//! Formats the output of `lictor acl token read -expanded`, in the layout of Consul's CLI.

use std::fmt::Write as _;

use lictor_state::acl::PolicyTemplate;

use crate::api::acl::{AclLink, ExpandedToken, Grants, Policy};
use crate::security::acl::format::{format_scope, format_token_header};

/// Formats a token with the rules of all its policies, identities and roles.
pub(super) fn format_expanded_token(expanded: &ExpandedToken, shows_meta: bool) -> String {
    let ExpandedToken { token, resolved_by_agent: agent, default_policy, down_policy, .. } =
        expanded;
    let mut text = format_token_header(token, shows_meta);
    write_grants(&mut text, &token.grants, &expanded.expanded_policies, "");
    for link in write_heading(&mut text, &token.roles, "", "Roles") {
        let role = expanded.expanded_roles.iter().find(|role| role.id == link.id);
        write_link(&mut text, "Role", link, role.map(|it| (&*it.name, &*it.description)), "\t");
        if let Some(role) = role {
            write_grants(&mut text, &role.grants, &expanded.expanded_policies, "\t\t");
        }
    }
    let _ = write!(
        text,
        "=== End of Authorizer Layer 0: Token ===\n\
         === Start of Authorizer Layer 2: Agent Configuration Defaults (Inherited) ===\n\
         Description: Settings of the agent that resolved the token; other agents may differ\n\
         Resolved By Agent: {agent:?}\n\n\
         Default Policy: {default_policy}\n\
         \tDescription: Applies if no rule matches (acl.default_policy)\n\n\
         Down Policy: {down_policy}\n\
         \tDescription: Applies if the token cannot be resolved (acl.down_policy)"
    );
    text
}

/// Writes the policies and identities of a token or role. `policies` may lack a linked policy.
fn write_grants(text: &mut String, grants: &Grants, policies: &[Policy], indent: &str) {
    let inner = format!("{indent}\t");
    for link in write_heading(text, &grants.policies, indent, "Policies") {
        let policy = policies.iter().find(|policy| policy.id == link.id);
        write_link(text, "Policy", link, policy.map(|it| (&*it.name, &*it.description)), &inner);
        write_rules(text, policy.map_or("", |it| &it.rules), &inner);
    }
    for service in write_heading(text, &grants.service_identities, indent, "Service Identities") {
        let name = &service.service_name;
        let datacenters = format_scope(&service.datacenters);
        let _ = writeln!(text, "{inner}Name: {name} (Datacenters: {datacenters})");
        write_synthetic_policy(text, PolicyTemplate::Service, name, &inner);
    }
    for node in write_heading(text, &grants.node_identities, indent, "Node Identities") {
        let _ = writeln!(text, "{inner}Name: {} (Datacenter: {})", node.node_name, node.datacenter);
        write_synthetic_policy(text, PolicyTemplate::Node, &node.node_name, &inner);
    }
    for policy in write_heading(text, &grants.templated_policies, indent, "Templated Policies") {
        let template = &policy.template_name;
        let name = policy.name_variable();
        let _ = writeln!(text, "{inner}{template}");
        if let Some(name) = name {
            let _ = writeln!(text, "{inner}\tName: {name}");
        }
        let _ = writeln!(text, "{inner}\tDatacenters: {}", format_scope(&policy.datacenters));
        if let Some(template) = PolicyTemplate::from_name_or_id(template) {
            write_synthetic_policy(text, template, name.unwrap_or_default(), &inner);
        }
    }
}

/// Writes a section's heading unless `entries` is empty, and returns `entries`.
fn write_heading<'a, T>(
    text: &mut String,
    entries: &'a [T],
    indent: &str,
    heading: &str,
) -> &'a [T] {
    if !entries.is_empty() {
        let _ = writeln!(text, "{indent}{heading}:");
    }
    entries
}

/// `target` is the name and description of the linked object, unless the agent omitted it.
fn write_link(
    text: &mut String,
    kind: &str,
    link: &AclLink,
    target: Option<(&str, &str)>,
    indent: &str,
) {
    let (name, description) = target.unwrap_or((&link.name, ""));
    let _ = writeln!(text, "{indent}{kind} Name: {name}\n{indent}\tID: {}", link.id);
    let _ = writeln!(text, "{indent}\tDescription: {description}");
}

fn write_synthetic_policy(text: &mut String, template: PolicyTemplate, name: &str, indent: &str) {
    let _ = writeln!(
        text,
        "{indent}\tDescription: synthetic policy generated from templated policy: {}",
        template.name()
    );
    let rules: Vec<String> =
        template.generate_rules(name).iter().map(ToString::to_string).collect();
    write_rules(text, &rules.join("\n"), indent);
}

fn write_rules(text: &mut String, rules: &str, indent: &str) {
    let _ = writeln!(text, "{indent}\tRules:");
    for line in rules.lines() {
        let _ = writeln!(text, "{indent}\t\t{line}");
    }
    text.push('\n');
}
