//! The end of a snapshot: the SHA-256 of all before it, as an empty gzip member (RFC 1952 §2.2 lets members follow
//! each other).

use std::fmt::Write as _;
use std::io::{self, Read, Write};

use sha2::{Digest, Sha256};

/// Hashes what goes through it, and seals it in the end.
pub(super) struct TrailerWriter<W> {
    sink: W,
    /// The hash of what went.
    hash: Sha256,
}

impl<W: Write> TrailerWriter<W> {
    pub(super) fn new(sink: W) -> Self {
        Self { sink, hash: Sha256::new() }
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.sink.write_all(&build_trailer(self.hash))?;
        self.sink.flush()
    }
}

impl<W: Write> Write for TrailerWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.sink.write(bytes)?;
        self.hash.update(bytes.get(..count).unwrap_or_default());
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

/// Reads what stands before a seal: of a source of unknown length, the last bytes are held back.
pub(super) struct TrailerReader<R> {
    source: R,
    /// The hash of what was handed out.
    hash: Sha256,
    /// What was read and is not handed out.
    buffer: Vec<u8>,
    /// Whether the source has ended.
    is_eof: bool,
}

impl<R: Read> TrailerReader<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, hash: Sha256::new(), buffer: Vec::new(), is_eof: false }
    }

    /// The first bytes that there are, ten of them unless the source ends before.
    pub(super) fn peek_gzip_header(&mut self) -> io::Result<&[u8]> {
        while !self.is_eof && self.buffer.len() < GZIP_HEADER_BYTES {
            self.fill_buffer()?;
        }
        Ok(self.buffer.get(..GZIP_HEADER_BYTES).unwrap_or(&self.buffer))
    }

    /// Whether what follows is the seal of all that was handed out, and nothing else.
    pub(super) fn verify_trailer(mut self) -> io::Result<bool> {
        let rest = io::copy(&mut self, &mut io::sink())?;
        Ok(rest == 0 && self.buffer == build_trailer(self.hash))
    }

    /// How much of what is held may be handed out: all where no seal can stand at the end, so that the reader
    /// finds out what it is instead.
    fn readable_len(&self) -> usize {
        let readable = self.buffer.len().saturating_sub(TRAILER_BYTES);
        let may_be_trailer =
            self.buffer.len() == TRAILER_BYTES && self.buffer.starts_with(TRAILER_PREFIX);
        if self.is_eof && readable == 0 && !may_be_trailer { self.buffer.len() } else { readable }
    }

    fn fill_buffer(&mut self) -> io::Result<()> {
        let before = self.buffer.len();
        self.buffer.resize(before + READ_CHUNK_BYTES, 0);
        let spare = self.buffer.get_mut(before..).unwrap_or_default();
        let read = self.source.read(spare);
        self.buffer.truncate(before + *read.as_ref().unwrap_or(&0));
        self.is_eof = read? == 0;
        Ok(())
    }
}

impl<R: Read> Read for TrailerReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while !self.is_eof && self.buffer.len() <= TRAILER_BYTES {
            self.fill_buffer()?;
        }
        let count = self.readable_len().min(out.len());
        if let (Some(out), Some(buffered)) = (out.get_mut(..count), self.buffer.get(..count)) {
            out.copy_from_slice(buffered);
            self.hash.update(buffered);
        }
        self.buffer.drain(..count);
        Ok(count)
    }
}

/// The seal of what was hashed.
fn build_trailer(hash: Sha256) -> Vec<u8> {
    let mut bytes = TRAILER_PREFIX.to_vec();
    bytes.extend_from_slice(to_hex(&hash.finalize()).as_bytes());
    bytes.extend_from_slice(TRAILER_SUFFIX);
    bytes
}

/// Bytes as hexadecimal digits.
pub(super) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Magic, deflate, a comment, no time, no flags, of an unknown system; then how the comment begins.
const TRAILER_PREFIX: &[u8] = b"\x1f\x8b\x08\x10\0\0\0\0\0\xfflictor sha256 ";

/// The end of the comment, an empty block, and the checksum and length of nothing.
const TRAILER_SUFFIX: &[u8] = b"\0\x03\0\0\0\0\0\0\0\0\0";

/// How long a seal is.
const TRAILER_BYTES: usize = TRAILER_PREFIX.len() + 64 + TRAILER_SUFFIX.len();

/// The length of a gzip member's head (RFC 1952 §2.3).
const GZIP_HEADER_BYTES: usize = 10;

/// How much is asked of the source at a time.
const READ_CHUNK_BYTES: usize = 64 * 1024;
