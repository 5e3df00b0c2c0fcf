//! Parses the fields of record data from tokens into wire format, and decodes the result as
//! hickory's `RData`.

use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::rr::rdata::NULL;
use hickory_proto::rr::{Name, RData, RecordType};
use hickory_proto::serialize::binary::{BinDecoder, BinEncodable, BinEncoder, Restrict};

use crate::zone::layout::{self, RdataField};
use crate::zone::lexer::{ZoneEntry, ZoneSyntaxError, ZoneToken};
use crate::zone::{dnssec_fields, loc, rare_fields, svc_params, token, wire};

/// A cursor over the unread tokens of a zone file entry.
#[derive(Clone, Debug)]
pub(super) struct TokenCursor<'w, 't> {
    rest: &'w [ZoneToken<'t>],
    /// Byte offset of the end of the entry.
    end: u32,
}

impl<'w, 't> TokenCursor<'w, 't> {
    pub(super) fn new(entry: &'w ZoneEntry<'t>) -> Self {
        Self { rest: &entry.tokens, end: entry.end }
    }

    pub(super) fn next(&mut self) -> Option<ZoneToken<'t>> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*first)
    }

    /// Returns the next token, or an error that names the missing field.
    pub(super) fn expect_token(
        &mut self,
        field_name: &str,
    ) -> Result<ZoneToken<'t>, ZoneSyntaxError> {
        let end = self.end;
        self.next().ok_or_else(|| {
            ZoneSyntaxError::new(end, format!("expected {field_name}, found the end of the record"))
        })
    }

    pub(super) fn peek(&self) -> Option<ZoneToken<'t>> {
        self.rest.first().copied()
    }

    /// Returns the byte offset of the next token, or of the end of the entry.
    pub(super) fn offset(&self) -> u32 {
        self.peek().map_or(self.end, |token| token.offset)
    }

    /// Returns an error if any tokens remain.
    pub(super) fn expect_end(&self) -> Result<(), ZoneSyntaxError> {
        match self.peek() {
            None => Ok(()),
            Some(token) => {
                let text = format!(
                    "unexpected `{}` after the last field",
                    token::abbreviate_token(token.raw)
                );
                let error = ZoneSyntaxError::new(token.offset, text);
                Err(error.hint("a comment begins with `;`, and a string with spaces needs quotes"))
            }
        }
    }
}

/// Parses record data in its type's presentation format or in the generic format of RFC 3597 §5.
pub(super) fn parse_rdata(
    type_code: u16,
    tokens: &mut TokenCursor<'_, '_>,
    origin: Option<&Name>,
) -> Result<RData, ZoneSyntaxError> {
    let offset = tokens.offset();
    let layout = layout::find_by_type_code(type_code);
    let is_generic = tokens.peek().is_some_and(|token| !token.is_quoted && token.raw == "\\#");
    let mut wire = Vec::new();
    if is_generic {
        tokens.next();
        encode_generic_rdata(tokens, &mut wire)?;
        // Check data in the generic `\#` format against its type's layout only for the types that
        // lictor itself decodes, such as A, CNAME and SRV. Other types are accepted unchecked,
        // since BIND, NSD and Knot disagree on what is valid for them.
        let is_interpreted = matches!(type_code, 1 | 2 | 5 | 6 | 12 | 15 | 16 | 28 | 33 | DNAME);
        if is_interpreted
            && layout.is_some_and(|layout| !wire::matches_layout(layout.fields, &wire))
        {
            let text = format!(
                "these bytes are not valid data for type {}",
                layout::format_type_code(type_code)
            );
            return Err(ZoneSyntaxError::new(offset, text));
        }
    } else if let Some(layout) = layout {
        for field in layout.fields {
            encode_field(*field, tokens, origin, &mut wire)?;
        }
    } else {
        let text = format!(
            "type {} is only supported in generic form",
            layout::format_type_code(type_code)
        );
        return Err(ZoneSyntaxError::new(offset, text)
            .hint("write `\\#`, the number of bytes, and their hex"));
    }
    tokens.expect_end()?;
    let length = u16::try_from(wire.len())
        .map_err(|_| ZoneSyntaxError::new(offset, "the record's data has more than 65535 bytes"))?;
    rdata_from_wire(type_code, &wire, length).ok_or_else(|| {
        let text = format!("invalid data for type {}", layout::format_type_code(type_code));
        ZoneSyntaxError::new(offset, text)
    })
}

/// Returns the raw bytes of `RData::Unknown`, or `None` for data that hickory has decoded.
pub(super) fn undecoded_rdata_bytes(data: &RData) -> Option<&[u8]> {
    match data {
        RData::Unknown { rdata, .. } => Some(&rdata.anything),
        _ => None,
    }
}

/// Returns the Type Covered field of an RRSIG record (RFC 4034 §3.1.1).
pub(super) fn type_covered(signature: &RData) -> Option<u16> {
    let (type_code, _) = undecoded_rdata_bytes(signature)?.split_first_chunk::<2>()?;
    Some(u16::from_be_bytes(*type_code))
}

/// Returns the target of a CNAME, or of an undecoded record whose data is one name, such as a
/// DNAME.
pub(super) fn target_name(data: &RData) -> Option<Name> {
    match data {
        RData::CNAME(name) => Some(name.0.clone()),
        _ => wire::split_off_leading_name(undecoded_rdata_bytes(data)?).map(|(name, _)| name),
    }
}

/// Decodes wire-format data with hickory. Data that hickory cannot decode, or would re-encode
/// differently, is kept as raw bytes. So is DNSSEC data, which [`type_covered`] and the NSEC3 chain
/// read as bytes.
pub(super) fn rdata_from_wire(type_code: u16, wire: &[u8], length: u16) -> Option<RData> {
    let record_type = RecordType::from(type_code);
    let decoded = RData::read(&mut BinDecoder::new(wire), record_type, Restrict::new(length)).ok();
    // hickory round-trips A, NS, CNAME, SOA, PTR, MX, TXT, AAAA and SRV unchanged.
    if matches!(type_code, 1 | 2 | 5 | 6 | 12 | 15 | 16 | 28 | 33) {
        return decoded;
    }
    let lossless = decoded.filter(|data| {
        let mut written = Vec::with_capacity(wire.len());
        !matches!(data, RData::DNSSEC(_))
            && data.emit(&mut BinEncoder::new(&mut written)).is_ok()
            && written == wire
    });
    Some(lossless.unwrap_or_else(|| {
        let mut rdata = NULL::new();
        rdata.anything = wire.to_vec();
        RData::Unknown { code: record_type, rdata }
    }))
}

/// Parses generic record data, `\# LENGTH HEX…`. The caller has consumed the `\#`.
fn encode_generic_rdata(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let length = tokens.expect_token("a number of bytes")?;
    let bytes = token::parse_number(length, "length", u32::from(u16::MAX))?;
    if tokens.peek().is_some() {
        encode_remaining_hex_tokens(tokens, wire)?;
    }
    if usize::try_from(bytes).is_ok_and(|bytes| bytes == wire.len()) {
        return Ok(());
    }
    let text = format!("the length is {bytes} bytes, but the data has {}", wire.len());
    Err(ZoneSyntaxError::new(length.offset, text))
}

/// Parses one field and appends it to `wire`.
fn encode_field(
    field: RdataField,
    tokens: &mut TokenCursor<'_, '_>,
    origin: Option<&Name>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    match field {
        RdataField::Name => {
            wire.extend(token::encode_name(tokens.expect_token("a name")?, origin)?);
        }
        RdataField::Ipv4 => {
            let address: Ipv4Addr =
                parse_token(tokens.expect_token("an IPv4 address")?, "IPv4 address")?;
            wire.extend(address.octets());
        }
        RdataField::Ipv6 => {
            let address: Ipv6Addr =
                parse_token(tokens.expect_token("an IPv6 address")?, "IPv6 address")?;
            wire.extend(address.octets());
        }
        RdataField::U8(field_name) => {
            encode_u8(tokens.expect_token(field_name)?, field_name, wire)?;
        }
        RdataField::U16(field_name) => {
            let token = tokens.expect_token(field_name)?;
            encode_u16(token::parse_number(token, field_name, u32::from(u16::MAX))?, wire);
        }
        RdataField::U32(field_name) => {
            let token = tokens.expect_token(field_name)?;
            wire.extend(token::parse_number(token, field_name, u32::MAX)?.to_be_bytes());
        }
        RdataField::Seconds(field_name) => {
            let token = tokens.expect_token(field_name)?;
            wire.extend(token::parse_seconds(token, field_name, u32::MAX)?.to_be_bytes());
        }
        RdataField::Algorithm => {
            let token = tokens.expect_token("an algorithm")?;
            encode_u8_or_mnemonic(token, "algorithm", ALGORITHMS, wire)?;
        }
        RdataField::CertType => encode_cert_type(tokens, wire)?,
        RdataField::String => encode_character_string(tokens.expect_token("a string")?, wire)?,
        RdataField::Strings => {
            encode_txt_token(tokens.expect_token("a string")?, wire)?;
            while let Some(token) = tokens.next() {
                encode_txt_token(token, wire)?;
            }
        }
        RdataField::CaaTag => encode_caa_tag(tokens.expect_token("a tag")?, wire)?,
        RdataField::Text => {
            let token = tokens.expect_token("a string")?;
            wire.extend(token::parse_string(token, usize::from(u16::MAX))?);
        }
        RdataField::Hex => {
            if tokens.peek().is_none() {
                tokens.expect_token("hexadecimal data")?;
            }
            encode_remaining_hex_tokens(tokens, wire)?;
        }
        RdataField::Base64 => encode_remaining_base64_tokens(tokens, wire)?,
        RdataField::Eui(bytes) => encode_eui(tokens.expect_token("an EUI")?, bytes, wire)?,
        RdataField::TypeBitmap => dnssec_fields::encode_type_bitmap(tokens, wire)?,
        RdataField::Location => loc::encode_loc(tokens, wire)?,
        RdataField::SvcParams => svc_params::encode_svc_params(tokens, wire)?,
        RdataField::AplPrefixes => rare_fields::encode_apl_prefixes(tokens, wire)?,
        RdataField::IpsecGateway => rare_fields::encode_ipsec_gateway(tokens, origin, wire)?,
        RdataField::Locator => {
            rare_fields::encode_locator(tokens.expect_token("a locator")?, wire)?;
        }
        RdataField::Nsap => {
            rare_fields::encode_nsap(tokens.expect_token("an OSI address")?, wire)?;
        }
        RdataField::WksServices => rare_fields::encode_wks_services(tokens, wire)?,
        RdataField::NxtBitmap => rare_fields::encode_nxt_bitmap(tokens, wire)?,
        RdataField::Type => {
            dnssec_fields::encode_record_type(tokens.expect_token("a type")?, wire)?;
        }
        RdataField::Timestamp => {
            dnssec_fields::encode_timestamp(tokens.expect_token("a timestamp")?, wire)?;
        }
        RdataField::Salt => dnssec_fields::encode_salt(tokens.expect_token("a salt")?, wire)?,
        RdataField::Hash => {
            dnssec_fields::encode_nsec3_hash(tokens.expect_token("a hash")?, wire)?;
        }
    }
    Ok(())
}

/// Parses the type of a CERT record, as a mnemonic or a number (RFC 4398 §2.2).
fn encode_cert_type(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let token = tokens.expect_token("a certificate type")?;
    let entry = CERT_TYPES.iter().find(|(name, _)| name.eq_ignore_ascii_case(token.raw));
    let number = match entry {
        Some((_, number)) => u32::from(*number),
        None => token::parse_number(token, "certificate type", u32::from(u16::MAX))?,
    };
    encode_u16(number, wire);
    Ok(())
}

/// Appends a number that the caller has checked to fit into 16 bits.
fn encode_u16(number: u32, wire: &mut Vec<u8>) {
    wire.extend(u16::try_from(number).unwrap_or(u16::MAX).to_be_bytes());
}

fn parse_token<T: std::str::FromStr>(
    token: ZoneToken<'_>,
    field_name: &str,
) -> Result<T, ZoneSyntaxError> {
    let invalid = |_| {
        ZoneSyntaxError::new(
            token.offset,
            format!("`{}` is not a valid {field_name}", token::abbreviate_token(token.raw)),
        )
    };
    token.raw.parse().map_err(invalid)
}

fn encode_u8(
    token: ZoneToken<'_>,
    field_name: &str,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let number = token::parse_number(token, field_name, u32::from(u8::MAX))?;
    wire.push(u8::try_from(number).unwrap_or(u8::MAX));
    Ok(())
}

/// Appends an 8-bit value that is given as a number or a mnemonic.
fn encode_u8_or_mnemonic(
    token: ZoneToken<'_>,
    field_name: &str,
    mnemonics: &[(&str, u8)],
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    match mnemonics.iter().find(|(name, _)| name.eq_ignore_ascii_case(token.raw)) {
        Some((_, number)) => wire.push(*number),
        None => encode_u8(token, field_name, wire)?,
    }
    Ok(())
}

/// Appends a length-prefixed character string.
pub(super) fn encode_character_string(
    token: ZoneToken<'_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let bytes = token::parse_string(token, usize::from(u8::MAX))?;
    wire.push(u8::try_from(bytes.len()).unwrap_or(u8::MAX));
    wire.extend(bytes);
    Ok(())
}

/// Appends a TXT token. `a="b c"` becomes the two strings `a=` and `b c`, as in BIND and NSD.
fn encode_txt_token(token: ZoneToken<'_>, wire: &mut Vec<u8>) -> Result<(), ZoneSyntaxError> {
    let pair = token.raw.strip_suffix('"').and_then(|raw| raw.split_once("=\""));
    let (before, quoted) = match pair {
        Some(pair) if !token.is_quoted => pair,
        _ => return encode_character_string(token, wire),
    };
    encode_character_string(
        ZoneToken { raw: token.raw.get(..=before.len()).unwrap_or_default(), ..token },
        wire,
    )?;
    encode_character_string(ZoneToken { raw: quoted, is_quoted: true, ..token }, wire)
}

fn encode_caa_tag(token: ZoneToken<'_>, wire: &mut Vec<u8>) -> Result<(), ZoneSyntaxError> {
    let is_tag =
        !token.raw.is_empty() && token.raw.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if is_tag {
        return encode_character_string(token, wire);
    }
    let text =
        format!("tag `{}` must consist of letters and digits", token::abbreviate_token(token.raw));
    Err(ZoneSyntaxError::new(token.offset, text))
}

/// Decodes the remaining tokens as hexadecimal. A byte may be split across two tokens.
fn encode_remaining_hex_tokens(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let offset = tokens.offset();
    let mut high: Option<u8> = None;
    while let Some(token) = tokens.next() {
        for ch in token.raw.bytes() {
            let digit = char::from(ch).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
            let digit = digit.ok_or_else(|| token.error("is not hexadecimal"))?;
            match high.take() {
                Some(high) => wire.push(high << 4 | digit),
                None => high = Some(digit),
            }
        }
    }
    match high {
        None => Ok(()),
        Some(_) => Err(ZoneSyntaxError::new(offset, "an odd number of hexadecimal digits")),
    }
}

pub(super) fn encode_remaining_base64_tokens(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let first = tokens.expect_token("base 64 data")?;
    let mut text = first.raw.to_owned();
    while let Some(token) = tokens.next() {
        text.push_str(token.raw);
    }
    let bytes = STANDARD.decode(text).map_err(|reason| {
        ZoneSyntaxError::new(
            first.offset,
            format!(
                "this is not base 64: {}",
                lowercase_first_letter(reason.to_string().trim_end_matches('.'))
            ),
        )
    })?;
    wire.extend(bytes);
    Ok(())
}

fn lowercase_first_letter(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_lowercase).chain(chars).collect()
}

fn encode_eui(
    token: ZoneToken<'_>,
    bytes: usize,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let pairs: Vec<Option<u8>> = token
        .raw
        .split('-')
        .map(|pair| if pair.len() == 2 { u8::from_str_radix(pair, 16).ok() } else { None })
        .collect();
    let pairs: Option<Vec<u8>> = pairs.into_iter().collect();
    let Some(pairs) = pairs.filter(|pairs| pairs.len() == bytes) else {
        let hint = format!("write {bytes} pairs of hexadecimal digits separated by dashes");
        return Err(token.error("is not a valid EUI").hint(hint));
    };
    wire.extend(pairs);
    Ok(())
}

const DNAME: u16 = 39;

/// DNSSEC algorithm mnemonics, from RFC 4034 §A.1 and the IANA registry.
const ALGORITHMS: &[(&str, u8)] = &[
    ("RSAMD5", 1),
    ("DH", 2),
    ("DSA", 3),
    ("RSASHA1", 5),
    ("NSEC3DSA", 6),
    ("DSA-NSEC3-SHA1", 6),
    ("NSEC3RSASHA1", 7),
    ("RSASHA1-NSEC3-SHA1", 7),
    ("RSASHA256", 8),
    ("RSASHA512", 10),
    ("ECC-GOST", 12),
    ("ECDSAP256SHA256", 13),
    ("ECDSAP384SHA384", 14),
    ("ED25519", 15),
    ("ED448", 16),
    ("INDIRECT", 252),
    ("PRIVATEDNS", 253),
    ("PRIVATEOID", 254),
];

/// Certificate type mnemonics (RFC 4398 §2.1).
pub(super) const CERT_TYPES: &[(&str, u16)] = &[
    ("PKIX", 1),
    ("SPKI", 2),
    ("PGP", 3),
    ("IPKIX", 4),
    ("ISPKI", 5),
    ("IPGP", 6),
    ("ACPKIX", 7),
    ("IACPKIX", 8),
    ("URI", 253),
    ("OID", 254),
];
