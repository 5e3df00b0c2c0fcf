//! Formats wire-format record data as zone file text. The `field` module does the opposite
//! conversion.
//!
//! The output matches that of other DNS tools and parses back to the same bytes. Unknown types and
//! malformed data use the generic format of RFC 3597 §5.

use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXUPPER_PERMISSIVE;
use lictor_base::util::text::join_hex_pairs;

use crate::zone::field::CERT_TYPES;
use crate::zone::layout::{self, RdataField};
use crate::zone::{dnssec_fields, loc, rare_fields, svc_params, token, wire};

/// Formats record data as in a zone file, with absolute names. The names in `wire` must be
/// uncompressed.
#[must_use]
pub fn format_rdata(type_code: u16, wire: &[u8]) -> String {
    format_fields(type_code, wire).unwrap_or_else(|| {
        let digits = data_encoding::HEXLOWER.encode(wire);
        format!("\\# {} {digits}", wire.len()).trim_end().to_owned()
    })
}

/// Formats a type code as its mnemonic, or as `TYPEn` if it has none.
#[must_use]
pub fn type_mnemonic(type_code: u16) -> String {
    layout::format_type_code(type_code)
}

/// Parses a type mnemonic or `TYPEn`, ignoring case.
#[must_use]
pub fn parse_type_mnemonic(mnemonic: &str) -> Option<u16> {
    layout::parse_type_code(mnemonic)
}

fn format_fields(type_code: u16, wire: &[u8]) -> Option<String> {
    let layout = layout::find_by_type_code(type_code)?;
    let mut rest = wire;
    let mut tokens = Vec::new();
    for field in layout.fields {
        let after = wire::skip_field(*field, rest)?;
        let bytes = rest.get(..rest.len().checked_sub(after.len())?)?;
        tokens.push(format_field(*field, bytes)?);
        rest = after;
    }
    rest.is_empty().then(|| tokens.join(" ").trim_end().to_owned())
}

fn format_field(field: RdataField, bytes: &[u8]) -> Option<String> {
    let number = || bytes.iter().fold(0_u32, |number, byte| number << 8 | u32::from(*byte));
    let text = match field {
        RdataField::Name => token::format_name(&wire::split_off_leading_name(bytes)?.0),
        RdataField::Ipv4 => Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?).to_string(),
        RdataField::Ipv6 => Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string(),
        RdataField::U8(_)
        | RdataField::U16(_)
        | RdataField::U32(_)
        | RdataField::Seconds(_)
        | RdataField::Algorithm => number().to_string(),
        RdataField::CertType => {
            let entry = CERT_TYPES.iter().find(|(_, type_code)| u32::from(*type_code) == number());
            entry.map_or_else(|| number().to_string(), |(mnemonic, _)| (*mnemonic).to_owned())
        }
        RdataField::String | RdataField::Strings => {
            let strings = split_strings(bytes)?.into_iter().map(token::quote_string);
            strings.collect::<Vec<_>>().join(" ")
        }
        RdataField::CaaTag => String::from_utf8(bytes.get(1..)?.to_vec()).ok()?,
        RdataField::Text => token::quote_string(bytes),
        RdataField::Hex => HEXUPPER_PERMISSIVE.encode(bytes),
        RdataField::Base64 => STANDARD.encode(bytes),
        RdataField::Eui(_) => join_hex_pairs(bytes, "-"),
        RdataField::TypeBitmap => format_type_bitmap(bytes),
        RdataField::Location => loc::format_loc(bytes)?,
        RdataField::SvcParams => svc_params::format_svc_params(bytes)?,
        RdataField::AplPrefixes => rare_fields::format_apl_prefixes(bytes)?,
        RdataField::IpsecGateway => rare_fields::format_ipsec_gateway(bytes)?,
        RdataField::Locator => rare_fields::format_locator(bytes),
        RdataField::Nsap => rare_fields::format_nsap(bytes),
        RdataField::WksServices => rare_fields::format_wks_services(bytes)?,
        RdataField::NxtBitmap => rare_fields::format_nxt_bitmap(bytes),
        RdataField::Type => layout::format_type_code(u16::try_from(number()).ok()?),
        RdataField::Timestamp => dnssec_fields::format_timestamp(number()),
        RdataField::Salt => dnssec_fields::format_salt(bytes)?,
        RdataField::Hash => dnssec_fields::format_nsec3_hash(bytes)?,
    };
    Some(text)
}

/// Splits a sequence of length-prefixed strings.
fn split_strings(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut strings = Vec::new();
    let mut rest = bytes;
    while let Some((&length, after)) = rest.split_first() {
        let (string, after) = after.split_at_checked(usize::from(length))?;
        strings.push(string);
        rest = after;
    }
    Some(strings)
}

/// Formats a type bitmap as mnemonics in ascending type order (RFC 4034 §4.1.2).
pub(super) fn format_type_bitmap(bytes: &[u8]) -> String {
    let mut tokens = Vec::new();
    let mut rest = bytes;
    while let [window, length, after @ ..] = rest {
        let (bits, after) = after.split_at_checked(usize::from(*length)).unwrap_or((after, &[]));
        for (octet, low) in bits.iter().zip((0_u16..).step_by(8)) {
            let set = (0..8_u16).filter(|bit| octet & (0x80 >> bit) != 0);
            tokens.extend(
                set.map(|bit| layout::format_type_code(u16::from(*window) << 8 | (low + bit))),
            );
        }
        rest = after;
    }
    tokens.join(" ")
}
