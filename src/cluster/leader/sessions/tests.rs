use std::collections::BTreeMap;

use lictor_base::model::address::Address;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::session::{Session, SessionBehavior, SessionId};
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{NodeAttributes, Registration, SessionDestroy};
use lictor_state::catalog::{Catalog, Command, Reply, View, apply};

use super::SessionTimers;

fn apply_command(catalog: &mut Catalog, command: &Command) {
    let revision = Revision(catalog.table_revisions().applied.0 + 1);
    let (reply, _) = apply::apply(catalog, revision, Now(0), command);
    assert_eq!(reply, Reply::Done(revision));
}

fn node_name() -> NodeName {
    NodeName::new("n").unwrap()
}

fn catalog_with_node() -> Catalog {
    let mut catalog = Catalog::default();
    let machine = NodeAttributes {
        id: String::new(),
        address: Address::new("10.0.0.1").unwrap(),
        tagged_addresses: BTreeMap::new(),
        meta: BTreeMap::new(),
        locality: None,
    };
    let machine = Some(machine);
    let service = None;
    let checks = Vec::new();
    let registration = Registration { node: node_name(), node_info: machine, service, checks };
    apply_command(&mut catalog, &Command::Register(Box::new(registration)));
    catalog
}

fn create_session(catalog: &mut Catalog, number: u128, ttl: &str) {
    let session = Session {
        id: SessionId::from_bits(number),
        name: String::new(),
        node: node_name(),
        node_checks: Vec::new(),
        service_checks: Vec::new(),
        checks: Vec::new(),
        lock_delay_ns: 0,
        behavior: SessionBehavior::Release,
        ttl: ttl.to_owned(),
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    apply_command(catalog, &Command::SessionCreate(Box::new(session)));
}

/// Polls once per second, renewing the session that `renew` returns, and applies the commands if
/// `should_apply` is set. Returns each expiry as `(second, session)`.
fn run_timers(
    timers: &mut SessionTimers,
    catalog: &mut Catalog,
    seconds: std::ops::Range<u64>,
    renew: impl Fn(u64) -> Option<u128>,
    should_apply: bool,
) -> Vec<(u64, SessionId)> {
    let mut expired = Vec::new();
    for second in seconds {
        let renewed = renew(second).map(SessionId::from_bits);
        let commands = timers.poll(Now(second * 1000), &View::new(catalog.clone()), renewed);
        for command in commands {
            let Command::SessionDestroy(SessionDestroy { id, is_expired: true }) = command else {
                panic!()
            };
            expired.push((second, id));
            if should_apply {
                apply_command(catalog, &command);
            }
        }
    }
    expired
}

fn never_renew(_: u64) -> Option<u128> {
    None
}

fn session_id(number: u128) -> SessionId {
    SessionId::from_bits(number)
}

#[test]
fn session_expires_after_twice_its_ttl_if_it_has_one() {
    let mut timers = SessionTimers::default();
    let mut catalog = catalog_with_node();
    create_session(&mut catalog, 1, "10s");
    create_session(&mut catalog, 2, "1m");
    create_session(&mut catalog, 3, "");
    create_session(&mut catalog, 4, "0s");
    let expired = run_timers(&mut timers, &mut catalog, 0..100_000, never_renew, true);
    assert_eq!(expired, [(20, session_id(1)), (120, session_id(2))]);
    assert_eq!((timers.count(), timers.next_deadline()), (0, None));
}

#[test]
fn renewal_extends_session() {
    let mut timers = SessionTimers::default();
    let mut catalog = catalog_with_node();
    create_session(&mut catalog, 1, "10s");
    create_session(&mut catalog, 2, "10s");
    let renew = |second: u64| (second <= 95 && second.is_multiple_of(19)).then_some(1);
    let expired = run_timers(&mut timers, &mut catalog, 0..200, renew, true);
    assert_eq!(expired, [(20, session_id(2)), (115, session_id(1))]);
}

#[test]
fn renewal_at_deadline_is_accepted() {
    let mut timers = SessionTimers::default();
    let mut catalog = catalog_with_node();
    create_session(&mut catalog, 1, "10s");
    let renew = |second: u64| (second == 20).then_some(1);
    let expired = run_timers(&mut timers, &mut catalog, 0..100, renew, true);
    assert_eq!(expired, [(40, session_id(1))]);
}

#[test]
fn new_leader_restarts_all_timers() {
    let mut catalog = catalog_with_node();
    create_session(&mut catalog, 1, "10s");
    let mut first = SessionTimers::default();
    assert_eq!(run_timers(&mut first, &mut catalog, 0..20, never_renew, true), []);
    let mut second = SessionTimers::default();
    assert_eq!(
        run_timers(&mut second, &mut catalog, 19..100, never_renew, true),
        [(39, session_id(1))]
    );
}

#[test]
fn unapplied_expiry_is_proposed_again() {
    let mut timers = SessionTimers::default();
    let mut catalog = catalog_with_node();
    create_session(&mut catalog, 1, "10s");
    let expired = run_timers(&mut timers, &mut catalog, 0..45, never_renew, false);
    assert_eq!(expired, [(20, session_id(1)), (30, session_id(1)), (40, session_id(1))]);
    assert_eq!(
        run_timers(&mut timers, &mut catalog, 45..100, never_renew, true),
        [(50, session_id(1))]
    );
    assert_eq!(timers.count(), 0);
}

#[test]
fn renewal_of_unknown_session_is_ignored() {
    let mut timers = SessionTimers::default();
    let mut catalog = catalog_with_node();
    let renew = |second: u64| Some(u128::from(second));
    assert_eq!(run_timers(&mut timers, &mut catalog, 0..10, renew, true), []);
    assert_eq!(timers.count(), 0);
}

#[test]
fn next_deadline_is_earliest_expiry() {
    let mut timers = SessionTimers::default();
    let mut catalog = catalog_with_node();
    assert_eq!(timers.next_deadline(), None);
    create_session(&mut catalog, 1, "1m");
    create_session(&mut catalog, 2, "1500ms");
    let _ = timers.poll(Now(7), &View::new(catalog.clone()), []);
    assert_eq!((timers.count(), timers.next_deadline()), (2, Some(Now(3_007))));
    apply_command(
        &mut catalog,
        &Command::SessionDestroy(SessionDestroy { id: session_id(2), is_expired: false }),
    );
    let _ = timers.poll(Now(8), &View::new(catalog), []);
    assert_eq!((timers.count(), timers.next_deadline()), (1, Some(Now(120_007))));
}

#[test]
fn new_session_does_not_visit_the_others() {
    let mut catalog = catalog_with_node();
    for number in 0..1_000 {
        create_session(&mut catalog, number, "10s");
    }
    let mut timers = SessionTimers::default();
    assert!(timers.poll(Now(0), &View::new(catalog.clone()), []).is_empty());
    // Each session that a poll visits gets a timer again, so the timers count the visits.
    timers.timers.clear();
    create_session(&mut catalog, 1_000, "10s");
    assert!(timers.poll(Now(0), &View::new(catalog), []).is_empty());
    assert_eq!(timers.count(), 1);
}
