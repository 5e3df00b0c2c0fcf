//! Tests that no terminal control character is left unescaped.

use expect_test::{Expect, expect};

use crate::util::terminal::escape_for_terminal;

#[test]
fn control_characters_are_escaped() {
    check(b"x\nFORGED\x1b[31m\x07\t\r\x7f", &expect![r"x\nFORGED\u001b[31m\u0007\t\r\u007f"]);
}

#[test]
fn c1_and_bidi_controls_are_escaped() {
    check(
        "\u{9b}31m \u{202e}txt.exe \u{2028}".as_bytes(),
        &expect![r"\u009b31m \u202etxt.exe \u2028"],
    );
}

#[test]
fn only_invalid_utf8_is_hex_escaped() {
    check(b"\xc3\xa9t\xc3\xa9 \xff\xfe \xe6\x9d", &expect![r"été \xff\xfe \xe6\x9d"]);
}

#[test]
fn exempt_characters_are_not_escaped() {
    assert_eq!(escape_for_terminal(b"a\n\tb\x1b", &['\n', '\t']), "a\n\tb\\u001b");
}

fn check(bytes: &[u8], expected: &Expect) {
    expected.assert_eq(&escape_for_terminal(bytes, &[]));
}

#[test]
fn suggested_flag_is_one_shell_word() {
    let flags = ["web-1", "a; rm b", "it's", "-x", ""].map(|it| super::format_flag("id", it));
    assert_eq!(flags.concat(), r" -id web-1 -id='a; rm b' -id='it'\''s' -id=-x -id=''");
}
