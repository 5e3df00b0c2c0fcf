//! Rules of a policy, in HCL or JSON → AclRules.
//!
//! As in Consul, keys that name nothing known are ignored: a policy of a newer version may speak of the service mesh.

use std::sync::Arc;

use lictor_state::acl::{AccessLevel, AclRule, ClusterResource, NamedResource, RuleSubject};

use crate::hcl;
use crate::unicode::mend;
use crate::value::{Field, Kind, Value};

/// Reads the rules of a policy.
///
/// # Errors
/// A text that says what is wrong with them.
pub fn acl_rules(text: &str) -> Result<Vec<AclRule>, String> {
    let mut rules: Vec<AclRule> = Vec::new();
    for field in fields(&parse(text)?) {
        let key = field.key.to_ascii_lowercase();
        if let Ok(whole) = key.parse::<ClusterResource>() {
            let access = access(&key, own_text(&field.value), &field.value)?;
            if access == AccessLevel::List {
                return Err(format!("Invalid {key} policy: only keys can be listed"));
            }
            let subject = RuleSubject::ClusterWide(whole);
            // As in Consul, the last one counts.
            rules.retain(|rule| rule.subject != subject);
            rules.push(AclRule { subject, access });
            continue;
        }
        let (word, is_prefix) = match key.strip_suffix("_prefix") {
            Some(word) => (word, true),
            None => (key.as_str(), false),
        };
        let Ok(kind) = word.parse::<NamedResource>() else { continue };
        if own_text(&field.value).is_some() {
            return Err(format!("Invalid {word} policy: write `{key} \"NAME\" {{ policy = … }}`"));
        }
        for (name, block) in named(field) {
            let access = access(word, setting(block, "policy"), block)?;
            if access == AccessLevel::List && kind != NamedResource::Key {
                return Err(format!(
                    "Invalid {word} policy: only keys can be listed, not {name:?}"
                ));
            }
            if let Some(stated) =
                setting(block, "intentions").filter(|_| kind == NamedResource::Service)
            {
                self::access("intentions", Some(stated), block)?;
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

/// Reads the rules of a token of before Consul 1.4, where each name is a prefix.
///
/// # Errors
/// As [`acl_rules`].
pub fn legacy_acl_rules(text: &str) -> Result<Vec<AclRule>, String> {
    let to_prefix = |rule: AclRule| match rule.subject {
        RuleSubject::Exact(kind, name) => {
            AclRule { subject: RuleSubject::Prefix(kind, name), ..rule }
        }
        RuleSubject::Prefix(..) | RuleSubject::ClusterWide(_) => rule,
    };
    Ok(acl_rules(text)?.into_iter().map(to_prefix).collect())
}

pub(super) fn parse(text: &str) -> Result<Value, String> {
    let source: Arc<str> = Arc::from("rules");
    let failed = |fault| format!("Failed to parse ACL rules: {fault}");
    hcl::parse(&source, &mend(text.as_bytes())).map_err(failed)
}

pub(super) fn fields(value: &Value) -> &[Field] {
    match &value.kind {
        Kind::Object(fields) => fields,
        _ => &[],
    }
}

/// The names in a field and what is said of each: `{"web": {…}}`, or a list of such objects, as JSON may have.
pub(super) fn named(field: &Field) -> impl Iterator<Item = (&str, &Value)> {
    let objects = match &field.value.kind {
        Kind::List(items) | Kind::Blocks(items) => items.as_slice(),
        _ => std::slice::from_ref(&field.value),
    };
    objects.iter().flat_map(fields).map(|field| (field.key.as_str(), &field.value))
}

/// What a block says; JSON may have a list of blocks.
pub(super) fn settings(block: &Value) -> impl Iterator<Item = &Field> {
    let blocks = match &block.kind {
        Kind::List(items) => items.as_slice(),
        _ => std::slice::from_ref(block),
    };
    blocks.iter().flat_map(fields)
}

/// What a block says of something. As in Consul, the last time counts, and letters of either case do.
fn setting<'a>(block: &'a Value, key: &str) -> Option<&'a str> {
    let stated = settings(block).filter(|setting| setting.key.eq_ignore_ascii_case(key)).last();
    stated.and_then(|found| own_text(&found.value))
}

pub(super) fn own_text(value: &Value) -> Option<&str> {
    match &value.kind {
        Kind::Text(text) => Some(text),
        _ => None,
    }
}

fn access(word: &str, stated: Option<&str>, value: &Value) -> Result<AccessLevel, String> {
    let stated = stated.unwrap_or_default();
    stated.to_ascii_lowercase().parse().map_err(|()| {
        let place = &value.place;
        format!(
            "Invalid {word} policy: {stated:?} at {place} is none of read, write, deny and list"
        )
    })
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "a table of cases")]
    fn check(text: &str, expected: Expect) {
        let shown = match acl_rules(text) {
            Ok(rules) => {
                let lines: Vec<String> = rules.iter().map(ToString::to_string).collect();
                lines.join("\n")
            }
            Err(fault) => fault,
        };
        expected.assert_eq(&shown);
    }

    #[test]
    fn hcl_and_json_say_the_same() {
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
        assert_eq!(acl_rules(hcl), acl_rules(json));
    }

    #[test]
    fn a_generated_rule_is_parsed_as_the_same_rule() {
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
                    !text.contains(lictor_base::model::terminal::is_terminal_control),
                    "{text:?}"
                );
                assert_eq!(acl_rules(&text), Ok(vec![rule]), "{text}");
            }
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        check(
            r#"service "x" { policy = "foo" }"#,
            expect![[
                r#"Invalid service policy: "foo" at rules:1:13 is none of read, write, deny and list"#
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
                r#"Invalid operator policy: "" at rules:1:12 is none of read, write, deny and list"#
            ]],
        );
        check("", expect![[r#""#]]);
    }
}
