//! Redacts credentials in free text: the user information in URLs, values that follow the name of
//! a secret, and join tokens.
//!
//! The text may be percent-encoded or backslash-escaped. Redaction takes linear time. Redact before
//! truncating, since a truncated URL may lose the `@` that marks its password.

use std::borrow::Cow;
use std::ops::Range;

use crate::util::secret_name::is_secret_name;

/// The placeholder for a redacted secret, as in Consul.
pub const HIDDEN: &str = "<hidden>";

/// Replaces each credential in `text` with [`HIDDEN`].
#[must_use]
pub fn redact(text: &str) -> Cow<'_, str> {
    let mut secrets = find_secrets(text.as_bytes(), DECODINGS_MAX);
    if secrets.is_empty() {
        return Cow::Borrowed(text);
    }
    secrets.sort_by_key(|secret| secret.start);
    let mut redacted = String::new();
    let mut copied_to = 0;
    for secret in secrets {
        if copied_to < secret.start {
            redacted.extend([text.get(copied_to..secret.start).unwrap_or_default(), HIDDEN]);
        }
        copied_to = copied_to.max(secret.end);
    }
    Cow::Owned(redacted + text.get(copied_to..).unwrap_or_default())
}

/// Redacts a string that is one whole URL. Unlike [`redact`], this also finds user information that
/// contains spaces or quotes, or that follows no scheme.
#[must_use]
pub fn redact_url(url: &str) -> Cow<'_, str> {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    match authority.rfind('@').and_then(|at| rest.get(at..)) {
        Some(rest) => Cow::Owned(redact(&format!("{scheme}{HIDDEN}{rest}")).into_owned()),
        None => redact(url),
    }
}

/// Redacts the URLs in `text`, and leaves everything else unchanged.
#[must_use]
pub fn redact_urls(text: &str) -> Cow<'_, str> {
    if !text.contains("://") {
        return Cow::Borrowed(text);
    }
    let mut redacted = String::with_capacity(text.len());
    for word in text.split_inclusive(|it| u8::try_from(it).is_ok_and(is_word_terminator)) {
        // In the output of an HTTP check, a colon follows the URL.
        let url = word.trim_end().trim_end_matches(':');
        match word.strip_prefix(url).filter(|_| url.contains("://")) {
            Some(end) => redacted.extend([&*redact(url), end]),
            None => redacted.push_str(word),
        }
    }
    Cow::Owned(redacted)
}

/// Returns the byte ranges of the secrets in `text`. Also searches the text after percent-decoding
/// it, up to `decodings` times, so ranges may overlap. A range never splits a UTF-8 character,
/// since each boundary is next to an ASCII character or at the end.
fn find_secrets(text: &[u8], decodings: usize) -> Vec<Range<usize>> {
    let mut secrets = Vec::new();
    let mut at = 0;
    while let Some(rest @ [_, ..]) = text.get(at..) {
        let (name, after) = rest.split_at(count_leading_matching_bytes(rest, is_name_byte));
        if is_join_token(name) {
            secrets.push(at + JOIN_TOKEN_PREFIX.len()..at + name.len());
        }
        let before = at.checked_sub(1).and_then(|at| text.get(at)).copied();
        let secret = find_userinfo(after).or_else(|| find_secret_value(before, name, after));
        match secret.filter(|secret| !secret.is_empty()) {
            Some(Range { start, end }) => {
                at += name.len();
                secrets.push(at + start..at + end);
                at += end;
            }
            None => at += name.len().max(1),
        }
    }
    if 0 < decodings && text.contains(&b'%') {
        let (decoded, offsets) = percent_decode(text);
        let offset = |at: usize| offsets.get(at).copied().unwrap_or(text.len());
        let encoded = find_secrets(&decoded, decodings - 1);
        secrets.extend(encoded.iter().map(|secret| offset(secret.start)..offset(secret.end)));
    }
    secrets
}

fn is_join_token(word: &[u8]) -> bool {
    word.split_at_checked(JOIN_TOKEN_PREFIX.len()).is_some_and(|(prefix, rest)| {
        prefix.eq_ignore_ascii_case(JOIN_TOKEN_PREFIX) && !rest.is_empty()
    })
}

/// Finds `user:password` in `://user:password@host`. A user name alone also matches, since it may
/// be a token.
fn find_userinfo(text: &[u8]) -> Option<Range<usize>> {
    let url = text.strip_prefix(b"://")?;
    let authority = take_while(url, |byte| byte != b'/' && !is_word_terminator(byte));
    let last_at_sign = |text: &[u8]| text.iter().rposition(|byte| *byte == b'@');
    let end = last_at_sign(authority).or_else(|| {
        // There is no `@` before the first `/`. Either the URL has no credentials
        // (`host:8080/path`), or its password contains a slash (`user:pa/ss@host`). Assume the
        // latter if the text after the colon is not a port number.
        let port = authority.split(|byte| *byte == b':').skip(1).last()?;
        let is_host = authority.starts_with(b"[") || port.iter().all(u8::is_ascii_digit);
        let near = url.get(..PASSWORD_BYTES_MAX).unwrap_or(url);
        if is_host {
            None
        } else {
            last_at_sign(take_while(near, |byte| !is_word_terminator(byte)))
        }
    })?;
    Some("://".len().."://".len() + end)
}

/// Finds the value that follows a secret's name, as in `name=value`, `"name": "value"`,
/// `Name: value` or `--name value`.
fn find_secret_value(before: Option<u8>, name: &[u8], after: &[u8]) -> Option<Range<usize>> {
    if equals_any_ignoring_case(name, &["bearer", "basic"]) {
        return find_auth_credentials(after);
    }
    if !is_secret_name(name) {
        return None;
    }
    let closing_quote = parse_leading_quote(after).map_or(0, |(backslashes, _)| backslashes + 1);
    let separator = take_while(after.get(closing_quote..)?, |byte| b" \t=:".contains(&byte));
    let start = closing_quote + separator.len();
    let value = after.get(start..)?;
    let is_delimited = parse_leading_quote(value).is_some() || value.starts_with(b"[");
    let has_colon = separator.contains(&b':');
    // A bare colon does not introduce a secret in `key: not found` or `auth:8080`. Accept it only
    // after a header-like name, as in `X-Api-Key: value`.
    let is_header =
        separator.starts_with(b": ") && closing_quote == 0 && looks_like_http_header_name(name);
    let is_flag = name.starts_with(b"-") && separator == b" " && before == Some(b' ');
    if !(separator.contains(&b'=') || (has_colon && is_delimited) || is_header || is_flag) {
        return None;
    }
    if let Some((backslashes, mark)) = parse_leading_quote(value) {
        let start = start + backslashes + 1;
        return Some(start..start + quoted_content_length(after.get(start..)?, backslashes, mark));
    }
    if let Some(list) = value.strip_prefix(b"[") {
        return Some(
            start + 1..start + 1 + count_leading_matching_bytes(list, |byte| byte != b']'),
        );
    }
    let is_parameter = matches!(before, Some(b'?' | b'&' | b';'));
    let is_whole_line = is_header
        || equals_any_ignoring_case(take_while(value, is_name_byte), &["bearer", "basic"]);
    let value = take_while(value, |byte| match byte {
        b'&' => !is_parameter,
        b' ' => is_whole_line,
        _ => !is_word_terminator(byte),
    });
    // Exclude trailing backslashes from the secret: in `\"token=abc\"`, the backslash belongs to
    // the closing quote.
    Some(start..start + value.iter().rposition(|byte| *byte != b'\\')? + 1)
}

/// Finds the credentials that follow `Bearer` or `Basic` (RFC 9110 §11.4). To skip prose such as
/// "bearer token", they must have a digit or an uppercase letter after the first character.
fn find_auth_credentials(after: &[u8]) -> Option<Range<usize>> {
    let value =
        take_while(after.strip_prefix(b" ")?, |byte| byte != b'\\' && !is_word_terminator(byte));
    let is_encoded = |byte: &u8| byte.is_ascii_digit() || byte.is_ascii_uppercase();
    value.iter().skip(1).any(is_encoded).then_some(1..1 + value.len())
}

/// Returns whether `name:` is more likely an HTTP header than part of an error message.
fn looks_like_http_header_name(name: &[u8]) -> bool {
    name.iter().any(|byte| b"-_".contains(byte))
        || equals_any_ignoring_case(
            name,
            &["authorization", "cookie", "password", "passwd", "secret", "apikey"],
        )
}

/// If `text` starts with a possibly escaped quote, returns the number of backslashes and the quote
/// character.
fn parse_leading_quote(text: &[u8]) -> Option<(usize, u8)> {
    let backslashes = count_leading_matching_bytes(text, |byte| byte == b'\\');
    text.get(backslashes).filter(|mark| b"\"'".contains(mark)).map(|mark| (backslashes, *mark))
}

/// Returns the length of a quoted string's contents, given the text after its opening quote. `mark`
/// is the quote character. `backslashes` is the number of backslashes before the opening quote: 0
/// for `"a"`, and 1 for `\"a\"` in JSON nested in a JSON string.
fn quoted_content_length(text: &[u8], backslashes: usize, mark: u8) -> usize {
    let mut run = 0;
    for (at, byte) in text.iter().enumerate() {
        if *byte == mark && run % (2 * backslashes + 2) == backslashes {
            return at - backslashes;
        }
        run = if *byte == b'\\' { run + 1 } else { 0 };
    }
    text.len()
}

/// Returns the decoded bytes and the offset of each in `text`.
fn percent_decode(text: &[u8]) -> (Vec<u8>, Vec<usize>) {
    let digit = |at: usize| char::from(*text.get(at)?).to_digit(16);
    let escape = |at: usize| u8::try_from(digit(at + 1)? * 16 + digit(at + 2)?).ok();
    let mut decoded = Vec::new();
    let mut offsets = Vec::new();
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        let (byte, length) = match byte {
            b'%' => escape(at).map_or((byte, 1), |byte| (byte, 3)),
            b'+' => (b' ', 1),
            _ => (byte, 1),
        };
        decoded.push(byte);
        offsets.push(at);
        at += length;
    }
    (decoded, offsets)
}

fn equals_any_ignoring_case(name: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| name.eq_ignore_ascii_case(word.as_bytes()))
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-'
}

fn is_word_terminator(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == b'"' || byte == b'`'
}

fn count_leading_matching_bytes(text: &[u8], predicate: impl Fn(u8) -> bool) -> usize {
    text.iter().position(|byte| !predicate(*byte)).unwrap_or(text.len())
}

fn take_while(text: &[u8], predicate: impl Fn(u8) -> bool) -> &[u8] {
    text.split_at(count_leading_matching_bytes(text, predicate)).0
}

const JOIN_TOKEN_PREFIX: &[u8] = b"lictor1_";

/// Maximum levels of percent-decoding. A parameter may contain a URL whose own parameters are
/// encoded.
const DECODINGS_MAX: usize = 2;

/// In a URL whose password contains a slash, such as `://user:pa/ss@host`, the `@` is searched for
/// within this many bytes after `://`.
const PASSWORD_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests;
