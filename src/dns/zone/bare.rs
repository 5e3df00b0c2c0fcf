//! Bytes of a record's data → whether they are what the type's fields say, for data written as bytes.

use hickory_proto::rr::Name;

use crate::zone::layout::DataField;
use crate::zone::{parameters, rare};

/// Whether the fields make up all of the bytes, names without compression (RFC 3597 §4).
pub(super) fn is_whole(fields: &[DataField], wire: &[u8]) -> bool {
    let mut rest = wire;
    for field in fields {
        match skip(*field, rest) {
            Some(after) => rest = after,
            None => return false,
        }
    }
    rest.is_empty()
}

/// Whether the bytes are one field again and again, or none. Such a field must have a length of its own.
pub(super) fn is_list_of(field: DataField, mut wire: &[u8]) -> bool {
    while let Some(rest) = skip(field, wire) {
        wire = rest;
    }
    wire.is_empty()
}

/// The name that bytes begin with, and what follows.
pub(super) fn name(wire: &[u8]) -> Option<(Name, &[u8])> {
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

/// What follows a field.
pub(super) fn skip(field: DataField, wire: &[u8]) -> Option<&[u8]> {
    match field {
        DataField::Name => name(wire).map(|(_, rest)| rest),
        DataField::Ipv4 | DataField::U32(_) | DataField::Seconds(_) | DataField::Moment => {
            wire.get(4..)
        }
        DataField::Ipv6 | DataField::Location => wire.get(16..),
        DataField::U8(_) | DataField::Algorithm => wire.get(1..),
        DataField::U16(_) | DataField::CertificateKind | DataField::Type => wire.get(2..),
        DataField::String | DataField::Salt => string(wire),
        DataField::Strings => is_list_of(DataField::String, string(wire)?).then_some(&[]),
        DataField::Tag | DataField::Hash => string(wire).filter(|_| wire.first() != Some(&0)),
        DataField::Text => Some(&[]),
        DataField::Hex
        | DataField::Base64
        | DataField::Osi
        | DataField::Services
        | DataField::EarlyTypes => (!wire.is_empty()).then_some(&[]),
        DataField::Dashed(bytes) => wire.get(bytes..),
        DataField::Types => windows(wire),
        DataField::Parameters => parameters(wire),
        DataField::Prefixes => rare::show_prefixes(wire).and(Some(&[])),
        DataField::Gateway => rare::show_gateway(wire).and(Some(&[])),
        DataField::Locator => wire.get(8..),
    }
}

fn string(wire: &[u8]) -> Option<&[u8]> {
    let (&length, rest) = wire.split_first()?;
    rest.get(usize::from(length)..)
}

/// Windows of type bits in rising order, each of 1 to 32 bytes (RFC 4034 §4.1.2).
fn windows(wire: &[u8]) -> Option<&[u8]> {
    let mut rest = wire;
    let mut before: Option<u8> = None;
    while let Some((&number, after)) = rest.split_first() {
        let (&length, _) = after.split_first()?;
        let is_next = before.is_none_or(|before| before < number);
        if !is_next || !(1..=32).contains(&length) {
            return None;
        }
        before = Some(number);
        rest = string(after)?;
    }
    Some(rest)
}

/// Parameters in rising order of their keys (RFC 9460 §2.2).
fn parameters(wire: &[u8]) -> Option<&[u8]> {
    parameters::pairs(wire)?.is_sorted_by(|(key, _), (next, _)| key < next).then_some(&[])
}

/// Longest label (RFC 1035 §2.3.4); a greater length is a pointer.
const LABEL_BYTES_MAX: u8 = 63;
