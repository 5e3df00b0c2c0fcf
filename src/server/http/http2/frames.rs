//! Inspects a client's HTTP/2 frames before `h2` reads them, to limit resets and to percent-encode
//! the URLs that clients send as typed (see [`crate::http::request_line`]).

use std::io;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use lictor_base::model::limits::HTTP2_RESETS_MAX;
use lictor_base::supervise::Throttle;
use lictor_base::util::rate::TokenBucket;
use tokio::io::AsyncRead;
use tokio_util::codec::{Decoder, FramedRead};
use tokio_util::io::StreamReader;

use crate::http::http2::hpack::HeaderRewriter;

/// Wraps the bytes that a client sends. It is public for `tests/fuzz`.
pub fn filter_http2_frames(
    reader: impl AsyncRead + Unpin,
    head_bytes_max: usize,
) -> impl AsyncRead + Unpin {
    let resets = TokenBucket::new(Duration::from_secs(1) / HTTP2_RESETS_MAX, HTTP2_RESETS_MAX);
    let filter = FrameFilter {
        has_preface: false,
        resets: Throttle::new(resets),
        head_bytes_max,
        rewriter: HeaderRewriter::default(),
        unfinished: None,
    };
    StreamReader::new(FramedRead::new(reader, filter))
}

struct FrameFilter {
    has_preface: bool,
    resets: Throttle,
    head_bytes_max: usize,
    rewriter: HeaderRewriter,
    /// The block that the next frame must continue.
    unfinished: Option<HeaderBlock>,
}

struct HeaderBlock {
    stream: [u8; 4],
    /// The flags of the HEADERS frame.
    flags: u8,
    fields: Vec<u8>,
    /// Includes the frame headers, so that empty frames count too.
    received_bytes: usize,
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
        if kind == HEADERS || self.unfinished.is_some() {
            let invalid = || io::Error::other("a header block is malformed or too large");
            return self.add_header_frame(&frame).map(Some).ok_or_else(invalid);
        }
        if kind == RST_STREAM && !self.resets.try_take() {
            return Err(io::Error::other("the client resets too many streams"));
        }
        Ok(Some(frame))
    }
}

impl FrameFilter {
    /// Returns the rewritten frames if `frame` completes a block, and otherwise no bytes.
    fn add_header_frame(&mut self, frame: &[u8]) -> Option<Bytes> {
        let (&[_, _, _, kind, flags, stream @ ..], mut payload) =
            frame.split_first_chunk::<HEADER_BYTES>()?;
        let mut block = match self.unfinished.take() {
            Some(block) => (kind == CONTINUATION && stream == block.stream).then_some(block)?,
            None => {
                let padding = if flags & PADDED == 0 { 0 } else { *payload.split_off_first()? };
                let start = if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
                payload = payload.get(start..payload.len().checked_sub(padding.into())?)?;
                HeaderBlock { stream, flags, fields: Vec::new(), received_bytes: 0 }
            }
        };
        block.fields.extend(payload);
        block.received_bytes += frame.len();
        if HUFFMAN_GROWTH_MAX * self.head_bytes_max < block.received_bytes {
            return None;
        }
        if flags & END_HEADERS == 0 {
            self.unfinished = Some(block);
            return Some(Bytes::new());
        }
        block.fields = self.rewriter.rewrite(&block.fields, self.head_bytes_max)?;
        Some(block.to_frames())
    }
}

impl HeaderBlock {
    fn to_frames(&self) -> Bytes {
        let mut frames = BytesMut::new();
        let mut rest = self.fields.as_slice();
        let mut kind = HEADERS;
        let mut flags = self.flags & END_STREAM;
        while frames.is_empty() || !rest.is_empty() {
            let payload;
            (payload, rest) = rest.split_at(rest.len().min(PAYLOAD_BYTES_MAX));
            frames.put_uint(payload.len() as u64, LENGTH_BYTES);
            frames.put_slice(&[kind, if rest.is_empty() { flags | END_HEADERS } else { flags }]);
            frames.put_slice(&self.stream);
            frames.put_slice(payload);
            kind = CONTINUATION;
            flags = 0;
        }
        frames.freeze()
    }
}

// RFC 9113 §3.4, §4.1 and §6.
const PREFACE_BYTES: usize = 24;
const HEADER_BYTES: usize = 9;
const LENGTH_BYTES: usize = 3;
const PRIORITY_BYTES: usize = 5;
const PAYLOAD_BYTES_MAX: usize = 16_384;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The longest Huffman code of a byte has 30 bits (RFC 7541 Appendix B).
const HUFFMAN_GROWTH_MAX: usize = 4;
