//! Builds DNS queries for `lictor dig` and the conformance tests.

use hickory_proto::ProtoError;
use hickory_proto::rr::{Name, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};
use lictor_base::model::limits::EDNS_UDP_SIZE;
use lictor_base::model::report::consumers::TOOL_EDNS_OPTION;

use crate::zone;

/// The header flags, class and EDNS settings of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryOptions {
    pub recursion_desired: bool,
    /// The AD flag, which asks whether the answer was validated (RFC 6840 §5.7).
    pub authentic_data: bool,
    /// The CD flag, which disables DNSSEC validation.
    pub checking_disabled: bool,
    /// The reserved header bit (Z), for tests.
    pub reserved: bool,
    /// The opcode, from 0 to 15; 0 is a standard query.
    pub opcode: u8,
    /// The query class; 1 is IN.
    pub class: u16,
    /// `None` omits the OPT record.
    pub edns: Option<EdnsOptions>,
}

/// The contents of a query's OPT record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EdnsOptions {
    /// The largest UDP response that the client accepts, in bytes.
    pub udp_size: u16,
    /// The EDNS version; only 0 is defined.
    pub version: u8,
    /// The DO flag, which requests DNSSEC records.
    pub dnssec_ok: bool,
    /// The remaining EDNS flags, which are reserved.
    pub flags: u16,
    /// The code and data of each EDNS option.
    pub options: Vec<(u16, Vec<u8>)>,
}

impl Default for QueryOptions {
    fn default() -> Self {
        Self {
            recursion_desired: true,
            authentic_data: false,
            checking_disabled: false,
            reserved: false,
            opcode: 0,
            class: 1,
            edns: Some(EdnsOptions::default()),
        }
    }
}

impl EdnsOptions {
    /// Returns the options for lictor's own commands, which do not count as consumers of a service.
    #[must_use]
    pub fn for_tool() -> Self {
        Self { options: vec![(TOOL_EDNS_OPTION, Vec::new())], ..Self::default() }
    }
}

impl Default for EdnsOptions {
    fn default() -> Self {
        Self {
            udp_size: EDNS_UDP_SIZE,
            version: 0,
            dnssec_ok: false,
            flags: 0,
            options: Vec::new(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum BuildQueryError {
    #[error(
        "`{name}` is not a valid DNS name: labels must have 1 to 63 bytes, and the name at most 255"
    )]
    Name { name: String, source: ProtoError },
    #[error(
        "`{0}` is not a record type; use a mnemonic such as A, SRV, CAA or ANY, or a number as in TYPE65280"
    )]
    RecordType(String),
    /// The options do not fit into a message.
    #[error("the query cannot be encoded")]
    Options(#[source] ProtoError),
}

/// Builds a query message.
///
/// The trailing dot of `name` is optional, and labels may contain the escapes `\.` and `\DDD`.
/// `rtype` is a case-insensitive mnemonic, or `TYPE` followed by a number (RFC 3597 §5).
///
/// # Errors
/// Returns a [`BuildQueryError`] if the name, type or options are invalid.
pub fn build_query(
    name: &str,
    rtype: &str,
    options: &QueryOptions,
    id: u16,
) -> Result<Vec<u8>, BuildQueryError> {
    let error = |source| BuildQueryError::Name { name: name.to_owned(), source };
    let qname = parse_name(name).map_err(error)?;
    let qtype =
        parse_record_type(rtype).ok_or_else(|| BuildQueryError::RecordType(rtype.to_owned()))?;
    encode_query(&qname, qtype, options, id).map_err(BuildQueryError::Options)
}

/// Parses a name in zone file syntax (RFC 1035 §5.1). hickory's parser rejects labels that are not
/// valid in host names, but a query name may contain any bytes.
fn parse_name(text: &str) -> Result<Name, ProtoError> {
    if text == "." {
        return Ok(Name::root());
    }
    let mut labels = vec![Vec::new()];
    // A final dot after an odd number of backslashes is escaped, and so belongs to the last label.
    let is_end = |rest: &&str| (rest.len() - rest.trim_end_matches('\\').len()).is_multiple_of(2);
    let mut bytes = text.strip_suffix('.').filter(is_end).unwrap_or(text).bytes();
    while let Some(byte) = bytes.next() {
        let byte = match byte {
            b'.' => {
                labels.push(Vec::new());
                continue;
            }
            b'\\' => unescape(&mut bytes).ok_or(BAD_ESCAPE)?,
            byte => byte,
        };
        labels.last_mut().ok_or(BAD_ESCAPE)?.push(byte);
    }
    if labels.iter().any(Vec::is_empty) {
        return Err(ProtoError::Message("a label is empty"));
    }
    let mut name = Name::from_labels(labels.iter().map(Vec::as_slice))?;
    name.set_fqdn(true);
    Ok(name)
}

/// Decodes the escape sequence after a backslash: three decimal digits, or a literal byte.
fn unescape(bytes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    let first = bytes.next()?;
    if !first.is_ascii_digit() {
        return Some(first);
    }
    let digits = [first, bytes.next()?, bytes.next()?];
    std::str::from_utf8(&digits).ok()?.parse().ok()
}

fn encode_query(
    name: &Name,
    qtype: u16,
    options: &QueryOptions,
    id: u16,
) -> Result<Vec<u8>, ProtoError> {
    let flag = |is_set: bool, bit: u16| if is_set { bit } else { 0 };
    let flags = u16::from(options.opcode & 0xF) << 11
        | flag(options.recursion_desired, 0x0100)
        | flag(options.reserved, 0x0040)
        | flag(options.authentic_data, 0x0020)
        | flag(options.checking_disabled, 0x0010);
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    for number in [id, flags, 1, 0, 0, u16::from(options.edns.is_some())] {
        encoder.emit_u16(number)?;
    }
    name.emit(&mut encoder)?;
    encoder.emit_u16(qtype)?;
    encoder.emit_u16(options.class)?;
    if let Some(edns) = &options.edns {
        encoder.emit_u8(0)?;
        encoder.emit_u16(RecordType::OPT.into())?;
        encoder.emit_u16(edns.udp_size)?;
        encoder.emit_u16(u16::from(edns.version))?;
        encoder.emit_u16(flag(edns.dnssec_ok, 0x8000) | edns.flags)?;
        let length = encoder.place::<u16>()?;
        for (code, data) in &edns.options {
            encoder.emit_u16(*code)?;
            encoder.emit_u16(u16::try_from(data.len()).map_err(|_| OPTION_TOO_LONG)?)?;
            encoder.emit_vec(data)?;
        }
        let bytes = u16::try_from(encoder.len_since_place(&length)).map_err(|_| OPTION_TOO_LONG)?;
        length.replace(&mut encoder, bytes)?;
    }
    drop(encoder);
    Ok(bytes)
}

/// Parses a record type mnemonic into its number.
fn parse_record_type(mnemonic: &str) -> Option<u16> {
    // Fall back to hickory for the types that only occur in queries.
    let other = || mnemonic.to_ascii_uppercase().parse::<RecordType>().ok().map(u16::from);
    zone::parse_type_mnemonic(mnemonic).or_else(other)
}

const BAD_ESCAPE: ProtoError =
    ProtoError::Message("a backslash must be followed by a character or by three digits up to 255");

const OPTION_TOO_LONG: ProtoError = ProtoError::Message("an option is longer than 65535 bytes");
