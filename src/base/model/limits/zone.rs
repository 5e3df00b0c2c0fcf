//! Defines the limits for zone files, transfers and updates.

use std::time::Duration;

/// Maximum total size of a zone's files, counting a file once per `$INCLUDE` of it. Enough for a
/// few million names.
pub const ZONE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum number of files in a zone, counting a file once per `$INCLUDE` of it.
pub const ZONE_FILES_MAX: usize = 1_000;

pub const ZONE_INCLUDE_DEPTH_MAX: usize = 8;

pub const ZONE_RECORDS_MAX: usize = 8_000_000;

/// Maximum number of record types per name. They are searched linearly.
pub const ZONE_NAME_TYPES_MAX: usize = 256;

/// Maximum number of affected records that a warning about a zone lists. The rest are only counted.
pub const WARNING_RECORDS_LISTED_MAX: usize = 3;

/// Maximum number of extra NSEC3 hash iterations. RFC 9276 recommends 0, and validators ignore
/// zones above this limit.
pub const NSEC3_ITERATIONS_MAX: u16 = 150;

/// Maximum size of an RRset to sign, with uncompressed names and the fields of its signature. This
/// is the size of hickory's encoding buffer.
pub const SIGNED_RRSET_BYTES_MAX: usize = 65_535;

/// Maximum number of whitespace-separated tokens in one zone file record or directive. Enough for
/// RDATA of the maximum length written in hex with a space after every byte.
pub const ZONE_ENTRY_TOKENS_MAX: usize = 65_536;

/// Maximum number of CNAMEs that a zone lookup follows, as in BIND.
pub const ZONE_CNAME_CHAIN_MAX: usize = 16;

/// Maximum number of iterations of a `$GENERATE` directive.
pub const GENERATE_STEPS_MAX: u32 = 1_048_576;

/// Maximum length of the line that a `$GENERATE` directive expands.
pub const GENERATE_TEMPLATE_BYTES_MAX: usize = 2_048;

/// Maximum field width of a number in a `$GENERATE` directive.
pub const GENERATE_WIDTH_MAX: usize = 255;

/// Maximum number of records in a zone that accepts dynamic updates.
pub const DYNAMIC_ZONE_RECORDS_MAX: usize = 200_000;

/// Maximum total size of the RDATA in a dynamic zone.
pub const DYNAMIC_ZONE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Maximum number of records per name in a dynamic zone, and therefore per record set.
pub const DYNAMIC_NAME_RECORDS_MAX: usize = 1_000;

/// Maximum total size of one name's RDATA in a dynamic zone. With record headers, it still fits in
/// one response.
pub const DYNAMIC_NAME_BYTES_MAX: usize = 48 * 1024;

/// Maximum encoded size of the records with which a dynamic zone is initially loaded. They are
/// replicated in one Raft command, so 64 KiB of `COMMAND_BYTES_MAX` is left for the command's other
/// fields.
pub const IMPORT_BYTES_MAX: usize = super::COMMAND_BYTES_MAX - 64 * 1024;

/// Upper bound on the encoded size of an imported record, excluding its owner name and data.
pub const IMPORT_RECORD_OVERHEAD_BYTES: usize = 48;

/// Rate limit on the dynamic updates that a server accepts per key.
pub const UPDATES_PER_SECOND_MAX: u32 = 200;

/// Maximum number of TSIG-signed DNS messages, dynamic updates and zone transfer requests that an
/// agent processes concurrently.
pub const PRIMARY_REQUESTS_MAX: usize = 1_024;

/// Maximum number of concurrent outgoing zone transfers per server.
pub const TRANSFERS_MAX: usize = 8;

/// Maximum number of concurrent zone transfers to one address.
pub const TRANSFERS_PER_CLIENT_MAX: usize = 2;

/// Maximum size of one RRset in a zone transfer of the service discovery domain, such as `consul.`.
/// BIND rejects the whole zone if an RRset exceeds 64 KiB.
pub const TRANSFER_RRSET_BYTES_MAX: usize = 60 * 1024;

/// Time that a secondary has to read a complete zone transfer.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);

/// Allowed clock skew between the signer of a message and the server (RFC 8945 §10).
pub const TSIG_FUDGE_SECONDS: u16 = 300;

/// Minimum interval between two DNS NOTIFY announcements of zone changes to the secondaries (RFC
/// 1996).
pub const NOTIFY_INTERVAL: Duration = Duration::from_secs(5);
