//! Formats the output of `lictor acl token read -expanded`, in the layout of Consul's CLI.

use std::fmt::Write as _;

use lictor_state::acl::PolicyTemplate;
use serde_json::Value;

use crate::acl::format::{format_datacenters, format_token_header, string_field};

/// Formats a token with the rules of all its policies, identities and roles.
pub(super) fn format_expanded_token(token: &Value) -> String {
    let mut text = format_token_header(token, false);
    write_grants(&mut text, token, token, "");
    for link in write_heading(&mut text, list_field(token, "Roles"), "", "Roles") {
        let role = find_linked(list_field(token, "ExpandedRoles"), link);
        write_name_and_id(&mut text, "Role", role, "\t");
        write_grants(&mut text, token, role, "\t\t");
    }
    let agent = string_field(token, "ResolvedByAgent");
    let default_policy = string_field(token, "AgentACLDefaultPolicy");
    let down_policy = string_field(token, "AgentACLDownPolicy");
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

/// Writes the policies and identities of `owner`, which is `token` or one of its roles.
fn write_grants(text: &mut String, token: &Value, owner: &Value, indent: &str) {
    let inner = format!("{indent}\t");
    for link in write_heading(text, list_field(owner, "Policies"), indent, "Policies") {
        let policy = find_linked(list_field(token, "ExpandedPolicies"), link);
        write_name_and_id(text, "Policy", policy, &inner);
        write_rules(text, string_field(policy, "Rules"), &inner);
    }
    let services = list_field(owner, "ServiceIdentities");
    for service in write_heading(text, services, indent, "Service Identities") {
        let (name, datacenters) = (string_field(service, "ServiceName"), format_scope(service));
        let _ = writeln!(text, "{inner}Name: {name} (Datacenters: {datacenters})");
        write_synthetic_policy(text, PolicyTemplate::Service, name, &inner);
    }
    let nodes = list_field(owner, "NodeIdentities");
    for node in write_heading(text, nodes, indent, "Node Identities") {
        let (name, datacenter) = (string_field(node, "NodeName"), string_field(node, "Datacenter"));
        let _ = writeln!(text, "{inner}Name: {name} (Datacenter: {datacenter})");
        write_synthetic_policy(text, PolicyTemplate::Node, name, &inner);
    }
    let templated = list_field(owner, "TemplatedPolicies");
    for policy in write_heading(text, templated, indent, "Templated Policies") {
        let template = string_field(policy, "TemplateName");
        let _ = writeln!(text, "{inner}{template}");
        let name = policy.pointer("/TemplateVariables/name").and_then(Value::as_str);
        if let Some(name) = name {
            let _ = writeln!(text, "{inner}\tName: {name}");
        }
        let _ = writeln!(text, "{inner}\tDatacenters: {}", format_scope(policy));
        if let Some(template) = PolicyTemplate::from_name_or_id(template) {
            write_synthetic_policy(text, template, name.unwrap_or_default(), &inner);
        }
    }
}

/// Writes a section's heading unless `entries` is empty, and returns `entries`.
fn write_heading<'a>(
    text: &mut String,
    entries: &'a [Value],
    indent: &str,
    heading: &str,
) -> &'a [Value] {
    if !entries.is_empty() {
        let _ = writeln!(text, "{indent}{heading}:");
    }
    entries
}

fn write_name_and_id(text: &mut String, kind: &str, object: &Value, indent: &str) {
    let _ = writeln!(text, "{indent}{kind} Name: {}", string_field(object, "Name"));
    for key in ["ID", "Description"] {
        let _ = writeln!(text, "{indent}\t{key}: {}", string_field(object, key));
    }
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

fn format_scope(object: &Value) -> String {
    let datacenters = format_datacenters(object);
    if datacenters.is_empty() { "all".to_owned() } else { datacenters }
}

/// Returns the policy or role that `link` refers to, or `link` itself if the agent omitted it.
fn find_linked<'a>(objects: &'a [Value], link: &'a Value) -> &'a Value {
    objects.iter().find(|object| object.get("ID") == link.get("ID")).unwrap_or(link)
}

fn list_field<'a>(object: &'a Value, key: &str) -> &'a [Value] {
    object.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}
