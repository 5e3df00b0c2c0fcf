//! Computes the sizes and checksums of a snapshot's files.

use std::io::{self, Read};

use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};

/// A reader that counts and hashes the bytes read through it. On a CPU without SHA instructions,
/// `ring` is twice as fast as `sha2`.
pub(super) struct HashingReader<R> {
    source: R,
    /// The last error returned by `source`, if any.
    pub(super) error: Option<String>,
    hash: Context,
    count: u64,
}

impl<R: Read> HashingReader<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, error: None, hash: Context::new(&SHA256), count: 0 }
    }

    /// Reads the rest, and returns the size and the hexadecimal SHA-256 of all bytes.
    pub(super) fn finish(mut self) -> io::Result<(u64, String)> {
        io::copy(&mut self, &mut io::sink())?;
        Ok((self.count, HEXLOWER.encode(self.hash.finish().as_ref())))
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count =
            self.source.read(out).inspect_err(|error| self.error = Some(error.to_string()))?;
        let read = out.get(..count).unwrap_or_default();
        self.hash.update(read);
        self.count += u64::try_from(count).unwrap_or(u64::MAX);
        Ok(count)
    }
}
