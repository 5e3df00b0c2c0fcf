//! Formats ACL objects from the HTTP API as text, in the layout of Consul's CLI.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use data_encoding::HEXLOWER;
use serde_json::Value;

pub(super) fn format_token(token: &Value) -> String {
    format_token_entry(token, false)
}

/// Formats a token as text. `is_listed` means that it is an entry of `lictor acl token list`, which
/// omits the secret.
fn format_token_entry(token: &Value, is_listed: bool) -> String {
    let mut text = format_token_header(token, is_listed);
    write_policy_or_role_links(&mut text, "Policies", token, "");
    write_policy_or_role_links(&mut text, "Roles", token, "");
    write_service_and_node_identities(&mut text, token, "");
    text.trim_end().to_owned()
}

/// Formats the fields of a token that precede its policies, roles and identities.
pub(super) fn format_token_header(token: &Value, is_listed: bool) -> String {
    let mut text = String::new();
    write_labeled_field(&mut text, "AccessorID", token, "AccessorID");
    if !is_listed {
        write_labeled_field(&mut text, "SecretID", token, "SecretID");
    }
    if !string_field(token, "Name").is_empty() {
        write_labeled_field(&mut text, "Name", token, "Name");
    }
    write_labeled_field(&mut text, "Description", token, "Description");
    let is_local = token.get("Local").and_then(Value::as_bool).unwrap_or(false);
    let _ = writeln!(text, "{:<18}{is_local}", "Local:");
    if token.get("AuthMethod").is_some() {
        write_labeled_field(&mut text, "Auth Method", token, "AuthMethod");
    }
    let _ = writeln!(
        text,
        "{:<18}{}",
        "Create Time:",
        format_go_time(string_field(token, "CreateTime"))
    );
    if token.get("ExpirationTime").is_some() {
        let _ = writeln!(
            text,
            "{:<18}{}",
            "Expiration Time:",
            format_go_time(string_field(token, "ExpirationTime"))
        );
    }
    if is_listed {
        let is_legacy = token.get("Legacy").and_then(Value::as_bool).unwrap_or(false);
        let _ = writeln!(text, "{:<18}{is_legacy}", "Legacy:");
    }
    write_hash_and_indexes(&mut text, token, "", 18);
    text
}

pub(super) fn format_policy(policy: &Value) -> String {
    let line = |name: &str, value: &str| format!("{:<14}{value}\n", format!("{name}:"));
    let mut text = line("ID", string_field(policy, "ID"))
        + &line("Name", string_field(policy, "Name"))
        + &line("Description", string_field(policy, "Description"))
        + &line("Datacenters", &format_datacenters(policy));
    write_hash_and_indexes(&mut text, policy, "", 14);
    text + "Rules:\n" + string_field(policy, "Rules")
}

pub(super) fn format_policies(policies: &Value) -> String {
    format_list(policies, |policy| {
        let mut text = format!(
            "{}:\n   ID:           {}\n   Description:  {}\n   Datacenters:  {}\n",
            string_field(policy, "Name"),
            string_field(policy, "ID"),
            string_field(policy, "Description"),
            format_datacenters(policy)
        );
        write_hash_and_indexes(&mut text, policy, "   ", 14);
        text.strip_suffix('\n').unwrap_or_default().to_owned()
    })
}

pub(super) fn format_role(role: &Value) -> String {
    let mut text = format!(
        "ID:           {}\nName:         {}\nDescription:  {}\n",
        string_field(role, "ID"),
        string_field(role, "Name"),
        string_field(role, "Description")
    );
    write_hash_and_indexes(&mut text, role, "", 14);
    write_policy_or_role_links(&mut text, "Policies", role, "");
    write_service_and_node_identities(&mut text, role, "");
    text.trim_end().to_owned()
}

pub(super) fn format_roles(roles: &Value) -> String {
    format_list(roles, |role| {
        let mut text = format!(
            "{}:\n   ID:           {}\n   Description:  {}\n",
            string_field(role, "Name"),
            string_field(role, "ID"),
            string_field(role, "Description")
        );
        write_hash_and_indexes(&mut text, role, "   ", 14);
        write_policy_or_role_links(&mut text, "Policies", role, "   ");
        write_service_and_node_identities(&mut text, role, "   ");
        text.trim_end().to_owned()
    })
}

pub(super) fn format_tokens(tokens: &Value) -> String {
    let tokens = tokens.as_array().into_iter().flatten();
    tokens.map(|token| format_token_entry(token, true)).collect::<Vec<_>>().join("\n\n")
}

/// Returns a string field of an object, or `""` if it is missing.
pub(super) fn string_field<'a>(object: &'a Value, key: &str) -> &'a str {
    object.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// Formats a single auth method, including its configuration.
pub(super) fn format_auth_method(method: &Value) -> String {
    let mut text = String::new();
    for (name, key) in [
        ("Name", "Name"),
        ("Type", "Type"),
        ("DisplayName", "DisplayName"),
        ("Description", "Description"),
        ("MaxTokenTTL", "MaxTokenTTL"),
        ("TokenLocality", "TokenLocality"),
        ("TokenNameFormat", "TokenNameFormat"),
    ] {
        let value = string_field(method, key);
        if !value.is_empty() || key == "Description" {
            let _ = writeln!(text, "{:<14} {value}", format!("{name}:"));
        }
    }
    write_hash_and_indexes(&mut text, method, "", 15);
    let config = method.get("Config").cloned().unwrap_or_default();
    text + "Config:\n" + &format!("{config:#}")
}

pub(super) fn format_auth_methods(methods: &Value) -> String {
    format_list(methods, |method| {
        let mut text = format!("{}:\n", string_field(method, "Name"));
        for key in ["Type", "DisplayName", "Description"] {
            let value = string_field(method, key);
            if !value.is_empty() || key == "Description" {
                let _ = writeln!(text, "   {:<14}{value}", format!("{key}:"));
            }
        }
        write_hash_and_indexes(&mut text, method, "   ", 14);
        text.strip_suffix('\n').unwrap_or_default().to_owned()
    })
}

pub(super) fn format_binding_rule(rule: &Value) -> String {
    let mut text = format!("{:<14}{}\n", "ID:", string_field(rule, "ID"));
    write_binding_rule_fields(&mut text, rule, "");
    text.strip_suffix('\n').unwrap_or_default().to_owned()
}

pub(super) fn format_binding_rules(rules: &Value) -> String {
    format_list(rules, |rule| {
        let mut text = format!("{}:\n", string_field(rule, "ID"));
        write_binding_rule_fields(&mut text, rule, "   ");
        text.strip_suffix('\n').unwrap_or_default().to_owned()
    })
}

fn write_binding_rule_fields(text: &mut String, rule: &Value, indent: &str) {
    for key in ["AuthMethod", "Description", "BindType", "BindName", "Selector"] {
        let _ = writeln!(text, "{indent}{:<14}{}", format!("{key}:"), string_field(rule, key));
    }
    let name = rule.get("BindVars").map_or("", |variables| string_field(variables, "Name"));
    if !name.is_empty() {
        let _ = writeln!(text, "{indent}BindVars:\n{indent} - Name: {name}");
    }
    write_hash_and_indexes(text, rule, indent, 14);
}

/// Appends an ACL object's hash and Raft indexes to `text`, if it has them. The hash is in
/// hexadecimal, as in Consul's CLI.
fn write_hash_and_indexes(text: &mut String, object: &Value, indent: &str, width: usize) {
    let hash = BASE64_STANDARD.decode(string_field(object, "Hash")).unwrap_or_default();
    if !hash.is_empty() {
        let hash = HEXLOWER.encode(&hash);
        let _ = writeln!(text, "{indent}{:<width$}{hash}", "Hash:");
    }
    for (name, key) in [("Create Index:", "CreateIndex"), ("Modify Index:", "ModifyIndex")] {
        if let Some(index) = object.get(key) {
            let _ = writeln!(text, "{indent}{name:<width$}{index}");
        }
    }
}

/// JSON fields of an ACL object that `-format pretty` prints only if `-meta` is given.
pub(super) const META_KEYS: [&str; 3] = ["Hash", "CreateIndex", "ModifyIndex"];

fn format_list(list: &Value, format_item: impl Fn(&Value) -> String) -> String {
    let blocks = list.as_array().into_iter().flatten().map(format_item);
    blocks.collect::<Vec<_>>().join("\n")
}

fn write_labeled_field(text: &mut String, name: &str, object: &Value, key: &str) {
    let _ = writeln!(text, "{:<18}{}", format!("{name}:"), string_field(object, key));
}

/// Converts an RFC 3339 UTC timestamp to Go's default time format.
fn format_go_time(timestamp: &str) -> String {
    timestamp.replacen('T', " ", 1).trim_end_matches('Z').to_owned() + " +0000 UTC"
}

pub(super) fn format_datacenters(policy: &Value) -> String {
    let list = policy.get("Datacenters").and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).collect::<Vec<_>>().join(", ")
}

fn write_policy_or_role_links(text: &mut String, key: &str, object: &Value, indent: &str) {
    let list = object.get(key).and_then(Value::as_array).filter(|list| !list.is_empty());
    let Some(list) = list else { return };
    let _ = writeln!(text, "{indent}{key}:");
    for link in list {
        let _ = writeln!(
            text,
            "{indent}   {} - {}",
            string_field(link, "ID"),
            string_field(link, "Name")
        );
    }
}

fn write_service_and_node_identities(text: &mut String, object: &Value, indent: &str) {
    let list = |key: &str| object.get(key).and_then(Value::as_array).cloned().unwrap_or_default();
    let (services, nodes) = (list("ServiceIdentities"), list("NodeIdentities"));
    if !services.is_empty() {
        let _ = writeln!(text, "{indent}Service Identities:");
    }
    for service in services {
        let datacenters = format_datacenters(&service);
        let datacenters = if datacenters.is_empty() { "all" } else { &datacenters };
        let name = string_field(&service, "ServiceName");
        let _ = writeln!(text, "{indent}   {name} (Datacenters: {datacenters})");
    }
    if !nodes.is_empty() {
        let _ = writeln!(text, "{indent}Node Identities:");
    }
    for node in nodes {
        let (name, datacenter) =
            (string_field(&node, "NodeName"), string_field(&node, "Datacenter"));
        let _ = writeln!(text, "{indent}   {name} (Datacenter: {datacenter})");
    }
    let templated = list("TemplatedPolicies");
    if !templated.is_empty() {
        let _ = writeln!(text, "{indent}Templated Policies:");
    }
    for policy in templated {
        let name =
            policy.get("TemplateVariables").map_or("", |variables| string_field(variables, "name"));
        let name = if name.is_empty() { String::new() } else { format!(" (Name: {name})") };
        let _ = writeln!(text, "{indent}   {}{name}", string_field(&policy, "TemplateName"));
    }
}
