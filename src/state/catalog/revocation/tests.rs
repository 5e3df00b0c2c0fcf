//! Tests which tokens exist after a restore.

use std::sync::Arc;

use lictor_base::model::limits::REMOVED_TOKENS_MAX;
use lictor_base::model::number::Revision;
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use serde_json::json;

use crate::acl::stored::{AclToken, SecretHash};
use crate::catalog::apply::apply;
use crate::catalog::command::RestoreSettings;
use crate::catalog::command::{AclDelete, AclRevocationsRecord};
use crate::catalog::fixture::restore::apply_and_check;
use crate::catalog::revocation::TokenRestoreOptions;
use crate::catalog::{Catalog, Command, CommandLevel, backup};

#[test]
fn deleted_token_stays_deleted_until_it_is_revived() {
    for options in [OWN, FOREIGN] {
        let mut live = recording_catalog(&[1, 2]);
        let backup = live.clone();
        delete(&mut live, 1);
        for _ in 0..2 {
            assert_eq!(restore(&mut live, &backup, options), [1]);
            assert_eq!(tokens(&live), [2]);
        }
        let reviving = TokenRestoreOptions { revives_tokens: true, ..options };
        assert_eq!(restore(&mut live, &backup, reviving), [1]);
        assert!(restore(&mut live, &backup, options).is_empty());
        assert_eq!(tokens(&live), [1, 2]);
    }
}

#[test]
fn token_that_only_a_restore_removed_returns() {
    let mut live = recording_catalog(&[1]);
    let older = live.clone();
    create(&mut live, &token(2));
    let newer = live.clone();
    restore(&mut live, &older, OWN);
    assert_eq!(tokens(&live), [1]);
    assert!(restore(&mut live, &newer, OWN).is_empty());
    assert_eq!(tokens(&live), [1, 2]);
}

#[test]
fn secret_stays_hidden_after_a_restore_has_removed_its_token() {
    let secret = "20000000-0000-0000-0000-000000000002";
    let mut live = recording_catalog(&[1]);
    let older = live.clone();
    assert_eq!(live.redact_token_text(&token(7), secret), secret);
    create(&mut live, &AclToken::new(id(2), TokenSecret::new(secret)));
    restore(&mut live, &older, OWN);
    assert_eq!(live.redact_token_text(&token(7), secret), "<hidden>");
}

#[test]
fn token_that_was_created_again_is_restored() {
    let mut live = recording_catalog(&[1]);
    delete(&mut live, 1);
    create(&mut live, &token(1));
    let backup = live.clone();
    assert!(restore(&mut live, &backup, OWN).is_empty());
    assert_eq!(tokens(&live), [1]);
}

#[test]
fn deletion_from_before_the_records_began_is_inferred_from_an_own_backup() {
    let mut live = Catalog::default();
    create(&mut live, &token(1));
    let backup = live.clone();
    delete(&mut live, 1);
    assert_eq!(live.revocations.row_count(), 0, "older servers cannot store a record");
    start_recording(&mut live, None);
    assert!(restore(&mut live.clone(), &backup, FOREIGN).is_empty());
    assert_eq!(restore(&mut live, &backup, OWN), [1]);
}

#[test]
fn rolled_back_cluster_regains_the_tokens_of_its_newer_backup() {
    let mut live = recording_catalog(&[1]);
    let mut newer = live.clone();
    create(&mut newer, &token(2));
    assert!(restore(&mut live, &newer, OWN).is_empty());
    assert_eq!(tokens(&live), [1, 2]);
}

#[test]
fn records_are_bounded_and_a_dropped_one_revives_nothing() {
    let mut live = recording_catalog(&[1]);
    let backup = live.clone();
    delete(&mut live, 1);
    for number in 2..=REMOVED_TOKENS_MAX + 1 {
        let deletion = Command::AclTokenDelete(AclDelete { id: id(number) });
        for command in [Command::AclTokenSet(Box::new(token(number))), deletion] {
            let revision = Revision(live.tables.applied.0 + 1);
            apply(&mut live, revision, Now(0), &command);
        }
    }
    assert_eq!(live.revocations.row_count(), REMOVED_TOKENS_MAX);
    assert!(!live.is_token_deleted(secret(1)) && live.is_token_deleted(secret(2)));
    assert_eq!(restore(&mut live, &backup, OWN), [1]);
}

#[test]
fn token_that_is_deleted_during_the_upload_stays_deleted() {
    let mut live = recording_catalog(&[1]);
    let commands = live.plan_restore("r", RestoreSettings::default()).unwrap();
    delete(&mut live, 1);
    for command in &commands {
        apply_and_check(&mut live, command);
    }
    assert!(tokens(&live).is_empty());
}

#[test]
fn initial_secret_survives_a_foreign_backup_but_not_its_deletion() {
    let mut live = recording_catalog(&[1]);
    start_recording(&mut live, Some(secret(1)));
    restore(&mut live, &Catalog::default(), FOREIGN);
    assert_eq!(tokens(&live), [1]);
    delete(&mut live, 1);
    restore(&mut live, &Catalog::default(), FOREIGN);
    let reloaded = backup::decode(&backup::encode(&live)).unwrap();
    assert!(tokens(&reloaded).is_empty());
    assert!(reloaded.has_initial_secret(secret(1)) && reloaded.is_token_deleted(secret(1)));
    assert_eq!(reloaded.required_level(), CommandLevel::REVOCATIONS);
}

#[test]
fn undoing_a_restore_removes_the_initial_token_of_the_other_cluster() {
    let [mut live, foreign] = [1, 2].map(|number| {
        let mut catalog = recording_catalog(&[number]);
        start_recording(&mut catalog, Some(secret(number)));
        catalog
    });
    let before = live.clone();
    restore(&mut live, &foreign, FOREIGN);
    assert_eq!(tokens(&live), [1, 2]);
    assert!(live.has_initial_secret(secret(1)));
    restore(&mut live, &before, OWN);
    assert_eq!(tokens(&live), [1]);
}

#[test]
fn caller_keeps_its_rights_and_other_tokens_get_those_of_the_backup() {
    let set_policy = |catalog: &mut Catalog, access: &str| {
        let rules = json!([{ "subject": { "whole": "acl" }, "access": access }]);
        let policy = json!({ "op": "acl_policy_set", "id": id(7), "name": "ops", "rules": rules });
        apply_and_check(catalog, &serde_json::from_value(policy).unwrap());
    };
    let rules = |catalog: &Catalog, number| {
        let grants = catalog.grants_for_secret(secret(number)).unwrap();
        grants.policies.iter().flat_map(|it| it.rules.clone()).collect::<Vec<_>>()
    };
    let mut live = recording_catalog(&[]);
    set_policy(&mut live, "read");
    let role = json!({ "op": "acl_role_set", "id": id(8), "name": "ops", "policies": [id(7)] });
    apply_and_check(&mut live, &serde_json::from_value(role).unwrap());
    for number in [1, 2] {
        create(&mut live, &AclToken { roles: vec![id(8)], ..token(number) });
    }
    let older = live.clone();
    set_policy(&mut live, "write");
    for backup in [&older, &Catalog::default()] {
        let mut restored = live.clone();
        restore(&mut restored, backup, TokenRestoreOptions { caller: Some(secret(1)), ..FOREIGN });
        assert_eq!(rules(&restored, 1), rules(&live, 1));
        assert_eq!(restored.grants_for_secret(secret(2)), backup.grants_for_secret(secret(2)));
    }
}

/// Returns the numbers of the backup's tokens that were deleted.
fn restore(live: &mut Catalog, backup: &Catalog, options: TokenRestoreOptions) -> Vec<usize> {
    let mut backup = backup.clone();
    let deleted = backup.prepare_tokens_for_restore(live, options, &|| id(9));
    let settings = RestoreSettings { revives_tokens: options.revives_tokens, ..Default::default() };
    for command in backup.plan_restore("r", settings).unwrap() {
        apply_and_check(live, &command);
    }
    numbers(&deleted)
}

fn recording_catalog(numbers: &[usize]) -> Catalog {
    let mut catalog = Catalog::default();
    start_recording(&mut catalog, None);
    for number in numbers {
        create(&mut catalog, &token(*number));
    }
    catalog
}

fn start_recording(catalog: &mut Catalog, initial_secret: Option<SecretHash>) {
    let command = Command::AclRevocationsRecord(AclRevocationsRecord { initial_secret });
    apply_and_check(catalog, &command);
}

fn create(catalog: &mut Catalog, token: &AclToken) {
    apply_and_check(catalog, &Command::AclTokenSet(Box::new(token.clone())));
}

fn delete(catalog: &mut Catalog, number: usize) {
    apply_and_check(catalog, &Command::AclTokenDelete(AclDelete { id: id(number) }));
}

fn tokens(catalog: &Catalog) -> Vec<usize> {
    numbers(&catalog.acl_tokens())
}

fn numbers(tokens: &[Arc<AclToken>]) -> Vec<usize> {
    let mut numbers: Vec<_> =
        tokens.iter().filter_map(|it| it.secret.as_str().parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

fn token(number: usize) -> AclToken {
    AclToken::new(id(number), TokenSecret::new(&number.to_string()))
}

fn secret(number: usize) -> SecretHash {
    SecretHash::from_secret(&number.to_string())
}

fn id(number: usize) -> UuidText {
    UuidText::new(&format!("10000000-0000-0000-0000-{number:012}")).unwrap()
}

const FOREIGN: TokenRestoreOptions =
    TokenRestoreOptions { caller: None, is_own_backup: false, revives_tokens: false };

const OWN: TokenRestoreOptions = TokenRestoreOptions { is_own_backup: true, ..FOREIGN };
