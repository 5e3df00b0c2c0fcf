//! Tests that the manual's limits page matches the constants in the code.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::limits as max;
use lictor_config::Config;
use lictor_server::OpenFileBudget;

#[test]
fn limits_page_matches_constants() {
    let page = include_str!("../../src/manual/limits.md");
    let mut rows: BTreeMap<&str, &str> = BTreeMap::new();
    for line in page.lines().filter_map(|line| line.strip_prefix("| ")) {
        let (label, rest) = line.split_once(" | ").expect("a row has three cells");
        let limit = rest.split(" |").next().unwrap_or_default();
        let before = rows.insert(label, limit);
        assert!(before.is_none() || label == "item", "`{label}` has two rows");
    }
    rows.remove("item");
    let mut errors = Vec::new();
    for (label, limit) in all_limits() {
        match rows.remove(label) {
            None => errors.push(format!("`{label}` has no row")),
            Some(documented) if documented != limit => {
                errors.push(format!("`{label}` is {limit}, and the page says {documented}"));
            }
            Some(_) => {}
        }
    }
    errors.extend(rows.keys().map(|label| format!("`{label}` has no constant to compare with")));
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
}

/// Returns the label of every row of the page, with the value that the code uses.
fn all_limits() -> Vec<(&'static str, String)> {
    let groups = [
        catalog_limits(),
        store_limits(),
        token_limits(),
        dns_limits(),
        recursor_limits(),
        zone_limits(),
        primary_limits(),
        http_limits(),
        open_file_limits(),
        agent_limits(),
        file_limits(),
    ];
    groups.into_iter().flatten().collect()
}

fn catalog_limits() -> Vec<(&'static str, String)> {
    vec![
        ("named ports per service", format_count(max::SERVICE_PORTS_MAX)),
        ("consumer records per agent", format_count(max::CONSUMER_RECORDS_MAX)),
        ("consumer records per service", format_count(max::SERVICE_CONSUMERS_MAX)),
        ("consumer records of unknown names", format_count(max::UNKNOWN_NAME_RECORDS_MAX)),
        ("objects per Kubernetes cluster", format_count(max::KUBERNETES_OBJECTS_MAX)),
        ("Kubernetes list page or event", format_bytes(max::KUBERNETES_RESPONSE_BYTES_MAX)),
        ("tags per service", format_count(max::SERVICE_TAGS_MAX)),
        ("metadata entries per node or service", format_count(max::META_ENTRIES_MAX)),
        ("metadata value", format_bytes(max::META_VALUE_BYTES_MAX)),
    ]
}

fn store_limits() -> Vec<(&'static str, String)> {
    let config = Config::new(false);
    vec![
        ("KV value", format_bytes(config.limits.kv_max_value_size)),
        ("operations per transaction", format_count(max::TRANSACTION_OPERATIONS_MAX)),
        ("transaction body", format_bytes(config.limits.txn_max_req_len)),
        ("lock delay", format_time(max::LOCK_DELAY_MAX)),
        ("retained user events per agent", format_count(max::EVENTS_RETAINED_MAX)),
        ("`exec` output per node", format_bytes(max::REMOTE_JOB_OUTPUT_BYTES_MAX)),
    ]
}

fn token_limits() -> Vec<(&'static str, String)> {
    vec![
        ("token name or `TokenNameFormat`", format_bytes(max::TOKEN_NAME_BYTES_MAX)),
        ("removed tokens that the cluster remembers", format_count(max::REMOVED_TOKENS_MAX)),
        ("stored join tokens", format_count(max::JOIN_TOKENS_MAX)),
        ("retention of an expired join token", format_time(max::JOIN_TOKEN_RETENTION)),
    ]
}

fn dns_limits() -> Vec<(&'static str, String)> {
    let settings = Config::new(false).dns;
    vec![
        ("UDP response without EDNS", format_bytes(max::UDP_ANSWER_BYTES_PLAIN.into())),
        (
            "service records per UDP response without EDNS",
            format_count(settings.udp_answer_limit.into()),
        ),
        ("TCP response", format!("{} records", format_count(max::TCP_ANSWER_RECORDS_MAX))),
        ("names per CNAME chain", format_count(max::DNS_CNAME_CHAIN_MAX)),
        ("answer caches of all DNS threads", format_bytes(max::DNS_CACHE_BYTES_MAX)),
        ("TCP connections", format_count(max::DNS_TCP_CONNECTIONS_MAX)),
        ("TCP connections per client", format_count(max::DNS_TCP_CONNECTIONS_MAX / 2)),
        ("TCP idle timeout", format_time(max::DNS_TCP_IDLE_TIMEOUT)),
        (
            "TCP idle timeout at 75% of the connection limit",
            format_time(max::DNS_TCP_BUSY_IDLE_TIMEOUT),
        ),
        ("TLS handshake timeout", format_time(max::TLS_HANDSHAKE_TIMEOUT)),
        ("HTTP/2 query headers", format_bytes(to_usize(max::DNS_HTTP2_HEAD_BYTES_MAX.into()))),
        ("TCP message read timeout", format_time(max::DNS_TCP_MESSAGE_TIMEOUT)),
        ("TCP write timeout", format_time(max::DNS_TCP_WRITE_TIMEOUT)),
        ("concurrent queries per TCP connection", format_count(max::DNS_TCP_IN_FLIGHT_MAX)),
        ("buffers of all TCP connections", format_bytes(max::DNS_TCP_BUFFERED_BYTES_MAX)),
        ("services, nodes and tokens that a client agent caches", format_count(max::EXCERPTS_MAX)),
        ("memory for those entries", format_bytes(max::EXCERPT_CACHE_BYTES_MAX)),
        ("last answers to forwarded queries", format_bytes(max::SERVER_ANSWER_CACHE_BYTES_MAX)),
        ("memory for prefetched services", format_bytes(max::PREFETCH_BYTES_MAX)),
    ]
}

fn recursor_limits() -> Vec<(&'static str, String)> {
    let seconds = |seconds: u32| format_time(Duration::from_secs(seconds.into()));
    vec![
        ("forwarded zones", format_count(max::MAP_ENTRIES_MAX)),
        ("recursors, or servers of one zone", format_count(max::RECURSORS_MAX)),
        ("total forwarding timeout", format_time(max::FORWARD_TIME_MAX)),
        ("concurrent upstream queries", format_count(max::FORWARDS_MAX)),
        (
            "client queries awaiting an upstream response",
            format_count(max::DNS_QUERIES_WAITING_MAX),
        ),
        ("recursor cache", format_bytes(to_usize(max::FORWARD_CACHE_BYTES_MAX))),
        ("cache TTL", seconds(max::FORWARD_TTL_MAX_SECS)),
        ("negative cache TTL", seconds(max::FORWARD_NEGATIVE_TTL_MAX_SECS)),
        ("serving expired answers", format_time(max::FORWARD_STALE_MAX)),
    ]
}

fn zone_limits() -> Vec<(&'static str, String)> {
    vec![
        ("zone, with included files", format_bytes(max::ZONE_BYTES_MAX)),
        ("records per zone", format_count(max::ZONE_RECORDS_MAX)),
        ("CNAMEs followed within a zone", format_count(max::ZONE_CNAME_CHAIN_MAX)),
        ("RRset to sign, in bytes", format_count(max::SIGNED_RRSET_BYTES_MAX)),
    ]
}

fn primary_limits() -> Vec<(&'static str, String)> {
    let fudge = Duration::from_secs(max::TSIG_FUDGE_SECONDS.into());
    vec![
        ("records per dynamic zone", format_count(max::DYNAMIC_ZONE_RECORDS_MAX)),
        ("data per dynamic zone", format_bytes(max::DYNAMIC_ZONE_BYTES_MAX)),
        ("records per dynamic name or RRset", format_count(max::DYNAMIC_NAME_RECORDS_MAX)),
        ("update message", format_bytes(1 << u16::BITS)),
        ("seed file of a dynamic zone", format_bytes(max::IMPORT_BYTES_MAX)),
        ("updates per key per second", format_count(to_usize(max::UPDATES_PER_SECOND_MAX.into()))),
        ("concurrent signed messages and transfers", format_count(max::PRIMARY_REQUESTS_MAX)),
        ("concurrent transfers", format_count(max::TRANSFERS_MAX)),
        ("concurrent transfers per address", format_count(max::TRANSFERS_PER_CLIENT_MAX)),
        ("service RRset in a transfer", format_bytes(max::TRANSFER_RRSET_BYTES_MAX)),
        ("transfer timeout", format_time(max::TRANSFER_TIMEOUT)),
        ("TSIG clock skew", format_time(fudge)),
    ]
}

fn http_limits() -> Vec<(&'static str, String)> {
    let config = Config::new(false);
    vec![
        (
            "connections per client address",
            format_count(to_usize(config.limits.http_max_conns_per_client.into())),
        ),
        ("request line and headers", format_bytes(config.http.header_bytes_max)),
        (
            "concurrent requests per HTTP/2 connection",
            format_count(max::HTTP2_STREAMS_MAX as usize),
        ),
        (
            "concurrent HTTP/2 requests per client address",
            format_count(max::HTTP2_CLIENT_STREAMS_MAX as usize),
        ),
        ("concurrent HTTP/2 requests of all clients", format_count(max::HTTP2_TOTAL_STREAMS_MAX)),
        ("HTTP/2 resets per connection and second", format_count(max::HTTP2_RESETS_MAX as usize)),
        ("rows that a small read visits", format_count(max::SMALL_READ_ROWS_MAX)),
        (
            "waiting large reads per client address",
            format_count(max::CLIENT_LARGE_READS_QUEUED_MAX),
        ),
        ("waiting large reads of all clients", format_count(max::LARGE_READS_QUEUED_MAX)),
        ("file in `ui_config.dir`", format_bytes(max::UI_FILE_BYTES_MAX.try_into().unwrap())),
        ("idle timeout", format_time(max::HTTP_IDLE_TIMEOUT)),
        ("header read timeout", format_time(max::HTTP_HEAD_READ_TIMEOUT)),
        ("write timeout", format_time(max::HTTP_WRITE_TIMEOUT)),
        (
            "[cached responses](http-api.md#cached-reads) at a client agent",
            format_count(max::RESPONSE_CACHE_ENTRIES_MAX),
        ),
        ("total size of either kind", format_bytes(max::RESPONSE_CACHE_BYTES_MAX)),
        ("size of one cached response", format_bytes(max::CACHED_RESPONSE_BYTES_MAX)),
        ("cached responses that are kept current", format_count(max::CACHE_REFRESHES_MAX)),
        ("request bodies in memory", format_bytes(max::HTTP_BODIES_BUFFERED_BYTES_MAX)),
        (
            "unread responses per client address",
            format_bytes(to_usize(max::HTTP_CLIENT_UNREAD_BYTES_MAX)),
        ),
        ("unread responses of all clients", format_bytes(to_usize(max::HTTP_UNREAD_BYTES_MAX))),
        ("client-supplied names in metrics", format_count(max::METRIC_LABEL_VALUES_MAX)),
    ]
}

fn open_file_limits() -> Vec<(&'static str, String)> {
    let few = OpenFileBudget::from_limit(1_024);
    let many = OpenFileBudget::from_limit(20_000);
    vec![
        ("HTTP connections with 1,024 files", format_count(few.http_connections)),
        ("HTTP connections with 20,000 files", format_count(many.http_connections)),
        ("DNS TCP connections with 1,024 files", format_count(few.dns_connections)),
        ("agent RPC connections with 1,024 files", format_count(few.rpc_connections)),
        (
            "agent RPC connections with 10,000 files",
            format_count(OpenFileBudget::from_limit(10_000).rpc_connections),
        ),
        ("upstream queries with 1,024 files", format_count(few.forwarded_queries)),
        ("script checks with 1,024 files", format_count(few.checks.scripts_max)),
        ("other checks with 1,024 files", format_count(few.checks.sockets_max)),
    ]
}

fn agent_limits() -> Vec<(&'static str, String)> {
    let milliseconds = |time_ms: u64| format_time(Duration::from_millis(time_ms));
    vec![
        ("stored check output", format_bytes(Config::new(false).check_output_max_size)),
        ("concurrent script checks", format_count(max::SCRIPTS_RUNNING_MAX)),
        ("other concurrent checks", format_count(max::NETWORK_PROBES_RUNNING_MAX)),
        ("concurrent host name lookups", format_count(max::LOOKUPS_RUNNING_MAX)),
        ("minimum check interval", milliseconds(max::CHECK_INTERVAL_MIN_MS)),
        ("minimum `deregister_critical_service_after`", milliseconds(max::DEREGISTER_AFTER_MIN_MS)),
        ("history entries", format_count(max::RECENT_CHANGES_MAX)),
        ("key or ID in an [audit record](audit.md)", format_bytes(max::AUDIT_TARGET_BYTES_MAX)),
        ("audit records per server and response", format_bytes(max::AUDIT_PAGE_BYTES_MAX)),
        ("events in a response about a service's history", format_count(max::HISTORY_EVENTS_MAX)),
        ("changes of instance counts in such a response", format_count(max::HISTORY_STEPS_MAX)),
        ("queued log lines", format_count(max::LOG_LINES_QUEUED_MAX)),
        (
            "consecutive lines per check or service",
            format_count(to_usize(max::REPEATS_LOGGED_MAX.into())),
        ),
        ("delay before a summary", format_time(max::REPEATS_SUMMARY_INTERVAL)),
        ("log field", format!("{} characters", format_count(max::LOG_FIELD_CHARS_MAX))),
        ("queued lines per `monitor` client", format_count(max::MONITOR_LINES_MAX)),
    ]
}

fn file_limits() -> Vec<(&'static str, String)> {
    // These values duplicate `FREE_BYTES_MIN` in `raft::health` and `HANG_THRESHOLD` in
    // `raft::stall`, which are not exported.
    let [free_bytes_min, disk_time_max] =
        [format_bytes(4 * max::PROPOSED_BYTES_MAX), format_time(Duration::from_secs(60))];
    vec![
        ("interface addresses visible to templates", format_count(max::INTERFACE_ADDRESSES_MAX)),
        (
            "snapshot to restore, compressed or uncompressed",
            format_bytes(to_usize(max::SNAPSHOT_STATE_BYTES_MAX)),
        ),
        ("states kept to undo restores", format_count(max::UNDO_FILES_MAX)),
        ("concurrent snapshots", format_count(max::SNAPSHOTS_RUNNING_MAX)),
        ("snapshot timeout per 64 KiB", format_time(max::SNAPSHOT_CHUNK_TIMEOUT)),
        ("snapshot upload timeout", format_time(max::SNAPSHOT_BODY_TIMEOUT)),
        ("retention of an interrupted restore", format_time(max::STAGED_RESTORE_IDLE_MAX)),
        ("minimum free disk space", free_bytes_min),
        ("disk stall timeout", disk_time_max),
    ]
}

/// Formats a number with thousands separators, such as `65,536`.
fn format_count(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if 0 < index && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn format_bytes(bytes: usize) -> String {
    let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let unit = units.into_iter().find(|(_, size)| bytes != 0 && bytes.is_multiple_of(*size));
    let (name, size) = unit.unwrap_or(("bytes", 1));
    format!("{} {name}", format_count(bytes / size))
}

fn format_time(time: Duration) -> String {
    let seconds = time.as_secs();
    let units = [("h", 3_600), ("min", 60)];
    let unit = units.into_iter().find(|(_, size)| seconds != 0 && seconds.is_multiple_of(*size));
    let (name, size) = unit.unwrap_or(("s", 1));
    format!("{} {name}", seconds / size)
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).expect("usize has 64 bits")
}
