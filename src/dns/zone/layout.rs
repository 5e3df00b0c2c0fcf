//! Defines the RDATA fields of each record type. The table drives the parsing of zone file text,
//! and the validation of data in the generic `\#` format (RFC 3597).

/// The mnemonic, type code and data fields of a record type.
#[derive(Debug)]
pub(super) struct RdataLayout {
    pub(super) mnemonic: &'static str,
    pub(super) type_code: u16,
    pub(super) fields: &'static [RdataField],
}

/// The kind of a field in record data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RdataField {
    Name,
    Ipv4,
    Ipv6,
    /// An 8-bit integer. The string is the field's name in error messages.
    U8(&'static str),
    U16(&'static str),
    U32(&'static str),
    /// A 32-bit duration in seconds, optionally written with units such as `1h30m`.
    Seconds(&'static str),
    /// A DNSSEC algorithm number or mnemonic (RFC 4034 §A.1).
    Algorithm,
    /// A certificate type number or mnemonic (RFC 4398 §2.1).
    CertType,
    /// A string of at most 255 bytes.
    String,
    /// One or more strings that fill the rest of the record.
    Strings,
    /// A length-prefixed alphanumeric CAA property tag (RFC 8659 §4.1).
    CaaTag,
    /// A string without a length prefix that fills the rest of the record.
    Text,
    /// Hexadecimal data that fills the rest of the record and may contain whitespace.
    Hex,
    /// Base64 data that fills the rest of the record and may contain whitespace.
    Base64,
    /// An EUI of the given length in bytes, written as dash-separated hexadecimal pairs (RFC 7043).
    Eui(usize),
    /// A list of type mnemonics that fills the rest of the record (RFC 4034 §4.1.2).
    TypeBitmap,
    /// A geographic location (RFC 1876).
    Location,
    /// SVCB parameters that fill the rest of the record (RFC 9460 §2.1).
    SvcParams,
    /// Address prefixes that fill the rest of the record (RFC 3123).
    AplPrefixes,
    /// The gateway type, algorithm, gateway and key of an IPSECKEY record (RFC 4025).
    IpsecGateway,
    /// A 64-bit ILNP locator or node identifier (RFC 6742).
    Locator,
    /// An OSI address that fills the rest of the record (RFC 1706).
    Nsap,
    /// The protocol and port bitmap of a WKS record (RFC 1035 §3.4.2).
    WksServices,
    /// A record type, written as a mnemonic or as `TYPEn`.
    Type,
    /// The type bitmap of an NXT record, obsoleted by RFC 3755.
    NxtBitmap,
    /// Seconds since 1970, written as a date (RFC 4034 §3.2).
    Timestamp,
    /// A length-prefixed salt, written in hexadecimal (RFC 5155 §3.3).
    Salt,
    /// A length-prefixed hash, written in base32 (RFC 5155 §3.3).
    Hash,
}

/// Looks up a layout by its mnemonic, ignoring case.
pub(super) fn find_by_mnemonic(mnemonic: &str) -> Option<&'static RdataLayout> {
    LAYOUTS.iter().find(|layout| layout.mnemonic.eq_ignore_ascii_case(mnemonic))
}

/// Looks up a layout by type code. Returns `None` if the type has no supported text format.
pub(super) fn find_by_type_code(type_code: u16) -> Option<&'static RdataLayout> {
    LAYOUTS.iter().find(|layout| layout.type_code == type_code)
}

/// Parses a type mnemonic or `TYPEn` (RFC 3597 §5).
pub(super) fn parse_type_code(mnemonic: &str) -> Option<u16> {
    if let Some(layout) = find_by_mnemonic(mnemonic) {
        return Some(layout.type_code);
    }
    let (start, digits) = mnemonic.split_at_checked(4)?;
    let is_number = start.eq_ignore_ascii_case("TYPE")
        && !digits.is_empty()
        && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { digits.parse().ok() } else { None }
}

/// Formats a type code as its mnemonic, or as `TYPEn` if it has none.
pub(super) fn format_type_code(type_code: u16) -> String {
    let mnemonic = find_by_type_code(type_code).map(|layout| layout.mnemonic);
    mnemonic.map_or_else(|| format!("TYPE{type_code}"), str::to_owned)
}

/// Returns whether this is a query type or meta-type, which never appears in a zone (RFC 6895 §3.1).
/// NSD and Knot load such records, but clients could not parse an answer that contains one.
pub(super) fn is_meta_type(type_code: u16) -> bool {
    matches!(type_code, 0 | 41 | 128..=255)
}

use self::RdataField as F;

const fn layout(
    mnemonic: &'static str,
    type_code: u16,
    fields: &'static [RdataField],
) -> RdataLayout {
    RdataLayout { mnemonic, type_code, fields }
}

const DS_FIELDS: &[RdataField] = &[F::U16("key tag"), F::Algorithm, F::U8("digest type"), F::Hex];

const KEY_FIELDS: &[RdataField] = &[F::U16("flags"), F::U8("protocol"), F::Algorithm, F::Base64];

const TLSA_FIELDS: &[RdataField] =
    &[F::U8("usage"), F::U8("selector"), F::U8("matching type"), F::Hex];

const SVCB_FIELDS: &[RdataField] = &[F::U16("priority"), F::Name, F::SvcParams];

const RRSIG_FIELDS: &[RdataField] = &[
    F::Type,
    F::Algorithm,
    F::U8("labels"),
    F::U32("original TTL"),
    F::Timestamp,
    F::Timestamp,
    F::U16("key tag"),
    F::Name,
    F::Base64,
];

/// The supported record types, most common first.
const LAYOUTS: &[RdataLayout] = &[
    layout("A", 1, &[F::Ipv4]),
    layout("AAAA", 28, &[F::Ipv6]),
    layout("CNAME", 5, &[F::Name]),
    layout("PTR", 12, &[F::Name]),
    layout("TXT", 16, &[F::Strings]),
    layout("SRV", 33, &[F::U16("priority"), F::U16("weight"), F::U16("port"), F::Name]),
    layout("MX", 15, &[F::U16("preference"), F::Name]),
    layout("NS", 2, &[F::Name]),
    layout(
        "SOA",
        6,
        &[
            F::Name,
            F::Name,
            F::U32("serial"),
            F::Seconds("refresh"),
            F::Seconds("retry"),
            F::Seconds("expire"),
            F::Seconds("minimum"),
        ],
    ),
    layout("DNAME", 39, &[F::Name]),
    layout("SVCB", 64, SVCB_FIELDS),
    layout("HTTPS", 65, SVCB_FIELDS),
    layout("CAA", 257, &[F::U8("flags"), F::CaaTag, F::Text]),
    layout("TLSA", 52, TLSA_FIELDS),
    layout("SMIMEA", 53, TLSA_FIELDS),
    layout("SSHFP", 44, &[F::U8("algorithm"), F::U8("fingerprint type"), F::Hex]),
    layout(
        "NAPTR",
        35,
        &[F::U16("order"), F::U16("preference"), F::String, F::String, F::String, F::Name],
    ),
    layout("URI", 256, &[F::U16("priority"), F::U16("weight"), F::Text]),
    layout("LOC", 29, &[F::Location]),
    layout("HINFO", 13, &[F::String, F::String]),
    layout("RP", 17, &[F::Name, F::Name]),
    layout("MINFO", 14, &[F::Name, F::Name]),
    layout("AFSDB", 18, &[F::U16("subtype"), F::Name]),
    layout("RT", 21, &[F::U16("preference"), F::Name]),
    layout("KX", 36, &[F::U16("preference"), F::Name]),
    layout("CERT", 37, &[F::CertType, F::U16("key tag"), F::Algorithm, F::Base64]),
    layout("DS", 43, DS_FIELDS),
    layout("RRSIG", 46, RRSIG_FIELDS),
    layout("NSEC", 47, &[F::Name, F::TypeBitmap]),
    layout(
        "NSEC3",
        50,
        &[
            F::U8("hash algorithm"),
            F::U8("flags"),
            F::U16("iterations"),
            F::Salt,
            F::Hash,
            F::TypeBitmap,
        ],
    ),
    layout(
        "NSEC3PARAM",
        51,
        &[F::U8("hash algorithm"), F::U8("flags"), F::U16("iterations"), F::Salt],
    ),
    layout("CDS", 59, DS_FIELDS),
    layout("DNSKEY", 48, KEY_FIELDS),
    layout("CDNSKEY", 60, KEY_FIELDS),
    layout("DHCID", 49, &[F::Base64]),
    layout("OPENPGPKEY", 61, &[F::Base64]),
    layout("CSYNC", 62, &[F::U32("serial"), F::U16("flags"), F::TypeBitmap]),
    layout("ZONEMD", 63, &[F::U32("serial"), F::U8("scheme"), F::U8("algorithm"), F::Hex]),
    layout("SPF", 99, &[F::Strings]),
    layout("EUI48", 108, &[F::Eui(6)]),
    layout("EUI64", 109, &[F::Eui(8)]),
    layout("KEY", 25, KEY_FIELDS),
    layout("SIG", 24, RRSIG_FIELDS),
    layout("NXT", 30, &[F::Name, F::NxtBitmap]),
    layout("DLV", 32_769, DS_FIELDS),
    layout("APL", 42, &[F::AplPrefixes]),
    layout("IPSECKEY", 45, &[F::U8("precedence"), F::IpsecGateway]),
    layout("NID", 104, &[F::U16("preference"), F::Locator]),
    layout("L32", 105, &[F::U16("preference"), F::Ipv4]),
    layout("L64", 106, &[F::U16("preference"), F::Locator]),
    layout("LP", 107, &[F::U16("preference"), F::Name]),
    layout("AVC", 258, &[F::Strings]),
    layout("MB", 7, &[F::Name]),
    layout("MG", 8, &[F::Name]),
    layout("MR", 9, &[F::Name]),
    layout("WKS", 11, &[F::Ipv4, F::WksServices]),
    layout("X25", 19, &[F::String]),
    layout("ISDN", 20, &[F::Strings]),
    layout("NSAP", 22, &[F::Nsap]),
    layout("PX", 26, &[F::U16("preference"), F::Name, F::Name]),
];
