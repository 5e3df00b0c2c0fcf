//! Reads a message from its beginning to its end, and never beyond.

use hickory_proto::rr::Name;
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

/// A place in a message.
pub(super) struct Cursor<'a> {
    pub(super) bytes: &'a [u8],
    /// What was read of it, in bytes.
    pub(super) at: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.at..).unwrap_or_default()
    }

    pub(super) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let end = self.at.checked_add(length)?;
        let taken = self.bytes.get(self.at..end)?;
        self.at = end;
        Some(taken)
    }

    pub(super) fn u8(&mut self) -> Option<u8> {
        self.take(1)?.first().copied()
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    /// Bytes behind their number.
    pub(super) fn counted(&mut self) -> Option<&'a [u8]> {
        let length = self.u16()?;
        self.take(length.into())
    }

    /// A name that may be compressed.
    pub(super) fn name(&mut self) -> Option<Name> {
        let mut decoder = BinDecoder::new(self.bytes);
        decoder.read_slice(self.at).ok()?;
        let name = Name::read(&mut decoder).ok()?;
        self.at = decoder.index();
        Some(name)
    }
}
