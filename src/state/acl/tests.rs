use expect_test::{Expect, expect};
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::principal::Principal;

use crate::acl::{
    AccessLevel, AclsDisabled, Authorizer, ClusterResource, DefaultPolicy, NamedResource, RuleSet,
    TokenResolver,
};

/// Parses one rule per line, such as `default allow`, `key app/ read`, `key_prefix app/ write` or
/// `operator read`.
fn parse_rule_set(rules: &str) -> RuleSet {
    let mut policy = RuleSet::new(DefaultPolicy::Deny).with_key_list_policy();
    for line in rules.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let words: Vec<&str> = line.split(' ').collect();
        policy = match words[..] {
            ["default", "allow"] => RuleSet::new(DefaultPolicy::Allow).with_key_list_policy(),
            ["acl", access] => policy.with_cluster_rule(ClusterResource::Acl, parse_access(access)),
            ["keyring", access] => {
                policy.with_cluster_rule(ClusterResource::Keyring, parse_access(access))
            }
            ["operator", access] => {
                policy.with_cluster_rule(ClusterResource::Operator, parse_access(access))
            }
            [kind, name, access] => match kind.strip_suffix("_prefix") {
                Some(kind) => policy.with_prefix_rule(parse_kind(kind), name, parse_access(access)),
                None => policy.with_exact_rule(parse_kind(kind), name, parse_access(access)),
            },
            _ => panic!("invalid rule: {line}"),
        };
    }
    policy
}

fn parse_access(word: &str) -> AccessLevel {
    match word {
        "deny" => AccessLevel::Deny,
        "read" => AccessLevel::Read,
        "list" => AccessLevel::List,
        "write" => AccessLevel::Write,
        _ => panic!("invalid access level: {word}"),
    }
}

fn parse_kind(word: &str) -> NamedResource {
    match word {
        "agent" => NamedResource::Agent,
        "event" => NamedResource::Event,
        "key" => NamedResource::Key,
        "node" => NamedResource::Node,
        "query" => NamedResource::Query,
        "service" => NamedResource::Service,
        "session" => NamedResource::Session,
        _ => panic!("invalid resource kind: {word}"),
    }
}

/// Checks one permission, written like `key_read app/x`.
fn is_allowed(authorizer: &Authorizer, permission: &str) -> bool {
    let (word, name) = permission.split_once(' ').unwrap_or((permission, ""));
    let node = || NodeName::new(name).unwrap();
    let service = || ServiceName::new(name).unwrap();
    match word {
        "key_read" => authorizer.can_read_key(name),
        "key_list" => authorizer.can_list_keys(name),
        "key_write" => authorizer.can_write_key(name),
        "key_write_prefix" => authorizer.can_write_key_prefix(name),
        "service_read" => authorizer.can_read_service(&service()),
        "service_write" => authorizer.can_write_service(&service()),
        "node_read" => authorizer.can_read_node(&node()),
        "node_write" => authorizer.can_write_node(&node()),
        "agent_read" => authorizer.can_read_agent(&node()),
        "agent_write" => authorizer.can_write_agent(&node()),
        "session_read" => authorizer.can_read_session(&node()),
        "session_write" => authorizer.can_write_session(&node()),
        "event_read" => authorizer.can_read_event(name),
        "event_write" => authorizer.can_write_event(name),
        "query_read" => authorizer.can_read_query(name),
        "query_write" => authorizer.can_write_query(name),
        "operator_read" => authorizer.can_read_operator(),
        "operator_write" => authorizer.can_write_operator(),
        "keyring_read" => authorizer.can_read_keyring(),
        "keyring_write" => authorizer.can_write_keyring(),
        "acl_read" => authorizer.can_read_acl(),
        "acl_write" => authorizer.can_write_acl(),
        "snapshot" => authorizer.can_save_and_restore_snapshots(),
        _ => panic!("invalid permission: {permission}"),
    }
}

/// One example of each kind of permission check, such as reading a key or writing a service. All
/// use the resource name `a`.
const ALL_PERMISSIONS: &[&str] = &[
    "key_read a",
    "key_list a",
    "key_write a",
    "key_write_prefix a",
    "service_read a",
    "service_write a",
    "node_read a",
    "node_write a",
    "agent_read a",
    "agent_write a",
    "session_read a",
    "session_write a",
    "event_read a",
    "event_write a",
    "query_read a",
    "query_write a",
    "operator_read",
    "operator_write",
    "keyring_read",
    "keyring_write",
    "acl_read",
    "acl_write",
    "snapshot",
];

/// Asserts which of `permissions` the rules allow.
fn check(rules: &str, permissions: &[&str], expect: &Expect) {
    let authorizer = Authorizer::from_rules(parse_rule_set(rules));
    let allowed: Vec<&str> = permissions
        .iter()
        .copied()
        .filter(|permission| is_allowed(&authorizer, permission))
        .collect();
    expect.assert_eq(&allowed.join("\n"));
}

#[test]
fn default_policy_applies_except_to_acl_management() {
    check("", ALL_PERMISSIONS, &expect![[""]]);
    assert!(
        !ALL_PERMISSIONS.iter().any(|permission| *permission != "key_list a"
            && is_allowed(&Authorizer::deny_all(), permission))
    );
    let all_but_acl: Vec<&str> = ALL_PERMISSIONS[..20].to_vec();
    let authorizer = Authorizer::from_rules(parse_rule_set("default allow"));
    let allowed =
        ALL_PERMISSIONS.iter().copied().filter(|permission| is_allowed(&authorizer, permission));
    assert_eq!(allowed.collect::<Vec<_>>(), all_but_acl);
}

#[test]
fn allow_all_allows_everything() {
    for secret in [None, Some("whatever")] {
        let authorizer = AclsDisabled.authorizer(&Principal::from_secret(secret)).unwrap();
        assert!(authorizer.allows_all());
        for permission in ALL_PERMISSIONS {
            assert!(is_allowed(&authorizer, permission), "{permission}");
        }
    }
}

#[test]
fn rule_applies_only_to_its_resource_kind() {
    for kind in ["key", "service", "node", "agent", "session", "event", "query"] {
        let authorizer = Authorizer::from_rules(parse_rule_set(&format!("{kind} a write")));
        for permission in ALL_PERMISSIONS {
            let is_own =
                permission.starts_with(&format!("{kind}_")) && *permission != "key_write_prefix a";
            assert_eq!(is_allowed(&authorizer, permission), is_own, "{kind}: {permission}");
        }
    }
    check("operator read", ALL_PERMISSIONS, &expect!["operator_read"]);
    check("keyring read", ALL_PERMISSIONS, &expect!["keyring_read"]);
    check("acl read", ALL_PERMISSIONS, &expect!["acl_read"]);
    check(
        "acl write",
        ALL_PERMISSIONS,
        &expect![[r#"
        acl_read
        acl_write
        snapshot"#]],
    );
}

#[test]
fn exact_rule_beats_longest_prefix_beats_default() {
    let rules = "
        default allow
        key_prefix a deny
        key_prefix a/b/ read
        key a/b/c deny
        key_prefix a/b/d/ write";
    let reads = [
        "key_read b",
        "key_read a",
        "key_read ab",
        "key_read a/b",
        "key_read a/b/",
        "key_read a/b/c",
        "key_read a/b/cc",
        "key_write a/b/cc",
        "key_write a/b/d/e",
        "key_read a/b/d",
    ];
    check(
        rules,
        &reads,
        &expect![[r#"
        key_read b
        key_read a/b/
        key_read a/b/cc
        key_write a/b/d/e
        key_read a/b/d"#]],
    );
}

#[test]
fn non_matching_rule_does_not_hide_shorter_prefix() {
    let rules = "key_prefix a read\nkey_prefix abc deny\nkey_prefix abba deny\nkey_prefix ac deny";
    let reads = ["key_read abd", "key_read abb", "key_read abcd", "key_read ab", "key_read ad"];
    check(
        rules,
        &reads,
        &expect![[r#"
        key_read abd
        key_read abb
        key_read ab
        key_read ad"#]],
    );
}

#[test]
fn empty_prefix_matches_every_name() {
    let policy = RuleSet::new(DefaultPolicy::Deny).with_prefix_rule(
        NamedResource::Service,
        "",
        AccessLevel::Read,
    );
    let authorizer = Authorizer::from_rules(policy);
    assert!(
        is_allowed(&authorizer, "service_read web")
            && !is_allowed(&authorizer, "service_write web")
    );
    assert!(!is_allowed(&authorizer, "node_read web"));
}

#[test]
fn list_implies_read_and_write_implies_list() {
    let permissions = ["key_read a", "key_list a", "key_write a"];
    check("key a deny", &permissions, &expect![[""]]);
    check("key a read", &permissions, &expect!["key_read a"]);
    check(
        "key a list",
        &permissions,
        &expect![[r#"
        key_read a
        key_list a"#]],
    );
    check(
        "key a write",
        &permissions,
        &expect![[r#"
        key_read a
        key_list a
        key_write a"#]],
    );
}

#[test]
fn listing_is_allowed_without_key_list_policy() {
    let policy = RuleSet::new(DefaultPolicy::Deny).with_exact_rule(
        NamedResource::Key,
        "a",
        AccessLevel::Read,
    );
    assert!(Authorizer::from_rules(policy.clone()).can_list_keys("a"));
    assert!(Authorizer::from_rules(policy.clone()).can_list_keys("b"));
    assert!(!Authorizer::from_rules(policy.with_key_list_policy()).can_list_keys("a"));
}

#[test]
fn prefix_write_requires_write_on_all_keys_below() {
    let tree = ["key_write_prefix a/"];
    check("key_prefix a/ write", &tree, &expect!["key_write_prefix a/"]);
    check("key_prefix a write\nkey_prefix a/b write", &tree, &expect!["key_write_prefix a/"]);
    check("key_prefix a/ write\nkey a/b read", &tree, &expect![[""]]);
    check("key_prefix a/ write\nkey_prefix a/b deny", &tree, &expect![[""]]);
    check("key a/ write", &tree, &expect![[""]]);
    check("default allow", &tree, &expect!["key_write_prefix a/"]);
    check("default allow\nkey a/b/c list", &tree, &expect![[""]]);
    check("default allow\nkey b read", &tree, &expect!["key_write_prefix a/"]);
}

#[test]
fn only_keys_are_case_sensitive() {
    let permissions =
        ["service_read web", "service_read WEB", "node_read N1", "key_read Web", "key_read web"];
    check(
        "service Web read\nnode_prefix N read\nkey Web read",
        &permissions,
        &expect![[r#"
        service_read web
        service_read WEB
        node_read N1
        key_read Web"#]],
    );
}

#[test]
fn duplicate_rules_prefer_deny_then_higher_access() {
    check("key a write\nkey a deny", &["key_read a"], &expect![[""]]);
    check("key a deny\nkey a write", &["key_read a"], &expect![[""]]);
    check("key a read\nkey a write", &["key_write a"], &expect!["key_write a"]);
    check("key a write\nkey a read", &["key_write a"], &expect!["key_write a"]);
}

#[test]
fn is_same_compares_identity() {
    let one = Authorizer::from_rules(parse_rule_set("key a read"));
    let other = Authorizer::from_rules(parse_rule_set("key a read"));
    let all = Authorizer::allow_all();
    assert!(one.is_clone_of(&one.clone()) && all.is_clone_of(&Authorizer::allow_all()));
    assert!(!one.is_clone_of(&other) && !one.is_clone_of(&all) && !all.is_clone_of(&one));
}
