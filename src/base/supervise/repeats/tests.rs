use std::fmt::Write as _;
use std::time::Duration;

use expect_test::{Expect, expect};

use super::RepeatSuppressor;
use crate::model::limits::{REPEATS_LOGGED_MAX, REPEATS_SUBJECTS_MAX};
use crate::model::time::Now;

/// Simulates one hour with events at the given seconds. In the output, `=` marks a logged event and
/// `+` a summary.
fn check(events: impl IntoIterator<Item = u64>, expected: &Expect) {
    let mut repeats = RepeatSuppressor::default();
    let mut text = String::new();
    let mut events = events.into_iter().peekable();
    let at = |second: u64| Now::default().after(Duration::from_secs(second));
    for second in 0..=3_600 {
        while repeats.next_deadline().is_some_and(|next| next <= at(second)) {
            for summary in repeats.take_due_summaries(at(second)) {
                write!(text, "+{}@{second} ", summary.count).unwrap();
            }
        }
        while events.next_if_eq(&second).is_some() {
            if repeats.record_and_should_log(&"web", at(second)) {
                write!(text, "={second} ").unwrap();
            }
        }
    }
    expected.assert_eq(text.trim_end());
}

#[test]
fn rare_events_are_logged_immediately() {
    check([0, 1, 60, 600, 3_600], &expect!["=0 =1 =60 =600 =3600"]);
    check((0..3_600).step_by(600), &expect!["=0 =600 =1200 =1800 =2400 =3000"]);
}

#[test]
fn constant_events_are_summarized_every_ten_minutes() {
    check(0..3_600, &expect!["=0 =1 =2 =3 =4 +600@605 +600@1205 +600@1805 +600@2405 +600@3005"]);
    check(
        (0..3_600).step_by(50),
        &expect!["=0 =50 =100 =150 =200 +12@850 +12@1450 +12@2050 +12@2650 +12@3250"],
    );
}

#[test]
fn burst_is_summarized_after_quiet_period() {
    check((0..8).chain([500]), &expect!["=0 =1 =2 =3 =4 +3@67 =500"]);
}

#[test]
fn subjects_over_the_limit_share_one_entry() {
    let mut repeats = RepeatSuppressor::default();
    let now = Now::default();
    let count = REPEATS_SUBJECTS_MAX * 3;
    let logged = (0..count).filter(|subject| repeats.record_and_should_log(subject, now)).count();
    assert_eq!(logged, REPEATS_SUBJECTS_MAX + REPEATS_LOGGED_MAX as usize);
    assert_eq!(repeats.bursts.len(), REPEATS_SUBJECTS_MAX + 1);
    let summaries = repeats.take_due_summaries(now.after(Duration::from_secs(60)));
    assert_eq!(summaries.len(), 1);
    assert_eq!((summaries[0].subject, summaries[0].count as usize), (None, count - logged));
    assert_eq!((repeats.next_deadline(), repeats.bursts.len()), (None, 0), "no state remains");
}
