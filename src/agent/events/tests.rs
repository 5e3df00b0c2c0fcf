use lictor_base::model::event::{EventFilter, UserEvent};
use lictor_base::model::limits::EVENTS_RETAINED_MAX;
use lictor_base::model::name::NodeName;

use crate::events::{EventLog, Events, Receipt};
use crate::{LocalService, LocalView, Origin};

fn node() -> NodeName {
    NodeName::new("n1").unwrap()
}

fn event(name: &str, (node, service, tag): (&str, &str, &str)) -> UserEvent {
    UserEvent::new(1, name, Vec::new(), EventFilter::new(node, service, tag).unwrap()).unwrap()
}

/// An agent that states `web` with the tag `v1`, and `db` with `v2`.
fn local() -> LocalView {
    let mut local = LocalView::default();
    for body in [r#"{"Name":"web","Tags":["v1"]}"#, r#"{"Name":"db","Tags":["v2"]}"#] {
        let definition = lictor_config::service_from_json(body.as_bytes()).unwrap();
        let id = definition.id.clone();
        let (definition, origin) = (definition.into(), Origin::Http);
        local.services.insert(id, LocalService { definition, origin });
    }
    local
}

fn is_kept(event: UserEvent, local: &LocalView) -> bool {
    matches!(EventLog::new(node()).receive(event, local), Receipt::Kept)
}

#[test]
fn an_event_is_kept_where_all_conditions_hold() {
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
        assert_eq!(is_kept(event("e", audience), &local()), expected, "{audience:?}");
    }
    assert!(is_kept(event("e", ("", "", "")), &LocalView::default()));
    assert!(!is_kept(event("e", ("", ".*", "")), &LocalView::default()), "no service at all");
}

#[test]
fn the_last_events_are_kept() {
    let events = Events::new(node());
    for number in 0..EVENTS_RETAINED_MAX + 10 {
        events.receive(event(&number.to_string(), ("", "", "")), &LocalView::default());
    }
    let kept = events.kept();
    assert_eq!(kept.len(), EVENTS_RETAINED_MAX);
    assert_eq!(kept.first().unwrap().name, "10");
    assert!(kept.windows(2).all(|pair| pair[0].lamport_time < pair[1].lamport_time));
}

#[test]
fn what_is_fired_is_later_than_what_was_seen() {
    let mut log = EventLog::new(node());
    let mut seen = event("seen", ("n2", "", ""));
    seen.lamport_time = 41;
    log.receive(seen, &LocalView::default());
    log.receive(event("fired", ("", "", "")), &LocalView::default());
    assert_eq!(log.kept.back().unwrap().lamport_time, 42);
    let mut end_of_time = event("x", ("", "", ""));
    end_of_time.lamport_time = u64::MAX;
    assert!(matches!(log.receive(end_of_time, &LocalView::default()), Receipt::Kept), "survived");
}

#[test]
fn only_what_is_kept_wakes() {
    let events = Events::new(node());
    let count = events.count();
    events.receive(event("e", ("n2", "", "")), &LocalView::default());
    assert!(!count.has_changed().unwrap());
    events.receive(event("e", ("n1", "", "")), &LocalView::default());
    assert!(count.has_changed().unwrap());
}

#[test]
fn a_remote_job_is_handed_on_to_those_that_it_is_for() {
    let events = Events::new(node());
    let (ours, others) = (event("_rexec", ("n1", "", "")), event("_rexec", ("n2", "", "")));
    assert!(matches!(events.receive(ours, &LocalView::default()), Receipt::RemoteJob(_)));
    assert!(matches!(events.receive(others, &LocalView::default()), Receipt::ForOthers));
    assert!(events.kept().is_empty(), "clients do not see it");
}
