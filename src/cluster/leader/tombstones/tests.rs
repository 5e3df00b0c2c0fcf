use bytes::Bytes;
use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{KvDelete, KvSet, ReapTombstones};
use lictor_state::catalog::{Catalog, Command, View, apply};

use super::{SAMPLES_MAX, TombstoneReaper};

fn apply_command(catalog: &mut Catalog, command: &Command) {
    let revision = Revision(catalog.table_revisions().applied.0 + 1);
    apply::apply(catalog, revision, Now(0), command);
}

fn set_key(catalog: &mut Catalog, key: &str) {
    let key = KvKey::new(key).unwrap();
    let value = Bytes::new();
    apply_command(catalog, &Command::KvSet(KvSet { key, value, flags: 1, cas: None }));
}

fn delete_key(catalog: &mut Catalog, key: &str) {
    apply_command(
        catalog,
        &Command::KvDelete(KvDelete { key: KvKey::new(key).unwrap(), cas: None }),
    );
}

/// Polls every 30 s over the range `minutes`, applies each command immediately, and checks the
/// `(second, revision)` pairs of the commands.
fn check_reaping(
    reaper: &mut TombstoneReaper,
    catalog: &mut Catalog,
    minutes: (u64, u64),
    expected: &[(u64, u64)],
) {
    let mut proposed = Vec::new();
    for now in (minutes.0 * 60..minutes.1 * 60).step_by(30) {
        let view = View::new(catalog.clone());
        if let Some(command) = reaper.plan_tombstone_removal(Now(now * 1000), &view) {
            let Command::ReapTombstones(ReapTombstones { revision }) = &command else { continue };
            proposed.push((now, revision.0));
            apply_command(catalog, &command);
        }
        assert!(reaper.samples.len() <= SAMPLES_MAX);
    }
    assert_eq!(proposed, expected);
}

#[test]
fn tombstone_is_reaped_after_15_minutes() {
    let mut reaper = TombstoneReaper::default();
    let mut catalog = Catalog::default();
    set_key(&mut catalog, "a");
    check_reaping(&mut reaper, &mut catalog, (0, 60), &[]);
    delete_key(&mut catalog, "a");
    check_reaping(&mut reaper, &mut catalog, (60, 75), &[]);
    assert_eq!(catalog.tombstone_count(), 1);
    check_reaping(&mut reaper, &mut catalog, (75, 120), &[(75 * 60, 2)]);
    assert_eq!(catalog.tombstone_count(), 0);
}

#[test]
fn reap_is_proposed_once_per_tombstone() {
    let mut reaper = TombstoneReaper::default();
    let mut catalog = Catalog::default();
    for key in ["a", "b"] {
        set_key(&mut catalog, key);
    }
    delete_key(&mut catalog, "a");
    check_reaping(&mut reaper, &mut catalog, (0, 10), &[]);
    delete_key(&mut catalog, "b");
    check_reaping(&mut reaper, &mut catalog, (10, 300), &[(15 * 60, 3), (25 * 60, 4)]);
}

#[test]
fn frequent_polls_do_not_shorten_tombstone_ttl() {
    let mut reaper = TombstoneReaper::default();
    let mut catalog = Catalog::default();
    set_key(&mut catalog, "a");
    delete_key(&mut catalog, "a");
    for now in 0..15 * 60 {
        let view = View::new(catalog.clone());
        assert_eq!(reaper.plan_tombstone_removal(Now(now * 1000), &view), None);
        assert!(reaper.samples.len() <= SAMPLES_MAX);
    }
    assert!(reaper.plan_tombstone_removal(Now(15 * 60 * 1000), &View::new(catalog)).is_some());
}
