use std::sync::Arc;

use lictor_base::model::number::Revision;
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::replication::{PrimaryAcls, ReplicatedAcl};
use lictor_state::acl::stored::{AclPolicy, AclToken};
use lictor_state::catalog::{Catalog, Command, View, apply};
use serde_json::json;

use super::{plan_acl_replication, plan_global_token_cleanup};

fn uuid(number: u8) -> UuidText {
    UuidText::new(&format!("10000000-0000-0000-0000-{number:012}")).unwrap()
}

fn policy(number: u8, name: &str) -> AclPolicy {
    serde_json::from_value(json!({"id": uuid(number), "name": name, "modify_revision": 50}))
        .unwrap()
}

fn apply_command(catalog: &mut Catalog, command: &Command) {
    let revision = Revision(catalog.table_revisions().applied.0 + 1);
    apply::apply(catalog, revision, Now(0), command);
}

/// Replicates `policies` from the primary datacenter until the catalog matches, and returns the
/// names of the stored policies, sorted by policy ID.
fn converge(catalog: &mut Catalog, revision: u64, policies: &[AclPolicy]) -> Vec<String> {
    let rows = policies.iter().cloned().map(Arc::new).map(ReplicatedAcl::Policy).collect();
    let primary = PrimaryAcls { revision: Revision(revision), rows };
    for _ in 0..2 {
        for command in plan_acl_replication(&View::new(catalog.clone()), &primary) {
            apply_command(catalog, &command);
        }
    }
    assert_eq!(plan_acl_replication(&View::new(catalog.clone()), &primary), []);
    catalog.acl_policies().iter().skip(1).map(|policy| policy.name.clone()).collect()
}

#[test]
fn local_policy_keeps_its_name_and_is_never_deleted() {
    let mut catalog = Catalog::default();
    apply_command(&mut catalog, &Command::AclPolicySet(Box::new(policy(1, "web"))));
    let renamed = format!("web-{}", uuid(2));
    assert_eq!(converge(&mut catalog, 50, &[policy(2, "web")]), ["web", &renamed]);
    assert_eq!(converge(&mut catalog, 60, &[]), ["web"]);
}

#[test]
fn restored_policy_follows_primary_with_same_id() {
    let mut catalog = Catalog::default();
    apply_command(&mut catalog, &Command::AclPolicySet(Box::new(policy(1, "old"))));
    assert_eq!(converge(&mut catalog, 50, &[policy(1, "new")]), ["new"]);
    assert!(converge(&mut catalog, 60, &[]).is_empty());
}

#[test]
fn replicas_can_swap_names() {
    let mut catalog = Catalog::default();
    converge(&mut catalog, 50, &[policy(1, "a"), policy(2, "b")]);
    assert_eq!(converge(&mut catalog, 60, &[policy(1, "b"), policy(2, "a")]), ["b", "a"]);
}

#[test]
fn primary_that_lost_its_data_deletes_nothing() {
    let mut catalog = Catalog::default();
    converge(&mut catalog, 50, &[policy(1, "a")]);
    assert_eq!(converge(&mut catalog, 5, &[]), ["a"]);
}

#[test]
fn locally_created_global_token_becomes_local() {
    let mut catalog = Catalog::default();
    for (number, secret) in [(1, "own"), (2, "initial")] {
        let token = AclToken::new(uuid(number), TokenSecret::new(secret));
        apply_command(&mut catalog, &Command::AclTokenSet(Box::new(token)));
    }
    let initial = TokenSecret::new("initial");
    for command in plan_global_token_cleanup(&View::new(catalog.clone()), Some(&initial)) {
        apply_command(&mut catalog, &command);
    }
    assert_eq!(
        [1, 2].map(|number| catalog.acl_token(&uuid(number)).unwrap().is_local),
        [true, false]
    );
    assert_eq!(plan_global_token_cleanup(&View::new(catalog), Some(&initial)), []);
}
