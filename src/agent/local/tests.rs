use std::sync::Arc;

use expect_test::expect;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::AGENT_DEFINITIONS_MAX;

use super::{
    CheckChange, ExistingChecks, OrphanedCheck, apply_file_definitions, remove_service,
    set_check_result, upsert_check, upsert_service,
};
use crate::fixture::{check_id, format_local, script_check, service, service_id, ttl_check};
use crate::{AgentError, DefinitionSource, FileDefinitions, LocalView, ScriptPolicy};

/// Asserts whether `script_policy` allows a script check from `origin`.
fn check(script_policy: ScriptPolicy, origin: DefinitionSource, is_allowed: bool) {
    let put = upsert_check(&mut LocalView::default(), script_check("s"), origin, script_policy);
    assert_eq!(put.is_ok(), is_allowed, "{script_policy:?} {origin:?}");
}

#[test]
fn only_an_unchanged_file_keeps_overridden_tags() {
    use DefinitionSource::{File, Http};
    for (origin, port, tag_count) in [(File, 80, 1), (File, 81, 0), (Http, 80, 0)] {
        let mut local = LocalView::default();
        let id = service_id("db");
        let define = |local: &mut LocalView, port| {
            let definition = ServiceDefinition { port, ..service("db", Vec::new()) };
            upsert_service(local, definition, origin, ExistingChecks::Keep, ScriptPolicy::Never)
                .unwrap();
            Arc::clone(&local.services[&id].definition)
        };
        let before = define(&mut local, 80);
        let tags = serde_json::from_str(r#"["active"]"#).unwrap();
        let after = Arc::new(ServiceDefinition { tags, ..ServiceDefinition::clone(&before) });
        super::apply_catalog_tag_overrides(&mut local, &[super::AdoptedTags { before, after }]);
        assert_eq!(define(&mut local, port).tags.len(), tag_count, "{origin:?} {port}");
    }
}

#[test]
fn script_policy_restricts_sources() {
    check(ScriptPolicy::Never, DefinitionSource::File, false);
    check(ScriptPolicy::Never, DefinitionSource::Http, false);
    check(ScriptPolicy::LocalFiles, DefinitionSource::File, true);
    check(ScriptPolicy::LocalFiles, DefinitionSource::Http, false);
    check(ScriptPolicy::Everywhere, DefinitionSource::File, true);
    check(ScriptPolicy::Everywhere, DefinitionSource::Http, true);
}

#[test]
fn unchanged_definition_keeps_its_allocation() {
    let mut local = LocalView::default();
    let policy = ScriptPolicy::Never;
    let web = || service("web", vec![ttl_check("w", 3)]);
    upsert_service(&mut local, web(), DefinitionSource::Http, ExistingChecks::Keep, policy)
        .unwrap();
    let before = local.clone();
    upsert_service(&mut local, web(), DefinitionSource::Http, ExistingChecks::Keep, policy)
        .unwrap();
    let id = service_id("web");
    let check_id = check_id("w");
    assert!(Arc::ptr_eq(&before.services[&id].definition, &local.services[&id].definition));
    assert!(Arc::ptr_eq(&before.checks[&check_id], &local.checks[&check_id]));
}

#[test]
fn set_check_result_reports_what_changed() {
    let mut local = LocalView::default();
    upsert_check(&mut local, ttl_check("c", 1), DefinitionSource::Http, ScriptPolicy::Never)
        .unwrap();
    let cases = [
        ("c", HealthStatus::Critical, "", CheckChange::Confirmed),
        ("c", HealthStatus::Critical, "", CheckChange::Unchanged),
        ("c", HealthStatus::Critical, "x", CheckChange::FailureOutput),
        ("c", HealthStatus::Warning, "x", CheckChange::Status),
        ("no", HealthStatus::Warning, "x", CheckChange::Unchanged),
    ];
    for (id, status, output, expected) in cases {
        let change = set_check_result(&mut local, &check_id(id), status, output.to_owned());
        assert_eq!(change, expected, "{id} {status} {output}");
    }
}

#[test]
fn file_definitions_override_and_are_removed() {
    let mut local = LocalView::default();
    let policy = ScriptPolicy::Never;
    let http = service("web", vec![ttl_check("kept", 3)]);
    upsert_service(&mut local, http, DefinitionSource::Http, ExistingChecks::Keep, policy).unwrap();
    let web_check = CheckDefinition { service_id: Some(service_id("web")), ..ttl_check("own", 3) };
    let files = |checks| FileDefinitions {
        services: vec![service("web", Vec::new())],
        checks,
        ..FileDefinitions::default()
    };
    apply_file_definitions(&mut local, files(vec![web_check]), policy).unwrap();
    expect![[r#"
        service web:80 File
        check kept Http critical ""
        check own File critical """#]]
    .assert_eq(&format_local(&local));
    apply_file_definitions(&mut local, files(Vec::new()), policy).unwrap();
    expect![[r#"
        service web:80 File
        check kept Http critical """#]]
    .assert_eq(&format_local(&local));
    apply_file_definitions(&mut local, files(vec![ttl_check("own", 3)]), policy).unwrap();
    let orphan = CheckDefinition { service_id: Some(service_id("no")), ..ttl_check("own", 3) };
    let orphans = apply_file_definitions(&mut local, files(vec![orphan]), policy).unwrap();
    assert_eq!(orphans, [OrphanedCheck { check: check_id("own"), service: "no".to_owned() }]);
    assert!(!format_local(&local).contains("own"), "the check now refers to a missing service");
    apply_file_definitions(&mut local, FileDefinitions::default(), policy).unwrap();
    // The service's checks must be removed too, or the catalog would reject them on every sync.
    expect![""].assert_eq(&format_local(&local));
}

#[test]
fn definition_count_is_limited() {
    let mut local = LocalView::default();
    let policy = ScriptPolicy::Never;
    for number in 0..AGENT_DEFINITIONS_MAX {
        let definition = service(&number.to_string(), Vec::new());
        upsert_service(
            &mut local,
            definition,
            DefinitionSource::Http,
            ExistingChecks::Keep,
            policy,
        )
        .unwrap();
    }
    let mut put = |id: &str| {
        upsert_service(
            &mut local,
            service(id, Vec::new()),
            DefinitionSource::Http,
            ExistingChecks::Keep,
            policy,
        )
    };
    assert!(matches!(put("more"), Err(AgentError::Storage(_))));
    assert_eq!(put("0"), Ok(()), "an existing service can still be updated");
    remove_service(&mut local, &service_id("0")).unwrap();
    let definition = service("more", Vec::new());
    upsert_service(&mut local, definition, DefinitionSource::Http, ExistingChecks::Keep, policy)
        .unwrap();
}

#[test]
fn lookup_and_removal_visit_only_the_checks_of_their_service() {
    let mut local = LocalView::default();
    for number in 0..1_000 {
        let definition = service(&format!("s{number}"), vec![ttl_check(&format!("c{number}"), 1)]);
        let origin = DefinitionSource::Http;
        upsert_service(&mut local, definition, origin, ExistingChecks::Keep, ScriptPolicy::Never)
            .unwrap();
    }
    // Without the index knowing, every check that an operation visits now belongs to one service.
    let owner = service_id("s7");
    for id in local.checks.clone().keys() {
        let definition = &mut Arc::make_mut(&mut local.checks[id]).definition;
        Arc::make_mut(definition).service_id = Some(owner.clone());
    }
    assert_eq!(local.checks_of(Some(&owner)).count(), 1);
    remove_service(&mut local, &owner).unwrap();
    assert_eq!(local.checks.len(), 999);
}
