//! Finds the rule for a name: an exact match, or else the longest matching prefix.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::acl::rule_set::{AccessLevel, AclRule, NamedResource, RuleSubject};

/// The rules for one kind of resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::acl) struct ResourceRules {
    exact: BTreeMap<Vec<u8>, AccessLevel>,
    prefix: BTreeMap<Vec<u8>, AccessLevel>,
}

impl ResourceRules {
    pub(in crate::acl) fn add_exact_name_rule(&mut self, name: Vec<u8>, access: AccessLevel) {
        merge_rule(&mut self.exact, name, access);
    }

    pub(in crate::acl) fn add_prefix_rule(&mut self, prefix: Vec<u8>, access: AccessLevel) {
        merge_rule(&mut self.prefix, prefix, access);
    }

    /// Returns the access level of the rule that applies to `name`, if any.
    pub(in crate::acl) fn access_level_for_name(&self, name: &[u8]) -> Option<AccessLevel> {
        self.exact.get(name).copied().or_else(|| self.longest_prefix_access(name))
    }

    /// Returns the access level of the longest prefix rule that matches `name`.
    pub(in crate::acl) fn longest_prefix_access(&self, name: &[u8]) -> Option<AccessLevel> {
        let mut rest = name;
        loop {
            let upto = (Bound::Unbounded, Bound::Included(rest));
            let (prefix, access) = self.prefix.range::<[u8], _>(upto).next_back()?;
            if name.starts_with(prefix) {
                return Some(*access);
            }
            // The closest preceding rule is not a prefix of `name`, so search again from the part
            // that the two share. For the name `abd` and the rule `abc`, continue from `ab`. A
            // longer matching rule would sort after `abc` and would have been found first.
            let shared = prefix.iter().zip(rest).take_while(|(one, other)| one == other).count();
            rest = rest.get(..shared)?;
        }
    }

    /// Converts the rules back to the form used in policies.
    pub(in crate::acl) fn to_acl_rules(
        &self,
        kind: NamedResource,
    ) -> impl Iterator<Item = AclRule> {
        let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        let exact =
            self.exact.iter().map(move |(name, it)| (RuleSubject::Exact(kind, text(name)), *it));
        let prefixes =
            self.prefix.iter().map(move |(name, it)| (RuleSubject::Prefix(kind, text(name)), *it));
        exact.chain(prefixes).map(|(subject, access)| AclRule { subject, access })
    }

    /// Iterates over the access levels of all exact and prefix rules that start with `prefix`.
    pub(in crate::acl) fn access_levels_under(
        &self,
        prefix: &[u8],
    ) -> impl Iterator<Item = AccessLevel> {
        access_levels_under(&self.exact, prefix).chain(access_levels_under(&self.prefix, prefix))
    }
}

/// Merges two rules for the same subject: `Deny` wins, and otherwise the higher access level.
pub(in crate::acl) fn merge_access(one: AccessLevel, other: AccessLevel) -> AccessLevel {
    if one == AccessLevel::Deny || other == AccessLevel::Deny {
        AccessLevel::Deny
    } else {
        one.max(other)
    }
}

fn merge_rule(rules: &mut BTreeMap<Vec<u8>, AccessLevel>, name: Vec<u8>, access: AccessLevel) {
    rules.entry(name).and_modify(|old| *old = merge_access(*old, access)).or_insert(access);
}

fn access_levels_under(
    rules: &BTreeMap<Vec<u8>, AccessLevel>,
    prefix: &[u8],
) -> impl Iterator<Item = AccessLevel> {
    let from = (Bound::Included(prefix), Bound::Unbounded);
    let found = rules.range::<[u8], _>(from).take_while(move |(name, _)| name.starts_with(prefix));
    found.map(|(_, access)| *access)
}
