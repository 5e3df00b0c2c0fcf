//! Tests which nodes the import plan writes, removes and skips.

use expect_test::{Expect, expect};

use super::*;

fn check(source: &str, target: &str, expected: &Expect) {
    let [source, target] = [source, target].map(|text| CatalogDump::new(&text.parse().unwrap()));
    let members = json!([{ "Name": "Moved", "Status": 1, "Tags": { "id": "7" } }, { "Name": "back", "Status": 3 }]);
    let CopyPlan { registrations, removals, warnings, .. } =
        plan_import_writes(&source, &target, &members);
    let written = registrations.iter().map(|body| format!("+ {body}"));
    let removed = removals.iter().map(|body| format!("- {body}"));
    expected.assert_eq(&written.chain(removed).chain(warnings).collect::<Vec<_>>().join("\n"));
}

#[test]
fn copy_is_marked_and_serf_health_is_renamed() {
    let source = r#"[{"Node": "back", "Address": "a", "Services": [{"ID": "consul"}, {"ID": "web"}],
        "Checks": [{"CheckID": "serfHealth", "Status": "critical"}, {"CheckID": "c", "ServiceID": "web"}]}]"#;
    check(
        source,
        "[]",
        &expect![[r#"
        + {"Node":"back","Address":"a","NodeMeta":{"lictor-copy":"true"},"Checks":[{"CheckID":"lictor-copy","Name":"Agent in the old cluster","Status":"critical","Output":"its node is a copy by `lictor import -follow`"}]}
        + {"Node":"back","SkipNodeUpdate":true,"Service":{"ID":"web"},"Checks":[{"CheckID":"c","ServiceID":"web"}]}"#]],
    );
}

#[test]
fn locality_is_copied_and_unknown_fields_are_named() {
    let source = r#"[{"Node": "n", "Locality": {"region": "eu"}, "Partition": "default", "Rack": "a",
        "Services": [{"ID": "web", "AI": {"Role": "x"}, "New": "", "CreateIndex": 1}]}]"#;
    check(
        source,
        "[]",
        &expect![[r#"
        + {"Node":"n","NodeMeta":{"lictor-copy":"true"},"Checks":[{"CheckID":"lictor-copy","Name":"Agent in the old cluster","Status":"passing","Output":"its node is a copy by `lictor import -follow`"}],"Locality":{"Region":"eu","Zone":""}}
        + {"Node":"n","SkipNodeUpdate":true,"Service":{"ID":"web"},"Checks":null}
        the field "Rack" of nodes is not copied
        the field "AI" of services is not copied"#]],
    );
}

#[test]
fn copies_and_migrated_nodes_are_skipped() {
    let source = r#"[{"Node": "moved"}, {"Node": "renamed", "ID": "7"}, {"Node": "c", "Meta": {"lictor-copy": "true"}}]"#;
    check(source, "[]", &expect![""]);
}

#[test]
fn interval_is_compared_only_if_the_copy_has_one() {
    let source = r#"[{"Node": "n", "Checks": [{"CheckID": "c", "Interval": "10s"}]}]"#;
    let target = r#"[{"Node": "n", "Meta": {"lictor-copy": "true"}, "Checks": [{"CheckID": "c", "Type": "tcp"},
        {"CheckID": "lictor-copy", "Name": "Agent in the old cluster", "Status": "passing", "Output": "its node is a copy by `lictor import -follow`"}]}]"#;
    check(source, target, &expect![""]);
    let outdated = target.replace(r#""Type": "tcp""#, r#""Interval": "5s""#);
    check(
        source,
        &outdated,
        &expect![[
            r#"+ {"Node":"n","NodeMeta":{"lictor-copy":"true"},"Checks":[{"CheckID":"c","Interval":"10s"}]}"#
        ]],
    );
}

#[test]
fn only_copies_are_removed() {
    let target = r#"[{"Node": "own"}, {"Node": "gone", "Meta": {"lictor-copy": "true"}},
        {"Node": "moved", "Meta": {"lictor-copy": "true"}}]"#;
    check("[]", target, &expect![[r#"- {"Node":"gone"}"#]]);
}

#[test]
fn restored_node_is_adopted_but_name_clash_is_not() {
    let source = r#"[{"Node": "restored", "Address": "a"}, {"Node": "namesake", "Address": "b"}]"#;
    let target = r#"[{"Node": "restored", "Address": "a", "Services": [{"ID": "old"}], "Checks": [{"CheckID": "serfHealth"}]},
        {"Node": "namesake", "Address": "c"}]"#;
    check(
        source,
        target,
        &expect![[r#"
        + {"Node":"restored","Address":"a","NodeMeta":{"lictor-copy":"true"},"Checks":[{"CheckID":"lictor-copy","Name":"Agent in the old cluster","Status":"passing","Output":"its node is a copy by `lictor import -follow`"}]}
        - {"Node":"restored","ServiceID":"old"}
        - {"Node":"restored","CheckID":"serfhealth"}
        node "namesake" is not copied: the new cluster already has a node with this name"#]],
    );
}
