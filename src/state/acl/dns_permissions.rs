//! Defines the permissions of an agent's DNS token in serializable form. An agent sends them with
//! each DNS query that it forwards to a lictor server.
//!
//! The agent sends its effective rules rather than just its token, because its own settings
//! (`dns_reads_all`, `default_policy`, `down_policy`) affect the decision. Forging the rules would
//! gain an agent nothing, since it can already fetch any service of its datacenter from the
//! servers.

use lictor_base::model::principal::{Principal, TokenSecret};
use serde::{Deserialize, Serialize};

use crate::acl::rule_set::normalize_name;
use crate::acl::stored::ANONYMOUS_SECRET;
use crate::acl::{
    AccessLevel, AclRule, Authorizer, AuthorizerKind, DefaultPolicy, NamedResource, RuleSet,
    RuleSubject, TokenResolver,
};

/// The ACL permissions that decide which nodes and services may appear in an agent's DNS answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsPermissions {
    /// The node and service rules of the agent's DNS token, as evaluated in the agent's own
    /// datacenter.
    pub rules: CatalogRules,
    /// The secret of the agent's DNS token. A server in another datacenter resolves it itself,
    /// because different policies may apply there. `None` for the anonymous token.
    #[serde(default)]
    pub secret: Option<TokenSecret>,
}

/// The part of an [`Authorizer`] that decides which nodes and services are visible.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogRules {
    default: DefaultPolicy,
    #[serde(default)]
    rules: Vec<AclRule>,
}

impl DnsPermissions {
    /// Returns the current permissions of this agent's DNS token. An unknown token grants nothing.
    #[must_use]
    pub fn from_token_resolver(tokens: &dyn TokenResolver) -> Self {
        let secret = tokens.token_secret_for_principal(&Principal::Dns);
        Self {
            rules: dns_token_authorizer(tokens).node_and_service_rules(),
            secret: secret.filter(|secret| secret.as_str() != ANONYMOUS_SECRET),
        }
    }

    /// Returns the authorizer for a DNS query that an agent in another datacenter forwarded to this
    /// server.
    ///
    /// If the agent's DNS token is valid in this datacenter, that token's permissions apply.
    /// Otherwise a name is readable only if both the rules sent by the agent and this server's DNS
    /// token allow it.
    pub async fn authorizer_for_cross_dc_query(&self, tokens: &dyn TokenResolver) -> Authorizer {
        if let Some(secret) = &self.secret
            && tokens.is_acl_enabled()
        {
            let principal = Principal::Token(secret.clone());
            if let Some(lookup) = tokens.fetch_token(&principal) {
                // A failed token lookup needs no handling here: `tokens.authorizer` below then
                // fails too.
                let _ = lookup.await;
            }
            if let Ok(acl) = tokens.authorizer(&principal) {
                return acl;
            }
        }
        self.rules.intersect(&dns_token_authorizer(tokens).node_and_service_rules()).to_authorizer()
    }
}

fn dns_token_authorizer(tokens: &dyn TokenResolver) -> Authorizer {
    tokens.authorizer(&Principal::Dns).unwrap_or_else(|_unknown| Authorizer::deny_all())
}

impl Authorizer {
    /// Returns whether a rule or the default policy grants `service:write` for any name.
    #[must_use]
    pub fn has_any_service_write(&self) -> bool {
        let AuthorizerKind::Rules(set) = &self.0 else { return true };
        let mut rules =
            set.rules_for_resource(NamedResource::Service).to_acl_rules(NamedResource::Service);
        set.default == DefaultPolicy::Allow || rules.any(|rule| rule.access == AccessLevel::Write)
    }

    /// Extracts the default policy and the `node` and `service` rules, which decide what is visible
    /// in the catalog.
    #[must_use]
    pub fn node_and_service_rules(&self) -> CatalogRules {
        let AuthorizerKind::Rules(set) = &self.0 else {
            return CatalogRules { default: DefaultPolicy::Allow, rules: Vec::new() };
        };
        let kinds = [NamedResource::Node, NamedResource::Service].into_iter();
        let rules =
            kinds.flat_map(|kind| set.rules_for_resource(kind).to_acl_rules(kind)).collect();
        CatalogRules { default: set.default, rules }
    }
}

impl CatalogRules {
    /// Builds an authorizer from these rules. Use it only to check read access to nodes and
    /// services, since all other rules are missing.
    #[must_use]
    pub fn to_authorizer(&self) -> Authorizer {
        Authorizer::from_rules(self.to_rule_set())
    }

    /// Returns rules that allow reading a name only if both `self` and `other` do.
    fn intersect(&self, other: &Self) -> Self {
        let sets = [self.to_rule_set(), other.to_rule_set()];
        // The decision can only change at a name or prefix for which one of the two sets has a
        // rule. Emit one rule for each of those, which allows reading if both sets do.
        let rules = self.rules.iter().chain(&other.rules).map(|rule| {
            let is_allowed = sets.iter().all(|set| allows_reading_subject(set, &rule.subject));
            let access = if is_allowed { AccessLevel::Read } else { AccessLevel::Deny };
            AclRule { subject: rule.subject.clone(), access }
        });
        let default =
            if self.default == other.default { self.default } else { DefaultPolicy::Deny };
        Self { default, rules: rules.collect() }
    }

    fn to_rule_set(&self) -> RuleSet {
        self.rules.iter().fold(RuleSet::new(self.default), RuleSet::with_rule)
    }
}

/// Returns whether `set` allows reading the node or service name in `subject`. If `subject` is a
/// prefix, the result applies to the names under it that have no more specific rule.
fn allows_reading_subject(set: &RuleSet, subject: &RuleSubject) -> bool {
    let rule = match subject {
        RuleSubject::Exact(kind, name) => {
            set.rules_for_resource(*kind).access_level_for_name(&normalize_name(*kind, name))
        }
        RuleSubject::Prefix(kind, name) => {
            set.rules_for_resource(*kind).longest_prefix_access(&normalize_name(*kind, name))
        }
        RuleSubject::ClusterWide(_) => return false,
    };
    rule.map_or(set.default == DefaultPolicy::Allow, |access| AccessLevel::Read <= access)
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;

    fn random_name(rng: &mut Rng) -> String {
        (0..rng.usize(0..4)).map(|_| rng.choice(['a', 'B']).unwrap()).collect()
    }

    fn random_authorizer(rng: &mut Rng) -> Authorizer {
        let mut set =
            RuleSet::new(rng.choice([DefaultPolicy::Allow, DefaultPolicy::Deny]).unwrap());
        for _ in 0..rng.usize(0..8) {
            let kind = rng
                .choice([NamedResource::Node, NamedResource::Service, NamedResource::Key])
                .unwrap();
            let access =
                rng.choice([AccessLevel::Deny, AccessLevel::Read, AccessLevel::Write]).unwrap();
            let add = if rng.bool() { RuleSet::with_exact_rule } else { RuleSet::with_prefix_rule };
            set = add(set, kind, &random_name(rng), access);
        }
        if rng.u8(0..8) == 0 { Authorizer::allow_all() } else { Authorizer::from_rules(set) }
    }

    #[test]
    fn catalog_rules_and_intersection_match_authorizers() {
        let mut rng = Rng::with_seed(1);
        for _ in 0..500 {
            let one = random_authorizer(&mut rng);
            let other = random_authorizer(&mut rng);
            let copy = one.node_and_service_rules().to_authorizer();
            let both = one
                .node_and_service_rules()
                .intersect(&other.node_and_service_rules())
                .to_authorizer();
            for kind in [NamedResource::Node, NamedResource::Service].repeat(10) {
                let name = random_name(&mut rng);
                let reads =
                    |acl: &Authorizer| acl.allows_named_resource(kind, &name, AccessLevel::Read);
                assert_eq!(reads(&copy), reads(&one), "{name} in {one:?}");
                assert_eq!(
                    reads(&both),
                    reads(&one) && reads(&other),
                    "{name} in {one:?} {other:?}"
                );
            }
        }
    }
}
