//! Decompresses and case-folds the domain names that are embedded in record data.

use std::ops::Range;

use hickory_proto::rr::Name;
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

use crate::zone::layout::{self, RdataField};
use crate::zone::{rdata_rules, wire};

/// Copies the RDATA at `range` of a message, with its names decompressed (RFC 3597 §4) and their
/// case preserved. Returns `None` if a name, or a field before a name, is malformed. Empty RDATA,
/// which a dynamic update uses to delete an RRset, is returned as is.
#[must_use]
pub fn decompress_rdata(type_code: u16, message: &[u8], range: Range<usize>) -> Option<Vec<u8>> {
    let message = message.get(..range.end)?;
    let mut offset = range.start;
    let mut data = Vec::with_capacity(range.len());
    let fields = if range.is_empty() { &[] } else { fields_through_last_name(type_code) };
    for field in fields {
        let rest = message.get(offset..)?;
        if *field == RdataField::Name {
            let mut decoder = BinDecoder::new(message);
            decoder.read_slice(offset).ok()?;
            for label in &Name::read(&mut decoder).ok()? {
                data.push(u8::try_from(label.len()).ok()?);
                data.extend_from_slice(label);
            }
            data.push(0);
            offset = decoder.index();
        } else {
            let length = rest.len() - wire::skip_field(*field, rest)?.len();
            data.extend_from_slice(rest.get(..length)?);
            offset += length;
        }
    }
    data.extend_from_slice(message.get(offset..)?);
    Some(data)
}

/// Lower-cases the names in uncompressed record data, so that equal records have equal bytes (RFC
/// 2136 §1.1.1, RFC 4343).
#[must_use]
pub fn lowercase_rdata_names(type_code: u16, wire: &[u8]) -> Vec<u8> {
    let mut folded = wire.to_vec();
    let (mut offset, fields) = rdata_rules::locate_embedded_names(type_code, wire)
        .unwrap_or_else(|| (0, fields_through_last_name(type_code).to_vec()));
    for field in fields {
        let Some(rest) = wire.get(offset..).and_then(|rest| wire::skip_field(field, rest)) else {
            break;
        };
        let end = wire.len() - rest.len();
        if field == RdataField::Name {
            // Label length bytes are below 64, so lower-casing leaves them unchanged.
            folded.get_mut(offset..end).unwrap_or_default().make_ascii_lowercase();
        }
        offset = end;
    }
    folded
}

fn fields_through_last_name(type_code: u16) -> &'static [RdataField] {
    let fields = match type_code {
        MD | MF => &[RdataField::Name],
        _ => layout::find_by_type_code(type_code).map_or_default(|layout| layout.fields),
    };
    let last = fields.iter().rposition(|field| *field == RdataField::Name);
    last.and_then(|last| fields.get(..=last)).unwrap_or_default()
}

/// MD and MF are obsolete types that the `layout` table omits. Their RDATA is one name, which may
/// be compressed (RFC 1035 §3.3.4, §3.3.5).
const MD: u16 = 3;
const MF: u16 = 4;
