use std::fmt::Write as _;
use std::time::Duration;

use expect_test::{Expect, expect};

use super::Repeats;
use crate::model::limits::{REPEATS_SUBJECTS_MAX, REPEATS_TOLD_MAX};
use crate::model::time::Now;

/// What is told of events that come at these seconds, up to an hour: `=` at once, `+` summed up.
fn check(events: impl IntoIterator<Item = u64>, expected: &Expect) {
    let (mut repeats, mut text) = (Repeats::default(), String::new());
    let mut events = events.into_iter().peekable();
    let at = |second: u64| Now::default().after(Duration::from_secs(second));
    for second in 0..=3_600 {
        while repeats.next().is_some_and(|next| next <= at(second)) {
            for summary in repeats.poll(at(second)) {
                write!(text, "+{}@{second} ", summary.count).unwrap();
            }
        }
        while events.next_if_eq(&second).is_some() {
            if repeats.note(&"web", at(second)) {
                write!(text, "={second} ").unwrap();
            }
        }
    }
    expected.assert_eq(text.trim_end());
}

#[test]
fn rare_events_are_told_as_they_come() {
    check([0, 1, 60, 600, 3_600], &expect!["=0 =1 =60 =600 =3600"]);
    check((0..3_600).step_by(600), &expect!["=0 =600 =1200 =1800 =2400 =3000"]);
}

#[test]
fn what_changes_all_the_time_takes_a_line_in_ten_minutes() {
    check(0..3_600, &expect!["=0 =1 =2 =3 =4 +600@605 +600@1205 +600@1805 +600@2405 +600@3005"]);
    check(
        (0..3_600).step_by(50),
        &expect!["=0 =50 =100 =150 =200 +12@850 +12@1450 +12@2050 +12@2650 +12@3250"],
    );
}

#[test]
fn the_end_of_a_spell_is_told_soon() {
    check((0..8).chain([500]), &expect!["=0 =1 =2 =3 =4 +3@67 =500"]);
}

#[test]
fn subjects_without_room_count_as_one() {
    let (mut repeats, now) = (Repeats::default(), Now::default());
    let count = REPEATS_SUBJECTS_MAX * 3;
    let told = (0..count).filter(|subject| repeats.note(subject, now)).count();
    assert_eq!(told, REPEATS_SUBJECTS_MAX + REPEATS_TOLD_MAX as usize);
    assert_eq!(repeats.spells.len(), REPEATS_SUBJECTS_MAX + 1);
    let summaries = repeats.poll(now.after(Duration::from_secs(60)));
    assert_eq!(summaries.len(), 1);
    assert_eq!((summaries[0].subject, summaries[0].count as usize), (None, count - told));
    assert_eq!((repeats.next(), repeats.spells.len()), (None, 0), "nothing is remembered");
}
