//! Fuzzes the text format of DNS messages and names: a formatted name must parse back to the same
//! bytes.

use lictor_dns::responder::{QueryOptions, build_query, text as form};

/// Formats `bytes` as a DNS message, then checks that `bytes` round-trips as a query name.
pub(crate) fn text(bytes: &[u8]) {
    let shown = form::format_message(bytes);
    assert!(shown.ends_with('\n') && shown.is_ascii(), "{shown}");
    let _ = form::normalize_for_comparison(&shown);
    let Ok(name) = std::str::from_utf8(bytes) else { return };
    let _ = form::normalize_for_comparison(name);
    let Ok(message) = build_query(name, "A", &QueryOptions::default(), ID) else { return };
    let shown = form::format_message(&message);
    let question = shown.lines().find_map(|line| line.strip_prefix("question "));
    let Some(spelled) = question.and_then(|question| question.strip_suffix(" IN A")) else {
        panic!("the question is not shown: {shown}");
    };
    let again = build_query(spelled, "A", &QueryOptions::default(), ID);
    assert_eq!(again.ok().as_ref(), Some(&message), "{name:?} is shown as {spelled:?}");
}

const ID: u16 = 0x1c70;
