use crate::model::cluster::event::{EventError, EventFilter, UserEvent};

fn event(name: &str, payload_bytes: usize) -> Result<UserEvent, EventError> {
    UserEvent::new(1, name, vec![b'a'; payload_bytes], EventFilter::default())
}

#[test]
fn event_size_limit_matches_consul() {
    assert!(event("e", 414).is_ok());
    assert_eq!(event("e", 415).unwrap_err(), EventError::TooLarge);
    assert_eq!(event(&"e".repeat(209), 0).unwrap_err(), EventError::TooLarge);
    let filter = EventFilter::new(&"n".repeat(100), "", "").unwrap();
    assert_eq!(UserEvent::new(1, "e", vec![0; 311], filter).unwrap_err(), EventError::TooLarge);
    assert_eq!(event("", 0).unwrap_err(), EventError::NoName);
}

#[test]
fn index_is_xor_of_id_halves() {
    let mut event = event("e", 0).unwrap();
    event.id = 0xed26_b387_bb55_16ba_b840_e88f_027d_1671;
    assert_eq!(event.blocking_query_index(), 6_153_706_033_872_634_059);
    event.id = 0x0000_0000_0000_0007_0000_0000_0000_0007;
    assert_eq!(event.blocking_query_index(), 1, "never 0, which would make a blocking query spin");
}

fn check(filter: (&str, &str, &str), node: &str, service: (&str, &[&str]), expected: bool) {
    let filter = EventFilter::new(filter.0, filter.1, filter.2).unwrap();
    let is_match =
        filter.matches_node(node) && filter.matches_service(service.0, service.1.iter().copied());
    assert_eq!(is_match, expected, "{filter:?} {node} {service:?}");
}

#[test]
fn filters_are_unanchored() {
    check(("", "", ""), "n1", ("web", &[]), true);
    check(("1", "", ""), "n1", ("web", &[]), true);
    check(("^1", "", ""), "n1", ("web", &[]), false);
    check(("", "e", ""), "n1", ("web", &[]), true);
    check(("", "^e", ""), "n1", ("web", &[]), false);
    check(("", "web", "^v1$"), "n1", ("web", &["v0", "v1"]), true);
    check(("", "web", "^v1$"), "n1", ("web", &["v11"]), false);
    check(("n2", "web", "v1"), "n1", ("web", &["v1"]), false);
}

#[test]
fn invalid_filter_is_named_in_error() {
    let error = |node, service, tag| EventFilter::new(node, service, tag).unwrap_err().to_string();
    assert_eq!(
        error("[bad", "", ""),
        "Invalid node filter: error parsing regexp: missing closing ]: `[bad`"
    );
    assert!(error("", "(", "").starts_with("Invalid service filter: "));
    assert!(error("", "x", "*").starts_with("Invalid tag filter: "));
    assert!(error("", "(a{1000}){1000}{1000}", "").starts_with("Invalid service filter: "));
    assert_eq!(error("", "", "t"), "Cannot provide tag filter without service filter");
}
