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

use super::{AliasIndex, AliasTokens, reevaluate_alias_checks};
use crate::fixture::{alias_check, check_id, format_local, node, service, service_id, ttl_check};
use crate::local::{self, ExistingChecks};
use crate::maintenance::build_service_maintenance_check;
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

/// The state that the agent task of the node `n1` has about its aliases.
struct Evaluator {
    index: AliasIndex,
    tokens: AliasTokens,
}

impl Evaluator {
    fn new() -> Self {
        Self { index: AliasIndex::default(), tokens: tokens() }
    }

    /// Evaluates the aliases that are affected since the last call, and returns their IDs.
    fn refresh(&mut self, local: &mut LocalView, view: &View) -> Vec<String> {
        let affected = self.index.update(local, &node("n1"), &mut self.tokens);
        reevaluate_alias_checks(local, (&self.index, &affected), view, &node("n1"), &self.tokens);
        // The results are no new change.
        self.index.update(local, &node("n1"), &mut self.tokens);
        affected.iter().map(ToString::to_string).collect()
    }
}

/// Returns whether any alias has changed.
fn evaluate_all(local: &mut LocalView, view: &View) -> bool {
    let before = local.clone();
    Evaluator::new().refresh(local, view);
    *local != before
}

fn register(local: &mut LocalView, service: ServiceDefinition) {
    let source = DefinitionSource::Http;
    local::upsert_service(local, service, source, ExistingChecks::Drop, ScriptPolicy::Never)
        .unwrap();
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
        register(&mut local, service);
    }
    for check in checks {
        local::upsert_check(&mut local, check, DefinitionSource::Http, policy).unwrap();
    }
    for (id, status) in statuses {
        local::set_check_result(&mut local, &check_id(id), *status, format!("out of {id}"));
    }
    let view = View::new(Catalog::default());
    evaluate_all(&mut local, &view);
    let is_changed = evaluate_all(&mut local, &view);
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
    let mut evaluator = Evaluator::new();
    let view = View::new(Catalog::default());
    evaluator.refresh(&mut local, &view);
    assert_eq!(evaluator.index.remote_nodes, [node("n2")].into());
    local.take_check(&check_id("a"));
    evaluator.refresh(&mut local, &view);
    assert!(evaluator.index.remote_nodes.is_empty());
}

#[test]
fn alias_keeps_its_status_until_its_node_is_cached() {
    let mut local = LocalView::default();
    let alias = alias_check("alias", Some("n2"), None);
    local::upsert_check(&mut local, alias, DefinitionSource::Http, ScriptPolicy::Never).unwrap();
    local::set_check_result(&mut local, &check_id("alias"), HealthStatus::Passing, String::new());
    let cache = CachedCatalog::default().view(ExcerptSet::default());
    assert!(!evaluate_all(&mut local, &cache));
}

#[test]
fn alias_of_a_node_beyond_the_limit_is_critical() {
    let mut local = LocalView::default();
    let mut evaluator = Evaluator::new();
    let cache = CachedCatalog::default().view(ExcerptSet::default());
    // The last registration pushes the first one beyond the limit.
    for number in (0..=lictor_base::model::limits::ALIASED_NODES_MAX).rev() {
        let name = format!("m{number:03}");
        let alias = alias_check(&name, Some(&name), None);
        local::upsert_check(&mut local, alias, DefinitionSource::Http, ScriptPolicy::Never)
            .unwrap();
        local::set_check_result(&mut local, &check_id(&name), HealthStatus::Passing, String::new());
        assert!(evaluator.refresh(&mut local, &cache).len() <= 3);
    }
    let critical = local.checks.values().filter(|check| check.status == HealthStatus::Critical);
    let outputs: Vec<_> = critical.map(|check| &check.output).collect();
    assert_eq!(outputs, ["Node m512 is not watched: a client agent can mirror at most 512 nodes"]);
}

#[test]
fn change_affects_only_the_aliases_that_lead_to_it() {
    let mut local = LocalView::default();
    for (name, check) in [
        ("db", ttl_check("db", 1)),
        ("web", ttl_check("web", 1)),
        ("a", with_token("service:db", alias_check("direct", None, Some("db")))),
        ("b", alias_check("nested", Some("N1"), Some("a"))),
        ("c", alias_check("other", None, Some("web"))),
        ("d", alias_check("remote", Some("n2"), Some("db"))),
    ] {
        register(&mut local, service(name, vec![check]));
    }
    let of_node = ttl_check("node", 1);
    local::upsert_check(&mut local, of_node, DefinitionSource::Http, ScriptPolicy::Never).unwrap();
    let mut evaluator = Evaluator::new();
    let view = View::new(Catalog::default());
    assert_eq!(evaluator.refresh(&mut local, &view), ["direct", "nested", "other", "remote"]);
    for (changed, expected) in
        [("db", "direct nested"), ("web", "other"), ("node", "direct nested other")]
    {
        let id = check_id(changed);
        local::set_check_result(&mut local, &id, HealthStatus::Passing, String::new());
        assert_eq!(evaluator.refresh(&mut local, &view).join(" "), expected);
    }
    register(&mut local, service("e", vec![alias_check("new", None, Some("web"))]));
    assert_eq!(evaluator.refresh(&mut local, &view), ["new"]);
    let of_token = evaluator.index.find_affected_by_token("service:db".to_owned());
    assert_eq!(of_token, ["direct", "nested"].map(check_id).into());
    register(&mut local, service("f", vec![alias_check("far", Some("n3"), None)]));
    assert_eq!(evaluator.refresh(&mut local, &view), ["far"]);
    let of_node = evaluator.index.find_affected_by_nodes(vec![node("n2")]);
    assert_eq!(of_node, [check_id("remote")].into());
}

#[test]
fn evaluating_the_affected_aliases_equals_evaluating_all() {
    const NAMES: [&str; 5] = ["a", "b", "c", "d", "private"];
    const TOKENS: [&str; 4] = ["", "", "service:a,service:b,node:n1", "deleted"];
    let view = View::new(Catalog::default());
    for seed in 0..50 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut local = LocalView::default();
        let mut evaluator = Evaluator::new();
        for step in 0..100 {
            let [name, target] = [(); 2].map(|()| rng.choice(NAMES).unwrap());
            let [own_token, token] = [(); 2].map(|()| rng.choice(TOKENS).unwrap().to_owned());
            let alias = alias_check(&format!("alias-{name}"), None, Some(target));
            let source = rng.choice([DefinitionSource::Http, DefinitionSource::File]).unwrap();
            match rng.u8(..7) {
                0 | 1 => {
                    let mut checks = vec![ttl_check(name, 1), with_token(&own_token, alias)];
                    checks.retain(|_| rng.u8(..4) > 0);
                    let mut service = ServiceDefinition { token, ..service(name, checks) };
                    service.failback.0 = rng.u8(..3) > 0;
                    let existing = ExistingChecks::Keep;
                    local::upsert_service(
                        &mut local,
                        service,
                        source,
                        existing,
                        ScriptPolicy::Never,
                    )
                    .unwrap();
                }
                2 => _ = local.take_service(&service_id(name)),
                3 => _ = local.take_check(&alias.id),
                4 => local.service_token = token,
                5 => {
                    let check = build_service_maintenance_check(&service_id(name), "").unwrap();
                    // The service may be missing.
                    if !local.take_check(&check.id) {
                        _ = local::upsert_check(&mut local, check, source, ScriptPolicy::Never);
                    }
                }
                _ => {
                    let status = rng.choice([HealthStatus::Passing, HealthStatus::Critical]);
                    let output = step.to_string();
                    local::set_check_result(&mut local, &check_id(name), status.unwrap(), output);
                }
            }
            evaluator.refresh(&mut local, &view);
            assert!(!evaluate_all(&mut local, &view), "seed {seed}, step {step}");
        }
    }
}
