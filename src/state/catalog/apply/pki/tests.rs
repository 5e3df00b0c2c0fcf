//! Tests enrolment, its refusals, the removal of machines and restores.

use lictor_base::model::cluster::enrolment::{
    Authority, Digest, EnrolmentError, JoinToken, RetiredAuthority,
};
use lictor_base::model::limits::{CERTIFICATE_TTL_MAX, JOIN_TOKEN_RETENTION, JOIN_TOKENS_MAX};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::acl::stored::SecretHash;
use crate::catalog::apply::apply;
use crate::catalog::command::{Enrolment, JoinTokenRevoke, MachineRemove};
use crate::catalog::fixture::enrolment::{agent_token, authority, enrolment, join_token};
use crate::catalog::fixture::parse_command;
use crate::catalog::fixture::restore::{
    commit_restore_command, next_revision, upload_backup_chunk_command,
};
use crate::catalog::reply::Topic;
use crate::catalog::row::RowKey;
use crate::catalog::{Catalog, Command, Rejection, backup};

#[derive(Clone, Default)]
struct Cluster {
    catalog: Catalog,
    now: Now,
}

impl Cluster {
    /// Creates a cluster with a CA, the server `s1`, and the join token `t` for two uses.
    fn new() -> Self {
        let mut cluster = Self::default();
        assert_eq!(cluster.run(&Command::AuthoritySet(Box::new(authority(1)))), Ok(true));
        assert_eq!(cluster.run(&parse_command("node s1 s1")), Ok(true));
        cluster.admit(enrolment("s1", None));
        assert_eq!(cluster.invite(join_token("t", 2)), Ok(true));
        cluster
    }

    /// Applies a command as read from the Raft log, and checks that it reports each changed row.
    fn run(&mut self, command: &Command) -> Result<bool, Rejection> {
        let bytes = rmp_serde::to_vec_named(command).unwrap();
        let command: Command = rmp_serde::from_slice(&bytes).unwrap();
        let before = self.catalog.clone();
        let (reply, changes) = apply(&mut self.catalog, next_revision(&before), self.now, &command);
        assert_eq!(self.catalog.find_violations(), Vec::<String>::new());
        let changed: Vec<RowKey> = (before.row_keys().chain(self.catalog.row_keys()))
            .filter(|key| *key != RowKey::Tables && before.row(key) != self.catalog.row(key))
            .collect();
        if matches!(
            command,
            Command::AuthoritySet(_)
                | Command::JoinTokenCreate(_)
                | Command::JoinTokenRevoke(_)
                | Command::Enrol(_)
                | Command::MachineRemove(_)
        ) {
            assert!(changed.iter().all(|key| changes.rows.contains(key)), "{changed:?}");
            assert_eq!(changes.topics.contains(&Topic::Pki), !changed.is_empty());
            assert!(changed.is_empty() || reply.clone().into_result() == Ok(true));
        }
        reply.into_result()
    }

    fn invite(&mut self, token: JoinToken) -> Result<bool, Rejection> {
        self.run(&Command::JoinTokenCreate(Box::new(token)))
    }

    fn revoke(&mut self, secret: &str) -> Result<bool, Rejection> {
        let secret_hash = Digest::of(secret.as_bytes());
        self.run(&Command::JoinTokenRevoke(JoinTokenRevoke { secret_hash }))
    }

    #[track_caller]
    fn admit(&mut self, enrolment: Enrolment) {
        assert_eq!(self.run(&Command::Enrol(Box::new(enrolment))), Ok(true));
    }

    #[track_caller]
    fn refuse(&mut self, enrolment: Enrolment, error: EnrolmentError) {
        let result = self.run(&Command::Enrol(Box::new(enrolment)));
        assert_eq!(result, Err(Rejection::Enrolment(error)));
    }

    fn remove(&mut self, node: &str) {
        let node = NodeName::new(node).unwrap();
        assert_eq!(self.run(&Command::MachineRemove(MachineRemove { node })), Ok(true));
    }

    fn restore(&mut self, saved: &Catalog) {
        let upload = upload_backup_chunk_command("r", 0, &backup::encode(saved));
        assert_eq!(self.run(&upload), Ok(true));
        assert_eq!(self.run(&commit_restore_command("r", 1)), Ok(true));
    }

    fn uses(&self, secret: &str) -> Option<u32> {
        self.catalog.pki().join_token(&Digest::of(secret.as_bytes())).map(|token| token.uses)
    }

    fn has_acl_token(&self, secret: &str) -> bool {
        self.catalog.acl_token_by_secret(SecretHash::from_secret(secret)).is_some()
    }

    fn machines(&self) -> Vec<&str> {
        self.catalog.pki().machines().map(|machine| machine.node.as_str()).collect()
    }
}

#[test]
fn authority_must_have_the_next_generation() {
    let mut cluster = Cluster::default();
    for (generation, is_stored) in [(2, false), (1, true), (1, false), (3, false), (2, true)] {
        let command = Command::AuthoritySet(Box::new(authority(generation)));
        assert_eq!(cluster.run(&command), Ok(is_stored));
    }
}

#[test]
fn only_an_immediate_rotation_revokes_join_tokens() {
    let rotate = |generation, certificate| {
        let previous =
            RetiredAuthority { certificate, bridge: String::new(), trusted_until: Now(0) };
        Command::AuthoritySet(Box::new(Authority {
            retired: vec![previous],
            ..authority(generation)
        }))
    };
    let mut cluster = Cluster::new();
    assert_eq!(cluster.run(&rotate(2, Some("certificate 1".to_owned()))), Ok(true));
    cluster.admit(enrolment("m1", Some("t")));
    assert_eq!(cluster.run(&rotate(3, None)), Ok(true));
    cluster.refuse(enrolment("m2", Some("t")), EnrolmentError::Revoked);
}

#[test]
fn enrolment_stores_the_machine_and_its_agent_token() {
    let mut cluster = Cluster::new();
    let token = JoinToken { services: vec!["web".to_owned()], ..join_token("w", 1) };
    assert_eq!(cluster.invite(token), Ok(true));
    cluster.admit(enrolment("m1", Some("w")));
    let machine = cluster.catalog.machine_by_agent_token(SecretHash::from_secret("m1")).unwrap();
    assert_eq!(machine.node.as_str(), "m1");
    assert_eq!(machine.services, ["web"]);
    assert_eq!(cluster.uses("w"), Some(1));
}

#[test]
fn unusable_join_tokens_are_refused() {
    let mut cluster = Cluster::new();
    cluster.refuse(enrolment("s1", Some("other")), EnrolmentError::UnknownToken);
    let server = Enrolment { is_server: true, ..enrolment("m1", Some("t")) };
    cluster.refuse(server, EnrolmentError::NeedsServerToken);
    let token = JoinToken { is_server: true, expires: Now(10), ..join_token("s", 1) };
    assert_eq!(cluster.invite(token), Ok(true));
    cluster.refuse(enrolment("m1", Some("s")), EnrolmentError::NeedsClientToken);
    cluster.now = Now(10);
    cluster.refuse(enrolment("m1", Some("s")), EnrolmentError::Expired);
    cluster.admit(enrolment("m1", Some("t")));
    cluster.admit(enrolment("m2", Some("t")));
    cluster.refuse(enrolment("m3", Some("t")), EnrolmentError::UsedUp);
    assert_eq!(cluster.revoke("t"), Ok(true));
    cluster.refuse(enrolment("m1", Some("t")), EnrolmentError::Revoked);
    assert_eq!(cluster.revoke("other"), Err(Rejection::Enrolment(EnrolmentError::UnknownToken)));
    assert_eq!(cluster.machines(), ["m1", "m2", "s1"]);
}

#[test]
fn identities_of_other_nodes_are_refused() {
    let mut cluster = Cluster::new();
    cluster.admit(enrolment("m1", Some("t")));
    assert_eq!(cluster.run(&parse_command("node external id1")), Ok(true));
    for name in ["M1", "EXTERNAL"] {
        cluster.refuse(enrolment(name, Some("t")), EnrolmentError::NameTaken);
    }
    for id in ["m1", "id1"] {
        let copy = Enrolment { node_id: id.to_owned(), ..enrolment("m2", Some("t")) };
        cluster.refuse(copy, EnrolmentError::NodeIdTaken);
    }
    let copy = Enrolment { key: Digest::of(b"m1"), ..enrolment("m2", Some("t")) };
    cluster.refuse(copy, EnrolmentError::KeyTaken);
    let copy = Enrolment { agent_token: agent_token("m2", "m1"), ..enrolment("m2", Some("t")) };
    assert_eq!(cluster.run(&Command::Enrol(Box::new(copy))), Err(Rejection::AclSecretTaken));
    assert_eq!(cluster.uses("t"), Some(1));
}

#[test]
fn only_the_first_server_enrols_without_a_token() {
    let client = Enrolment { is_server: false, ..enrolment("m1", None) };
    Cluster::default().refuse(client, EnrolmentError::UnknownToken);
    let mut cluster = Cluster::new();
    cluster.admit(enrolment("s1", None));
    cluster.refuse(enrolment("s2", None), EnrolmentError::AlreadyFounded);
}

#[test]
fn retry_succeeds_and_changes_nothing() {
    let mut cluster = Cluster::new();
    for secret in ["once", "late"] {
        let token = JoinToken { expires: Now(10), ..join_token(secret, 1) };
        assert_eq!(cluster.invite(token), Ok(true));
    }
    cluster.admit(enrolment("m1", Some("once")));
    cluster.now = Now(20);
    let retry =
        |secret| Enrolment { agent_token: agent_token("m1", "new"), ..enrolment("m1", secret) };
    cluster.admit(retry(Some("once")));
    cluster.admit(retry(Some("t")));
    cluster.refuse(retry(Some("late")), EnrolmentError::Expired);
    assert_eq!((cluster.uses("once"), cluster.uses("t")), (Some(1), Some(0)));
    assert!(cluster.has_acl_token("m1") && !cluster.has_acl_token("new"));
    // A client agent cannot become a server by enrolling again.
    assert_eq!(cluster.invite(JoinToken { is_server: true, ..join_token("s", 1) }), Ok(true));
    cluster.refuse(Enrolment { is_server: true, ..retry(Some("s")) }, EnrolmentError::NameTaken);
}

#[test]
fn removal_revokes_the_key_until_its_certificates_expire() {
    let mut cluster = Cluster::new();
    cluster.admit(enrolment("m1", Some("t")));
    assert_eq!(cluster.run(&parse_command("node m1 m1")), Ok(true));
    cluster.remove("M1");
    cluster.remove("m1");
    assert!(cluster.catalog.node("m1").is_none() && !cluster.has_acl_token("m1"));
    cluster.refuse(enrolment("m1", Some("t")), EnrolmentError::Removed);
    let key = Digest::of(b"new key");
    cluster.admit(Enrolment { key, ..enrolment("m1", Some("t")) });
    cluster.now = Now(1).after(CERTIFICATE_TTL_MAX);
    cluster.remove("m1");
    assert_eq!(cluster.catalog.pki().revoked_keys().collect::<Vec<_>>(), [&key]);
}

#[test]
fn join_tokens_are_limited_and_pruned() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.invite(join_token("t", 9)), Ok(false));
    for number in 1..JOIN_TOKENS_MAX {
        let token = JoinToken { expires: Now(0), ..join_token(&number.to_string(), 1) };
        cluster.catalog.pki.put_join_token(token);
    }
    let refusal = Err(Rejection::Enrolment(EnrolmentError::TooManyTokens));
    assert_eq!(cluster.invite(join_token("new", 1)), refusal);
    cluster.now = Now(0).after(JOIN_TOKEN_RETENTION);
    assert_eq!(cluster.invite(join_token("new", 1)), Ok(true));
    assert_eq!(cluster.catalog.pki().join_tokens().count(), 2);
}

#[test]
fn pruning_visits_only_stale_join_tokens_and_revocations() {
    let mut cluster = Cluster::new();
    cluster.admit(enrolment("m1", Some("t")));
    // The indexes lack these rows, so only a scan of the tables would find that they are stale.
    let token = JoinToken { expires: Now(0), ..join_token("stale", 1) };
    cluster.catalog.pki.join_tokens.insert(token.secret_hash, token.clone().into());
    cluster.catalog.pki.revoked.insert(Digest::of(b"stale"), Now(0));
    let before = cluster.catalog.pki.clone();
    let now = Now(1).after(CERTIFICATE_TTL_MAX);
    let remove = Command::MachineRemove(MachineRemove { node: NodeName::new("m1").unwrap() });
    for command in [Command::JoinTokenCreate(Box::new(join_token("new", 1))), remove] {
        let revision = next_revision(&cluster.catalog);
        apply(&mut cluster.catalog, revision, now, &command);
    }
    let pki = cluster.catalog.pki();
    assert!(pki.join_token(&token.secret_hash).is_some());
    let changes: Vec<_> = pki.revocations_since(&before).collect();
    assert_eq!(changes, [(enrolment("m1", None).key, true)]);
}

#[test]
fn backup_loses_the_nodes_of_removed_machines_unless_they_were_replaced() {
    let mut cluster = Cluster::new();
    for name in ["m1", "m2"] {
        cluster.admit(enrolment(name, Some("t")));
        assert!(cluster.run(&parse_command(&format!("node {name} {name}"))).is_ok());
    }
    let mut saved = cluster.catalog.clone();
    cluster.remove("m1");
    cluster.remove("m2");
    assert_eq!(cluster.invite(join_token("u", 1)), Ok(true));
    cluster.admit(Enrolment { key: Digest::of(b"new key"), ..enrolment("m2", Some("u")) });
    assert_eq!(saved.omit_removed_machines(&cluster.catalog), [NodeName::new("m1").unwrap()]);
    cluster.restore(&saved);
    let nodes = ["m1", "m2", "s1"].map(|name| cluster.catalog.node(name).is_some());
    assert_eq!(nodes, [false, true, true]);
}

#[test]
fn restore_neither_locks_out_a_machine_nor_undoes_a_removal() {
    let mut cluster = Cluster::new();
    cluster.admit(enrolment("m1", Some("t")));
    let saved = cluster.catalog.clone();
    cluster.remove("m1");
    cluster.admit(enrolment("m2", Some("t")));
    assert_eq!(cluster.run(&Command::AuthoritySet(Box::new(authority(2)))), Ok(true));
    for saved in [saved, Catalog::default()] {
        cluster.restore(&saved);
        assert_eq!(cluster.machines(), ["m2", "s1"]);
        assert_eq!(["m1", "m2", "s1"].map(|it| cluster.has_acl_token(it)), [false, true, true]);
        assert_eq!(cluster.uses("t"), Some(2));
        assert!(cluster.catalog.pki().is_revoked(&Digest::of(b"m1")));
        assert_eq!(cluster.catalog.pki().authority().unwrap().generation, 2);
    }
}

#[test]
fn cluster_without_a_ca_restores_the_saved_pki() {
    let mut saved = Cluster::new();
    saved.admit(enrolment("m1", Some("t")));
    saved.remove("m1");
    let mut cluster = Cluster::default();
    cluster.restore(&saved.catalog);
    assert_eq!(cluster.catalog.pki().authority(), saved.catalog.pki().authority());
    assert_eq!((cluster.machines(), cluster.uses("t")), (vec!["s1"], Some(1)));
    assert!(cluster.has_acl_token("s1") && cluster.catalog.pki().is_revoked(&Digest::of(b"m1")));
}
