//! Stream ⇄ frames. Small frames that wait together leave in one write, and large bodies are not copied.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use lictor_base::model::limits::RPC_UNWRITTEN_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::{poll_read_buf, poll_write_buf};

use crate::rpc::frame::{CallFrameFault, Frame, HEAD_BYTES, Head};

pub(in crate::rpc) struct Wire<S> {
    stream: S,
    inbox: ReadBuffer,
    outbox: WriteBuffer,
    /// Whether the stream may hold back something that was written: TLS does until it is flushed.
    is_unflushed: bool,
}

/// What [`Wire::exchange`] did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::rpc) struct Exchanged {
    pub(in crate::rpc) has_read: bool,
    pub(in crate::rpc) has_written: bool,
}

/// What was read and not taken yet.
#[derive(Default)]
struct ReadBuffer {
    /// Frames, and the beginning of one. Holds [`BUFFER_BYTES`] at most.
    buffer: BytesMut,
    /// The frame under way, if it does not fit into the buffer: its head, and what has arrived of its body.
    large: Option<(Head, BytesMut)>,
}

/// What was not written yet.
#[derive(Default)]
struct WriteBuffer {
    /// Goes first: large bodies, and what stands before each of them.
    pieces: VecDeque<Bytes>,
    /// Heads and small bodies behind the last piece.
    tail: BytesMut,
    /// The length of all.
    bytes: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Wire<S> {
    pub(in crate::rpc) fn new(stream: S) -> Self {
        let (inbox, outbox) = (ReadBuffer::default(), WriteBuffer::default());
        Self { stream, inbox, outbox, is_unflushed: false }
    }

    /// The head of the frame that [`Wire::next`] returns next, as soon as it is there.
    pub(in crate::rpc) fn head(&self) -> Result<Option<Head>, CallFrameFault> {
        self.inbox.head()
    }

    /// The next frame, if all of it has arrived. Sets memory aside for the body once the head is there.
    pub(in crate::rpc) fn next(&mut self) -> Result<Option<Frame>, CallFrameFault> {
        self.inbox.next()
    }

    /// Whether some of a frame has arrived, and some has not.
    pub(in crate::rpc) fn is_reading(&self) -> bool {
        self.inbox.large.is_some() || !self.inbox.buffer.is_empty()
    }

    /// Queues a frame, which [`Wire::exchange`] writes.
    pub(in crate::rpc) fn push(&mut self, frame: Frame) {
        self.outbox.push(frame);
    }

    /// Whether everything is written.
    pub(in crate::rpc) fn is_written(&self) -> bool {
        !self.outbox.has_remaining() && !self.is_unflushed
    }

    /// Whether there is room for another frame before some are written.
    pub(in crate::rpc) fn has_room(&self) -> bool {
        self.outbox.bytes < RPC_UNWRITTEN_BYTES_MAX
    }

    /// Waits until something can be written or read, and does it. Reads only if `reads`. Nothing is lost if the future is
    /// dropped.
    ///
    /// # Errors
    /// The connection broke. [`io::ErrorKind::UnexpectedEof`]: the other side closed it.
    pub(in crate::rpc) async fn exchange(&mut self, reads: bool) -> io::Result<Exchanged> {
        poll_fn(|context| self.poll_exchange(context, reads)).await
    }

    fn poll_exchange(
        &mut self,
        context: &mut Context<'_>,
        reads: bool,
    ) -> Poll<io::Result<Exchanged>> {
        let mut exchanged = Exchanged::default();
        let mut stream = Pin::new(&mut self.stream);
        if self.outbox.has_remaining() {
            let written = poll_write_buf(stream.as_mut(), context, &mut self.outbox)?;
            if written == Poll::Ready(0) {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            exchanged.has_written = written.is_ready();
            self.is_unflushed |= exchanged.has_written;
        }
        if self.is_unflushed && !self.outbox.has_remaining() {
            self.is_unflushed = stream.as_mut().poll_flush(context)?.is_pending();
        }
        if reads {
            match self.inbox.poll_read(stream, context)? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                Poll::Ready(_) => exchanged.has_read = true,
                Poll::Pending => {}
            }
        }
        let is_idle = exchanged == Exchanged::default();
        if is_idle { Poll::Pending } else { Poll::Ready(Ok(exchanged)) }
    }
}

impl ReadBuffer {
    fn head(&self) -> Result<Option<Head>, CallFrameFault> {
        match &self.large {
            Some((head, _)) => Ok(Some(*head)),
            None => Head::read(&self.buffer),
        }
    }

    fn next(&mut self) -> Result<Option<Frame>, CallFrameFault> {
        let Some(head) = self.head()? else { return Ok(None) };
        if BUFFER_BYTES < HEAD_BYTES + head.body_bytes && self.large.is_none() {
            // The buffer ends before this frame does, so the frame owns the rest of it.
            let mut body = BytesMut::with_capacity(head.body_bytes);
            self.buffer.advance(HEAD_BYTES);
            body.put(&mut self.buffer);
            self.large = Some((head, body));
        }
        if let Some((_, body)) = self.large.take_if(|(_, body)| body.len() == head.body_bytes) {
            return Ok(Some(head.join(body.freeze())));
        }
        if self.large.is_some() || self.buffer.len() < HEAD_BYTES + head.body_bytes {
            return Ok(None);
        }
        self.buffer.advance(HEAD_BYTES);
        // Copied, so that a small body which is kept for long does not keep the whole buffer.
        let body = Bytes::copy_from_slice(self.buffer.get(..head.body_bytes).unwrap_or_default());
        self.buffer.advance(head.body_bytes);
        Ok(Some(head.join(body)))
    }

    /// Reads into whatever the next bytes belong to; returns how many there were.
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        match &mut self.large {
            Some((head, body)) => {
                let missing = head.body_bytes - body.len();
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

impl WriteBuffer {
    fn push(&mut self, frame: Frame) {
        let (head, body) = frame.split();
        self.bytes += HEAD_BYTES + body.len();
        head.write(&mut self.tail);
        if body.len() <= COPIED_BYTES_MAX {
            self.tail.extend_from_slice(&body);
        } else {
            self.pieces.push_back(self.tail.split().freeze());
            self.pieces.push_back(body);
        }
    }
}

impl Buf for WriteBuffer {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&self.tail, |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let pieces = self.pieces.iter().map(|piece| &piece[..]);
        let chunks = pieces.chain([&self.tail[..]]).filter(|chunk| !chunk.is_empty());
        let places = slices.iter_mut().zip(chunks);
        places.map(|(slice, chunk)| *slice = IoSlice::new(chunk)).count()
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        while let Some(piece) = self.pieces.front_mut() {
            if count < piece.len() {
                piece.advance(count);
                return;
            }
            count -= piece.len();
            self.pieces.pop_front();
        }
        self.tail.advance(count);
        if self.bytes == 0 && KEPT_BYTES_MAX < self.tail.capacity() {
            self.tail = BytesMut::new();
        }
    }
}

/// What one read takes at most, unless it is all one body. Each open connection holds a buffer of this size.
const BUFFER_BYTES: usize = 8 * 1024;

/// Longest body that is copied behind its head instead of being written from where it is.
const COPIED_BYTES_MAX: usize = 4 * 1024;

/// Largest buffer that a connection keeps when everything is written.
const KEPT_BYTES_MAX: usize = 64 * 1024;

#[cfg(test)]
mod tests;
