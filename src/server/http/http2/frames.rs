//! Inspects a client's HTTP/2 frames before `h2` reads them, to limit resets and to percent-encode
//! the URLs that curl sends as typed (see [`crate::http::request_line`]).

use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use httlib_huffman::DecoderSpeed;
use lictor_base::model::limits::HTTP2_RESETS_MAX;
use lictor_base::model::rate_limit::TokenBucket;
use lictor_base::supervise::Throttle;
use tokio::io::AsyncRead;
use tokio_util::codec::{Decoder, FramedRead};
use tokio_util::io::StreamReader;

use crate::http::request_line::encode_illegal_bytes;

pub(super) fn filter(reader: impl AsyncRead + Unpin) -> impl AsyncRead + Unpin {
    let resets = TokenBucket::new(Duration::from_secs(1) / HTTP2_RESETS_MAX, HTTP2_RESETS_MAX);
    let filter = FrameFilter { has_preface: false, resets: Throttle::new(resets) };
    StreamReader::new(FramedRead::new(reader, filter))
}

struct FrameFilter {
    has_preface: bool,
    resets: Throttle,
}

impl Decoder for FrameFilter {
    type Item = Bytes;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<Bytes>> {
        if !self.has_preface {
            self.has_preface = PREFACE_BYTES <= input.len();
            return Ok(self.has_preface.then(|| input.split_to(PREFACE_BYTES).freeze()));
        }
        let Some(&[high, middle, low, kind]) = input.first_chunk() else { return Ok(None) };
        let payload_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
        if PAYLOAD_BYTES_MAX < payload_bytes {
            return Err(io::Error::other("a frame is too large"));
        }
        if input.len() < HEADER_BYTES + payload_bytes {
            return Ok(None);
        }
        let frame = input.split_to(HEADER_BYTES + payload_bytes).freeze();
        match kind {
            RST_STREAM if !self.resets.try_take() => {
                Err(io::Error::other("the client resets too many streams"))
            }
            HEADERS => Ok(Some(encode_path(&frame).unwrap_or(frame))),
            _ => Ok(Some(frame)),
        }
    }
}

/// Returns the HEADERS frame with its `:path` percent-encoded, or `None` to leave it as it is.
fn encode_path(frame: &[u8]) -> Option<Bytes> {
    let (position, path) = find_unindexed_path(frame)?;
    let path = encode_illegal_bytes(&path)?;
    let mut rest = frame.get(LENGTH_BYTES..position.start)?.to_vec();
    // RFC 7541 §5.1, with a prefix of seven bits.
    let mut length = path.len();
    if 0x7f <= length {
        rest.push(0x7f);
        length -= 0x7f;
        while 0x80 <= length {
            rest.push(u8::try_from(length & 0x7f).ok()? | 0x80);
            length >>= 7;
        }
    }
    rest.push(u8::try_from(length).ok()?);
    rest.extend(path);
    rest.extend(frame.get(position.end..)?);
    let payload_bytes = LENGTH_BYTES + rest.len() - HEADER_BYTES;
    let mut encoded = BytesMut::new();
    encoded.put_uint(payload_bytes as u64, LENGTH_BYTES);
    encoded.put_slice(&rest);
    (payload_bytes <= PAYLOAD_BYTES_MAX).then(|| encoded.freeze())
}

/// Returns the position and the value of `:path`, if it is a literal that does not enter the dynamic
/// table (RFC 7541 §6.2). Changing any other would put the client's table out of step.
fn find_unindexed_path(frame: &[u8]) -> Option<(Range<usize>, Vec<u8>)> {
    let flags = frame.get(LENGTH_BYTES + 1)?;
    if flags & PADDED != 0 {
        return None;
    }
    let mut rest = frame.get(HEADER_BYTES + if flags & PRIORITY == 0 { 0 } else { 5 }..)?;
    for _ in 0..LEADING_FIELDS_MAX {
        let first = *rest.first()?;
        let (mask, has_value) = match first {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        let name_index = read_integer(&mut rest, mask)?;
        if !has_value {
            continue;
        }
        if name_index == 0 {
            return None;
        }
        let (start, is_huffman) = (frame.len() - rest.len(), 0x80 <= *rest.first()?);
        let length = read_integer(&mut rest, 0x7f)?;
        let value = rest.split_off(..length)?;
        if first < 0x20 && PATH_INDEXES.contains(&name_index) {
            let mut path = Vec::new();
            if is_huffman {
                httlib_huffman::decode(value, &mut path, DecoderSpeed::OneBit).ok()?;
            } else {
                path.extend(value);
            }
            return Some((start..frame.len() - rest.len(), path));
        }
    }
    None
}

/// Reads an integer whose first byte has the bits in `mask` (RFC 7541 §5.1).
fn read_integer(input: &mut &[u8], mask: u8) -> Option<usize> {
    let mut value = usize::from(input.split_off_first()? & mask);
    if value < usize::from(mask) {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = *input.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

// RFC 9113 §3.4, §4.1 and §6.
const PREFACE_BYTES: usize = 24;
const HEADER_BYTES: usize = 9;
const LENGTH_BYTES: usize = 3;
const PAYLOAD_BYTES_MAX: usize = 16_384;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The entries of the static table whose name is `:path` (RFC 7541 Appendix A).
const PATH_INDEXES: [usize; 2] = [4, 5];

/// Two table size updates and the four pseudo-headers precede all other fields.
const LEADING_FIELDS_MAX: usize = 6;

#[test]
fn only_the_path_changes() {
    let frame = |path: &[u8]| {
        let mut coded = Vec::new();
        httlib_huffman::encode(path, &mut coded).unwrap();
        let head = [0, 0, 0, HEADERS, 5, 0, 0, 0, 1, 0x82, 0x41, 1, b'x', 4];
        [&head[..], &[0x80 | u8::try_from(coded.len()).unwrap()], &coded, &[0x87]].concat()
    };
    assert_eq!(encode_path(&frame(b"/v1/kv/a?raw")), None);
    let expected = b"\0\0\x10\x01\x05\0\0\0\x01\x82\x41\x01x\x04\x09/?%22a%22\x87";
    assert_eq!(encode_path(&frame(b"/?\"a\"")).unwrap(), &expected[..]);
    let mut rng = fastrand::Rng::with_seed(1);
    for count in 1..100 {
        let mut original = frame(&vec![b'"'; count]);
        let (_, path) = find_unindexed_path(&encode_path(&original).unwrap()).unwrap();
        assert_eq!(path, b"%22".repeat(count));
        for _ in 0..50 {
            let position = rng.usize(..original.len());
            original[position] = rng.u8(..);
            if let Some(encoded) = encode_path(&original) {
                assert_eq!(encode_path(&encoded), None);
            }
        }
    }
}
