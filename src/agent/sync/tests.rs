use std::collections::BTreeSet;
use std::sync::Arc;

use expect_test::{Expect, expect};
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::COMMAND_BYTES_MAX;
use lictor_base::model::name::Tag;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, NodeAttributes, Registration,
};
use lictor_state::catalog::state::NodeEntry;
use lictor_state::catalog::{Catalog, Command, View, apply};

use super::{DesiredState, SyncPlan, SyncScope, encoded_size_max};
use crate::fixture::{check_id, format_catalog, node, node_info, service, service_id, ttl_check};
use crate::local::{self, ExistingChecks};
use crate::sync::FileMarks;
use crate::sync::preview::IncrementalPreview;
use crate::{DefinitionSource, LocalView, ScriptPolicy};

fn local_view(services: Vec<ServiceDefinition>, checks: Vec<CheckDefinition>) -> LocalView {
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
    local
}

fn plan_full_sync(view: &View, desired: &DesiredState<'_>) -> SyncPlan {
    let entry = view.node(desired.node.folded());
    super::plan_sync(entry, desired, &SyncScope::all_services_and_checks(entry, desired.local))
}

fn apply_commands(catalog: &mut Catalog, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        let revision = Revision(catalog.table_revisions().applied.0 + 1);
        apply::apply(catalog, revision, Now(0), &command);
    }
    assert_eq!(catalog.find_violations(), Vec::<String>::new());
}

/// Formats a plan with one line per command, per service whose tags were overridden in the catalog,
/// and per deferred check output.
fn format_plan(plan: &SyncPlan) -> String {
    let commands = plan.node_registration.iter().chain(&plan.commands).chain(&plan.final_commands);
    let mut lines: Vec<String> = commands.map(format_command).collect();
    let adopted = plan.adopted.iter();
    lines.extend(adopted.map(|it| format!("adopted: {} {:?}", it.after.id, it.after.tags)));
    lines.extend(plan.deferred_outputs.iter().map(|id| format!("later: output of {id}")));
    lines.join("\n")
}

fn format_command(command: &Command) -> String {
    match command {
        Command::Register(registration) => {
            let Registration { node, node_info, service, checks } = &**registration;
            let node_info = if node_info.is_some() { " machine" } else { "" };
            let service = service.as_ref().map(|s| format!(" service {} {:?}", s.id, s.tags));
            let checks: Vec<_> =
                checks.iter().map(|c| format!(" check {} {}", c.id, c.status)).collect();
            format!("register {node}{node_info}{}{}", service.unwrap_or_default(), checks.concat())
        }
        Command::Deregister(Deregistration { node, target }) => match target {
            DeregistrationTarget::Node => format!("deregister {node}"),
            DeregistrationTarget::Service(id) => format!("deregister {node} service {id}"),
            DeregistrationTarget::Check(id) => format!("deregister {node} check {id}"),
        },
        other => format!("{other:?}"),
    }
}

/// Syncs `before` to an empty catalog, and compares the plan for `after` with `expected`. Also
/// asserts that applying each plan leaves no differences.
fn check(before: &LocalView, after: &LocalView, expected: &Expect) {
    let mut catalog = Catalog::default();
    for local in [before, after] {
        let node = node("n1");
        let node_info = node_info();
        let outputs_due = BTreeSet::new();
        let desired = DesiredState {
            node: &node,
            node_info: &node_info,
            local,
            outputs_due: &outputs_due,
            marks: FileMarks::Ignore,
        };
        let plan = plan_full_sync(&View::new(catalog.clone()), &desired);
        let rendered = format_plan(&plan);
        for command in
            plan.node_registration.iter().chain(&plan.commands).chain(&plan.final_commands)
        {
            let bytes = rmp_serde::to_vec_named(command).unwrap().len();
            assert!(bytes <= COMMAND_BYTES_MAX, "{bytes} bytes: {}", format_command(command));
        }
        let commands = plan.node_registration.into_iter().chain(plan.commands);
        apply_commands(&mut catalog, commands.chain(plan.final_commands));
        let remaining = plan_full_sync(&View::new(catalog.clone()), &desired);
        let remaining = (remaining.node_registration, remaining.commands, remaining.final_commands);
        assert_eq!(
            remaining,
            (None, Vec::new(), Vec::new()),
            "the catalog still differs after the sync"
        );
        if std::ptr::eq(local, after) {
            expected.assert_eq(&rendered);
        }
    }
}

#[test]
fn empty_catalog_receives_everything() {
    let local = local_view(vec![service("web", vec![ttl_check("w", 1)])], vec![ttl_check("n", 1)]);
    check(
        &LocalView::default(),
        &local,
        &expect![[r"
            register n1 service web [] check w critical
            register n1 check n critical"]],
    );
}

#[test]
fn only_differences_are_synced() {
    let mut before = local_view(
        vec![service("a", vec![ttl_check("a1", 1), ttl_check("a2", 1)]), service("b", Vec::new())],
        vec![ttl_check("n", 1)],
    );
    check(&before, &before.clone(), &expect![""]);
    let without_result = before.clone();
    local::set_check_result(&mut before, &check_id("n"), HealthStatus::Critical, String::new());
    check(&without_result, &before, &expect!["register n1 check n critical"]);
    local::set_check_result(&mut before, &check_id("n"), HealthStatus::Critical, "text".into());
    let mut after = before.clone();
    local::set_check_result(&mut after, &check_id("a2"), HealthStatus::Passing, "up".into());
    check(&before, &after, &expect!["register n1 check a2 passing"]);
    local::set_check_result(&mut after, &check_id("n"), HealthStatus::Critical, "new text".into());
    check(
        &before,
        &after,
        &expect![[r"
            register n1 check a2 passing
            later: output of n"]],
    );
    let moved = ServiceDefinition { port: 81, ..service("b", Vec::new()) };
    let after = local_view(vec![moved], vec![ttl_check("n", 1)]);
    check(
        &without_result,
        &after,
        &expect![[r"
            register n1 service b []
            deregister n1 service a"]],
    );
}

#[test]
fn large_outputs_are_split_across_commands() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let web_checks = names.map(|name| ttl_check(&format!("w{name}"), 1)).to_vec();
    let node_checks = names.map(|name| ttl_check(&format!("n{name}"), 1)).to_vec();
    let mut local = local_view(vec![service("web", web_checks)], node_checks);
    for id in local.checks.keys().cloned().collect::<Vec<_>>() {
        let output = "x".repeat(if id.as_str().ends_with('f') { 2_000_000 } else { 400_000 });
        local::set_check_result(&mut local, &id, HealthStatus::Passing, output);
    }
    check(
        &LocalView::default(),
        &local,
        &expect![[r"
            register n1 service web [] check wa passing check wb passing
            register n1 check na passing check nb passing
            register n1 check nc passing check nd passing
            register n1 check ne passing
            register n1 check nf passing
            register n1 check wc passing check wd passing
            register n1 check we passing
            register n1 check wf passing"]],
    );
}

#[test]
fn encoded_size_estimate_is_upper_bound() {
    let text = "x".repeat(255);
    let state = CheckRegistration {
        name: text.clone(),
        notes: "x".repeat(70_000),
        output: "x".repeat(70_000),
        service_id: Some(service_id(&text)),
        kind: "maintenance".to_owned(),
        ..CheckRegistration::new(check_id(&text), HealthStatus::Critical)
    };
    let bytes = rmp_serde::to_vec_named(&state).unwrap().len();
    assert!(bytes <= encoded_size_max(&state), "{bytes}");
}

#[test]
fn check_can_move_between_services() {
    let before = local_view(vec![service("a", vec![ttl_check("c", 1)])], Vec::new());
    let after = local_view(vec![service("b", vec![ttl_check("c", 1)])], Vec::new());
    check(
        &before,
        &after,
        &expect![[r"
            register n1 service b [] check c critical
            deregister n1 service a"]],
    );
}

#[test]
fn leader_owned_entries_are_not_removed() {
    let mut catalog = Catalog::default();
    let foreign = |id: &str, service_id| CheckRegistration {
        service_id,
        ..CheckRegistration::new(check_id(id), HealthStatus::Passing)
    };
    let meta = Arc::new([("raft_version".to_owned(), "3".to_owned())].into());
    let leaders = ServiceDefinition { meta, ..service("consul", Vec::new()) };
    let consul = local_view(vec![leaders, service("x", Vec::new())], Vec::new());
    let name = node("n1");
    let node_info = node_info();
    let outputs_due = BTreeSet::new();
    let by_leader = DesiredState {
        node: &name,
        node_info: &node_info,
        local: &consul,
        outputs_due: &outputs_due,
        marks: FileMarks::Ignore,
    };
    let plan = plan_full_sync(&View::new(catalog.clone()), &by_leader);
    apply_commands(&mut catalog, plan.node_registration.into_iter().chain(plan.commands));
    apply_commands(
        &mut catalog,
        [Command::Register(Box::new(Registration {
            node: name.clone(),
            node_info: None,
            service: None,
            checks: vec![
                foreign("serfHealth", None),
                foreign("stray", None),
                foreign("of-consul", Some(service_id("consul"))),
            ],
        }))],
    );
    let nothing = LocalView::default();
    let by_agent = DesiredState { local: &nothing, ..by_leader };
    let plan = plan_full_sync(&View::new(catalog.clone()), &by_agent);
    expect![[r"
        deregister n1 service x
        deregister n1 check stray"]]
    .assert_eq(&format_plan(&plan));
    apply_commands(&mut catalog, plan.commands.into_iter().chain(plan.final_commands));
    expect![[r#"
        service consul:80
        check of-consul passing ""
        check serfHealth passing """#]]
    .assert_eq(&format_catalog(&View::new(catalog), "n1"));
}

#[test]
fn changed_node_info_is_synced_first() {
    let local = local_view(vec![service("web", Vec::new())], Vec::new());
    let mut catalog = Catalog::default();
    let name = node("n1");
    let node_info = node_info();
    let outputs_due = BTreeSet::new();
    let by_agent = DesiredState {
        node: &name,
        node_info: &node_info,
        local: &local,
        outputs_due: &outputs_due,
        marks: FileMarks::Ignore,
    };
    let plan = plan_full_sync(&View::new(catalog.clone()), &by_agent);
    assert!(plan.node_registration.is_some());
    apply_commands(&mut catalog, plan.node_registration.into_iter().chain(plan.commands));
    let moved =
        NodeAttributes { meta: [("rack".to_owned(), "7".to_owned())].into(), ..node_info.clone() };
    let plan = plan_full_sync(
        &View::new(catalog.clone()),
        &DesiredState { node_info: &moved, ..by_agent },
    );
    expect!["register n1 machine"].assert_eq(&format_plan(&plan));
}

#[test]
fn tag_override_preserves_catalog_tags() {
    let tag = |text| Tag::new(text).unwrap();
    let overridable = |port| ServiceDefinition {
        enable_tag_override: true,
        port,
        tags: [tag("mine")].into(),
        ..service("web", Vec::new())
    };
    let mut catalog = Catalog::default();
    let name = node("n1");
    let node_info = node_info();
    let outputs_due = BTreeSet::new();
    let local = local_view(vec![overridable(80)], Vec::new());
    let by_agent = DesiredState {
        node: &name,
        node_info: &node_info,
        local: &local,
        outputs_due: &outputs_due,
        marks: FileMarks::Ignore,
    };
    let plan = plan_full_sync(&View::new(catalog.clone()), &by_agent);
    let mut overridden = plan.commands.clone();
    if let Some(Command::Register(registration)) = overridden.first_mut() {
        registration.service.as_mut().unwrap().tags = [tag("theirs")].into();
    }
    apply_commands(&mut catalog, plan.node_registration.into_iter().chain(overridden));
    let view = View::new(catalog);
    let plan = plan_full_sync(&view, &by_agent);
    expect![[r#"adopted: web ["theirs"]"#]].assert_eq(&format_plan(&plan));
    let mut adopted = local.clone();
    local::apply_catalog_tag_overrides(&mut adopted, &plan.adopted);
    assert_eq!(
        format_plan(&plan_full_sync(&view, &DesiredState { local: &adopted, ..by_agent })),
        ""
    );
    let moved = local_view(vec![overridable(81)], Vec::new());
    let by_agent = DesiredState { local: &moved, ..by_agent };
    expect![[r#"
        register n1 service web ["theirs"]
        adopted: web ["theirs"]"#]]
    .assert_eq(&format_plan(&plan_full_sync(&view, &by_agent)));
    // After a re-registration the local tags win. Catalog tags that an earlier sync read must not
    // overwrite them.
    let entry = view.node("n1");
    let mut scope = SyncScope::all_services_and_checks(entry, &moved);
    scope.mark_reregistered_services(&local, &moved);
    expect![[r#"register n1 service web ["mine"]"#]]
        .assert_eq(&format_plan(&super::plan_sync(entry, &by_agent, &scope)));
    let mut unmoved = moved.clone();
    local::apply_catalog_tag_overrides(&mut unmoved, &plan.adopted);
    assert_eq!(unmoved, moved);
}

/// Makes a random change to the local view or the catalog. The change is often a no-op.
fn mutate_randomly(local: &mut LocalView, catalog: &mut Catalog, rng: &mut fastrand::Rng) {
    let id = rng.choice(["a", "b", "c"]).unwrap();
    let check_id = check_id(&format!("{id}1"));
    let node = node("n1");
    let foreign = |target| Command::Deregister(Deregistration { node: node.clone(), target });
    match rng.u8(..6) {
        0 => {
            let policy = ScriptPolicy::Never;
            let mut service = service(id, vec![ttl_check(check_id.as_str(), 1)]);
            service.port = rng.u16(..3);
            local::upsert_service(
                local,
                service,
                DefinitionSource::Http,
                ExistingChecks::Keep,
                policy,
            )
            .unwrap();
        }
        1 => drop(local::remove_service(local, &service_id(id))),
        2 => {
            let status = *rng.choice(&[HealthStatus::Passing, HealthStatus::Critical]).unwrap();
            let output = rng.choice(["", "x"]).unwrap().to_string();
            local::set_check_result(local, &check_id, status, output);
        }
        3 => drop(local::remove_check(local, &check_id)),
        4 => apply_commands(catalog, [foreign(DeregistrationTarget::Service(service_id(id)))]),
        _ => apply_commands(catalog, [foreign(DeregistrationTarget::Check(check_id))]),
    }
}

#[test]
fn incremental_sync_equals_full_sync() {
    let node = node("n1");
    let node_info = node_info();
    let due = BTreeSet::new();
    for seed in 0..200 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut local = LocalView::default();
        let mut catalog = Catalog::default();
        let mut before: Option<(Arc<NodeEntry>, LocalView, SyncScope)> = None;
        let mut outputs = BTreeSet::new();
        for step in 0..30 {
            mutate_randomly(&mut local, &mut catalog, &mut rng);
            let view = View::new(catalog.clone());
            let entry = view.node(node.folded());
            let desired = DesiredState {
                node: &node,
                node_info: &node_info,
                local: &local,
                outputs_due: &due,
                marks: FileMarks::Ignore,
            };
            let full = plan_full_sync(&view, &desired);
            let mut plan = None;
            if let (Some((old_entry, old_local, pending)), Some(entry)) = (&before, entry) {
                let mut scope = SyncScope::from_changes((old_entry, old_local), (entry, &local));
                scope.extend(pending.clone());
                let found = super::plan_sync(Some(entry), &desired, &scope);
                outputs.retain(|id| !scope.checks().contains(id));
                outputs.extend(found.deferred_outputs.clone());
                assert_eq!(outputs, full.deferred_outputs, "{seed} {step}");
                plan = Some(SyncPlan { deferred_outputs: full.deferred_outputs.clone(), ..found });
            } else {
                outputs.clone_from(&full.deferred_outputs);
            }
            let found = plan.as_ref().unwrap_or(&full);
            // The commands are independent, so compare the plans regardless of order.
            let sorted = |plan: &SyncPlan| {
                let rendered = format_plan(plan);
                rendered.lines().map(str::to_owned).collect::<BTreeSet<_>>()
            };
            assert_eq!(sorted(found), sorted(&full), "{seed} {step}");
            let commands = [full.commands, full.final_commands].concat();
            let pending = SyncScope::from_commands(&commands);
            before = entry.map(|entry| (Arc::clone(entry), local.clone(), pending));
            // Drop a quarter of the commands to simulate failed writes.
            let others = commands.into_iter().filter(|_| rng.u8(..4) != 0);
            apply_commands(&mut catalog, full.node_registration.into_iter().chain(others));
        }
    }
}

#[test]
fn incremental_scope_contains_only_changes() {
    let mut local =
        local_view(Vec::new(), (0..5_000).map(|n| ttl_check(&format!("c{n}"), 1)).collect());
    let node = node("n1");
    let node_info = node_info();
    let due = BTreeSet::new();
    let desired = DesiredState {
        node: &node,
        node_info: &node_info,
        local: &local,
        outputs_due: &due,
        marks: FileMarks::Ignore,
    };
    let mut catalog = Catalog::default();
    let plan = plan_full_sync(&View::new(catalog.clone()), &desired);
    apply_commands(&mut catalog, plan.node_registration.into_iter().chain(plan.commands));
    let entry = View::new(catalog).node("n1").cloned().unwrap();
    let before = local.clone();
    assert_eq!(SyncScope::from_changes((&entry, &before), (&entry, &local)), SyncScope::default());
    local::set_check_result(&mut local, &check_id("c2500"), HealthStatus::Passing, String::new());
    let changed = SyncScope::from_changes((&entry, &before), (&entry, &local));
    assert_eq!(changed, SyncScope::from_checks(&[check_id("c2500")].into()));
}

#[test]
fn incremental_preview_equals_full_preview() {
    let node = node("n1");
    let node_info = node_info();
    let format =
        |commands: &[Command]| commands.iter().map(format_command).collect::<BTreeSet<_>>();
    for seed in 0..200 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut local = LocalView::default();
        let mut catalog = Catalog::default();
        let mut preview = IncrementalPreview::default();
        for step in 0..30 {
            for _ in 0..rng.u8(1..4) {
                mutate_randomly(&mut local, &mut catalog, &mut rng);
            }
            let full = local.preview_sync(&catalog, &node, &node_info);
            let entry = catalog.node(node.folded());
            let found = preview.advance(&Arc::new(local.clone()), entry, (&node, &node_info));
            assert_eq!(format(&found), format(&full), "{seed} {step}");
            apply_commands(&mut catalog, full.into_iter().filter(|_| rng.bool()));
        }
    }
}

#[test]
fn incremental_preview_compares_only_changes() {
    let mut local =
        local_view(Vec::new(), (0..1_000).map(|n| ttl_check(&format!("c{n}"), 1)).collect());
    let node = node("n1");
    let node_info = node_info();
    let mut catalog = Catalog::default();
    apply_commands(&mut catalog, local.preview_sync(&Catalog::default(), &node, &node_info));
    let entry = catalog.node("n1");
    let mut preview = IncrementalPreview::default();
    assert_eq!(preview.advance(&Arc::new(local.clone()), entry, (&node, &node_info)), []);
    local::set_check_result(&mut local, &check_id("c7"), HealthStatus::Passing, String::new());
    assert_eq!(
        preview.select_scope(&local, entry),
        SyncScope::from_checks(&[check_id("c7")].into())
    );
}
