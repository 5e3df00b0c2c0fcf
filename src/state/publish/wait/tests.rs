use lictor_base::model::name::ServiceName;

use super::*;

fn key(text: &str) -> Topic {
    Topic::Key(KvKey::new(text).unwrap())
}

fn prefix(text: &str) -> Topic {
    Topic::KeyPrefix(KvPrefix::new(text))
}

fn service(text: &str) -> Topic {
    Topic::Service(ServiceName::new(text).unwrap())
}

/// Asserts whether publishing `published` wakes a waiter for `watched`.
fn check(watched: &[Topic], published: &[Topic], is_woken: bool) {
    let waiters = TopicWaiters::default();
    let mut waiter = waiters.register(watched.to_vec());
    waiters.wake(published);
    let mut task = std::pin::pin!(waiter.changed());
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let found = task.as_mut().poll(&mut context).is_ready();
    assert_eq!(found, is_woken, "{watched:?} by {published:?}");
}

#[test]
fn waiter_wakes_only_for_its_topics() {
    check(&[key("a")], &[key("a")], true);
    check(&[key("a")], &[key("ab")], false);
    check(&[service("web")], &[service("WEB")], true);
    check(&[service("web")], &[service("db"), Topic::Services], false);
    check(&[Topic::Nodes, Topic::Checks], &[Topic::Checks], true);
}

#[test]
fn prefix_waiter_wakes_for_keys_under_it() {
    check(&[prefix("app/")], &[key("app/x")], true);
    check(&[prefix("app/")], &[key("app")], false);
    check(&[prefix("")], &[key("x")], true);
    check(&[prefix("é")], &[key("è")], false);
}

#[test]
fn tree_change_wakes_descendants_and_parent_prefixes() {
    let tree = |text: &str| Topic::KeyTree(KvPrefix::new(text));
    for (watched, is_woken) in [
        (key("app/x"), true),
        (key("app/"), true),
        (key("app"), false),
        (key("apq"), false),
        (prefix(""), true),
        (prefix("ap"), true),
        (prefix("app/"), true),
        (prefix("app/x/"), true),
        (prefix("app0"), false),
        (prefix("b"), false),
        (Topic::Checks, false),
        (service("app/x"), false),
    ] {
        check(&[watched], &[tree("app/")], is_woken);
    }
    for (watched, is_woken) in
        [(key("a"), true), (prefix(""), true), (prefix("a"), true), (Topic::Checks, false)]
    {
        check(&[watched], &[tree("")], is_woken);
    }
}

#[test]
fn tree_change_wakes_all_waiters_in_batches() {
    let waiters = TopicWaiters::default();
    let topics = |number| [key(&format!("app/{number}")), prefix(&format!("app/{number}/"))];
    let mut waiting: Vec<_> = (0..3 * WAKE_BATCH_MAX)
        .flat_map(topics)
        .map(|topic| waiters.register(vec![topic]))
        .collect();
    waiters.wake(&[Topic::KeyTree(KvPrefix::new("app/"))]);
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    for waiter in &mut waiting {
        let is_woken = std::pin::pin!(waiter.changed()).poll(&mut context).is_ready();
        assert!(is_woken, "{:?}", waiter.topics);
    }
}

#[test]
fn dropped_waiter_is_unregistered() {
    let waiters = TopicWaiters::default();
    drop(waiters.register(vec![prefix("a"), key("b"), Topic::Nodes]));
    let registry = waiters.lock();
    assert!(registry.topics.is_empty() && registry.prefix_lengths.is_empty());
    assert_eq!(registry.count, 0);
}
