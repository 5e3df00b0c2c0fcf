//! Provides a bounds-checked cursor for reading DNS messages.

use hickory_proto::rr::Name;
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

pub(in crate::responder) struct MessageCursor<'a> {
    pub(in crate::responder) bytes: &'a [u8],
    pub(in crate::responder) offset: usize,
}

impl<'a> MessageCursor<'a> {
    pub(in crate::responder) fn remaining(&self) -> &'a [u8] {
        self.bytes.get(self.offset..).unwrap_or_default()
    }

    pub(in crate::responder) fn read_bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let end = self.offset.checked_add(length)?;
        let bytes = self.bytes.get(self.offset..end)?;
        self.offset = end;
        Some(bytes)
    }

    pub(in crate::responder) fn read_u8(&mut self) -> Option<u8> {
        self.read_bytes(1)?.first().copied()
    }

    pub(in crate::responder) fn read_u16(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.read_bytes(2)?.try_into().ok()?))
    }

    pub(in crate::responder) fn read_u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.read_bytes(4)?.try_into().ok()?))
    }

    /// Reads a byte string with a 16-bit length prefix.
    pub(in crate::responder) fn read_length_prefixed(&mut self) -> Option<&'a [u8]> {
        let length = self.read_u16()?;
        self.read_bytes(length.into())
    }

    /// Reads a name, following compression pointers.
    pub(in crate::responder) fn read_name(&mut self) -> Option<Name> {
        let mut decoder = BinDecoder::new(self.bytes);
        decoder.read_slice(self.offset).ok()?;
        let name = Name::read(&mut decoder).ok()?;
        self.offset = decoder.index();
        Some(name)
    }
}
