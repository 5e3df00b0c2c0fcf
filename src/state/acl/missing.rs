//! What tokens do only because the default allows it: the rules that they would miss under `default_policy = "deny"`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use lictor_base::model::limits::{MISSING_NAMES_MAX, MISSING_RULES_MAX, NAME_BYTES_MAX};
use lictor_base::model::lock::lock;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::{Access, AclRule, Named, RuleSubject};

/// The rules that were missed, at most [`MISSING_RULES_MAX`]; clones are the same ones.
#[derive(Clone, Debug, Default)]
pub struct MissingRules(Arc<Mutex<Tally>>);

#[derive(Debug, Default)]
struct Tally {
    by_token: BTreeMap<UuidText, BTreeMap<RuleSubject, (Access, u64)>>,
    rules: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingRule {
    pub accessor: UuidText,
    pub rule: AclRule,
    /// How many decisions rested on the default instead.
    pub count: u64,
}

impl MissingRules {
    /// Adds a rule. Of two about the same, the one that grants more stays.
    pub fn add(&self, MissingRule { accessor, rule, count }: MissingRule) {
        let Tally { by_token, rules } = &mut *lock(&self.0);
        let known = by_token.get(&accessor);
        let is_known = |subject: &RuleSubject| known.is_some_and(|it| it.contains_key(subject));
        let has_room = known.is_none_or(|it| it.len() < MISSING_NAMES_MAX);
        let subject = match &rule.subject {
            RuleSubject::Exact(kind, name)
                if NAME_BYTES_MAX < name.len() || !(has_room || is_known(&rule.subject)) =>
            {
                let folder =
                    name.find('/').filter(|at| *kind == Named::Key && *at < NAME_BYTES_MAX);
                RuleSubject::Prefix(
                    *kind,
                    folder.and_then(|at| name.get(..=at)).unwrap_or("").to_owned(),
                )
            }
            RuleSubject::Exact(..) | RuleSubject::Prefix(..) | RuleSubject::Whole(_) => {
                rule.subject
            }
        };
        if !is_known(&subject) {
            if *rules == MISSING_RULES_MAX {
                return;
            }
            *rules += 1;
        }
        let (access, sum) =
            by_token.entry(accessor).or_default().entry(subject).or_insert((rule.access, 0));
        (*access, *sum) = (rule.access.max(*access), sum.saturating_add(count));
    }

    /// All rules, by token.
    #[must_use]
    pub fn list(&self) -> Vec<MissingRule> {
        let tally = lock(&self.0);
        let rules = tally.by_token.iter().flat_map(|(accessor, rules)| {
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

    fn missed(act: impl Fn(&Authorizer)) -> Vec<String> {
        let (missing, accessor) =
            (MissingRules::default(), UuidText::new("00000000-0000-0000-0000-000000000002"));
        let rules = RuleSet::new(DefaultPolicy::Allow).prefix(Named::Key, "ruled/", Access::Read);
        act(&Authorizer::by(rules.noting_in(&missing, accessor.unwrap())));
        missing.list().iter().map(|it| format!("{} {}", it.count, it.rule)).collect()
    }

    #[test]
    fn only_what_the_default_allows_is_missed() {
        let found = missed(|acl| {
            assert!(acl.key_read("ruled/a") && !acl.key_write("ruled/a") && !acl.acl_read());
            assert!(
                acl.key_write("a")
                    && acl.key_read("a")
                    && acl.key_write_prefix("b/")
                    && acl.operator_read()
            );
            assert!(acl.allows(Named::Key, "only asked about", Access::Write));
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
    fn many_names_become_a_prefix_and_many_rules_end_at_the_limit() {
        let found =
            missed(|acl| assert!((0..3_000).all(|number| acl.key_read(format!("app/{number}")))));
        assert_eq!(found[MISSING_NAMES_MAX..], [r#"2900 key_prefix "app/" { policy = "read" }"#]);
        let found =
            missed(|acl| assert!((0..3_000).all(|number| acl.key_read(format!("{number}/a")))));
        assert_eq!(found.len(), MISSING_RULES_MAX);
    }
}
