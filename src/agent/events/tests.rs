use lictor_base::model::cluster::event::{EventFilter, UserEvent};
use lictor_base::model::limits::EVENTS_RETAINED_MAX;
use lictor_base::model::name::NodeName;

use crate::events::{EventOutcome, SharedEventLog, UserEventLog};
use crate::{DefinitionSource, LocalService, LocalView};

fn node() -> NodeName {
    NodeName::new("n1").unwrap()
}

fn event(name: &str, (node, service, tag): (&str, &str, &str)) -> UserEvent {
    UserEvent::new(1, name, Vec::new(), EventFilter::new(node, service, tag).unwrap()).unwrap()
}

/// Returns a view with the service `web` tagged `v1` and the service `db` tagged `v2`.
fn local_view() -> LocalView {
    let mut local = LocalView::default();
    for body in [r#"{"Name":"web","Tags":["v1"]}"#, r#"{"Name":"db","Tags":["v2"]}"#] {
        let definition = lictor_config::service_from_json(body.as_bytes()).unwrap();
        let definition = definition.into();
        let registered = std::sync::Arc::clone(&definition);
        local.put_service(LocalService { registered, definition, origin: DefinitionSource::Http });
    }
    local
}

fn is_stored(event: UserEvent, local: &LocalView) -> bool {
    matches!(UserEventLog::new(node()).filter_and_store_event(event, local), EventOutcome::Stored)
}

#[test]
fn event_is_stored_if_all_filters_match() {
    let cases = [
        (("", "", ""), true),
        (("n1", "", ""), true),
        (("n2", "", ""), false),
        (("", "web", ""), true),
        (("", "^we$", ""), false),
        (("", "web", "v1"), true),
        (("", "web", "v2"), false),
        (("", "web|db", "v2"), true),
        (("n1", "db", "v2"), true),
        (("n2", "db", "v2"), false),
    ];
    for (audience, expected) in cases {
        assert_eq!(is_stored(event("e", audience), &local_view()), expected, "{audience:?}");
    }
    assert!(is_stored(event("e", ("", "", "")), &LocalView::default()));
    assert!(!is_stored(event("e", ("", ".*", "")), &LocalView::default()), "no service at all");
}

#[test]
fn only_latest_events_are_retained() {
    let events = SharedEventLog::new(node());
    for number in 0..EVENTS_RETAINED_MAX + 10 {
        events.store_event_and_notify(
            event(&number.to_string(), ("", "", "")),
            &LocalView::default(),
        );
    }
    let stored = events.list();
    assert_eq!(stored.len(), EVENTS_RETAINED_MAX);
    assert_eq!(stored.first().unwrap().name, "10");
    assert!(stored.windows(2).all(|pair| pair[0].lamport_time < pair[1].lamport_time));
}

#[test]
fn fired_event_gets_later_lamport_time() {
    let mut log = UserEventLog::new(node());
    let mut seen = event("seen", ("n2", "", ""));
    seen.lamport_time = 41;
    log.filter_and_store_event(seen, &LocalView::default());
    log.filter_and_store_event(event("fired", ("", "", "")), &LocalView::default());
    assert_eq!(log.events.back().unwrap().lamport_time, 42);
    let mut end_of_time = event("x", ("", "", ""));
    end_of_time.lamport_time = u64::MAX;
    assert!(
        matches!(
            log.filter_and_store_event(end_of_time, &LocalView::default()),
            EventOutcome::Stored
        ),
        "survived"
    );
}

#[test]
fn only_stored_events_wake_watchers() {
    let events = SharedEventLog::new(node());
    let count = events.count();
    events.store_event_and_notify(event("e", ("n2", "", "")), &LocalView::default());
    assert!(!count.has_changed().unwrap());
    events.store_event_and_notify(event("e", ("n1", "", "")), &LocalView::default());
    assert!(count.has_changed().unwrap());
}

#[test]
fn remote_job_is_dispatched_only_if_filters_match() {
    let events = SharedEventLog::new(node());
    let matching = event("_rexec", ("n1", "", ""));
    let filtered = event("_rexec", ("n2", "", ""));
    assert!(matches!(
        events.store_event_and_notify(matching, &LocalView::default()),
        EventOutcome::RemoteJob(_)
    ));
    assert!(matches!(
        events.store_event_and_notify(filtered, &LocalView::default()),
        EventOutcome::Filtered
    ));
    assert!(events.list().is_empty(), "remote job events are hidden from clients");
}
