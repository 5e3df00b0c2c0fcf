//! Decompresses and case-folds the domain names that are embedded in record data.

use std::ops::Range;

use hickory_proto::rr::Name;
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

use crate::zone::layout::{self, DataField};
use crate::zone::{bare, soundness};

/// Copies the record data at `range` of a message, with its names decompressed (RFC 3597 §4) and their case preserved.
/// Returns `None` if a name, or a field before a name, is malformed. Empty data, as in a deletion, stays empty.
#[must_use]
pub fn decompress_rdata(kind: u16, message: &[u8], range: Range<usize>) -> Option<Vec<u8>> {
    let (message, mut at) = (message.get(..range.end)?, range.start);
    let mut data = Vec::with_capacity(range.len());
    let fields = if range.is_empty() { &[] } else { fields_through_last_name(kind) };
    for field in fields {
        let rest = message.get(at..)?;
        if *field == DataField::Name {
            let mut decoder = BinDecoder::new(message);
            decoder.read_slice(at).ok()?;
            for label in &Name::read(&mut decoder).ok()? {
                data.push(u8::try_from(label.len()).ok()?);
                data.extend_from_slice(label);
            }
            data.push(0);
            at = decoder.index();
        } else {
            let length = rest.len() - bare::skip(*field, rest)?.len();
            data.extend_from_slice(rest.get(..length)?);
            at += length;
        }
    }
    data.extend_from_slice(message.get(at..)?);
    Some(data)
}

/// Lower-cases the names in uncompressed record data, so that equal records have equal bytes (RFC 2136 §1.1.1, RFC 4343).
#[must_use]
pub fn fold_rdata(kind: u16, wire: &[u8]) -> Vec<u8> {
    let mut folded = wire.to_vec();
    let (mut at, fields) = soundness::embedded_names(kind, wire)
        .unwrap_or_else(|| (0, fields_through_last_name(kind).to_vec()));
    for field in fields {
        let Some(rest) = wire.get(at..).and_then(|rest| bare::skip(field, rest)) else { break };
        let end = wire.len() - rest.len();
        if field == DataField::Name {
            // Label lengths are below 64, so they are not letters.
            folded.get_mut(at..end).unwrap_or_default().make_ascii_lowercase();
        }
        at = end;
    }
    folded
}

fn fields_through_last_name(kind: u16) -> &'static [DataField] {
    let fields = match kind {
        MD | MF => &[DataField::Name],
        _ => layout::by_code(kind).map(|layout| layout.fields).unwrap_or_default(),
    };
    let last = fields.iter().rposition(|field| *field == DataField::Name);
    last.and_then(|last| fields.get(..=last)).unwrap_or_default()
}

/// Obsolete types without a mnemonic in [`layout`], whose name may be compressed (RFC 1035 §3.3.4, §3.3.5).
const MD: u16 = 3;
const MF: u16 = 4;
