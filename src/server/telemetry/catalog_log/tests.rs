use expect_test::{Expect, expect};
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_state::catalog::{Catalog, Command, View, apply};
use serde_json::json;

use super::difference::{Changed, differences};

/// A catalog that commands change, with what is told of it.
#[derive(Default)]
struct Told {
    catalog: Catalog,
    seen: View,
}

impl Told {
    /// Applies commands, each the words of a line, and compares what is told of them together.
    fn check(&mut self, commands: &str, expected: &Expect) {
        let mut lines = Vec::new();
        for line in commands.lines() {
            let revision = Revision(self.catalog.tables().applied.0 + 1);
            let (_, changes) = apply::apply(&mut self.catalog, revision, Now(1), &command(line));
            lines.extend(changes.invalidated_sessions.iter().map(|ended| {
                let locks: Vec<String> = ended.locks.iter().map(ToString::to_string).collect();
                format!("lost {} {:?}", locks.join(","), ended.cause)
            }));
        }
        let view = View::new(self.catalog.clone());
        let own = NodeName::new("own").unwrap();
        lines.extend(differences(&self.seen, &view, &own).iter().map(show));
        self.seen = view;
        expected.assert_eq(&lines.join("\n"));
    }
}

fn command(line: &str) -> Command {
    let words: Vec<&str> = line.split_whitespace().collect();
    let session =
        |number: &str| SessionId::parse(&format!("{number:0>8}-0000-0000-0000-000000000000"));
    let session = |number: &str| session(number).unwrap().to_string();
    let name = |words: &[&str]| words.first().map(|word| (*word).to_owned());
    let value = match words.as_slice() {
        ["node", node, rest @ ..] => json!({
            "op": "register", "node": node, "machine": { "address": "192.0.2.1" },
            "service": name(rest).map(|name| json!({ "id": name, "name": name, "port": rest.len() })),
        }),
        ["check", node, id, status] => json!({
            "op": "register", "node": node, "checks": [{ "id": id, "status": status }],
        }),
        ["drop", node] => json!({ "op": "deregister", "node": node, "target": "node" }),
        ["drop", node, id] => {
            json!({ "op": "deregister", "node": node, "target": { "service": id } })
        }
        ["session", number, node, checks @ ..] => json!({
            "op": "session_create", "id": session(number), "node": node, "checks": checks,
        }),
        ["lock", key, number] => json!({
            "op": "kv_acquire", "key": key, "value": [], "session": session(number),
        }),
        ["end", number] => json!({ "op": "session_destroy", "id": session(number) }),
        ["expire", number] => {
            json!({ "op": "session_destroy", "id": session(number), "is_expired": true })
        }
        _ => panic!("no command: {line}"),
    };
    serde_json::from_value(value).unwrap_or_else(|fault| panic!("{line}: {fault}"))
}

fn show(changed: &Changed<'_>) -> String {
    match changed {
        Changed::NodeCame(node) => format!("node {} came", node.name),
        Changed::NodeWent(node) => format!("node {node} went"),
        Changed::ServiceCame(node, service) => format!("service {} on {node} came", service.id),
        Changed::Service(node, service) => format!("service {} on {node} changed", service.id),
        Changed::ServiceWent(node, id) => format!("service {id} on {node} went"),
        Changed::Word(check, before) => {
            format!("check {} on {}: {before:?} to {}", check.id, check.node, check.status)
        }
    }
}

#[test]
fn what_others_write_into_the_catalog_is_told_and_what_the_agent_tells_is_not() {
    let mut told = Told::default();
    told.check("node own web\ncheck own c critical", &expect![[r#""#]]);
    told.check(
        "node ext web\ncheck ext good passing\ncheck ext bad critical",
        &expect![[r#"
        node ext came
        service web on ext came
        check bad on ext: None to critical"#]],
    );
    told.check("node ext web\ncheck ext bad critical\nnode other", &expect!["node other came"]);
    told.check(
        "node ext web 2\nnode ext db\ncheck ext bad passing",
        &expect![[r#"
        service db on ext came
        service web on ext changed
        check bad on ext: Some(Critical) to passing"#]],
    );
    told.check(
        "drop ext web\ndrop other\ndrop own",
        &expect![[r#"
        service web on ext went
        node other went"#]],
    );
}

#[test]
fn a_session_that_held_locks_is_told_with_the_reason_of_its_end() {
    let mut told = Told::default();
    told.check(
        "node own\ncheck own c passing\nsession 1 own\nsession 2 own\nsession 3 own c\nsession 4 own\nsession 5 own",
        &expect![[r#""#]],
    );
    told.check("lock a 1\nlock b 1\nlock c 2\nlock d 3\nlock e 4", &expect![[r#""#]]);
    told.check(
        "end 1\nexpire 2\ncheck own c critical\nend 5\ndrop own",
        &expect![[r#"
        lost a,b Destroyed
        lost c Expired
        lost d CheckFailed("c")
        lost e NodeGone"#]],
    );
}
