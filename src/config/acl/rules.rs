//! Parses the rules of an ACL policy from HCL or JSON.
//!
//! As in Consul, unknown keys are ignored: a policy written for a newer version may contain service
//! mesh rules.

use std::sync::Arc;

use lictor_state::acl::{AccessLevel, AclRule, ClusterResource, NamedResource, RuleSubject};

use crate::syntax::hcl;
use crate::syntax::unicode::replace_invalid_unicode;
use crate::syntax::value::{ConfigField, ConfigValue, ValueKind};

/// Parses the rules of a policy.
///
/// # Errors
/// Returns a message that describes the syntax error or invalid rule.
pub fn parse_acl_rules(text: &str) -> Result<Vec<AclRule>, String> {
    let mut rules: Vec<AclRule> = Vec::new();
    for field in object_fields(&parse_document(text)?) {
        let key = field.key.to_ascii_lowercase();
        if let Ok(global) = key.parse::<ClusterResource>() {
            let access = parse_access_level(&key, as_str(&field.value), &field.value)?;
            if access == AccessLevel::List {
                return Err(format!("Invalid {key} policy: only keys can be listed"));
            }
            let subject = RuleSubject::ClusterWide(global);
            // As in Consul, the last rule for a resource wins.
            rules.retain(|rule| rule.subject != subject);
            rules.push(AclRule { subject, access });
            continue;
        }
        let (resource, is_prefix) = match key.strip_suffix("_prefix") {
            Some(resource) => (resource, true),
            None => (key.as_str(), false),
        };
        let Ok(kind) = resource.parse::<NamedResource>() else { continue };
        if as_str(&field.value).is_some() {
            return Err(format!(
                "Invalid {resource} policy: write `{key} \"NAME\" {{ policy = … }}`"
            ));
        }
        for (name, block) in labeled_blocks(field) {
            let access = parse_access_level(resource, block_attribute(block, "policy"), block)?;
            if access == AccessLevel::List && kind != NamedResource::Key {
                return Err(format!(
                    "Invalid {resource} policy: only keys can be listed, not {name:?}"
                ));
            }
            if kind == NamedResource::Service
                && let Some(configured) = block_attribute(block, "intentions")
            {
                parse_access_level("intentions", Some(configured), block)?;
            }
            let subject = if is_prefix {
                RuleSubject::Prefix(kind, name.to_owned())
            } else {
                RuleSubject::Exact(kind, name.to_owned())
            };
            rules.push(AclRule { subject, access });
        }
    }
    Ok(rules)
}

/// Parses the rules of a legacy token (before Consul 1.4), in which every name is a prefix.
///
/// # Errors
/// Fails in the same cases as [`parse_acl_rules`].
pub fn parse_legacy_acl_rules(text: &str) -> Result<Vec<AclRule>, String> {
    let to_prefix = |rule: AclRule| match rule.subject {
        RuleSubject::Exact(kind, name) => {
            AclRule { subject: RuleSubject::Prefix(kind, name), ..rule }
        }
        RuleSubject::Prefix(..) | RuleSubject::ClusterWide(_) => rule,
    };
    Ok(parse_acl_rules(text)?.into_iter().map(to_prefix).collect())
}

pub(crate) fn parse_document(text: &str) -> Result<ConfigValue, String> {
    let source: Arc<str> = Arc::from("rules");
    let parse_error = |error| format!("Failed to parse ACL rules: {error}");
    hcl::parse_hcl(&source, &replace_invalid_unicode(text.as_bytes())).map_err(parse_error)
}

pub(crate) fn object_fields(value: &ConfigValue) -> &[ConfigField] {
    match &value.kind {
        ValueKind::Object(fields) => fields,
        _ => &[],
    }
}

/// Returns the label and body of each block under a field, such as `("web", {…})` for
/// `service "web" {…}`. JSON may give them as one object or as a list of objects.
pub(crate) fn labeled_blocks(field: &ConfigField) -> impl Iterator<Item = (&str, &ConfigValue)> {
    let objects = match &field.value.kind {
        ValueKind::List(items) | ValueKind::Blocks(items) => items.as_slice(),
        _ => std::slice::from_ref(&field.value),
    };
    objects.iter().flat_map(object_fields).map(|field| (field.key.as_str(), &field.value))
}

/// Returns the attributes of a block, or of a JSON list of blocks.
pub(crate) fn block_attributes(block: &ConfigValue) -> impl Iterator<Item = &ConfigField> {
    let blocks = match &block.kind {
        ValueKind::List(items) => items.as_slice(),
        _ => std::slice::from_ref(block),
    };
    blocks.iter().flat_map(object_fields)
}

/// Returns a block's string attribute. As in Consul, keys are case-insensitive and the last
/// occurrence wins.
fn block_attribute<'a>(block: &'a ConfigValue, key: &str) -> Option<&'a str> {
    let configured =
        block_attributes(block).filter(|setting| setting.key.eq_ignore_ascii_case(key)).last();
    configured.and_then(|found| as_str(&found.value))
}

pub(crate) fn as_str(value: &ConfigValue) -> Option<&str> {
    match &value.kind {
        ValueKind::Text(text) => Some(text),
        _ => None,
    }
}

fn parse_access_level(
    resource: &str,
    configured: Option<&str>,
    value: &ConfigValue,
) -> Result<AccessLevel, String> {
    let configured = configured.unwrap_or_default();
    configured.to_ascii_lowercase().parse().map_err(|()| {
        let location = &value.location;
        format!(
            "Invalid {resource} policy: {configured:?} at {location} must be read, write, deny or list"
        )
    })
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "keeps the test cases short")]
    fn check(text: &str, expected: Expect) {
        let output = match parse_acl_rules(text) {
            Ok(rules) => {
                let lines: Vec<String> = rules.iter().map(ToString::to_string).collect();
                lines.join("\n")
            }
            Err(error) => error,
        };
        expected.assert_eq(&output);
    }

    #[test]
    fn hcl_and_json_rules_are_equivalent() {
        let hcl = r#"
            key "app/" { policy = "write" }
            key_prefix "" { policy = "list" }
            service_prefix "" { policy = "read" intentions = "read" }
            operator = "read"
            mesh = "write"
        "#;
        let json = r#"{"key": {"app/": {"policy": "write"}}, "key_prefix": {"": {"policy": "list"}},
            "service_prefix": [{"": {"policy": "read"}}], "operator": "read"}"#;
        check(
            hcl,
            expect![[r#"
            key "app/" { policy = "write" }
            key_prefix "" { policy = "list" }
            service_prefix "" { policy = "read" }
            operator = "read""#]],
        );
        assert_eq!(parse_acl_rules(hcl), parse_acl_rules(json));
    }

    #[test]
    fn formatted_rule_round_trips() {
        let names = [
            "cafe\u{301}",
            "हिन्दी",
            "a${b",
            "${\"}\\",
            "\" {}\nacl = \"write",
            "\0\u{1b}\u{9b}\u{202e}",
            "\\ud800",
        ];
        for name in names.map(str::to_owned) {
            for subject in [
                RuleSubject::Exact(NamedResource::Key, name.clone()),
                RuleSubject::Prefix(NamedResource::Key, name),
            ] {
                let rule = AclRule { subject, access: AccessLevel::Read };
                let text = rule.to_string();
                assert!(
                    !text.contains(lictor_base::util::terminal::is_terminal_control),
                    "{text:?}"
                );
                assert_eq!(parse_acl_rules(&text), Ok(vec![rule]), "{text}");
            }
        }
    }

    #[test]
    fn invalid_rules_report_the_cause() {
        check(
            r#"service "x" { policy = "foo" }"#,
            expect![[
                r#"Invalid service policy: "foo" at rules:1:13 must be read, write, deny or list"#
            ]],
        );
        check(
            r#"service "x" { policy = "list" }"#,
            expect![[r#"Invalid service policy: only keys can be listed, not "x""#]],
        );
        check(
            r#"service "x" {"#,
            expect![[r#"
            Failed to parse ACL rules: rules:1:14: the file ends inside a block
              hint: a `}` is missing"#]],
        );
        check(
            "operator = 1",
            expect![[
                r#"Invalid operator policy: "" at rules:1:12 must be read, write, deny or list"#
            ]],
        );
        check("", expect![[r#""#]]);
    }
}
