use expect_test::{Expect, expect};
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_state::catalog::view::ExcerptSet;
use lictor_state::catalog::{Catalog, View};

use super::{AliasIndex, collect_aliased_remote_nodes, reevaluate_alias_checks};
use crate::fixture::{alias_check, check_id, format_local, node, service, ttl_check};
use crate::local::{self, ExistingChecks};
use crate::{DefinitionSource, LocalView, ScriptPolicy};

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
    reevaluate_alias_checks(&mut local, &mut index, &view, &node("n1"));
    let is_changed = reevaluate_alias_checks(&mut local, &mut index, &view, &node("n1"));
    assert!(!is_changed, "aliases did not converge: {}", format_local(&local));
    let rendered = format_local(&local);
    let lines: Vec<&str> = rendered.lines().filter(|line| line.contains("check alias")).collect();
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn alias_has_worst_status_of_service_and_node() {
    let web = || service("web", vec![ttl_check("a", 1), ttl_check("b", 1)]);
    let proxy = || service("proxy", vec![alias_check("alias", None, Some("web"))]);
    let (passing, warning, critical) =
        (HealthStatus::Passing, HealthStatus::Warning, HealthStatus::Critical);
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
    assert_eq!(
        collect_aliased_remote_nodes(&local, &mut AliasIndex::default(), &node("n1")),
        [node("n2")].into()
    );
}

#[test]
fn alias_keeps_its_status_until_its_node_is_cached() {
    let (mut local, mut index) = (LocalView::default(), AliasIndex::default());
    let alias = alias_check("alias", Some("n2"), None);
    local::upsert_check(&mut local, alias, DefinitionSource::Http, ScriptPolicy::Never).unwrap();
    local::set_check_result(&mut local, &check_id("alias"), HealthStatus::Passing, String::new());
    let cache = View::from_client_cache(Catalog::default(), ExcerptSet::default());
    assert!(!reevaluate_alias_checks(&mut local, &mut index, &cache, &node("n1")));
}

#[test]
fn alias_of_a_node_beyond_the_limit_is_critical() {
    let (mut local, mut index) = (LocalView::default(), AliasIndex::default());
    for number in 0..=lictor_base::model::limits::ALIASED_NODES_MAX {
        let name = format!("m{number:03}");
        let alias = alias_check(&name, Some(&name), None);
        local::upsert_check(&mut local, alias, DefinitionSource::Http, ScriptPolicy::Never)
            .unwrap();
        local::set_check_result(&mut local, &check_id(&name), HealthStatus::Passing, String::new());
    }
    collect_aliased_remote_nodes(&local, &mut index, &node("n1"));
    let cache = View::from_client_cache(Catalog::default(), ExcerptSet::default());
    reevaluate_alias_checks(&mut local, &mut index, &cache, &node("n1"));
    let critical = local.checks.values().filter(|check| check.status == HealthStatus::Critical);
    let outputs: Vec<_> = critical.map(|check| &check.output).collect();
    assert_eq!(outputs, ["Node m512 is not watched: a client agent can mirror at most 512 nodes"]);
}
