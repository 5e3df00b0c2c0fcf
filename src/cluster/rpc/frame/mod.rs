//! Encodes and decodes the frames that agents exchange after the RPC handshake.
//!
//! ```text
//! bytes    4             1      1        4              8    body length
//!          body length   kind   method   timeout (ms)   id   body
//! ```
//! Integers are big-endian. The method and the timeout are zero except in calls. The length is
//! checked against the limit for the frame kind before the body is allocated.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use lictor_base::model::limits::{RPC_BODY_BYTES_MAX, RPC_REASON_BYTES_MAX};

/// A message on an established RPC connection. The client chooses the call IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::rpc) enum RpcFrame {
    /// Sent by the client to start a call. The client waits for at most `timeout`.
    Call { id: u64, method: u8, timeout: Duration, body: Bytes },
    /// Sent by the client when it stops waiting for a call's response.
    Cancel { id: u64 },
    /// Sent by the server with the response to a successful call.
    Answer { id: u64, body: Bytes },
    /// Sent by the server if the call was not executed. The reason is UTF-8.
    Refusal { id: u64, reason: Bytes },
    /// Sent by the server if the call failed but may have been executed. The reason is UTF-8.
    Failure { id: u64, reason: Bytes },
    /// A keepalive that the server sends while no response is ready.
    Alive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rpc) struct FrameHeader {
    pub(in crate::rpc) kind: FrameKind,
    pub(in crate::rpc) body_bytes: usize,
    method: u8,
    timeout_ms: u32,
    id: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(in crate::rpc) enum FrameKind {
    Call = 1,
    Cancel = 2,
    Answer = 3,
    Refusal = 4,
    Failure = 5,
    Alive = 6,
}

/// A malformed frame. The connection must be closed, because the start of the next frame is
/// unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::rpc) enum RpcFrameError {
    #[error("unknown frame kind {0}")]
    UnknownKind(u8),
    #[error("a frame of kind {kind:?} with {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge { kind: FrameKind, bytes: u32, bytes_max: usize },
}

impl RpcFrame {
    pub(in crate::rpc) fn into_parts(self) -> (FrameHeader, Bytes) {
        let (kind, id, body) = match self {
            Self::Call { id, method, timeout, body } => {
                let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
                let body_bytes = body.len();
                return (
                    FrameHeader { kind: FrameKind::Call, body_bytes, method, timeout_ms, id },
                    body,
                );
            }
            Self::Cancel { id } => (FrameKind::Cancel, id, Bytes::new()),
            Self::Answer { id, body } => (FrameKind::Answer, id, body),
            Self::Refusal { id, reason } => (FrameKind::Refusal, id, reason),
            Self::Failure { id, reason } => (FrameKind::Failure, id, reason),
            Self::Alive => (FrameKind::Alive, 0, Bytes::new()),
        };
        (FrameHeader { kind, body_bytes: body.len(), method: 0, timeout_ms: 0, id }, body)
    }
}

impl FrameHeader {
    /// Parses a frame header. Returns `None` if `bytes` is shorter than a header.
    ///
    /// # Errors
    /// Returns an error if the kind is unknown or the body length exceeds its limit.
    pub(in crate::rpc) fn parse(mut bytes: &[u8]) -> Result<Option<Self>, RpcFrameError> {
        if bytes.len() < HEADER_BYTES {
            return Ok(None);
        }
        let length = bytes.get_u32();
        let kind = bytes.get_u8();
        let kind = FrameKind::from_u8(kind).ok_or(RpcFrameError::UnknownKind(kind))?;
        let bytes_max = kind.body_bytes_max();
        let body_bytes = usize::try_from(length).unwrap_or(usize::MAX);
        if bytes_max < body_bytes {
            return Err(RpcFrameError::TooLarge { kind, bytes: length, bytes_max });
        }
        let method = bytes.get_u8();
        let timeout_ms = bytes.get_u32();
        let id = bytes.get_u64();
        Ok(Some(Self { kind, body_bytes, method, timeout_ms, id }))
    }

    pub(in crate::rpc) fn encode(self, out: &mut BytesMut) {
        let Self { kind, body_bytes, method, timeout_ms, id } = self;
        // Senders enforce body size limits far below `u32::MAX`, so this never saturates.
        out.put_u32(u32::try_from(body_bytes).unwrap_or(u32::MAX));
        out.put_u8(kind as u8);
        out.put_u8(method);
        out.put_u32(timeout_ms);
        out.put_u64(id);
    }

    pub(in crate::rpc) fn into_frame(self, body: Bytes) -> RpcFrame {
        let Self { id, method, .. } = self;
        match self.kind {
            FrameKind::Call => {
                let timeout = Duration::from_millis(self.timeout_ms.into());
                RpcFrame::Call { id, method, timeout, body }
            }
            FrameKind::Cancel => RpcFrame::Cancel { id },
            FrameKind::Answer => RpcFrame::Answer { id, body },
            FrameKind::Refusal => RpcFrame::Refusal { id, reason: body },
            FrameKind::Failure => RpcFrame::Failure { id, reason: body },
            FrameKind::Alive => RpcFrame::Alive,
        }
    }
}

impl FrameKind {
    const ALL: [Self; 6] =
        [Self::Call, Self::Cancel, Self::Answer, Self::Refusal, Self::Failure, Self::Alive];

    fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    fn body_bytes_max(self) -> usize {
        match self {
            Self::Call | Self::Answer => RPC_BODY_BYTES_MAX,
            Self::Refusal | Self::Failure => RPC_REASON_BYTES_MAX,
            Self::Cancel | Self::Alive => 0,
        }
    }
}

pub(in crate::rpc) const HEADER_BYTES: usize = 18;

#[cfg(test)]
pub(in crate::rpc) mod tests;
