//! Combines a token's policies into a `RuleSet`.

use std::sync::Arc;

use lictor_base::model::name::Datacenter;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::stored::AclPolicy;
use crate::acl::{
    AccessLevel, AclRule, Authorizer, ClusterResource, DefaultPolicy, MissingRules, NamedResource,
    RuleSet, RuleSubject,
};

/// A token's permissions, with its policies, roles and identities resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenGrants {
    pub accessor: UuidText,
    /// The token's own policies, its roles' policies, and the policies generated from its service
    /// identities, node identities and policy templates.
    #[serde(default)]
    pub policies: Vec<Arc<AclPolicy>>,
    /// The inline rules of a legacy token (Consul before 1.4), which belong to no policy.
    #[serde(default)]
    pub rules: Vec<AclRule>,
    /// Whether this is a management token, which allows everything.
    #[serde(default)]
    pub is_management: bool,
    #[serde(default)]
    pub expires: Option<Now>,
}

/// The agent settings that affect how rules are evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleSettings {
    /// The local datacenter. Policies that are restricted to other datacenters are ignored.
    pub datacenter: Datacenter,
    /// The decision if no rule matches.
    pub default: DefaultPolicy,
    /// Whether listing keys requires the separate `list` permission.
    pub enable_key_list_policy: bool,
    /// If set (`log_missing_rules`), the log of accesses that matched no rule and succeeded only
    /// because the default policy is `allow`.
    pub missing_rules: Option<MissingRules>,
}

impl RuleSettings {
    /// Returns a rule set with these settings and no rules.
    #[must_use]
    pub fn empty_rule_set(&self) -> RuleSet {
        let rules = RuleSet::new(self.default);
        if self.enable_key_list_policy { rules.with_key_list_policy() } else { rules }
    }
}

impl TokenGrants {
    #[must_use]
    pub fn is_expired(&self, now: Now) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Returns whether these grants allow everything. A management token does, unless it has another
    /// policy too, which may contain a deny rule.
    pub(crate) fn is_unrestricted(&self) -> bool {
        match self.policies.as_slice() {
            [] => self.is_management,
            [policy] => policy.is_global_management() && self.rules.is_empty(),
            _ => false,
        }
    }

    /// Builds the authorizer for these grants.
    #[must_use]
    pub fn build_authorizer(&self, settings: &RuleSettings) -> Authorizer {
        if self.is_unrestricted() {
            Authorizer::allow_all()
        } else {
            Authorizer::from_rules(self.build_rule_set(settings))
        }
    }

    /// Returns the rule that decides access to `subject`, and the policy that it comes from.
    /// Returns `None` if the default policy decides.
    #[must_use]
    pub fn find_deciding_rule(
        &self,
        datacenter: &Datacenter,
        subject: &RuleSubject,
    ) -> Option<(&AclRule, Option<&AclPolicy>)> {
        let matching = self.applicable_rules(datacenter).into_iter().filter_map(|(rule, from)| {
            let specificity = rule.subject.match_specificity(subject)?;
            // Among equally specific rules, `deny` wins, and otherwise the higher access level.
            Some(((specificity, rule.access == AccessLevel::Deny, rule.access), (rule, from)))
        });
        matching.max_by_key(|(rank, _)| *rank).map(|(_, deciding)| deciding)
    }

    /// Returns a rule that withholds `required` for some of the keys with `prefix`.
    #[must_use]
    pub fn find_restriction_under_prefix(
        &self,
        datacenter: &Datacenter,
        prefix: &str,
        required: AccessLevel,
    ) -> Option<(&AclRule, Option<&AclPolicy>)> {
        let is_inside = |subject: &RuleSubject| match subject {
            RuleSubject::Exact(kind, name) | RuleSubject::Prefix(kind, name) => {
                *kind == NamedResource::Key && name.starts_with(prefix)
            }
            RuleSubject::ClusterWide(_) => false,
        };
        let rules = self.applicable_rules(datacenter).into_iter().map(|(rule, _)| rule);
        // Another policy may grant more for the same subject.
        rules
            .filter(|rule| rule.access < required && is_inside(&rule.subject))
            .filter_map(|rule| self.find_deciding_rule(datacenter, &rule.subject))
            .find(|(rule, _)| rule.access < required)
    }

    fn build_rule_set(&self, settings: &RuleSettings) -> RuleSet {
        let rules = self.applicable_rules(&settings.datacenter).into_iter().map(|(rule, _)| rule);
        let rules = rules.fold(settings.empty_rule_set(), RuleSet::with_rule);
        match &settings.missing_rules {
            Some(missing) => rules.with_missing_rule_log(missing, self.accessor.clone()),
            None => rules,
        }
    }

    /// Returns the rules that apply in `datacenter`, each with the policy that it comes from.
    fn applicable_rules(&self, datacenter: &Datacenter) -> Vec<(&AclRule, Option<&AclPolicy>)> {
        let mut rules = Vec::new();
        let mut read_only = None;
        for policy in self.policies.iter().filter(|it| it.applies_in_datacenter(datacenter)) {
            rules.extend(policy.effective_rules().map(|rule| (rule, Some(&**policy))));
            if policy.is_global_read_only() {
                read_only = Some(&**policy);
            }
        }
        rules.extend(self.rules.iter().map(|rule| (rule, None)));
        // Without a rule, the default policy `allow` would let a read-only token change the keyring.
        // The policy cannot contain this rule, because `deny` would override the other policies.
        if read_only.is_some() && !rules.iter().any(|(rule, _)| rule.is_for_keyring()) {
            rules.push((&DENY_KEYRING, read_only));
        }
        rules
    }
}

static DENY_KEYRING: AclRule = AclRule {
    subject: RuleSubject::ClusterWide(ClusterResource::Keyring),
    access: AccessLevel::Deny,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_policy_never_grants_the_keyring() {
        let builtin = AclPolicy::clone(&AclPolicy::global_read_only());
        let mut imported = builtin.clone();
        imported.rules.push(keyring_rule(AccessLevel::Read));
        imported.text.push_str("\nkeyring = \"read\"");
        for policy in [builtin, imported] {
            assert!(!policy.effective_text().contains("keyring"));
            for default in [DefaultPolicy::Deny, DefaultPolicy::Allow] {
                let acl = build_authorizer(vec![policy.clone()], default);
                assert!(acl.can_read_operator() && acl.can_read_acl());
                assert!(!acl.can_read_keyring() && !acl.can_write_keyring(), "{default:?}");
            }
        }
    }

    #[test]
    fn another_policy_grants_the_keyring_to_a_read_only_token() {
        let read_only = AclPolicy::clone(&AclPolicy::global_read_only());
        let rules = vec![keyring_rule(AccessLevel::Read)];
        let other = AclPolicy { name: "keys".to_owned(), rules, ..read_only.clone() };
        let acl = build_authorizer(vec![read_only, other], DefaultPolicy::Deny);
        assert!(acl.can_read_keyring() && !acl.can_write_keyring());
    }

    fn keyring_rule(access: AccessLevel) -> AclRule {
        AclRule { access, ..DENY_KEYRING.clone() }
    }

    fn build_authorizer(policies: Vec<AclPolicy>, default: DefaultPolicy) -> Authorizer {
        let grants = TokenGrants {
            accessor: UuidText::new("aaaaaaaa-0000-0000-0000-000000000001").unwrap(),
            policies: policies.into_iter().map(Arc::new).collect(),
            rules: Vec::new(),
            is_management: false,
            expires: None,
        };
        grants.build_authorizer(&RuleSettings {
            datacenter: Datacenter::new("dc1").unwrap(),
            default,
            enable_key_list_policy: false,
            missing_rules: None,
        })
    }
}
