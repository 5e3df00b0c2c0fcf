//! Writes and verifies the snapshot trailer, an empty gzip member that carries the SHA-256 of all
//! preceding bytes.
//!
//! RFC 1952 §2.2 allows a gzip file to have several members.

use std::io::{self, Read, Write};

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

/// A writer that hashes its output and appends the checksum trailer in `finish`.
pub(super) struct TrailerWriter<W> {
    sink: W,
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

/// A reader that yields a snapshot file without its checksum trailer. It cannot know where the file
/// ends, so it always withholds the last `TRAILER_BYTES` that it has read.
pub(super) struct TrailerReader<R> {
    source: R,
    /// Hash of the bytes returned so far.
    hash: Sha256,
    /// Bytes read from `source` but not yet returned.
    buffer: Vec<u8>,
    is_eof: bool,
}

impl<R: Read> TrailerReader<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, hash: Sha256::new(), buffer: Vec::new(), is_eof: false }
    }

    /// Returns the first ten bytes without consuming them, or fewer if the source is shorter.
    pub(super) fn peek_gzip_header(&mut self) -> io::Result<&[u8]> {
        while !self.is_eof && self.buffer.len() < GZIP_HEADER_BYTES {
            self.fill_buffer()?;
        }
        Ok(self.buffer.get(..GZIP_HEADER_BYTES).unwrap_or(&self.buffer))
    }

    /// Returns whether the unread input is exactly one checksum trailer, whose SHA-256 matches the
    /// bytes read so far.
    pub(super) fn verify_trailer(mut self) -> io::Result<bool> {
        let rest = io::copy(&mut self, &mut io::sink())?;
        Ok(rest == 0 && self.buffer == build_trailer(self.hash))
    }

    /// Returns how many buffered bytes may be passed to the caller: all but the last
    /// `TRAILER_BYTES`, which may be the checksum trailer. At EOF, if those do not look like a
    /// trailer, they are passed on too.
    fn buffered_len_before_trailer(&self) -> usize {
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
        let count = self.buffered_len_before_trailer().min(out.len());
        if let (Some(out), Some(buffered)) = (out.get_mut(..count), self.buffer.get(..count)) {
            out.copy_from_slice(buffered);
            self.hash.update(buffered);
        }
        self.buffer.drain(..count);
        Ok(count)
    }
}

fn build_trailer(hash: Sha256) -> Vec<u8> {
    let mut bytes = TRAILER_PREFIX.to_vec();
    bytes.extend_from_slice(HEXLOWER.encode(&hash.finalize()).as_bytes());
    bytes.extend_from_slice(TRAILER_SUFFIX);
    bytes
}

/// A gzip header (magic, deflate, comment flag, no mtime, no extra flags, unknown OS) and the start
/// of its comment.
const TRAILER_PREFIX: &[u8] = b"\x1f\x8b\x08\x10\0\0\0\0\0\xfflictor sha256 ";

/// The comment's terminator, an empty deflate block, and the CRC-32 and length of empty input.
const TRAILER_SUFFIX: &[u8] = b"\0\x03\0\0\0\0\0\0\0\0\0";

const TRAILER_BYTES: usize = TRAILER_PREFIX.len() + 64 + TRAILER_SUFFIX.len();

/// Length of the fixed gzip header (RFC 1952 §2.3).
const GZIP_HEADER_BYTES: usize = 10;

const READ_CHUNK_BYTES: usize = 64 * 1024;
