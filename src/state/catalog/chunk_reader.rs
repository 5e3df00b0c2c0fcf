//! Adapts an iterator of byte chunks to `Read`.

use std::io::{self, Read};

use bytes::{Buf, Bytes};

/// A reader over a sequence of byte chunks. An `Err` item becomes a read error.
pub struct ChunkReader<I> {
    /// The chunks after `current`.
    rest: I,
    /// The unread part of the current chunk.
    current: Bytes,
}

impl<I: Iterator<Item = io::Result<Bytes>>> ChunkReader<I> {
    pub fn new(chunks: impl IntoIterator<IntoIter = I>) -> Self {
        Self { rest: chunks.into_iter(), current: Bytes::new() }
    }
}

impl<I: Iterator<Item = io::Result<Bytes>>> Read for ChunkReader<I> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(next) = self.rest.next() else { return Ok(0) };
            self.current = next?;
        }
        let count = out.len().min(self.current.len());
        if let Some(out) = out.get_mut(..count) {
            self.current.copy_to_slice(out);
        }
        Ok(count)
    }
}
