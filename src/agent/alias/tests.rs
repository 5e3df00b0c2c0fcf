use std::sync::Arc;

use expect_test::{Expect, expect};
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::principal::Principal;
use lictor_state::acl::{
    AccessLevel, Authorizer, DefaultPolicy, NamedResource, RuleSet, TokenError, TokenResolver,
};
use lictor_state::catalog::apply::CachedCatalog;
use lictor_state::catalog::view::ExcerptSet;
use lictor_state::catalog::{Catalog, View};
use lictor_state::publish::view_channel;

use super::{AffectedAliases, AliasIndex, AliasTokens, reevaluate_alias_checks};
use crate::fixture::{alias_check, check_id, format_local, node, service, ttl_check};
use crate::local::{self, ExistingChecks};
use crate::{DefinitionSource, LocalView, ScriptPolicy};

/// Resolves a secret such as `service:db,node:n1` to a token that reads those names. The default
/// token reads everything except the service `private`.
struct RulesInSecret;

impl TokenResolver for RulesInSecret {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        let Some(secret) = principal.secret() else {
            let rules = RuleSet::new(DefaultPolicy::Allow);
            let rules = rules.with_exact_rule(NamedResource::Service, "private", AccessLevel::Deny);
            return Ok(Authorizer::from_rules(rules));
        };
        let mut rules = RuleSet::new(DefaultPolicy::Deny);
        for rule in secret.split(',') {
            let (kind, name) = match rule.split_once(':') {
                Some(("node", name)) => (NamedResource::Node, name),
                Some((_, name)) => (NamedResource::Service, name),
                None if rule == "unreachable" => return Err(TokenError::Denied),
                None => return Err(TokenError::Unknown),
            };
            rules = rules.with_exact_rule(kind, name, AccessLevel::Read);
        }
        Ok(Authorizer::from_rules(rules))
    }
}

fn tokens() -> AliasTokens {
    let (publisher, reader) = view_channel();
    publisher.publish_and_wake_all(View::new(Catalog::default()));
    AliasTokens::new(Arc::new(RulesInSecret), reader)
}

fn evaluate_all(local: &mut LocalView, index: &mut AliasIndex, view: &View) -> bool {
    index.update(local, &node("n1"));
    reevaluate_alias_checks(local, (index, &AffectedAliases::All), view, &node("n1"), &mut tokens())
}

fn with_token(token: &str, check: CheckDefinition) -> CheckDefinition {
    CheckDefinition { token: token.to_owned(), ..check }
}

/// Registers the services and checks, sets the given statuses, and compares the resulting alias
/// checks with `expected`.
fn check(
    services: Vec<ServiceDefinition>,
    checks: Vec<CheckDefinition>,
    statuses: &[(&str, HealthStatus)],
    expected: &Expect,
) {
    let mut local = LocalView::default();
    let policy = ScriptPolicy::Never;
    for service in services {
        local::upsert_service(
            &mut local,
            service,
            DefinitionSource::Http,
            ExistingChecks::Keep,
            policy,
        )
        .unwrap();
    }
    for check in checks {
        local::upsert_check(&mut local, check, DefinitionSource::Http, policy).unwrap();
    }
    for (id, status) in statuses {
        local::set_check_result(&mut local, &check_id(id), *status, format!("out of {id}"));
    }
    let mut index = AliasIndex::default();
    let view = View::new(Catalog::default());
    evaluate_all(&mut local, &mut index, &view);
    let is_changed = evaluate_all(&mut local, &mut index, &view);
    assert!(!is_changed, "aliases did not converge: {}", format_local(&local));
    let rendered = format_local(&local);
    let lines: Vec<&str> = rendered.lines().filter(|line| line.contains("check alias")).collect();
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn alias_has_worst_status_of_service_and_node() {
    let web = || service("web", vec![ttl_check("a", 1), ttl_check("b", 1)]);
    let proxy = || service("proxy", vec![alias_check("alias", None, Some("web"))]);
    let passing = HealthStatus::Passing;
    let warning = HealthStatus::Warning;
    let critical = HealthStatus::Critical;
    check(
        vec![web(), proxy()],
        Vec::new(),
        &[("a", passing), ("b", passing)],
        &expect![[r#"check alias Http passing "All checks passing.""#]],
    );
    check(
        vec![web(), proxy()],
        Vec::new(),
        &[("a", warning), ("b", passing)],
        &expect![[r#"check alias Http warning "Aliased check \"a\" failing: out of a""#]],
    );
    check(
        vec![web(), proxy()],
        vec![ttl_check("n", 1)],
        &[("a", warning), ("b", passing), ("n", critical)],
        &expect![[r#"check alias Http critical "Aliased check \"n\" failing: out of n""#]],
    );
    check(
        vec![service("web", Vec::new()), proxy()],
        Vec::new(),
        &[],
        &expect![[r#"check alias Http passing "No checks found.""#]],
    );
    check(
        vec![proxy()],
        Vec::new(),
        &[],
        &expect![[r#"check alias Http critical "Service web could not be found on node n1""#]],
    );
}

#[test]
fn alias_cycle_does_not_stay_critical() {
    let services = || {
        vec![
            service("one", vec![alias_check("alias1", None, Some("two"))]),
            service("two", vec![alias_check("alias2", None, Some("one")), ttl_check("t", 1)]),
        ]
    };
    check(
        services(),
        vec![alias_check("alias-of-itself", Some("n1"), None)],
        &[("t", HealthStatus::Critical)],
        &expect![[r#"
            check alias-of-itself Http passing "No checks found."
            check alias1 Http critical "Aliased check \"t\" failing: out of t"
            check alias2 Http critical "Aliased check \"t\" failing: out of t""#]],
    );
    check(
        services(),
        Vec::new(),
        &[("t", HealthStatus::Passing)],
        &expect![[r#"
            check alias1 Http passing "All checks passing."
            check alias2 Http passing "All checks passing.""#]],
    );
}

#[test]
fn alias_reveals_only_what_its_token_can_read() {
    let alias = |id, token, node, service| with_token(token, alias_check(id, node, service));
    let aliases = vec![
        alias("alias-allowed", "service:private,node:n1", None, Some("private")),
        alias("alias-deleted", "deleted", None, Some("private")),
        alias("alias-denied", "node:n1", None, Some("private")),
        alias("alias-missing", "node:n1", None, Some("missing")),
        alias("alias-node", "service:private", Some("n1"), None),
        alias("alias-of-service-token", "", None, Some("private")),
        alias("alias-remote", "service:private,node:n1", Some("n2"), Some("private")),
        alias("alias-unreachable", "unreachable", None, Some("private")),
    ];
    let token = "service:private".to_owned();
    check(
        vec![
            service("private", vec![ttl_check("p", 1)]),
            ServiceDefinition { token, ..service("web", aliases) },
        ],
        vec![ttl_check("n", 1)],
        &[("p", HealthStatus::Warning), ("alias-unreachable", HealthStatus::Passing)],
        &expect![[r#"
            check alias-allowed Http critical "Aliased check \"n\" failing: "
            check alias-deleted Http critical "ACL not found: the check's token does not exist or has expired"
            check alias-denied Http critical "Service private could not be found on node n1, or the check's token lacks permission 'service:read' on it"
            check alias-missing Http critical "Service missing could not be found on node n1, or the check's token lacks permission 'service:read' on it"
            check alias-node Http critical "Permission denied: the check's token lacks permission 'node:read' on \"n1\""
            check alias-of-service-token Http warning "Aliased check \"p\" failing: out of p"
            check alias-remote Http critical "Permission denied: the check's token lacks permission 'node:read' on \"n2\""
            check alias-unreachable Http passing "Keeping the last status until a server resolves the check's token""#]],
    );
}

#[test]
fn alias_without_a_token_mirrors_the_status_of_hidden_checks() {
    check(
        vec![
            service("private", vec![ttl_check("p", 1)]),
            service("web", vec![alias_check("alias", None, Some("private"))]),
        ],
        Vec::new(),
        &[("p", HealthStatus::Warning)],
        &expect![[
            r#"check alias Http warning "Aliased check failing. Details are hidden: the agent's default token cannot read them""#
        ]],
    );
}

#[test]
fn nested_alias_uses_its_own_token() {
    let outer =
        |id, target| with_token("service:one,service:two", alias_check(id, None, Some(target)));
    check(
        vec![
            service("private", vec![ttl_check("p", 1)]),
            service("one", vec![alias_check("inner1", None, Some("private"))]),
            service(
                "two",
                vec![with_token("node:n1", alias_check("inner2", None, Some("private")))],
            ),
            service("web", vec![outer("alias1", "one"), outer("alias2", "two")]),
        ],
        Vec::new(),
        &[("p", HealthStatus::Warning)],
        &expect![[r#"
            check alias1 Http warning "Aliased check failing. Details are hidden: the agent's default token cannot read them"
            check alias2 Http critical "Service private could not be found on node n1, or the check's token lacks permission 'service:read' on it""#]],
    );
}

#[test]
fn only_remote_nodes_are_watched() {
    let mut local = LocalView::default();
    for check in [
        alias_check("a", Some("n2"), None),
        alias_check("b", Some("N1"), None),
        alias_check("c", None, None),
        ttl_check("t", 1),
    ] {
        local::upsert_check(&mut local, check, DefinitionSource::Http, ScriptPolicy::Never)
            .unwrap();
    }
    let mut index = AliasIndex::default();
    index.update(&local, &node("n1"));
    assert_eq!(index.remote_nodes, [node("n2")].into());
}

#[test]
fn alias_keeps_its_status_until_its_node_is_cached() {
    let mut local = LocalView::default();
    let mut index = AliasIndex::default();
    let alias = alias_check("alias", Some("n2"), None);
    local::upsert_check(&mut local, alias, DefinitionSource::Http, ScriptPolicy::Never).unwrap();
    local::set_check_result(&mut local, &check_id("alias"), HealthStatus::Passing, String::new());
    let cache = CachedCatalog::default().view(ExcerptSet::default());
    assert!(!evaluate_all(&mut local, &mut index, &cache));
}

#[test]
fn alias_of_a_node_beyond_the_limit_is_critical() {
    let mut local = LocalView::default();
    let mut index = AliasIndex::default();
    for number in 0..=lictor_base::model::limits::ALIASED_NODES_MAX {
        let name = format!("m{number:03}");
        let alias = alias_check(&name, Some(&name), None);
        local::upsert_check(&mut local, alias, DefinitionSource::Http, ScriptPolicy::Never)
            .unwrap();
        local::set_check_result(&mut local, &check_id(&name), HealthStatus::Passing, String::new());
    }
    let cache = CachedCatalog::default().view(ExcerptSet::default());
    evaluate_all(&mut local, &mut index, &cache);
    let critical = local.checks.values().filter(|check| check.status == HealthStatus::Critical);
    let outputs: Vec<_> = critical.map(|check| &check.output).collect();
    assert_eq!(outputs, ["Node m512 is not watched: a client agent can mirror at most 512 nodes"]);
}

#[test]
fn result_affects_only_the_aliases_that_lead_to_its_check() {
    let mut local = LocalView::default();
    for (name, check) in [
        ("db", ttl_check("db", 1)),
        ("web", ttl_check("web", 1)),
        ("a", alias_check("direct", None, Some("db"))),
        ("b", alias_check("nested", Some("N1"), Some("a"))),
        ("c", alias_check("other", None, Some("web"))),
        ("d", alias_check("remote", Some("n2"), Some("db"))),
    ] {
        let service = service(name, vec![check]);
        let source = DefinitionSource::Http;
        local::upsert_service(
            &mut local,
            service,
            source,
            ExistingChecks::Keep,
            ScriptPolicy::Never,
        )
        .unwrap();
    }
    let of_node = ttl_check("node", 1);
    local::upsert_check(&mut local, of_node, DefinitionSource::Http, ScriptPolicy::Never).unwrap();
    let mut index = AliasIndex::default();
    assert_eq!(index.update(&local, &node("n1")), AffectedAliases::All);
    for (changed, expected) in
        [("db", "direct nested"), ("web", "other"), ("node", "direct nested other")]
    {
        local::set_check_result(
            &mut local,
            &check_id(changed),
            HealthStatus::Passing,
            String::new(),
        );
        let expected = AffectedAliases::Only(expected.split(' ').map(check_id).collect());
        assert_eq!(index.update(&local, &node("n1")), expected);
    }
}
