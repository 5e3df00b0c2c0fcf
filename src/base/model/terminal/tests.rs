//! Nothing that a terminal obeys is left.

use expect_test::{Expect, expect};

use crate::model::terminal::escaped;

#[test]
fn controls_are_shown() {
    check(b"x\nFORGED\x1b[31m\x07\t\r\x7f", &expect![r"x\nFORGED\u001b[31m\u0007\t\r\u007f"]);
}

#[test]
fn so_are_eight_bit_controls_and_those_that_turn_the_direction() {
    check(
        "\u{9b}31m \u{202e}txt.exe \u{2028}".as_bytes(),
        &expect![r"\u009b31m \u202etxt.exe \u2028"],
    );
}

#[test]
fn letters_of_all_scripts_stay_and_other_bytes_do_not() {
    check(b"\xc3\xa9t\xc3\xa9 \xff\xfe \xe6\x9d", &expect![r"été \xff\xfe \xe6\x9d"]);
}

#[test]
fn what_is_kept_is_kept() {
    assert_eq!(escaped(b"a\n\tb\x1b", &['\n', '\t']), "a\n\tb\\u001b");
}

fn check(bytes: &[u8], shown: &Expect) {
    shown.assert_eq(&escaped(bytes, &[]));
}
