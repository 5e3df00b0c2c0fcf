//! Checks wire-format record data against the field layout of its type.

use hickory_proto::rr::Name;

use crate::zone::layout::RdataField;
use crate::zone::{rare_fields, svc_params};

/// Returns whether `wire` consists of exactly these fields, with uncompressed names (RFC 3597 §4).
pub(super) fn matches_layout(fields: &[RdataField], wire: &[u8]) -> bool {
    let mut rest = wire;
    for field in fields {
        match skip_field(*field, rest) {
            Some(after) => rest = after,
            None => return false,
        }
    }
    rest.is_empty()
}

/// Returns whether `wire` consists of zero or more values of the kind `field`. That kind must
/// encode its own length, as a name or a character string does.
pub(super) fn consists_of_repeated_field(field: RdataField, mut wire: &[u8]) -> bool {
    while let Some(rest) = skip_field(field, wire) {
        wire = rest;
    }
    wire.is_empty()
}

/// Parses the uncompressed name at the start of `wire`. Returns it with the remaining bytes.
pub(super) fn split_off_leading_name(wire: &[u8]) -> Option<(Name, &[u8])> {
    let mut labels = Vec::new();
    let mut rest = wire;
    loop {
        let (&length, after) = rest.split_first()?;
        if length == 0 {
            return Some((Name::from_labels(labels).ok()?, after));
        }
        if LABEL_BYTES_MAX < length {
            return None;
        }
        let (label, after) = after.split_at_checked(usize::from(length))?;
        labels.push(label);
        rest = after;
    }
}

/// Returns the bytes after `field`, or `None` if the field is malformed.
pub(super) fn skip_field(field: RdataField, wire: &[u8]) -> Option<&[u8]> {
    match field {
        RdataField::Name => split_off_leading_name(wire).map(|(_, rest)| rest),
        RdataField::Ipv4 | RdataField::U32(_) | RdataField::Seconds(_) | RdataField::Timestamp => {
            wire.get(4..)
        }
        RdataField::Ipv6 | RdataField::Location => wire.get(16..),
        RdataField::U8(_) | RdataField::Algorithm => wire.get(1..),
        RdataField::U16(_) | RdataField::CertType | RdataField::Type => wire.get(2..),
        RdataField::String | RdataField::Salt => skip_string(wire),
        RdataField::Strings => {
            consists_of_repeated_field(RdataField::String, skip_string(wire)?).then_some(&[])
        }
        RdataField::CaaTag | RdataField::Hash => {
            if wire.first() == Some(&0) {
                None
            } else {
                skip_string(wire)
            }
        }
        RdataField::Text => Some(&[]),
        RdataField::Hex
        | RdataField::Base64
        | RdataField::Nsap
        | RdataField::WksServices
        | RdataField::NxtBitmap => (!wire.is_empty()).then_some(&[]),
        RdataField::Eui(bytes) => wire.get(bytes..),
        RdataField::TypeBitmap => skip_type_bitmap(wire),
        RdataField::SvcParams => skip_svc_params(wire),
        RdataField::AplPrefixes => rare_fields::format_apl_prefixes(wire).and(Some(&[])),
        RdataField::IpsecGateway => rare_fields::format_ipsec_gateway(wire).and(Some(&[])),
        RdataField::Locator => wire.get(8..),
    }
}

fn skip_string(wire: &[u8]) -> Option<&[u8]> {
    let (&length, rest) = wire.split_first()?;
    rest.get(usize::from(length)..)
}

/// Skips a type bitmap, whose windows must be in ascending order and 1 to 32 bytes long (RFC 4034 §4.1.2).
fn skip_type_bitmap(wire: &[u8]) -> Option<&[u8]> {
    let mut rest = wire;
    let mut previous: Option<u8> = None;
    while let Some((&number, after)) = rest.split_first() {
        let (&length, _) = after.split_first()?;
        let is_ascending = previous.is_none_or(|previous| previous < number);
        if !is_ascending || !(1..=32).contains(&length) {
            return None;
        }
        previous = Some(number);
        rest = skip_string(after)?;
    }
    Some(rest)
}

/// Skips SVCB parameters, whose keys must be in ascending order (RFC 9460 §2.2).
fn skip_svc_params(wire: &[u8]) -> Option<&[u8]> {
    svc_params::split_wire_svc_params(wire)?
        .is_sorted_by(|(key, _), (next, _)| key < next)
        .then_some(&[])
}

/// Maximum label length (RFC 1035 §2.3.4). A larger length byte is a compression pointer.
const LABEL_BYTES_MAX: u8 = 63;
