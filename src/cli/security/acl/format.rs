//! Formats ACL objects from the HTTP API as text, in the layout of Consul's CLI.
//!
//! `shows_meta` is the `-meta` flag, which adds an object's hash and Raft indexes.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use data_encoding::HEXLOWER;

use crate::api::acl::{AclLink, AclMeta, AuthMethod, BindingRule, Grants, Policy, Role, Token};

pub(super) fn format_token(token: &Token, shows_meta: bool) -> String {
    token_header(token, false, shows_meta).grants(&token.grants, &token.roles)
}

/// Formats an entry of `lictor acl token list`, which omits the secret.
pub(super) fn format_listed_token(token: &Token, shows_meta: bool) -> String {
    token_header(token, true, shows_meta).grants(&token.grants, &token.roles)
}

/// Formats the fields of a token that precede its policies, roles and identities.
pub(super) fn format_token_header(token: &Token, shows_meta: bool) -> String {
    token_header(token, false, shows_meta).text
}

fn token_header(token: &Token, is_listed: bool, shows_meta: bool) -> FieldWriter {
    FieldWriter::new(18)
        .field("AccessorID", &token.accessor)
        .optional("SecretID", (!is_listed).then_some(&token.secret))
        .unless_empty("Name", &token.name)
        .field("Description", &token.description)
        .field("Local", &token.local.to_string())
        .optional("Auth Method", token.auth_method.as_ref())
        .field("Create Time", &format_go_time(&token.create_time))
        .optional("Expiration Time", token.expiration_time.as_deref().map(format_go_time))
        .optional("Legacy", is_listed.then_some(token.legacy))
        .meta(&token.meta, shows_meta)
}

pub(super) fn format_policy(policy: &Policy, shows_meta: bool) -> String {
    let fields = FieldWriter::new(14)
        .field("ID", &policy.id)
        .field("Name", &policy.name)
        .field("Description", &policy.description)
        .field("Datacenters", &policy.datacenters.join(", "))
        .meta(&policy.meta, shows_meta);
    fields.text + "Rules:\n" + &policy.rules
}

pub(super) fn format_listed_policy(policy: &Policy, shows_meta: bool) -> String {
    FieldWriter::list_entry(&policy.name)
        .field("ID", &policy.id)
        .field("Description", &policy.description)
        .field("Datacenters", &policy.datacenters.join(", "))
        .meta(&policy.meta, shows_meta)
        .finish()
}

pub(super) fn format_role(role: &Role, shows_meta: bool) -> String {
    FieldWriter::new(14)
        .field("ID", &role.id)
        .field("Name", &role.name)
        .field("Description", &role.description)
        .meta(&role.meta, shows_meta)
        .grants(&role.grants, &[])
}

pub(super) fn format_listed_role(role: &Role, shows_meta: bool) -> String {
    FieldWriter::list_entry(&role.name)
        .field("ID", &role.id)
        .field("Description", &role.description)
        .meta(&role.meta, shows_meta)
        .grants(&role.grants, &[])
}

pub(super) fn format_auth_method(method: &AuthMethod, shows_meta: bool) -> String {
    let mut fields = FieldWriter::new(15)
        .unless_empty("Name", &method.name)
        .unless_empty("Type", &method.kind)
        .unless_empty("DisplayName", &method.display_name)
        .field("Description", &method.description)
        .unless_empty("MaxTokenTTL", &method.max_token_ttl)
        .unless_empty("TokenLocality", &method.token_locality);
    // This label is wider than the column.
    if !method.token_name_format.is_empty() {
        let _ = writeln!(fields.text, "TokenNameFormat: {}", method.token_name_format);
    }
    let config = method.config.clone().unwrap_or_default();
    format!("{}Config:\n{config:#}", fields.meta(&method.meta, shows_meta).text)
}

pub(super) fn format_listed_auth_method(method: &AuthMethod, shows_meta: bool) -> String {
    FieldWriter::list_entry(&method.name)
        .unless_empty("Type", &method.kind)
        .unless_empty("DisplayName", &method.display_name)
        .field("Description", &method.description)
        .meta(&method.meta, shows_meta)
        .finish()
}

pub(super) fn format_binding_rule(rule: &BindingRule, shows_meta: bool) -> String {
    binding_rule_fields(FieldWriter::new(14).field("ID", &rule.id), rule, shows_meta)
}

pub(super) fn format_listed_binding_rule(rule: &BindingRule, shows_meta: bool) -> String {
    binding_rule_fields(FieldWriter::list_entry(&rule.id), rule, shows_meta)
}

fn binding_rule_fields(start: FieldWriter, rule: &BindingRule, shows_meta: bool) -> String {
    let name = rule.bind_vars.as_ref().and_then(|variables| variables.get("Name")?.as_str());
    let mut fields = start
        .field("AuthMethod", &rule.auth_method)
        .field("Description", &rule.description)
        .field("BindType", &rule.bind_type)
        .field("BindName", &rule.bind_name)
        .field("Selector", &rule.selector);
    if let Some(name) = name.filter(|name| !name.is_empty()) {
        let indent = fields.indent;
        let _ = writeln!(fields.text, "{indent}BindVars:\n{indent} - Name: {name}");
    }
    fields.meta(&rule.meta, shows_meta).finish()
}

/// Formats the datacenters in which an identity or a templated policy applies.
pub(super) fn format_scope(datacenters: &[String]) -> String {
    let datacenters = datacenters.join(", ");
    if datacenters.is_empty() { "all".to_owned() } else { datacenters }
}

/// Writes `Label: value` lines with aligned values.
struct FieldWriter {
    text: String,
    indent: &'static str,
    /// Width of a label, including its colon and padding.
    width: usize,
}

impl FieldWriter {
    fn new(width: usize) -> Self {
        Self { text: String::new(), indent: "", width }
    }

    fn list_entry(heading: &str) -> Self {
        Self { text: format!("{heading}:\n"), indent: "   ", width: 14 }
    }

    fn field(mut self, label: &str, value: &str) -> Self {
        let Self { indent, width, .. } = self;
        let _ = writeln!(self.text, "{indent}{:<width$}{value}", format!("{label}:"));
        self
    }

    fn optional(self, label: &str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.field(label, &value.to_string()),
            None => self,
        }
    }

    fn unless_empty(self, label: &str, value: &str) -> Self {
        if value.is_empty() { self } else { self.field(label, value) }
    }

    fn meta(self, meta: &AclMeta, is_shown: bool) -> Self {
        if !is_shown {
            return self;
        }
        let hash = BASE64_STANDARD.decode(&meta.hash).unwrap_or_default();
        self.unless_empty("Hash", &HEXLOWER.encode(&hash))
            .optional("Create Index", meta.create_index)
            .optional("Modify Index", meta.modify_index)
    }

    /// Writes a heading with one line per entry, or nothing if there are no entries.
    fn list<T>(mut self, heading: &str, entries: &[T], format: fn(&T) -> String) -> Self {
        if !entries.is_empty() {
            let _ = writeln!(self.text, "{}{heading}:", self.indent);
        }
        for entry in entries {
            let _ = writeln!(self.text, "{}   {}", self.indent, format(entry));
        }
        self
    }

    /// Writes the lists that end a token or role, and returns the text.
    fn grants(self, grants: &Grants, roles: &[AclLink]) -> String {
        let format_link = |link: &AclLink| format!("{} - {}", link.id, link.name);
        let fields = self
            .list("Policies", &grants.policies, format_link)
            .list("Roles", roles, format_link)
            .list("Service Identities", &grants.service_identities, |it| {
                format!("{} (Datacenters: {})", it.service_name, format_scope(&it.datacenters))
            })
            .list("Node Identities", &grants.node_identities, |it| {
                format!("{} (Datacenter: {})", it.node_name, it.datacenter)
            })
            .list("Templated Policies", &grants.templated_policies, |it| {
                match it.name_variable().unwrap_or_default() {
                    "" => it.template_name.clone(),
                    name => format!("{} (Name: {name})", it.template_name),
                }
            });
        fields.text.trim_end().to_owned()
    }

    /// Returns the text without its final newline.
    fn finish(mut self) -> String {
        self.text.pop();
        self.text
    }
}

/// Converts an RFC 3339 UTC timestamp to Go's default time format.
fn format_go_time(timestamp: &str) -> String {
    timestamp.replacen('T', " ", 1).trim_end_matches('Z').to_owned() + " +0000 UTC"
}
