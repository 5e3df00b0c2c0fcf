//! Reads and writes RPC frames on a byte stream. Small frames are batched into one write, and large
//! bodies are not copied.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use lictor_base::model::limits::RPC_UNWRITTEN_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::{poll_read_buf, poll_write_buf};

use crate::rpc::frame::{FrameHeader, HEADER_BYTES, RpcFrame, RpcFrameError};

pub(in crate::rpc) struct FramedStream<S> {
    stream: S,
    read_buf: FrameReadBuffer,
    write_buf: FrameWriteBuffer,
    /// Whether written data may still be buffered inside the stream, as it is with TLS until a
    /// flush.
    is_unflushed: bool,
}

/// Whether one round of socket I/O read any data and whether it wrote any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::rpc) struct IoProgress {
    pub(in crate::rpc) has_read: bool,
    pub(in crate::rpc) has_written: bool,
}

/// Received bytes that have not been returned as frames yet.
#[derive(Default)]
struct FrameReadBuffer {
    /// Complete frames, possibly followed by a partial one. At most [`BUFFER_BYTES`] long.
    buffer: BytesMut,
    /// The header and partial body of the current frame, if it is too large for `buffer`.
    large: Option<(FrameHeader, BytesMut)>,
}

/// Encoded frames that have not been written yet.
#[derive(Default)]
struct FrameWriteBuffer {
    /// Large frame bodies, which are not copied, each preceded by the bytes that were queued before
    /// it. All of these are written before `tail`.
    chunks: VecDeque<Bytes>,
    /// The frame headers and small bodies that were queued after the last large body.
    tail: BytesMut,
    /// The total length of `chunks` and `tail`.
    bytes: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FramedStream<S> {
    pub(in crate::rpc) fn new(stream: S) -> Self {
        let read_buf = FrameReadBuffer::default();
        let write_buf = FrameWriteBuffer::default();
        Self { stream, read_buf, write_buf, is_unflushed: false }
    }

    /// Returns the header of the next frame without consuming it, or `None` if it has not arrived
    /// yet.
    pub(in crate::rpc) fn peek_header(&self) -> Result<Option<FrameHeader>, RpcFrameError> {
        self.read_buf.peek_header()
    }

    /// Returns the next frame if it has arrived completely. Allocates the body as soon as the
    /// header has arrived.
    pub(in crate::rpc) fn next_frame(&mut self) -> Result<Option<RpcFrame>, RpcFrameError> {
        self.read_buf.next_frame()
    }

    pub(in crate::rpc) fn has_partial_frame(&self) -> bool {
        self.read_buf.large.is_some() || !self.read_buf.buffer.is_empty()
    }

    /// Queues a frame for [`FramedStream::drive_io`] to write.
    pub(in crate::rpc) fn queue_frame(&mut self, frame: RpcFrame) {
        self.write_buf.queue_frame(frame);
    }

    pub(in crate::rpc) fn is_flushed(&self) -> bool {
        !self.write_buf.has_remaining() && !self.is_unflushed
    }

    /// Returns whether the write buffer can take another frame.
    pub(in crate::rpc) fn has_capacity(&self) -> bool {
        self.write_buf.bytes < RPC_UNWRITTEN_BYTES_MAX
    }

    /// Waits until the stream is ready, then writes queued data and, if `should_read` is set,
    /// reads. This method is cancel safe.
    ///
    /// # Errors
    /// Returns an error if the connection broke, or [`io::ErrorKind::UnexpectedEof`] if the peer
    /// closed it.
    pub(in crate::rpc) async fn drive_io(&mut self, should_read: bool) -> io::Result<IoProgress> {
        poll_fn(|context| self.poll_io(context, should_read)).await
    }

    fn poll_io(
        &mut self,
        context: &mut Context<'_>,
        should_read: bool,
    ) -> Poll<io::Result<IoProgress>> {
        let mut progress = IoProgress::default();
        let mut stream = Pin::new(&mut self.stream);
        if self.write_buf.has_remaining() {
            let written = poll_write_buf(stream.as_mut(), context, &mut self.write_buf)?;
            if written == Poll::Ready(0) {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            progress.has_written = written.is_ready();
            self.is_unflushed |= progress.has_written;
        }
        if self.is_unflushed && !self.write_buf.has_remaining() {
            self.is_unflushed = stream.as_mut().poll_flush(context)?.is_pending();
        }
        if should_read {
            match self.read_buf.poll_read(stream, context)? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                Poll::Ready(_) => progress.has_read = true,
                Poll::Pending => {}
            }
        }
        let is_idle = progress == IoProgress::default();
        if is_idle { Poll::Pending } else { Poll::Ready(Ok(progress)) }
    }
}

impl FrameReadBuffer {
    fn peek_header(&self) -> Result<Option<FrameHeader>, RpcFrameError> {
        match &self.large {
            Some((header, _)) => Ok(Some(*header)),
            None => FrameHeader::parse(&self.buffer),
        }
    }

    fn next_frame(&mut self) -> Result<Option<RpcFrame>, RpcFrameError> {
        let Some(header) = self.peek_header()? else { return Ok(None) };
        if BUFFER_BYTES < HEADER_BYTES + header.body_bytes && self.large.is_none() {
            // The frame is larger than the buffer, so all remaining buffered bytes belong to its
            // body.
            let mut body = BytesMut::with_capacity(header.body_bytes);
            self.buffer.advance(HEADER_BYTES);
            body.put(&mut self.buffer);
            self.large = Some((header, body));
        }
        if let Some((_, body)) = self.large.take_if(|(_, body)| body.len() == header.body_bytes) {
            return Ok(Some(header.into_frame(body.freeze())));
        }
        if self.large.is_some() || self.buffer.len() < HEADER_BYTES + header.body_bytes {
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        // Copy the body, so that a small long-lived body does not keep the whole buffer alive.
        let body = Bytes::copy_from_slice(self.buffer.get(..header.body_bytes).unwrap_or_default());
        self.buffer.advance(header.body_bytes);
        Ok(Some(header.into_frame(body)))
    }

    /// Reads into the pending large body if there is one, and otherwise into the buffer. Returns
    /// the number of bytes read.
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        match &mut self.large {
            Some((header, body)) => {
                let missing = header.body_bytes - body.len();
                poll_read_buf(stream, context, &mut body.limit(missing))
            }
            None => {
                let missing = BUFFER_BYTES - self.buffer.len();
                self.buffer.reserve(missing);
                poll_read_buf(stream, context, &mut (&mut self.buffer).limit(missing))
            }
        }
    }
}

impl FrameWriteBuffer {
    fn queue_frame(&mut self, frame: RpcFrame) {
        let (header, body) = frame.into_parts();
        self.bytes += HEADER_BYTES + body.len();
        header.encode(&mut self.tail);
        if body.len() <= COPIED_BYTES_MAX {
            self.tail.extend_from_slice(&body);
        } else {
            self.chunks.push_back(self.tail.split().freeze());
            self.chunks.push_back(body);
        }
    }
}

impl Buf for FrameWriteBuffer {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&self.tail, |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let queued = self.chunks.iter().map(|piece| &piece[..]);
        let chunks = queued.chain([&self.tail[..]]).filter(|chunk| !chunk.is_empty());
        let pairs = slices.iter_mut().zip(chunks);
        pairs.map(|(slice, chunk)| *slice = IoSlice::new(chunk)).count()
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        while let Some(piece) = self.chunks.front_mut() {
            if count < piece.len() {
                piece.advance(count);
                return;
            }
            count -= piece.len();
            self.chunks.pop_front();
        }
        self.tail.advance(count);
        if self.bytes == 0 && RETAINED_BYTES_MAX < self.tail.capacity() {
            self.tail = BytesMut::new();
        }
    }
}

/// Size of each connection's read buffer. Larger frames get their own allocation.
const BUFFER_BYTES: usize = 8 * 1024;

/// Bodies up to this size are copied into the write buffer. Larger ones are written without
/// copying.
const COPIED_BYTES_MAX: usize = 4 * 1024;

/// Maximum capacity that the write buffer retains once it is drained.
const RETAINED_BYTES_MAX: usize = 64 * 1024;

#[cfg(test)]
mod tests;
