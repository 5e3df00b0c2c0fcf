//! Types and the fields of their data: one table that both forms are read by, text and RFC 3597 bytes.

/// A record type that can be written by name.
#[derive(Debug)]
pub(super) struct TypeLayout {
    pub(super) mnemonic: &'static str,
    pub(super) code: u16,
    pub(super) fields: &'static [DataField],
}

/// A field of a record's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataField {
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
    CertificateKind,
    /// A string of at most 255 bytes.
    String,
    /// One string or more, to the end.
    Strings,
    /// A property's tag: letters and digits, with their number before them (RFC 8659 §4.1).
    Tag,
    /// A string to the end, of any length.
    Text,
    /// Hexadecimal digits in any number of words, to the end.
    Hex,
    /// Base 64 in any number of words, to the end.
    Base64,
    /// So many bytes, in pairs of digits with dashes between (RFC 7043).
    Dashed(usize),
    /// Type mnemonics, to the end (RFC 4034 §4.1.2).
    Types,
    /// A place on the earth (RFC 1876).
    Location,
    /// Parameters of a service, to the end (RFC 9460 §2.1).
    Parameters,
    /// Prefixes of addresses, to the end (RFC 3123).
    Prefixes,
    /// A gateway with its kind, algorithm and key, to the end (RFC 4025).
    Gateway,
    /// 64 bits of an address (RFC 6742).
    Locator,
    /// An address of OSI, to the end (RFC 1706).
    Osi,
    /// A protocol and its services, to the end (RFC 1035 §3.4.2).
    Services,
    /// A type's mnemonic or number.
    Type,
    /// Type mnemonics as they were written before RFC 3755, to the end.
    EarlyTypes,
    /// Seconds since 1970, written as a date (RFC 4034 §3.2).
    Moment,
    /// A salt in hexadecimal digits, with its length before it (RFC 5155 §3.3).
    Salt,
    /// A hash in base 32, with its length before it (RFC 5155 §3.3).
    Hash,
}

/// The layout that a mnemonic names, in any case.
pub(super) fn by_mnemonic(word: &str) -> Option<&'static TypeLayout> {
    LAYOUTS.iter().find(|layout| layout.mnemonic.eq_ignore_ascii_case(word))
}

/// The layout of a type's number, if its data can be written as text.
pub(super) fn by_code(code: u16) -> Option<&'static TypeLayout> {
    LAYOUTS.iter().find(|layout| layout.code == code)
}

/// The number of a type as it is written: a mnemonic, or `TYPEn` (RFC 3597 §5).
pub(super) fn code_of(word: &str) -> Option<u16> {
    if let Some(layout) = by_mnemonic(word) {
        return Some(layout.code);
    }
    let (start, digits) = word.split_at_checked(4)?;
    let is_number = start.eq_ignore_ascii_case("TYPE")
        && !digits.is_empty()
        && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_number)
}

/// A type's word: its mnemonic, or `TYPEn`.
pub(super) fn word_of(code: u16) -> String {
    let word = by_code(code).map(|layout| layout.mnemonic);
    word.map_or_else(|| format!("TYPE{code}"), str::to_owned)
}

/// Whether a type is about questions or messages and never part of a zone (RFC 6895 §3.1). NSD and Knot load such
/// records, but an answer with one could not be read.
pub(super) fn is_meta(code: u16) -> bool {
    matches!(code, 0 | 41 | 128..=255)
}

use self::DataField as F;

const fn row(mnemonic: &'static str, code: u16, fields: &'static [DataField]) -> TypeLayout {
    TypeLayout { mnemonic, code, fields }
}

const DIGEST: &[DataField] = &[F::U16("key tag"), F::Algorithm, F::U8("digest type"), F::Hex];

const KEY: &[DataField] = &[F::U16("flags"), F::U8("protocol"), F::Algorithm, F::Base64];

const ASSOCIATION: &[DataField] =
    &[F::U8("usage"), F::U8("selector"), F::U8("matching type"), F::Hex];

const BINDING: &[DataField] = &[F::U16("priority"), F::Name, F::Parameters];

const SIGNATURE: &[DataField] = &[
    F::Type,
    F::Algorithm,
    F::U8("labels"),
    F::U32("original TTL"),
    F::Moment,
    F::Moment,
    F::U16("key tag"),
    F::Name,
    F::Base64,
];

/// The types, the frequent ones first.
const LAYOUTS: &[TypeLayout] = &[
    row("A", 1, &[F::Ipv4]),
    row("AAAA", 28, &[F::Ipv6]),
    row("CNAME", 5, &[F::Name]),
    row("PTR", 12, &[F::Name]),
    row("TXT", 16, &[F::Strings]),
    row("SRV", 33, &[F::U16("priority"), F::U16("weight"), F::U16("port"), F::Name]),
    row("MX", 15, &[F::U16("preference"), F::Name]),
    row("NS", 2, &[F::Name]),
    row(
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
    row("DNAME", 39, &[F::Name]),
    row("SVCB", 64, BINDING),
    row("HTTPS", 65, BINDING),
    row("CAA", 257, &[F::U8("flags"), F::Tag, F::Text]),
    row("TLSA", 52, ASSOCIATION),
    row("SMIMEA", 53, ASSOCIATION),
    row("SSHFP", 44, &[F::U8("algorithm"), F::U8("fingerprint type"), F::Hex]),
    row(
        "NAPTR",
        35,
        &[F::U16("order"), F::U16("preference"), F::String, F::String, F::String, F::Name],
    ),
    row("URI", 256, &[F::U16("priority"), F::U16("weight"), F::Text]),
    row("LOC", 29, &[F::Location]),
    row("HINFO", 13, &[F::String, F::String]),
    row("RP", 17, &[F::Name, F::Name]),
    row("MINFO", 14, &[F::Name, F::Name]),
    row("AFSDB", 18, &[F::U16("subtype"), F::Name]),
    row("RT", 21, &[F::U16("preference"), F::Name]),
    row("KX", 36, &[F::U16("preference"), F::Name]),
    row("CERT", 37, &[F::CertificateKind, F::U16("key tag"), F::Algorithm, F::Base64]),
    row("DS", 43, DIGEST),
    row("RRSIG", 46, SIGNATURE),
    row("NSEC", 47, &[F::Name, F::Types]),
    row(
        "NSEC3",
        50,
        &[
            F::U8("hash algorithm"),
            F::U8("flags"),
            F::U16("iterations"),
            F::Salt,
            F::Hash,
            F::Types,
        ],
    ),
    row(
        "NSEC3PARAM",
        51,
        &[F::U8("hash algorithm"), F::U8("flags"), F::U16("iterations"), F::Salt],
    ),
    row("CDS", 59, DIGEST),
    row("DNSKEY", 48, KEY),
    row("CDNSKEY", 60, KEY),
    row("DHCID", 49, &[F::Base64]),
    row("OPENPGPKEY", 61, &[F::Base64]),
    row("CSYNC", 62, &[F::U32("serial"), F::U16("flags"), F::Types]),
    row("ZONEMD", 63, &[F::U32("serial"), F::U8("scheme"), F::U8("algorithm"), F::Hex]),
    row("SPF", 99, &[F::Strings]),
    row("EUI48", 108, &[F::Dashed(6)]),
    row("EUI64", 109, &[F::Dashed(8)]),
    row("KEY", 25, KEY),
    row("SIG", 24, SIGNATURE),
    row("NXT", 30, &[F::Name, F::EarlyTypes]),
    row("DLV", 32_769, DIGEST),
    row("APL", 42, &[F::Prefixes]),
    row("IPSECKEY", 45, &[F::U8("precedence"), F::Gateway]),
    row("NID", 104, &[F::U16("preference"), F::Locator]),
    row("L32", 105, &[F::U16("preference"), F::Ipv4]),
    row("L64", 106, &[F::U16("preference"), F::Locator]),
    row("LP", 107, &[F::U16("preference"), F::Name]),
    row("AVC", 258, &[F::Strings]),
    row("MB", 7, &[F::Name]),
    row("MG", 8, &[F::Name]),
    row("MR", 9, &[F::Name]),
    row("WKS", 11, &[F::Ipv4, F::Services]),
    row("X25", 19, &[F::String]),
    row("ISDN", 20, &[F::Strings]),
    row("NSAP", 22, &[F::Osi]),
    row("PX", 26, &[F::U16("preference"), F::Name, F::Name]),
];
