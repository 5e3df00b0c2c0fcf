//! What a token's policies grant together → RuleSet.

use std::sync::Arc;

use lictor_base::model::name::Datacenter;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::stored::AclPolicy;
use crate::acl::{
    AccessLevel, AclRule, Authorizer, DefaultPolicy, MissingRules, RuleSet, RuleSubject,
};

/// What a token grants, with its policies, roles and identities looked up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenGrants {
    pub accessor: UuidText,
    /// The token's policies, those of its roles and those that identities stand for.
    #[serde(default)]
    pub policies: Vec<Arc<AclPolicy>>,
    /// Rules of the token itself.
    #[serde(default)]
    pub rules: Vec<AclRule>,
    /// Whether everything is allowed.
    #[serde(default)]
    pub is_management: bool,
    /// From when on they are void.
    #[serde(default)]
    pub expires: Option<Now>,
}

/// How an operator has rules read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleSettings {
    /// The datacenter whose rules apply.
    pub datacenter: Datacenter,
    /// What holds where no rule applies.
    pub default: DefaultPolicy,
    /// Whether listing keys is a right of its own (`enable_key_list_policy`).
    pub enable_key_list_policy: bool,
    /// Where decisions by a default of `allow` are noted (`log_missing_rules`).
    pub missing_rules: Option<MissingRules>,
}

impl RuleSettings {
    /// Rules that grant nothing.
    #[must_use]
    pub fn empty_rule_set(&self) -> RuleSet {
        let rules = RuleSet::new(self.default);
        if self.enable_key_list_policy { rules.with_key_list_policy() } else { rules }
    }
}

impl TokenGrants {
    /// Whether they are void at a moment.
    #[must_use]
    pub fn is_expired(&self, now: Now) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// What somebody may do who has them.
    #[must_use]
    pub fn authorizer(&self, settings: &RuleSettings) -> Authorizer {
        // Any other policy may forbid something.
        let is_unrestricted = match self.policies.as_slice() {
            [] => self.is_management,
            [policy] => policy.is_global_management() && self.rules.is_empty(),
            _ => false,
        };
        if is_unrestricted {
            Authorizer::allow_all()
        } else {
            Authorizer::from_rules(self.rule_set(settings))
        }
    }

    /// The rule that decides about something, and the policy that it is from; nothing where the default does.
    #[must_use]
    pub fn deciding_rule(
        &self,
        datacenter: &Datacenter,
        subject: &RuleSubject,
    ) -> Option<(&AclRule, Option<&AclPolicy>)> {
        let applicable = self.policies.iter().filter(|policy| policy.applies_in(datacenter));
        let shared =
            applicable.flat_map(|policy| policy.rules.iter().map(|rule| (rule, Some(&**policy))));
        let rules = shared.chain(self.rules.iter().map(|rule| (rule, None)));
        let matching = rules.filter_map(|(rule, from)| {
            let specificity = rule.subject.match_specificity(subject)?;
            // Of two for the same, `deny` counts, and else the one that grants more.
            Some(((specificity, rule.access == AccessLevel::Deny, rule.access), (rule, from)))
        });
        matching.max_by_key(|(rank, _)| *rank).map(|(_, deciding)| deciding)
    }

    fn rule_set(&self, settings: &RuleSettings) -> RuleSet {
        let applicable =
            self.policies.iter().filter(|policy| policy.applies_in(&settings.datacenter));
        let rules = applicable.flat_map(|policy| &policy.rules).chain(&self.rules);
        let rules = rules.fold(settings.empty_rule_set(), RuleSet::with_rule);
        match &settings.missing_rules {
            Some(missing) => rules.with_missing_rule_log(missing, self.accessor.clone()),
            None => rules,
        }
    }
}
