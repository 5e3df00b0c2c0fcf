//! Records accesses that only the default policy allows, to show which rules tokens would need
//! under `default_policy = "deny"`.

use std::collections::BTreeMap;
use std::sync::Arc;

use lictor_base::model::limits::{MISSING_NAMES_MAX, MISSING_RULES_MAX, NAME_BYTES_MAX};
use lictor_base::model::uuid_text::UuidText;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::acl::{AccessLevel, AclRule, NamedResource, RuleSubject};

/// A log of the rules that tokens would need under a default policy of `deny`. It has at most
/// `MISSING_RULES_MAX` entries, and clones share them.
#[derive(Clone, Debug, Default)]
pub struct MissingRules(Arc<Mutex<MissingRuleCounts>>);

#[derive(Debug, Default)]
struct MissingRuleCounts {
    by_token: BTreeMap<UuidText, BTreeMap<RuleSubject, (AccessLevel, u64)>>,
    rule_count: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingRule {
    pub accessor: UuidText,
    pub rule: AclRule,
    /// Number of accesses that `rule` would have matched. They succeeded only because the default
    /// policy is `allow`.
    pub count: u64,
}

impl MissingRules {
    /// Records that a token would need `rule` under a default policy of `deny`. If the token
    /// already has an entry for the same resource, keeps the higher access level and adds the
    /// counts.
    pub fn record_missing_rule(&self, MissingRule { accessor, rule, count }: MissingRule) {
        let MissingRuleCounts { by_token, rule_count: rules } = &mut *self.0.lock();
        let token_rules = by_token.get(&accessor);
        let is_recorded =
            |subject: &RuleSubject| token_rules.is_some_and(|it| it.contains_key(subject));
        let has_capacity = token_rules.is_none_or(|it| it.len() < MISSING_NAMES_MAX);
        let subject = match &rule.subject {
            RuleSubject::Exact(kind, name)
                if NAME_BYTES_MAX < name.len() || !(has_capacity || is_recorded(&rule.subject)) =>
            {
                let dir =
                    name.find('/').filter(|at| *kind == NamedResource::Key && *at < NAME_BYTES_MAX);
                RuleSubject::Prefix(
                    *kind,
                    dir.and_then(|at| name.get(..=at)).unwrap_or("").to_owned(),
                )
            }
            RuleSubject::Exact(..) | RuleSubject::Prefix(..) | RuleSubject::ClusterWide(_) => {
                rule.subject
            }
        };
        if !is_recorded(&subject) {
            if *rules == MISSING_RULES_MAX {
                return;
            }
            *rules += 1;
        }
        let (access, sum) =
            by_token.entry(accessor).or_default().entry(subject).or_insert((rule.access, 0));
        *access = rule.access.max(*access);
        *sum = sum.saturating_add(count);
    }

    /// Returns all missing rules, grouped by token.
    #[must_use]
    pub fn list(&self) -> Vec<MissingRule> {
        let counts = self.0.lock();
        let rules = counts.by_token.iter().flat_map(|(accessor, rules)| {
            rules.iter().map(|(subject, &(access, count))| MissingRule {
                accessor: accessor.clone(),
                rule: AclRule { subject: subject.clone(), access },
                count,
            })
        });
        rules.collect()
    }
}

impl PartialEq for MissingRules {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for MissingRules {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{Authorizer, DefaultPolicy, RuleSet};

    fn missing_rules_after(action: impl Fn(&Authorizer)) -> Vec<String> {
        let missing = MissingRules::default();
        let accessor = UuidText::new("00000000-0000-0000-0000-000000000002");
        let rules = RuleSet::new(DefaultPolicy::Allow).with_prefix_rule(
            NamedResource::Key,
            "ruled/",
            AccessLevel::Read,
        );
        action(&Authorizer::from_rules(rules.with_missing_rule_log(&missing, accessor.unwrap())));
        missing.list().iter().map(|it| format!("{} {}", it.count, it.rule)).collect()
    }

    #[test]
    fn only_access_allowed_by_default_is_recorded() {
        let found = missing_rules_after(|acl| {
            assert!(
                acl.can_read_key("ruled/a") && !acl.can_write_key("ruled/a") && !acl.can_read_acl()
            );
            assert!(
                acl.can_write_key("a")
                    && acl.can_read_key("a")
                    && acl.can_write_key_prefix("b/")
                    && acl.can_read_operator()
            );
            assert!(acl.allows_named_resource(
                NamedResource::Key,
                "only asked about",
                AccessLevel::Write
            ));
        });
        assert_eq!(
            found,
            [
                r#"2 key "a" { policy = "write" }"#,
                r#"1 key_prefix "b/" { policy = "write" }"#,
                r#"1 operator = "read""#
            ]
        );
    }

    #[test]
    fn many_names_collapse_to_prefix_and_rules_are_limited() {
        let found = missing_rules_after(|acl| {
            assert!((0..3_000).all(|number| acl.can_read_key(format!("app/{number}"))));
        });
        assert_eq!(found[MISSING_NAMES_MAX..], [r#"2900 key_prefix "app/" { policy = "read" }"#]);
        let found = missing_rules_after(|acl| {
            assert!((0..3_000).all(|number| acl.can_read_key(format!("{number}/a"))));
        });
        assert_eq!(found.len(), MISSING_RULES_MAX);
    }
}
