//! Tests the rows that commands change, and the sessions that they end.

use expect_test::{Expect, expect};
use lictor_base::model::number::Revision;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use serde_json::json;

use crate::catalog::history::CatalogVersion;
use crate::catalog::{Catalog, Command, apply};

/// A catalog under test, and its version at the previous diff.
#[derive(Default)]
struct DiffFixture {
    catalog: Catalog,
    previous: CatalogVersion,
}

impl DiffFixture {
    /// Applies one command per line of `commands`, and compares the resulting changes with
    /// `expected`.
    fn check(&mut self, commands: &str, expected: &Expect) {
        let mut lines = Vec::new();
        for line in commands.lines() {
            let revision = Revision(self.catalog.table_revisions().applied.0 + 1);
            let (_, changes) =
                apply::apply(&mut self.catalog, revision, Now(1), &parse_command(line));
            lines.extend(changes.invalidated_sessions.iter().map(|invalidated| {
                let locks: Vec<String> =
                    invalidated.locks.iter().map(ToString::to_string).collect();
                format!("lost {} {:?}", locks.join(","), invalidated.cause)
            }));
        }
        let version = CatalogVersion::from_snapshot(&self.catalog);
        version.visit_changes_since(&self.previous, |node, change| {
            let entry = version.describe_row(node, change).filter(|it| it.node.as_str() != "own");
            lines.extend(
                entry.map(|it| format!("{:?} {}/{} {}", it.kind, it.node, it.id, it.state)),
            );
        });
        self.previous = version;
        expected.assert_eq(&lines.join("\n"));
    }
}

fn parse_command(line: &str) -> Command {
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
        _ => panic!("unknown test command: {line}"),
    };
    serde_json::from_value(value).unwrap_or_else(|error| panic!("{line}: {error}"))
}

#[test]
fn each_changed_row_has_an_entry() {
    let mut fixture = DiffFixture::default();
    fixture.check(
        "node ext web\ncheck ext bad critical",
        &expect!["Node ext/ registered\nService ext/web registered"],
    );
    fixture.check("node ext web\ncheck ext bad critical", &expect![""]);
    fixture.check(
        "node ext web 2\ncheck ext bad passing",
        &expect!["Service ext/web changed\nCheck ext/bad passing"],
    );
    fixture.check("check ext _node_maintenance critical", &expect!["Node ext/ in maintenance"]);
    fixture.check("drop ext", &expect!["Node ext/ deregistered\nService ext/web deregistered"]);
}

#[test]
fn lost_locks_are_logged_with_the_cause() {
    let mut fixture = DiffFixture::default();
    fixture.check(
        "node own\ncheck own c passing\nsession 1 own\nsession 2 own\nsession 3 own c\nsession 4 own\nsession 5 own",
        &expect![[r#""#]],
    );
    fixture.check("lock a 1\nlock b 1\nlock c 2\nlock d 3\nlock e 4", &expect![[r#""#]]);
    fixture.check(
        "end 1\nexpire 2\ncheck own c critical\nend 5\ndrop own",
        &expect![[r#"
        lost a,b Destroyed
        lost c Expired
        lost d CheckFailed("c")
        lost e NodeDeregistered"#]],
    );
}
