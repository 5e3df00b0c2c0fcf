//! Combines a token's policies into a `RuleSet`.

use std::sync::Arc;

use lictor_base::model::name::Datacenter;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::stored::AclPolicy;
use crate::acl::{
    AccessLevel, AclRule, Authorizer, DefaultPolicy, MissingRules, RuleSet, RuleSubject,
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

    /// Builds the authorizer for these grants.
    #[must_use]
    pub fn build_authorizer(&self, settings: &RuleSettings) -> Authorizer {
        // A management token allows everything, unless it has another policy too, which may contain
        // a deny rule. So skip rule evaluation only if the token has no other policy.
        let is_unrestricted = match self.policies.as_slice() {
            [] => self.is_management,
            [policy] => policy.is_global_management() && self.rules.is_empty(),
            _ => false,
        };
        if is_unrestricted {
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
        let applicable =
            self.policies.iter().filter(|policy| policy.applies_in_datacenter(datacenter));
        let shared =
            applicable.flat_map(|policy| policy.rules.iter().map(|rule| (rule, Some(&**policy))));
        let rules = shared.chain(self.rules.iter().map(|rule| (rule, None)));
        let matching = rules.filter_map(|(rule, from)| {
            let specificity = rule.subject.match_specificity(subject)?;
            // Among equally specific rules, `deny` wins, and otherwise the higher access level.
            Some(((specificity, rule.access == AccessLevel::Deny, rule.access), (rule, from)))
        });
        matching.max_by_key(|(rank, _)| *rank).map(|(_, deciding)| deciding)
    }

    fn build_rule_set(&self, settings: &RuleSettings) -> RuleSet {
        let applicable = self
            .policies
            .iter()
            .filter(|policy| policy.applies_in_datacenter(&settings.datacenter));
        let rules = applicable.flat_map(|policy| &policy.rules).chain(&self.rules);
        let rules = rules.fold(settings.empty_rule_set(), RuleSet::with_rule);
        match &settings.missing_rules {
            Some(missing) => rules.with_missing_rule_log(missing, self.accessor.clone()),
            None => rules,
        }
    }
}
