use super::*;

/// Asserts the decoded text or, on failure, the preceding text and the error message.
fn check(bytes: impl AsRef<[u8]>, expected: &str) {
    let bytes = bytes.as_ref();
    let actual = match decode(bytes) {
        Ok(text) => text.into_owned(),
        Err(error) => format!("{:?}, then {error}", error.before),
    };
    assert_eq!(actual, expected, "{bytes:02x?}");
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn bom_is_stripped() {
    check("", "");
    check("a\u{feff}b", "a\u{feff}b");
    check("\u{feff}", "");
    check("\u{feff}{}\r\n", "{}\r\n");
    check("\u{feff}\u{feff}{}", "{}");
    check(utf16("\u{feff}", u16::to_le_bytes), "");
}

#[test]
fn a_lone_cr_ends_a_line() {
    check("# a\rb\r", "# a\nb\n");
    check("# a\r\n# b\rc", "# a\n# b\nc");
    check("# a\r\nb\r\n", "# a\r\nb\r\n");
}

#[test]
fn utf16_needs_a_bom() {
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        check(utf16("\u{feff}{\"a\": \"ü𝄞\"}\r\n", bytes), "{\"a\": \"ü𝄞\"}\r\n");
        assert_eq!(decode(&utf16("# ü𝄞", bytes)).unwrap_err().kind, TextErrorKind::NulByte);
        check(utf16("\u{feff}ü", bytes), "ü");
    }
}

#[test]
fn decode_error_includes_preceding_text() {
    let latin1 = b"a\nm\xfcnchen";
    check(latin1, r#""a\nm", then not UTF-8"#);
    check([&b"\xef\xbb\xbf"[..], latin1].concat(), r#""a\nm", then not UTF-8"#);
    check(b"\x7fELF\0\xff", r#""\u{7f}ELF", then a binary file: it contains a zero byte"#);
    check(b"\xff\0", "\"\u{fffd}\", then a binary file: it contains a zero byte");
    // Simulates appending to a UTF-8 file with PowerShell's `>>`.
    let appended = [b"ab\n".to_vec(), utf16("c", u16::to_le_bytes)].concat();
    check(appended, r#""ab\nc", then a binary file: it contains a zero byte"#);
    let cut = utf16("\u{feff}ab", u16::to_le_bytes);
    check(&cut[..5], r#""a", then invalid or truncated UTF-16"#);
    check(b"\xff\xfea\0\0\xd8b\0", r#""a", then invalid or truncated UTF-16"#);
    check(
        utf16("\u{feff}a\0b", u16::to_be_bytes),
        r#""a", then a binary file: it contains a zero byte"#,
    );
    for text in
        [b"\xff\xfe\0\0{\0\0\0", b"\0\0\xfe\xff\0\0\0{", b"{\0\0\0}\0\0\0", b"\0\0\0{\0\0\0}"]
    {
        assert_eq!(decode(text).unwrap_err().kind, TextErrorKind::NulByte);
    }
}

#[test]
fn lossy_decoding_replaces_each_invalid_sequence() {
    assert_eq!(decode_lossy(b"\xef\xbb\xbfm\xfc\xfcn\0"), "m\u{fffd}\u{fffd}n\0");
    assert_eq!(decode_lossy(b"\xe7\x8b"), "\u{fffd}");
    assert_eq!(decode_lossy(&utf16("\u{feff}ü", u16::to_le_bytes)), "ü");
}
