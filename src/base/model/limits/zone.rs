//! Limits of zone files, transfers and updates.

use std::time::Duration;

/// All files of one zone, in bytes, each as often as it is included: room for some million names.
pub const ZONE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Files of one zone, each as often as it is included.
pub const ZONE_FILES_MAX: usize = 1_000;

/// Files of one zone that include each other.
pub const ZONE_INCLUDE_DEPTH_MAX: usize = 8;

/// Records of one zone.
pub const ZONE_RECORDS_MAX: usize = 8_000_000;

/// Types of one name of a zone: they are searched one by one.
pub const ZONE_NAME_TYPES_MAX: usize = 256;

/// Records that a warning names of those that are odd in the same way; it counts the others.
pub const WARNING_RECORDS_LISTED_MAX: usize = 3;

/// How often a signed zone may hash a name again (RFC 9276 asks for 0; validators ignore more).
pub const NSEC3_ITERATIONS_MAX: u16 = 150;

/// Words of one record or directive of a zone file: every byte of the longest data as a word.
pub const ZONE_ENTRY_TOKENS_MAX: usize = 65_536;

/// Aliases that a lookup in a zone follows (BIND: 16).
pub const ZONE_CNAME_CHAIN_MAX: usize = 16;

/// Steps of one `$GENERATE`.
pub const GENERATE_STEPS_MAX: u32 = 1_048_576;

/// The line that a `$GENERATE` repeats, in bytes.
pub const GENERATE_TEMPLATE_BYTES_MAX: usize = 2_048;

/// Characters of a number in a `$GENERATE`.
pub const GENERATE_WIDTH_MAX: usize = 255;

/// Records of a zone that takes updates.
pub const DYNAMIC_ZONE_RECORDS_MAX: usize = 200_000;

/// The data of all those records, in bytes.
pub const DYNAMIC_ZONE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Records of one name there, and so of one set.
pub const DYNAMIC_NAME_RECORDS_MAX: usize = 1_000;

/// Their data, in bytes: with a head for each record, it fits into one answer.
pub const DYNAMIC_NAME_BYTES_MAX: usize = 48 * 1024;

/// The encoded records of a zone file that seeds a dynamic zone, in bytes. They form one replicated command, with a
/// margin for its other fields.
pub const IMPORT_BYTES_MAX: usize = super::COMMAND_BYTES_MAX - 64 * 1024;

/// Upper bound for the encoding of an imported record, in bytes, without its owner and data.
pub const IMPORT_RECORD_OVERHEAD_BYTES: usize = 48;

/// Updates that a server takes from one key in a second.
pub const UPDATES_PER_SECOND_MAX: u32 = 200;

/// Signed messages, updates and requests for a transfer that one agent works on at a time.
pub const PRIMARY_REQUESTS_MAX: usize = 1_024;

/// Transfers whose messages a server holds at a time.
pub const TRANSFERS_MAX: usize = 8;

/// Those of them that go to one address.
pub const TRANSFERS_PER_CLIENT_MAX: usize = 2;

/// A set of the catalog's zone in a transfer, in bytes: BIND refuses a whole zone for one set beyond 64 KiB.
pub const TRANSFER_RRSET_BYTES_MAX: usize = 60 * 1024;

/// Time in which a secondary has to read a whole zone.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);

/// How far the clocks of a signer and a server may be apart (RFC 8945 §10).
pub const TSIG_FUDGE_SECONDS: u16 = 300;

/// Shortest time between two rounds of NOTIFY.
pub const NOTIFY_INTERVAL: Duration = Duration::from_secs(5);
