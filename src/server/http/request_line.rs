//! Percent-encodes illegal URL characters in a connection's first request line.
//!
//! Consul accepts `curl 'localhost:8500/v1/catalog/nodes?filter=Meta.env=="qa"'`. curl sends the
//! URL as typed, and hyper rejects it, following RFC 3986 §2.
//!
//! Only the first line is rewritten. That is enough, because curl opens a new connection for each
//! command and libraries encode their URLs. For later bytes, only hyper knows whether they belong
//! to a request line or a body.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, percent_encode};
use tokio::io::ReadBuf;

/// Rewrites the bytes read from a connection until the end of its first line.
pub(super) struct RequestLineEncoder {
    is_in_first_line: bool,
}

impl RequestLineEncoder {
    pub(super) fn new() -> Self {
        Self { is_in_first_line: true }
    }

    /// Percent-encodes, in place, the illegal URL characters in `buffer` from offset `before` on.
    ///
    /// Encoding makes the data longer. Returns the bytes that no longer fit into `buffer`, which
    /// the caller must deliver on its next read. Passing them through this function again does not
    /// change them.
    pub(super) fn encode(&mut self, buffer: &mut ReadBuf<'_>, before: usize) -> Vec<u8> {
        let arrived = buffer.filled().get(before..).unwrap_or_default();
        if !self.is_in_first_line {
            return Vec::new();
        }
        let end = arrived.iter().position(|byte| *byte == b'\n');
        self.is_in_first_line = end.is_none();
        let (line, rest) = arrived.split_at(end.unwrap_or(arrived.len()));
        let Some(mut encoded) = encode_illegal_bytes(line, ILLEGAL_IN_LINE) else {
            return Vec::new();
        };
        encoded.extend_from_slice(rest);
        buffer.set_filled(before);
        let overflow = encoded.split_off(encoded.len().min(buffer.remaining()));
        buffer.put_slice(&encoded);
        overflow
    }
}

/// Returns `None` if `text` needs no encoding.
pub(super) fn encode_illegal_bytes(text: &[u8], illegal: &'static AsciiSet) -> Option<Vec<u8>> {
    let encoded = Cow::from(percent_encode(text, illegal));
    (encoded.len() != text.len()).then(|| encoded.into_owned().into_bytes())
}

/// hyper rejects a URL with one of these bytes or a non-ASCII one, or truncates the URL there.
pub(super) const ILLEGAL_IN_URL: &AsciiSet = &ILLEGAL_IN_LINE.add(b' ');

/// In a request line, spaces separate the URL from the method and the version.
const ILLEGAL_IN_LINE: &AsciiSet =
    &AsciiSet::EMPTY.add(b'"').add(b'<').add(b'>').add(b'#').add(b'`');

#[cfg(test)]
mod tests {
    use super::*;

    /// Passes `text` through the encoder in reads of `chunk_size` bytes and compares the output.
    fn check(text: &str, chunk_size: usize, expected: &str) {
        let mut encoder = RequestLineEncoder::new();
        let mut unread = text.as_bytes().to_vec();
        let mut read = Vec::new();
        while !unread.is_empty() {
            let mut bytes = vec![0; chunk_size];
            let mut buffer = ReadBuf::new(&mut bytes);
            let rest = unread.split_off(unread.len().min(chunk_size));
            buffer.put_slice(&unread);
            let overflow = encoder.encode(&mut buffer, 0);
            read.extend_from_slice(buffer.filled());
            unread = [overflow, rest].concat();
        }
        assert_eq!(String::from_utf8_lossy(&read), expected, "{chunk_size}");
    }

    #[test]
    fn only_the_first_line_is_encoded() {
        let text = "GET /v1/kv/ü?filter=a==\"b\"#c HTTP/1.1\r\nX: \"a\"\r\n\r\nGET /\"";
        let encoded = "GET /v1/kv/%C3%BC?filter=a==%22b%22%23c HTTP/1.1\r\nX: \"a\"\r\n\r\nGET /\"";
        for chunk_size in [1, 2, 3, 7, 24, 30, 64, 1000] {
            check(text, chunk_size, encoded);
        }
        check("GET / HTTP/1.1\r\n\r\n", 64, "GET / HTTP/1.1\r\n\r\n");
    }
}
