//! Types and the fields of their data: one table that both forms are read by, text and RFC 3597 bytes.

/// A record type that can be written by name.
#[derive(Debug)]
pub(super) struct RdataLayout {
    pub(super) mnemonic: &'static str,
    pub(super) type_code: u16,
    pub(super) fields: &'static [RdataField],
}

/// A field of a record's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RdataField {
    Name,
    /// An IPv4 address.
    Ipv4,
    /// An IPv6 address.
    Ipv6,
    /// A number of 8 bits and what it is called.
    U8(&'static str),
    /// A number of 16 bits.
    U16(&'static str),
    /// A number of 32 bits.
    U32(&'static str),
    /// Seconds in 32 bits, with units or without.
    Seconds(&'static str),
    /// A DNSSEC algorithm: its number or mnemonic (RFC 4034 §A.1).
    Algorithm,
    /// A kind of certificate: its number or mnemonic (RFC 4398 §2.1).
    CertType,
    /// A string of at most 255 bytes.
    String,
    /// One string or more, to the end.
    Strings,
    /// A property's tag: letters and digits, with their number before them (RFC 8659 §4.1).
    CaaTag,
    /// A string to the end, of any length.
    Text,
    /// Hexadecimal digits in any number of words, to the end.
    Hex,
    /// Base 64 in any number of words, to the end.
    Base64,
    /// So many bytes, in pairs of digits with dashes between (RFC 7043).
    Eui(usize),
    /// Type mnemonics, to the end (RFC 4034 §4.1.2).
    TypeBitmap,
    /// A place on the earth (RFC 1876).
    Location,
    /// Parameters of a service, to the end (RFC 9460 §2.1).
    SvcParams,
    /// Prefixes of addresses, to the end (RFC 3123).
    AplPrefixes,
    /// A gateway with its kind, algorithm and key, to the end (RFC 4025).
    IpsecGateway,
    /// 64 bits of an address (RFC 6742).
    Locator,
    /// An address of OSI, to the end (RFC 1706).
    Nsap,
    /// A protocol and its services, to the end (RFC 1035 §3.4.2).
    WksServices,
    /// A type's mnemonic or number.
    Type,
    /// Type mnemonics as they were written before RFC 3755, to the end.
    NxtBitmap,
    /// Seconds since 1970, written as a date (RFC 4034 §3.2).
    Timestamp,
    /// A salt in hexadecimal digits, with its length before it (RFC 5155 §3.3).
    Salt,
    /// A hash in base 32, with its length before it (RFC 5155 §3.3).
    Hash,
}

/// The layout that a mnemonic names, in any case.
pub(super) fn by_mnemonic(mnemonic: &str) -> Option<&'static RdataLayout> {
    LAYOUTS.iter().find(|layout| layout.mnemonic.eq_ignore_ascii_case(mnemonic))
}

/// The layout of a type's number, if its data can be written as text.
pub(super) fn by_code(type_code: u16) -> Option<&'static RdataLayout> {
    LAYOUTS.iter().find(|layout| layout.type_code == type_code)
}

/// The number of a type as it is written: a mnemonic, or `TYPEn` (RFC 3597 §5).
pub(super) fn parse_type_code(mnemonic: &str) -> Option<u16> {
    if let Some(layout) = by_mnemonic(mnemonic) {
        return Some(layout.type_code);
    }
    let (start, digits) = mnemonic.split_at_checked(4)?;
    let is_number = start.eq_ignore_ascii_case("TYPE")
        && !digits.is_empty()
        && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_number)
}

/// A type's word: its mnemonic, or `TYPEn`.
pub(super) fn format_type_code(type_code: u16) -> String {
    let mnemonic = by_code(type_code).map(|layout| layout.mnemonic);
    mnemonic.map_or_else(|| format!("TYPE{type_code}"), str::to_owned)
}

/// Whether a type is about questions or messages and never part of a zone (RFC 6895 §3.1). NSD and Knot load such
/// records, but an answer with one could not be read.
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

/// The types, the frequent ones first.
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
