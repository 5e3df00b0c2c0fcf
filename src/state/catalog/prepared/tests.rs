use std::collections::BTreeMap;
use std::fmt::Write as _;

use expect_test::{Expect, expect};
use lictor_base::model::address::Address;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, ServiceId, ServiceName, Tag};
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::{QueryTemplate, ServiceQuery, TemplateKind};
use lictor_base::model::service::Service;
use lictor_base::model::session::{Session, SessionBehavior};
use lictor_base::model::time::Now;

use super::*;
use crate::catalog::apply::apply;
use crate::catalog::backup;
use crate::catalog::command::{
    CheckRegistration, Command, NodeAttributes, PreparedQueryDelete, Registration, SessionDestroy,
};
use crate::catalog::fixture::prepared::query_id;

/// Parses `create ID NAME [template|session=S] [service=S]`, `update …`, `delete ID`, `node NAME`,
/// `session ID NODE` or `end ID`. The name `-` means an empty name.
fn parse_command(line: &str) -> Command {
    let words: Vec<&str> = line.split(' ').collect();
    let query = |id: &str, name: &str, rest: &[&str]| {
        let value = |key: &str| rest.iter().find_map(|word| word.strip_prefix(key));
        let kind = if rest.contains(&"template") {
            TemplateKind::NamePrefixMatch
        } else {
            TemplateKind::None
        };
        let service = value("service=").unwrap_or("web").to_owned();
        Box::new(PreparedQuery {
            id: query_id(id),
            name: if name == "-" { String::new() } else { name.to_owned() },
            session: value("session=").map(session_id),
            token: String::new(),
            template: QueryTemplate { kind, ..QueryTemplate::default() },
            service: ServiceQuery { service, ..ServiceQuery::default() },
            dns_ttl: String::new(),
            create_revision: Revision(0),
            modify_revision: Revision(0),
        })
    };
    match words.as_slice() {
        ["create", id, name, rest @ ..] => Command::PreparedQueryCreate(query(id, name, rest)),
        ["update", id, name, rest @ ..] => Command::PreparedQueryUpdate(query(id, name, rest)),
        ["node", name] => {
            let address = Address::new("192.0.2.1").unwrap();
            let (tagged_addresses, meta) = Default::default();
            let node_info = Some(NodeAttributes {
                id: String::new(),
                address,
                tagged_addresses,
                meta,
                locality: None,
            });
            let node = NodeName::new(name).unwrap();
            let checks = Vec::new();
            Command::Register(Box::new(Registration { node, node_info, service: None, checks }))
        }
        ["session", id, node] => Command::SessionCreate(Box::new(Session {
            id: session_id(id),
            name: String::new(),
            node: NodeName::new(node).unwrap(),
            node_checks: Vec::new(),
            service_checks: Vec::new(),
            checks: Vec::new(),
            lock_delay_ns: 0,
            behavior: SessionBehavior::Release,
            ttl: String::new(),
            create_revision: Revision(0),
            modify_revision: Revision(0),
        })),
        ["end", id] => {
            Command::SessionDestroy(SessionDestroy { id: session_id(id), is_expired: false })
        }
        ["delete", id] => Command::PreparedQueryDelete(PreparedQueryDelete { id: query_id(id) }),
        _ => panic!("no command: {line}"),
    }
}

fn session_id(digit: &str) -> SessionId {
    SessionId::from_bits(digit.parse().unwrap())
}

/// Applies one command per line, starting at revision 1. Returns the catalog and a transcript of
/// the replies.
fn apply_lines(lines: &str) -> (Catalog, String) {
    let mut catalog = Catalog::default();
    let mut output = String::new();
    for (revision, line) in (1..).zip(lines.lines().map(str::trim)) {
        let (reply, changes) =
            apply(&mut catalog, Revision(revision), Now(0), &parse_command(line));
        let reply = match reply.into_result() {
            Ok(is_done) => if is_done { "done" } else { "mismatch" }.to_owned(),
            Err(reject) => reject.to_string(),
        };
        let wakes = if changes.topics.is_empty() { "" } else { ", wakes" };
        writeln!(output, "{line}: {reply}{wakes}").unwrap();
        assert_eq!(catalog.find_violations(), Vec::<String>::new(), "after {line}");
    }
    let restored = backup::decode(&backup::encode(&catalog)).unwrap();
    assert!(catalog.rows().eq(restored.rows()));
    assert_eq!(restored.find_violations(), Vec::<String>::new());
    (restored, output)
}

fn check(lines: &str, expected: &Expect) {
    expected.assert_eq(&apply_lines(lines).1);
}

/// Checks which query each of `names` resolves to.
fn check_resolved(lines: &str, names: &[&str], expected: &Expect) {
    let (catalog, _) = apply_lines(lines);
    let format_one = |name: &&str| {
        let found = match catalog.resolve_prepared_query(name) {
            Ok(Some(found)) => {
                format!("{} {:?} {}", found.query.name, found.origin, found.query.service.service)
            }
            Ok(None) => "nothing".to_owned(),
            Err(error) => error.to_string(),
        };
        format!("{name}: {found}\n")
    };
    expected.assert_eq(&names.iter().map(format_one).collect::<String>());
}

#[test]
fn query_names_are_unique() {
    check(
        "create 1 q1
        create 2 Q1
        create 2 q2
        update 2 q1
        update 2 q3
        create 4 q2
        create 3 11111111-0000-0000-0000-000000000000
        delete 1
        delete 1
        update 1 q1
        create 3 q1",
        &expect![[r"
            create 1 q1: done, wakes
            create 2 Q1: name 'Q1' aliases an existing query name
            create 2 q2: done, wakes
            update 2 q1: name 'q1' aliases an existing query name
            update 2 q3: done, wakes
            create 4 q2: done, wakes
            create 3 11111111-0000-0000-0000-000000000000: name '11111111-0000-0000-0000-000000000000' aliases an existing query ID
            delete 1: done, wakes
            delete 1: Cannot modify non-existent prepared query: '11111111-0000-0000-0000-000000000000'
            update 1 q1: Cannot modify non-existent prepared query: '11111111-0000-0000-0000-000000000000'
            create 3 q1: done, wakes
        "]],
    );
}

#[test]
fn only_one_catch_all_template_is_allowed() {
    check(
        "create 1 - template
        create 2 - template
        update 1 a template
        create 2 - template
        update 1 - template
        create 3 A
        create 3 a template",
        &expect![[r"
            create 1 - template: done, wakes
            create 2 - template: a query template with an empty name already exists
            update 1 a template: done, wakes
            create 2 - template: done, wakes
            update 1 - template: a query template with an empty name already exists
            create 3 A: name 'A' aliases an existing query name
            create 3 a template: name 'a' aliases an existing query name
        "]],
    );
}

#[test]
fn no_op_update_wakes_no_watcher() {
    check(
        "create 1 q1
        create 1 q1
        update 1 q1
        update 1 q1 service=db",
        &expect![[r"
            create 1 q1: done, wakes
            create 1 q1: done
            update 1 q1: done
            update 1 q1 service=db: done, wakes
        "]],
    );
}

#[test]
fn queries_are_deleted_with_their_session() {
    check(
        "create 1 q1 session=7
        node n
        session 7 n
        session 8 n
        create 1 q1 session=7
        create 2 - session=7
        create 3 q3 session=8
        create 4 q4
        end 7
        update 1 q1
        update 3 q3
        end 8
        delete 3
        delete 4",
        &expect![[r#"
            create 1 q1 session=7: invalid session "00000000-0000-0000-0000-000000000007"
            node n: done, wakes
            session 7 n: done, wakes
            session 8 n: done, wakes
            create 1 q1 session=7: done, wakes
            create 2 - session=7: done, wakes
            create 3 q3 session=8: done, wakes
            create 4 q4: done, wakes
            end 7: done, wakes
            update 1 q1: Cannot modify non-existent prepared query: '11111111-0000-0000-0000-000000000000'
            update 3 q3: done, wakes
            end 8: done, wakes
            delete 3: done, wakes
            delete 4: done, wakes
        "#]],
    );
}

#[test]
fn longest_prefix_template_wins() {
    let lines = "create 1 - template service=all-${name.full}
        create 2 geo- template service=${name.suffix}
        create 3 geo-db template service=fixed
        create 4 geo-dx
        create 5 É template service=é${name.suffix}
        create 6 geo-db-ab template";
    let names = [
        "x",
        "geo",
        "geo-",
        "geo-web",
        "GEO-Web",
        "geo-db",
        "geo-db-a",
        "geo-dbase",
        "geo-dx",
        "geo-dxy",
        "éa",
        "è",
        "zz",
        "",
        "11111111-0000-0000-0000-000000000000",
    ];
    check_resolved(
        lines,
        &names,
        &expect![[r"
            x:  Bounded all-x
            geo:  Bounded all-geo
            geo-: geo- Bounded 
            geo-web: geo- Bounded web
            GEO-Web: geo- Bounded GEO-Web
            geo-db: geo-db Bounded fixed
            geo-db-a: geo-db Unbounded fixed
            geo-dbase: geo-db Unbounded fixed
            geo-dx: geo-dx Stored web
            geo-dxy: geo- Bounded dxy
            éa: É Bounded ééa
            è:  Bounded all-è
            zz:  Bounded all-zz
            : nothing
            11111111-0000-0000-0000-000000000000: prepared query templates can only be resolved up by name, not by ID
        "]],
    );
}

#[test]
fn queries_resolve_by_id_or_name() {
    check_resolved(
        "create 1 q1\ncreate 2 q9",
        &["q1", "Q1", "q2", "11111111-0000-0000-0000-000000000000", &"x".repeat(256)],
        &expect![[r#"
            q1: q1 Stored web
            Q1: q1 Stored web
            q2: nothing
            11111111-0000-0000-0000-000000000000: q1 Stored web
            xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx: nothing
        "#]],
    );
}

#[test]
fn dotted_names_create_empty_non_terminals() {
    let (catalog, _) = apply_lines("create 1 a.B.c\ncreate 2 ab.c\ncreate 3 d");
    let below = |name: &str| catalog.has_prepared_query_below_name(name);
    assert!(below("c") && below("b.c"));
    assert!(!below("a.b.c") && !below("d") && !below("ab.c") && !below(""));
}

/// Checks which of three instances match the query after `change` is applied to it.
///
/// - `n1`: passing, tags `a` and `V1`, `rack=r1`, `v=1`
/// - `n2`: warning, tags `a` and `b`, `rack=r2`, `v=2`
/// - `n3`: critical, tag `b`, `rack=r1`, `v=1`
fn check_matching(change: impl FnOnce(&mut ServiceQuery), expected: &Expect) {
    let mut catalog = Catalog::default();
    let instances = [
        ("n1", "passing", vec!["a", "V1"], "r1", "1"),
        ("n2", "warning", vec!["a", "b"], "r2", "2"),
        ("n3", "critical", vec!["b"], "r1", "1"),
    ];
    for (octet, (node, status, tags, rack, version)) in (1..).zip(instances) {
        let meta = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
        let node_info = NodeAttributes {
            id: String::new(),
            address: Address::new(&format!("192.0.2.{octet}")).unwrap(),
            tagged_addresses: BTreeMap::new(),
            meta: meta("rack", rack),
            locality: None,
        };
        let service = Service {
            tags: tags.into_iter().map(|tag| Tag::new(tag).unwrap()).collect(),
            meta: meta("v", version).into(),
            port: 80,
            ..Service::new(ServiceId::new("web").unwrap(), ServiceName::new("web").unwrap())
        };
        let (name, notes, output, kind) = Default::default();
        let check = CheckRegistration {
            name,
            notes,
            output,
            service_id: Some(service.id.clone()),
            kind,
            ..CheckRegistration::new(
                CheckId::new("alive").unwrap(),
                HealthStatus::parse(status).unwrap(),
            )
        };
        let registration = Registration {
            node: NodeName::new(node).unwrap(),
            node_info: Some(node_info),
            service: Some(service),
            checks: vec![check],
        };
        apply(&mut catalog, Revision(octet), Now(0), &Command::Register(Box::new(registration)));
    }
    let mut service = ServiceQuery { service: "Web".to_owned(), ..ServiceQuery::default() };
    change(&mut service);
    let matching = catalog.matching_instances(&InstanceFilter::new(&service));
    let names: Vec<&str> = matching.iter().map(|instance| instance.node.name.as_str()).collect();
    expected.assert_eq(&names.join(" "));
}

fn to_strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

#[test]
fn health_filters_unless_check_is_ignored() {
    check_matching(|_| {}, &expect!["n1 n2"]);
    check_matching(|query| query.only_passing = true, &expect!["n1"]);
    check_matching(|query| query.ignore_check_ids = to_strings(&["Alive"]), &expect!["n1 n2 n3"]);
    check_matching(|query| query.connect = true, &expect![""]);
    check_matching(|query| query.service = "db".to_owned(), &expect![""]);
}

#[test]
fn tags_are_required_or_forbidden() {
    check_matching(|query| query.tags = to_strings(&["A"]), &expect!["n1 n2"]);
    check_matching(|query| query.tags = to_strings(&["a", "!B"]), &expect!["n1"]);
    check_matching(|query| query.tags = to_strings(&["!a"]), &expect![""]);
    check_matching(|query| query.tags = to_strings(&["!"]), &expect!["n1 n2"]);
    check_matching(|query| query.tags = to_strings(&[""]), &expect![""]);
}

#[test]
fn metadata_must_match() {
    let pair = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
    check_matching(|query| query.node_meta = pair("rack", "r1"), &expect!["n1"]);
    check_matching(|query| query.node_meta = pair("rack", ""), &expect![""]);
    check_matching(|query| query.service_meta = pair("v", "2"), &expect!["n2"]);
}
