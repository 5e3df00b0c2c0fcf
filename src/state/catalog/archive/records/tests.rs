//! Tests loading records from other Consul versions and editions, and hiding values that Consul
//! would reject.

use expect_test::{Expect, expect};
use lictor_base::model::name::Datacenter;
use lictor_base::model::prepared_query::PreparedQuery;
use serde_json::{Value as Json, json};

use super::packed::{ConsulCodec as _, map_entry};
use super::save::state_file_reader;
use super::{consul_compat, load};
use crate::catalog::archive::table_stats;
use crate::catalog::archive::tests::RULE_PARSER;

/// Builds a `state.bin` from lines of the form `TYPE JSON`. `@` expands to a UUID without its last
/// digit.
fn build_state_file(lines: &str) -> Vec<u8> {
    let mut bytes = b"\x81\xa9LastIndex\x09".to_vec();
    for line in lines.replace('@', "aaaaaaaa-0000-4000-8000-00000000000").lines() {
        let (kind, record) = line.trim().split_once(' ').unwrap();
        bytes.push(kind.parse().unwrap());
        rmpv::encode::write_value(&mut bytes, &record.parse::<Json>().unwrap().pack()).unwrap();
    }
    bytes
}

fn load_and_summarize(mut bytes: &[u8]) -> String {
    let (catalog, provenance) = match load(&mut bytes, RULE_PARSER) {
        Ok(loaded) => loaded,
        Err(error) => return error,
    };
    assert_eq!(catalog.find_violations(), Vec::<String>::new());
    let mut lines: Vec<_> =
        table_stats(&catalog).iter().map(|kind| format!("{} {}", kind.count, kind.name)).collect();
    lines.extend(provenance.skipped.iter().map(|skipped| format!("left out {skipped}")));
    lines.extend(provenance.is_enterprise.then(|| "Enterprise".to_owned()));
    lines.extend((0 < catalog.tables.acl_bootstrapped.0).then(|| "bootstrapped".to_owned()));
    lines.join("\n")
}

fn check(lines: &str, expected: &Expect) {
    expected.assert_eq(&load_and_summarize(&build_state_file(lines)));
}

#[test]
fn unknown_records_are_skipped_without_leaking_secrets() {
    let lines = r#"77 {"New": [1, {"x": null}]}
        77 "protobuf"
        31 {"Key": "server-management-token", "Value": "secret"}
        14 {"PrivateKey": "secret"}
        29 {"ChunkMap": {}}
        29 {"ChunkMap": {"1": [{"Data": "secret"}]}}
        2 {"Key": "after", "NewField": 1}"#;
    check(
        lines,
        &expect![[r#"
        1 keys
        left out records of type 77 (2): this version of lictor does not know the type
        left out system metadata entries (1): they belong to the old servers
        left out records of the mesh's CA (1): lictor has no service mesh
        left out chunks of large writes (1): Consul had not acknowledged these writes
        left out field `NewField` of keys (1): lictor restores these records without it: `after`"#]],
    );
}

#[test]
fn unknown_fields_are_reported_at_any_depth() {
    let lines = r#"0 {"Node": "n", "Address": "a", "Rack": "secret", "Token": "secret", "Partition": "default"}
        0 {"Node": "n", "Rack": "secret", "Service": {"ID": "a", "Service": "s", "AI": {"secret": 1}, "Empty": {"List": [""], "Real": 0.0}}}
        0 {"Node": "n", "Service": {"ID": "b", "Service": "s", "AI": true, "Ports": [{"Name": "x", "Port": 1, "Default": true, "New": 1}, {"Name": "y", "Port": 2, "New": 1}]}}
        0 {"Node": "n", "Service": {"ID": "c", "Service": "s", "Locality": {"Zone": "without a region"}}}
        0 {"Node": "n", "Check": {"Node": "n", "CheckID": "c", "Status": "passing", "Definition": {"HTTP": "h", "New": "secret"}}}
        7 {"ID": "@1", "Name": "q", "Service": {"Service": "s", "Failover": {"New": 1}}}
        27 {"Name": "aws", "Type": "aws-iam"}
        45 {"Policy": {}}
        173 {"Policy": {}}"#;
    check(
        lines,
        &expect![[r#"
        1 auth methods
        1 nodes
        1 prepared queries
        3 services
        1 checks
        left out field `Rack` of nodes (1): lictor restores these records without it: `n`
        left out field `AI` of services (2): lictor restores these records without it: `a`; `b`
        left out field `Ports.New` of services (1): lictor restores these records without it: `b`
        left out field `Locality` of services (1): lictor restores these records without it: `c`
        left out field `Definition.New` of checks (1): lictor restores these records without it: `c`
        left out field `Service.Failover.New` of prepared queries (1): lictor restores these records without it: `q`
        left out feature gates (2): lictor has none of the features that they enable
        left out logins of auth methods (1): lictor supports only `jwt` and `kubernetes`; existing tokens stay valid: `aws` (aws-iam)"#]],
    );
}

#[test]
fn renamed_and_redundant_fields_are_not_reported() {
    let lines = r#"0 {"Node": "n", "ID": "no UUID", "Address": "a", "Locality": {"region": "eu"}}
        17 {"AccessorID": "@1", "SecretID": "s", "Hash": "h", "Policies": [{"ID": "@2", "Name": "p"}]}
        16 {"Key": "kvs", "Value": 3}"#;
    check(
        lines,
        &expect![[r#"
        1 tokens
        1 nodes"#]],
    );
}

#[test]
fn report_of_unknown_fields_is_bounded() {
    let lines: Vec<_> = (0..300).map(|n| format!(r#"2 {{"Key": "k", "F{n}": 1}}"#)).collect();
    let bytes = build_state_file(&lines.join("\n"));
    let (_, provenance) = load(&mut bytes.as_slice(), RULE_PARSER).unwrap();
    let last = provenance.skipped.last().unwrap();
    assert_eq!(provenance.skipped.len(), 101);
    assert_eq!((last.kind.as_str(), last.count), ("other fields of keys", 200));
}

#[test]
fn foreign_namespaces_and_peers_are_skipped() {
    let lines = r#"0 {"Node": "n", "Address": "10.0.0.1", "Service": {"ID": "web", "Service": "web", "Namespace": "default"}}
        0 {"Node": "n", "Service": {"ID": "web", "Service": "web", "Namespace": "team"}}
        0 {"Node": "far", "Address": "10.0.0.2", "PeerName": "east"}
        2 {"Key": "k", "Partition": "p"}
        65 {"Name": "team"}"#;
    check(
        lines,
        &expect![[r#"
        1 nodes
        1 services
        left out services (1): lictor has one namespace and one partition: `web` of `team`
        left out nodes (1): lictor has no cluster peering: `far` of `east`
        left out keys (1): lictor has one namespace and one partition: `k` of `p`
        left out namespaces (1): lictor has one namespace and one partition
        Enterprise"#]],
    );
}

#[test]
fn legacy_consul_records_are_loaded() {
    let lines = r#"0 {"Node": "n", "Address": "10.0.0.1", "Check": {"Node": "N", "CheckID": "c", "Status": "unknown"}}
        3 {"ID": "@1", "Node": "n", "Checks": ["c"]}
        4 {"ID": "anonymous", "Type": "client"}
        4 {"ID": "any text", "Name": "old", "Type": "client", "Rules": "x"}
        17 {"SecretID": "not upgraded yet", "AccessorID": "", "Type": "client"}
        11 {"AllowBootstrap": false}"#;
    check(
        lines,
        &expect![[r#"
        3 tokens
        1 nodes
        1 checks
        1 sessions
        bootstrapped"#]],
    );
    check(
        r#"4 {"ID": "root", "Type": "management"}"#,
        &expect![[r#"
        1 tokens
        bootstrapped"#]],
    );
}

const DANGLING_RECORDS: &str = r#"17 {"AccessorID": "@1", "SecretID": "s", "Policies": [{"ID": "@2"}], "Roles": [{"ID": "@3"}], "AuthMethod": "gone"}
    23 {"ID": "@4", "Name": "r", "Policies": [{"ID": "@2"}]}
    0 {"Node": "n", "Address": "a", "Service": {"ID": "nameless"}}
    0 {"Node": "n", "Check": {"Node": "n", "CheckID": "c", "ServiceID": "nameless", "ServiceName": "x"}}
    3 {"ID": "@5", "Name": "s", "Node": "n", "NodeChecks": ["c"]}
    2 {"Key": "lock", "Session": "@5"}
    5 {"Key": "lock", "ModifyIndex": 3}
    7 {"ID": "@6", "Session": "@5", "Service": {"Service": "web"}}"#;

#[test]
fn dangling_references_are_dropped() {
    check(
        DANGLING_RECORDS,
        &expect![[r#"
        1 roles
        1 tokens
        1 nodes
        1 keys
        left out services (1): lictor cannot store them: `nameless` (Service: Service: a name must not be empty)
        left out checks (1): lictor cannot store them: `c` (its service is left out)
        left out sessions (1): their node or one of their checks is critical or was left out: `s`
        left out prepared queries (1): their session is left out: `` (aaaaaaaa-0000-4000-8000-000000000006)
        left out auth methods of tokens (1): the method is not in the snapshot; the tokens are kept, but cannot log out"#]],
    );
}

#[test]
fn invalid_policy_rejects_the_snapshot() {
    check(
        r#"19 {"ID": "@1", "Name": "p", "Rules": "bad"}"#,
        &expect!["record 1: `p` of the policies: no rules; correct it in Consul, and save again"],
    );
}

#[test]
fn malformed_records_are_rejected() {
    let huge = [&b"\xc6\xff\xff\xff\xff"[..], &vec![0; 17 << 20]].concat();
    let tails =
        [&b"\xc1"[..], b"\x81\xa3Ke", b"\x07", b"\xdd\xff\xff\xff\xff", &[0x91; 9_999], &huge];
    let summaries =
        tails.map(|tail| load_and_summarize(&[&build_state_file("")[..], &[2], tail].concat()));
    expect![[r#"
        record 1 cannot be read as MessagePack (invalid first byte); save the snapshot again
        record 1 cannot be read as MessagePack (Expected 3 bytes, read 2 bytes); save the snapshot again
        record 1: it has the type of keys, but no fields; save the snapshot again
        record 1 cannot be read as MessagePack (failed to fill whole buffer); save the snapshot again
        record 1 cannot be read as MessagePack (depth limit exceeded); save the snapshot again
        record 1 cannot be read as MessagePack (it is larger than 16777216 bytes); save the snapshot again"#]].assert_eq(&summaries.join("\n"));
}

#[test]
fn corrupt_records_never_panic() {
    let mut rng = fastrand::Rng::with_seed(1);
    let intact = build_state_file(DANGLING_RECORDS);
    let is_read = |_: &u32| {
        let mut bytes = intact.clone();
        bytes[rng.usize(..intact.len())] = rng.u8(..);
        load(&mut &*bytes, RULE_PARSER).is_ok()
    };
    assert!((1..2_000).contains(&(0..2_000).filter(is_read).count()));
}

#[test]
fn unportable_templates_are_hidden_from_consul() {
    let accepts = |regexp: &str, service: &str| {
        let query = json!({
            "ID": "aaaaaaaa-0000-4000-8000-000000000001",
            "Template": { "Type": "name_prefix_match", "Regexp": regexp },
            "Service": { "Service": service },
        });
        consul_compat::consul_accepts_prepared_query(&PreparedQuery::unpack(&query.pack()).unwrap())
    };
    for regexp in ["", r"^([\w-.]+)-{id}$", r"^geo-(.*?)-([^\-]+?)$", r"(?i)(?:\w{1,63})\.[a-z]+"] {
        assert!(accepts(regexp, "${match(1)}-${name.suffix}"), "{regexp}");
    }
    for regexp in ["(?x)a", "(?<n>a)", r"\p{Emoji}", "a**", "a{1001}", "(a{40}){40,}", "[a[b]]"] {
        assert!(!accepts(regexp, "web"), "{regexp}");
    }
    assert!(!accepts("", "${1 / 0}"));
}

#[test]
fn queries_that_cannot_run_are_named() {
    let lines = r#"7 {"ID": "@1", "Name": "go", "Template": {"Type": "name_prefix_match", "Regexp": "[\\w-.]{id}"}, "Service": {"Service": "web"}}
        7 {"ID": "@2", "Name": "large", "Template": {"Type": "name_prefix_match", "Regexp": "\\pL{999}\n"}, "Service": {"Service": "web"}}
        7 {"ID": "@3", "Name": "real", "Template": {"Type": "name_prefix_match"}, "Service": {"Service": "${1.5}"}}
        7 {"ID": "@4", "Service": {"Service": "web", "Peer": "other"}}"#;
    let (catalog, _) = load(&mut build_state_file(lines).as_slice(), RULE_PARSER).unwrap();
    let warnings = catalog.describe_unusable_queries();
    expect![[r#"
        Warning: the prepared query `large` (aaaaaaaa-0000-4000-8000-000000000002) cannot run: Bad Regexp: error parsing regexp: Compiled regex exceeds size limit of 262144 bytes: `\pL{999} `
        Warning: the prepared query `real` (aaaaaaaa-0000-4000-8000-000000000003) cannot run: Bad format '${1.5}' in Service.Service: parse error: syntax error
        Warning: the prepared query `` (aaaaaaaa-0000-4000-8000-000000000004) finds no local instance, because it names a cluster peer"#]].assert_eq(&warnings.join("\n"));
    let error = catalog.resolve_prepared_query("real").unwrap_err();
    assert!(warnings[1].ends_with(&error.to_string()));

    let mut bytes = Vec::new();
    let datacenter = Datacenter::new("dc1").unwrap();
    std::io::copy(&mut state_file_reader(&catalog, &datacenter), &mut bytes).unwrap();
    let (reloaded, _) = load(&mut bytes.as_slice(), RULE_PARSER).unwrap();
    assert_eq!(reloaded.describe_unusable_queries(), warnings);
}

#[test]
fn queries_for_peers_are_saved_with_a_guard() {
    let lines = r#"7 {"ID": "@1", "Name": "a", "Service": {"Service": "web", "Peer": "other"}}
        7 {"ID": "@2", "Name": "b", "Template": {"Type": "name_prefix_match", "Regexp": "b"}, "Service": {"Service": "web", "SamenessGroup": "all"}}
        7 {"ID": "@3", "Name": "c", "Service": {"Service": "web", "Namespace": "default"}}"#;
    let (catalog, _) = load(&mut build_state_file(lines).as_slice(), RULE_PARSER).unwrap();
    let service =
        |name| catalog.resolve_prepared_query(name).unwrap().unwrap().filter.service.clone();
    assert_eq!(["a", "b", "c"].map(service), ["", "", "web"]);
    let mut bytes = Vec::new();
    let datacenter = Datacenter::new("dc1").unwrap();
    std::io::copy(&mut state_file_reader(&catalog, &datacenter), &mut bytes).unwrap();
    assert_eq!(String::from_utf8_lossy(&bytes).matches("lictor-not-local").count(), 2);
    let (reloaded, _) = load(&mut bytes.as_slice(), RULE_PARSER).unwrap();
    assert!(reloaded.prepared_queries().eq(catalog.prepared_queries()));
}

#[test]
fn socket_path_and_check_fields_survive_a_snapshot() {
    let lines = r#"0 {"Node": "n", "Address": "a", "Service": {"ID": "s", "Service": "s", "SocketPath": "/run/s"}}
        0 {"Node": "n", "Address": "a", "Check": {"Node": "n", "CheckID": "c", "Status": "passing", "Interval": "10s", "Timeout": "0s", "ExposedPort": 21500, "Definition": {"GRPC": "a:1", "GRPCUseTLS": true, "ScriptArgs": ["x"], "TTL": 2000000000}}}"#;
    let mut bytes = build_state_file(lines);
    // Load Consul's records first, and then those that lictor saves.
    for _ in 0..2 {
        let (catalog, _) = load(&mut bytes.as_slice(), RULE_PARSER).unwrap();
        let entry = catalog.nodes.get("n").unwrap();
        assert_eq!(entry.services.get("s").unwrap().socket_path, "/run/s");
        let check = entry.checks.get("c").unwrap();
        let settings = check.settings.as_ref().unwrap();
        assert_eq!((&*settings.interval, &*settings.timeout), ("10s", "0s"));
        assert_eq!(settings.exposed_port, 21_500);
        let definition = check.definition.as_ref().unwrap();
        assert_eq!((definition.grpc.as_str(), definition.grpc_use_tls), ("a:1", true));
        assert_eq!((definition.script_args.len(), definition.ttl.as_secs()), (1, 2));
        bytes.clear();
        let datacenter = Datacenter::new("dc1").unwrap();
        let mut saved = state_file_reader(&catalog, &datacenter);
        std::io::copy(&mut saved, &mut bytes).unwrap();
    }
}

#[test]
fn selection_fields_survive_a_snapshot() {
    let lines = r#"0 {"Node": "n", "Address": "a", "Locality": {"region": "eu"}, "Service": {"ID": "s", "Service": "s", "Port": 0, "LictorPriority": 0, "Locality": {"Region": "eu", "Zone": "a"}, "Ports": [{"Name": "admin", "Port": 81}, {"Name": "http", "Port": 80, "Default": true}]}}
        0 {"Node": "n", "Address": "a", "Check": {"Node": "n", "CheckID": "c", "Status": "critical", "LictorHasPassed": true}}"#;
    let mut bytes = build_state_file(lines);
    // Load Consul's records first, and then those that lictor saves.
    for _ in 0..2 {
        let (catalog, _) = load(&mut bytes.as_slice(), RULE_PARSER).unwrap();
        let entry = catalog.nodes.get("n").unwrap();
        let service = entry.services.get("s").unwrap();
        assert_eq!((service.port, service.ports.find("ADMIN")), (80, Some(81)));
        assert_eq!(service.priority.0, 0);
        assert_eq!(service.locality.as_ref().unwrap().to_string(), "eu/a");
        assert_eq!(entry.node.locality.as_ref().unwrap().to_string(), "eu");
        assert!(entry.checks.get("c").unwrap().has_passed());
        assert_eq!(map_entry(&service.pack(), "Port").as_u64(), Some(80));
        bytes.clear();
        let datacenter = Datacenter::new("dc1").unwrap();
        let mut saved = state_file_reader(&catalog, &datacenter);
        std::io::copy(&mut saved, &mut bytes).unwrap();
    }
}
