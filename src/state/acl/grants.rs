//! What a token's policies grant together → RuleSet.

use std::sync::Arc;

use lictor_base::model::name::Datacenter;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::stored::AclPolicy;
use crate::acl::{Access, AclRule, Authorizer, DefaultPolicy, MissingRules, RuleSet, RuleSubject};

/// What a token grants, with its policies, roles and identities looked up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grants {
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
    pub lists_by_rule: bool,
    /// Where decisions by a default of `allow` are noted (`log_missing_rules`).
    pub missing: Option<MissingRules>,
}

impl RuleSettings {
    /// Rules that grant nothing.
    #[must_use]
    pub fn no_rules(&self) -> RuleSet {
        let rules = RuleSet::new(self.default);
        if self.lists_by_rule { rules.list_by_rule() } else { rules }
    }
}

impl Grants {
    /// Whether they are void at a moment.
    #[must_use]
    pub fn is_expired(&self, now: Now) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// What somebody may do who has them.
    #[must_use]
    pub fn authorizer(&self, settings: &RuleSettings) -> Authorizer {
        // Any other policy may forbid something.
        let is_free = match self.policies.as_slice() {
            [] => self.is_management,
            [policy] => policy.is_global_management() && self.rules.is_empty(),
            _ => false,
        };
        if is_free { Authorizer::allow_all() } else { Authorizer::by(self.rule_set(settings)) }
    }

    /// The rule that decides about something, and the policy that it is from; nothing where the default does.
    #[must_use]
    pub fn deciding(
        &self,
        datacenter: &Datacenter,
        subject: &RuleSubject,
    ) -> Option<(&AclRule, Option<&AclPolicy>)> {
        let applying = self.policies.iter().filter(|policy| policy.applies_in(datacenter));
        let shared =
            applying.flat_map(|policy| policy.rules.iter().map(|rule| (rule, Some(&**policy))));
        let rules = shared.chain(self.rules.iter().map(|rule| (rule, None)));
        let nearest = rules.filter_map(|(rule, from)| {
            let nearness = rule.subject.nearness(subject)?;
            // Of two for the same, `deny` counts, and else the one that grants more.
            Some(((nearness, rule.access == Access::Deny, rule.access), (rule, from)))
        });
        nearest.max_by_key(|(rank, _)| *rank).map(|(_, deciding)| deciding)
    }

    fn rule_set(&self, settings: &RuleSettings) -> RuleSet {
        let applying =
            self.policies.iter().filter(|policy| policy.applies_in(&settings.datacenter));
        let rules = applying.flat_map(|policy| &policy.rules).chain(&self.rules);
        let rules = rules.fold(settings.no_rules(), RuleSet::with);
        match &settings.missing {
            Some(missing) => rules.noting_in(missing, self.accessor.clone()),
            None => rules,
        }
    }
}
