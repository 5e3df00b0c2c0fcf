//! Defines all limits of the program in one place. Each name includes its unit.

mod acl;

mod enrolment;

mod gossip;

mod http;

mod log;

mod registration;

mod remote;

mod remote_job;

mod rpc;

mod zone;

use std::time::Duration;

pub use self::acl::*;
pub use self::enrolment::*;
pub use self::gossip::*;
pub use self::http::*;
pub use self::log::*;
pub use self::registration::*;
pub use self::remote::*;
pub use self::remote_job::*;
pub use self::rpc::*;
pub use self::zone::*;

/// Maximum length of a node, service or datacenter name. Consul has no limit, but a longer name
/// could never be queried over DNS (RFC 1035 §2.3.4).
pub const NAME_BYTES_MAX: usize = 255;

/// Maximum length of a service ID, chosen so that it still fits in an HTTP request head when
/// percent-encoded.
pub const SERVICE_ID_BYTES_MAX: usize = 16 * 1024;

/// Maximum length of a check ID. Leaves space for IDs derived from a service ID, such as
/// `service:<id>`.
pub const CHECK_ID_BYTES_MAX: usize = SERVICE_ID_BYTES_MAX + 64;

/// Maximum length of a KV key. The storage engine, fjall, limits keys to 65,535 bytes including the
/// prefix that lictor adds.
pub const KV_KEY_BYTES_MAX: usize = 32 * 1024;

/// Default limit on the size of a KV value, matching Consul's `kv_max_value_size`.
pub const KV_VALUE_BYTES_MAX: usize = 512 * 1024;

/// Maximum lock delay: the time for which a KV lock cannot be acquired after the session that held
/// it has ended (Consul's `MaxLockDelay`).
pub const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);

/// Default for the `session_ttl_min` setting.
pub const SESSION_TTL_MIN: Duration = Duration::from_secs(10);

pub const SESSION_TTL_MAX: Duration = Duration::from_hours(24);

pub const SESSION_CHECKS_MAX: usize = 256;

/// Maximum length of a session's name, which is only descriptive but must fit in a replicated
/// command.
pub const SESSION_NAME_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of network segments (Consul Enterprise's separate gossip pools) for which one
/// node may store a network coordinate. A Consul server has one for every segment.
pub const COORDINATE_SEGMENTS_MAX: usize = 64;

/// Maximum number of checks in one service or node definition.
pub const CHECKS_MAX: usize = 256;

/// Default limit on stored check output, which `check_output_max_size` overrides.
pub const CHECK_OUTPUT_BYTES_MAX: usize = 4 * 1024;

/// Hard limit on a check's stored output, regardless of client and configuration, since it must fit
/// in a replicated command.
pub const CHECK_OUTPUT_STORED_BYTES_MAX: usize = 1024 * 1024;

/// Maximum length of a check's name, and separately of its notes. The name, notes and output must
/// fit in one replicated command.
pub const CHECK_TEXT_BYTES_MAX: usize = 64 * 1024;

/// Minimum interval between runs of a check, matching Consul's `MinInterval`.
pub const CHECK_INTERVAL_MIN_MS: u64 = 1_000;

/// Minimum value of `deregister_critical_service_after`.
pub const DEREGISTER_AFTER_MIN_MS: u64 = 60_000;

/// Maximum weight of a service instance. SRV weights have 16 bits (RFC 2782).
pub const WEIGHT_MAX: u16 = u16::MAX;

/// Maximum length of a string in a prepared query, both before and after template rendering.
pub const QUERY_TEXT_BYTES_MAX: usize = 4_096;

/// Maximum length of a list in a prepared query: tags, ignored checks or datacenters.
pub const QUERY_LIST_MAX: usize = 256;

/// Maximum length of the regular expression in a prepared query template.
pub const QUERY_REGEXP_BYTES_MAX: usize = 1_024;

/// Memory limit for the compiled regular expression of a prepared query template. Matching takes
/// linear time.
pub const QUERY_REGEXP_COMPILED_BYTES_MAX: usize = 256 * 1024;

/// Maximum nesting of parentheses, function calls and strings in a prepared query template.
pub const QUERY_TEMPLATE_DEPTH_MAX: usize = 32;

/// Maximum size of a configuration or definition file.
pub const CONFIG_FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Maximum number of files read from one configuration directory.
pub const CONFIG_FILES_MAX: usize = 10_000;

/// Maximum nesting depth of a configuration or request document.
pub const DOCUMENT_DEPTH_MAX: usize = 128;

/// UDP payload size, in bytes, that lictor advertises in queries and responses. It avoids
/// fragmentation on any path (DNS Flag Day 2020).
pub const EDNS_UDP_SIZE: u16 = 1_232;

/// The largest UDP payload over IPv4. `dns_config.max_udp_size` can lower this limit.
pub const UDP_ANSWER_BYTES_MAX: u16 = 65_507;

/// Maximum size of a UDP answer without EDNS (RFC 1035 §4.2.1).
pub const UDP_ANSWER_BYTES_PLAIN: u16 = 512;

/// Maximum number of records in a DNS answer over TCP, as in Consul.
pub const TCP_ANSWER_RECORDS_MAX: usize = 4_096;

/// Maximum size of the answer caches of all DNS threads together.
pub const DNS_CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How long a DNS answer is cached if it contains only a random subset of a service's instances,
/// because they do not all fit in one message. A new subset is chosen afterwards.
pub const DNS_SAMPLE_AGE_MAX: Duration = Duration::from_secs(1);

/// Maximum number of DNS queries waiting for an answer from a recursor, a server or another
/// datacenter. Further queries fail immediately.
pub const DNS_QUERIES_WAITING_MAX: usize = 8_192;

/// Maximum number of names followed in a CNAME chain (Consul: 3).
pub const DNS_CNAME_CHAIN_MAX: usize = 8;

/// Maximum number of target host names in one DNS answer whose addresses are added to the
/// additional section. It also limits the number of addresses per host name.
pub const DNS_GLUE_HOSTS_MAX: usize = 8;

/// Maximum number of DNS over TCP connections, if the file descriptor limit allows.
///
/// One client (an IPv4 address or an IPv6 /64) may use half of them, since a whole host or all
/// users behind a NAT may share an address.
pub const DNS_TCP_CONNECTIONS_MAX: usize = 16_384;

/// When `DNS_TCP_CONNECTIONS_MAX` is reached, existing connections are closed to admit new ones.
/// This many extra connections may be open while the old ones are still closing.
pub const DNS_TCP_EVICTING_MAX: usize = 64;

/// Idle timeout of a DNS over TCP connection. RFC 7766 §6.2.3 recommends a value on the order of
/// seconds.
pub const DNS_TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Idle timeout of a DNS over TCP connection while at least three quarters of the allowed
/// connections are open. It is shorter than usual, to free connections for new clients.
pub const DNS_TCP_BUSY_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const _: () = assert!(DNS_TCP_BUSY_IDLE_TIMEOUT.as_millis() < DNS_TCP_IDLE_TIMEOUT.as_millis());

/// Handshake timeout for clients of DNS over TLS.
pub const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time that a client has to send a complete message, measured from its first byte.
pub const DNS_TCP_MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time that a client has to read one batch of responses, which is at most
/// [`DNS_TCP_QUEUED_BYTES_MAX`] plus one response.
pub const DNS_TCP_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of the responses queued on one DNS over TCP connection. Above it, the connection's
/// next queries are not answered until the queue has been written to the socket.
pub const DNS_TCP_QUEUED_BYTES_MAX: usize = 16 * 1024;

/// Maximum total size of the partly received queries and unsent responses of all DNS over TCP
/// connections. Above it, connections with large buffers are closed.
pub const DNS_TCP_BUFFERED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The first this many buffered bytes of each DNS over TCP connection do not count toward
/// `DNS_TCP_BUFFERED_BYTES_MAX`. Typical queries and responses are smaller.
pub const DNS_TCP_BUFFER_EXEMPT_BYTES: usize = 2 * 1024;

/// Maximum size of the request head for DNS over HTTP/2. Longer queries must use POST.
pub const DNS_HTTP2_HEAD_BYTES_MAX: u32 = 8 * 1024;

/// Maximum number of in-flight queries per connection. At the limit, no more queries are read.
pub const DNS_TCP_IN_FLIGHT_MAX: usize = 64;

/// Maximum total size of commands waiting for Raft. Further writes wait for capacity.
pub const PROPOSED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum encoded size of a replicated command.
pub const COMMAND_BYTES_MAX: usize = 4 * 1024 * 1024;

/// After a snapshot is restored, how long each restored node stays registered while its agent has
/// not joined the cluster.
pub const RESTORED_NODE_GRACE: Duration = Duration::from_secs(3_600);

/// A snapshot to be restored is replicated through Raft in chunks of this size. One chunk fits in a
/// Raft log entry, and several fit in one AppendEntries request.
pub const RESTORE_CHUNK_BYTES: usize = 512 * 1024;

/// Maximum uncompressed size of the state in a snapshot being restored.
pub const SNAPSHOT_STATE_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;

/// Maximum size of a snapshot's metadata file and of its checksum file.
pub const SNAPSHOT_META_BYTES_MAX: u64 = 64 * 1024;

/// Maximum size of one snapshot record; several times the largest KV value.
pub const SNAPSHOT_RECORD_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Maximum padding after the last file in a snapshot. `tar` fills its last record with zeros.
pub const SNAPSHOT_PADDING_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Maximum number of snapshots being created concurrently. Further requests wait.
pub const SNAPSHOTS_RUNNING_MAX: usize = 4;

/// Time that a client has to read one chunk of [`SNAPSHOT_CHUNK_BYTES`], or to send the next bytes
/// of an upload.
pub const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// Time that a client has to upload a complete snapshot.
pub const SNAPSHOT_BODY_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Chunk size for streaming a snapshot to or from a client. A few chunks are buffered.
pub const SNAPSHOT_CHUNK_BYTES: usize = 64 * 1024;

/// A snapshot to be restored is uploaded in chunks. If no chunk arrives for this long, the leader
/// aborts the restore and discards the chunks received so far.
pub const STAGED_RESTORE_IDLE_MAX: Duration = Duration::from_secs(120);

/// The number of restores whose replaced state a server keeps in its data directory.
pub const UNDO_FILES_MAX: usize = 3;

/// Maximum size of a batch of log entries to read, replicate or apply. A larger entry forms its own
/// batch.
pub const RAFT_APPEND_BYTES_MAX: usize = 1024 * 1024;

/// Maximum number of services, and separately of checks, on one agent. Each costs a file, a
/// scheduler slot and a catalog row. More than this indicates a runaway client.
pub const AGENT_DEFINITIONS_MAX: usize = 65_536;

/// The lowest file descriptor limit (`ulimit -n`) that an agent requires. With a lower limit, one
/// component could use up the descriptors that the others need.
pub const OPEN_FILES_MIN: u64 = 256;

/// Maximum number of table files that each of a server's two on-disk databases (Raft log and
/// catalog state) keeps open. The files are rarely read, because the catalog is held in memory.
pub const STORE_TABLES_OPEN_MAX: usize = 24;

/// Maximum number of check scripts that an agent runs concurrently, which also bounds hung
/// processes. Further scripts wait until one exits or times out.
pub const SCRIPTS_RUNNING_MAX: usize = 128;

/// Maximum number of network health checks (all checks that run no script) in progress at once, if
/// the file descriptor limit allows. A further check waits until a running one finishes or times
/// out.
pub const NETWORK_PROBES_RUNNING_MAX: usize = 1_024;

/// Maximum number of concurrent probes of all kinds.
pub const PROBES_RUNNING_MAX: usize = SCRIPTS_RUNNING_MAX + NETWORK_PROBES_RUNNING_MAX;

/// Maximum number of concurrent host name lookups for checks, each on its own thread. The checks
/// of further names run late.
pub const LOOKUPS_RUNNING_MAX: usize = 1_024;

/// Maximum number of bytes read from an HTTP check's response body. The last bytes read become the
/// check's output.
pub const CHECK_BODY_READ_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of longer bodies whose rest is being discarded. Further connections are closed.
pub const CHECK_BODIES_DISCARDED_MAX: usize = 32;

/// Maximum number of response headers of an HTTP check.
pub const CHECK_HEADERS_MAX: usize = 1_000;

/// Maximum size of the response headers of a check over HTTP/2.
pub const CHECK_HEADERS_BYTES_MAX: u32 = 256 * 1024;

/// Maximum size of a gRPC health response, which contains only one number.
pub const GRPC_ANSWER_BYTES_MAX: usize = 4 * 1024;

/// Maximum length of the systemd unit name in an OS service check, matching systemd's limit.
pub const UNIT_NAME_BYTES_MAX: usize = 255;

/// Maximum number of redirects that an HTTP check follows, as in Go's HTTP client.
pub const CHECK_REDIRECTS_MAX: usize = 10;

/// Maximum size of a file in which an agent persists either one service or check definition, or the
/// latest results of all its checks.
pub const PERSISTED_FILE_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// Maximum number of registrations and deregistrations in flight while an agent syncs with the
/// catalog.
pub const SYNC_COMMANDS_MAX: usize = 64;

/// Maximum total size of the checks in one Raft command with which an agent registers its services
/// and checks in the catalog. Together with a service of the maximum size, they still fit in
/// `COMMAND_BYTES_MAX`.
pub const SYNC_CHECKS_BYTES_MAX: usize = 1024 * 1024;

/// Maximum number of requests queued for the task that manages the agent's local services and
/// checks. Callers wait while the queue is full.
pub const AGENT_CALLS_MAX: usize = 64;

/// Maximum size of a response, input file or stdin that the CLI reads. Large enough to export a big
/// KV store.
pub const CLIENT_BODY_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum number of configuration errors to print.
pub const ERRORS_PRINTED_MAX: usize = 100;

/// Maximum number of errors to collect from one document.
pub const ERRORS_COLLECTED_MAX: usize = 1_000;

/// Maximum number of entries per map in a configuration or request document.
pub const MAP_ENTRIES_MAX: usize = 4_096;

/// Maximum number of repeated HCL blocks with the same name that are merged into one object.
pub const HCL_BLOCKS_MAX: usize = 1_024;

/// Maximum number of characters of an unknown configuration key that are compared with the valid
/// keys to suggest a correction.
pub const KEY_COMPARED_CHARS_MAX: usize = 64;

/// Maximum number of characters of an unknown key quoted in an error message.
pub const KEY_PRINTED_CHARS_MAX: usize = 256;

/// Maximum number of addresses in one setting.
pub const ADDRESSES_MAX: usize = 64;

/// Maximum length of a served domain. Names below it must fit in 255 octets (RFC 1035 §2.3.4).
pub const DOMAIN_BYTES_MAX: usize = 120;

/// Maximum number of operations in a transaction, as in newer Consul versions.
pub const TRANSACTION_OPERATIONS_MAX: usize = 128;

/// Maximum total size of the keys and values that a transaction returns. Without it, each of 128
/// operations could read the whole store.
pub const TRANSACTION_RESULT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum `check_output_max_size`, in bytes. The output must fit in a replicated command.
pub const CHECK_OUTPUT_SETTING_MAX: i64 = 1024 * 1024;

/// Maximum `kv_max_value_size`, in bytes. A value and its key must fit in [`COMMAND_BYTES_MAX`].
pub const KV_VALUE_SETTING_MAX: i64 = 3 * 1024 * 1024;

/// Maximum `txn_max_req_len`, in bytes. A transaction is a single command, limited to
/// [`COMMAND_BYTES_MAX`].
pub const TXN_SETTING_MAX: i64 = 4 * 1024 * 1024;

pub const RECURSORS_MAX: usize = 16;

pub const RECURSOR_TIMEOUT_MAX_MS: u64 = 10_000;

/// Total time allowed for a forwarded query across all recursors. Clients retry long before it
/// expires.
pub const FORWARD_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum number of concurrently forwarded queries, each of which uses a socket. Further queries
/// fail immediately.
pub const FORWARDS_MAX: usize = 512;

/// Memory limit of the cache of recursor answers.
pub const FORWARD_CACHE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Maximum time that a record from a recursor is cached.
pub const FORWARD_TTL_MAX_SECS: u32 = 86_400;

/// Maximum time that a negative answer from a recursor is cached (RFC 2308 §5 suggests one to three
/// hours).
pub const FORWARD_NEGATIVE_TTL_MAX_SECS: u32 = 3 * 3_600;

/// How long an expired answer may still be served if no recursor provides a fresh one (RFC 8767 §5
/// suggests one to three days).
pub const FORWARD_STALE_MAX: Duration = Duration::from_hours(24);

/// After this many UDP replies that do not match the query sent to a recursor, the forwarder
/// assumes a spoofing attempt and repeats the query over TCP.
pub const MISMATCHED_REPLIES_MAX: usize = 16;

/// Maximum size of a UDP reply from a recursor. Queries advertise [`EDNS_UDP_SIZE`], but larger
/// replies are accepted too.
pub const UDP_REPLY_BYTES_MAX: usize = 4_096;

/// Capacity of the log queue. Further lines are dropped and counted.
pub const LOG_LINES_QUEUED_MAX: usize = 8_192;

/// Number of user events that an agent retains, as in Consul.
pub const EVENTS_RETAINED_MAX: usize = 256;

/// Maximum size of a user event, including its name, filters and encoding overhead as in Consul. An
/// event must fit in one datagram together with other gossip messages.
pub const EVENT_BYTES_MAX: usize = 512;

/// Memory limit for one compiled filter pattern of a user event.
pub const EVENT_REGEX_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of clients that stream an agent's log at the same time.
pub const MONITORS_MAX: usize = 16;

/// Maximum number of log lines queued per streaming client, as in Consul. Further lines are dropped
/// and counted.
pub const MONITOR_LINES_MAX: usize = 512;

/// Maximum length of a setting that contains go-sockaddr templates such as `{{ GetPrivateIP }}`,
/// both before and after rendering.
pub const TEMPLATE_BYTES_MAX: usize = 16 * 1024;

/// Maximum nesting of parentheses and blocks in an address template.
pub const TEMPLATE_DEPTH_MAX: usize = 32;

/// Maximum number of steps to evaluate a go-sockaddr address template, where one step examines one
/// interface address. This many steps take less than a second.
pub const TEMPLATE_STEPS_MAX: usize = 4_000_000;

/// Memory limit for one compiled regular expression in an address template.
pub const TEMPLATE_REGEXP_COMPILED_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of interface addresses that address templates consider.
pub const INTERFACE_ADDRESSES_MAX: usize = 2_048;

/// Maximum number of interface addresses listed in an error message.
pub const INTERFACE_ADDRESSES_LISTED_MAX: usize = 24;

/// Maximum value of `dns_config.answers`, the number of addresses that are chosen by weight for a
/// DNS answer. It is low because each choice iterates over all instances.
pub const WEIGHTED_ANSWERS_MAX: u16 = 64;
