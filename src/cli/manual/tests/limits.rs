//! Tests that the manual's limits page matches the constants in the code.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::limits as max;
use lictor_config::Config;

use crate::cli::manual::find_page;
use crate::server::OpenFileBudget;

#[test]
fn limits_page_matches_constants() {
    let page = find_page("limits").expect("the page exists");
    let mut rows: BTreeMap<&str, &str> = BTreeMap::new();
    for line in page.lines().filter_map(|line| line.strip_prefix("| ")) {
        let (label, rest) = line.split_once(" | ").expect("a row has three cells");
        let limit = rest.split(" |").next().unwrap_or_default();
        let before = rows.insert(label, limit);
        assert!(before.is_none() || label == "what", "`{label}` has two rows");
    }
    rows.remove("what");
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
        ("name of a node or service", format_bytes(max::NAME_BYTES_MAX)),
        ("id of a service", format_bytes(max::SERVICE_ID_BYTES_MAX)),
        ("address of a node or service", format_bytes(max::ADDRESS_BYTES_MAX)),
        ("services of one agent", format_count(max::AGENT_DEFINITIONS_MAX)),
        ("checks of one agent", format_count(max::AGENT_DEFINITIONS_MAX)),
        ("checks of one registration", format_count(max::CHECKS_MAX)),
        ("tags of a service", format_count(max::SERVICE_TAGS_MAX)),
        ("one tag", format_bytes(max::TAG_BYTES_MAX)),
        ("all tags of a service", format_bytes(max::SERVICE_TAGS_BYTES_MAX)),
        ("metadata entries of a node or service", format_count(max::META_ENTRIES_MAX)),
        ("key of a metadata entry", format_bytes(max::META_KEY_BYTES_MAX)),
        ("value of a metadata entry", format_bytes(max::META_VALUE_BYTES_MAX)),
        ("what a service states for a service mesh", format_bytes(max::MESH_BYTES_MAX)),
        (
            "network segments in which a node has coordinates",
            format_count(max::COORDINATE_SEGMENTS_MAX),
        ),
    ]
}

fn store_limits() -> Vec<(&'static str, String)> {
    let config = Config::new(false);
    vec![
        ("value of a key", format_bytes(config.limits.kv_max_value_size)),
        ("key", format_bytes(max::KV_KEY_BYTES_MAX)),
        ("operations of a transaction", format_count(max::TRANSACTION_OPERATIONS_MAX)),
        ("body of a transaction", format_bytes(config.limits.txn_max_req_len)),
        (
            "keys and values that a transaction reads",
            format_bytes(max::TRANSACTION_RESULT_BYTES_MAX),
        ),
        ("one replicated write", format_bytes(max::COMMAND_BYTES_MAX)),
        ("TTL of a session", format_time(max::SESSION_TTL_MAX)),
        ("TTL of a session, at least", format_time(config.session_ttl_min)),
        ("lock delay of a session", format_time(max::LOCK_DELAY_MAX)),
        ("checks of a session", format_count(max::SESSION_CHECKS_MAX)),
        ("name of a session", format_bytes(max::SESSION_NAME_BYTES_MAX)),
        ("user event with its name and filters", format_bytes(max::EVENT_BYTES_MAX)),
        ("user events that an agent keeps", format_count(max::EVENTS_RETAINED_MAX)),
        (
            "programs that an agent runs for `exec` at one time",
            format_count(max::REMOTE_JOBS_RUNNING_MAX),
        ),
        ("output of `exec` on one node", format_bytes(max::REMOTE_JOB_OUTPUT_BYTES_MAX)),
        ("text in a prepared query", format_bytes(max::QUERY_TEXT_BYTES_MAX)),
        ("regular expression of a prepared query", format_bytes(max::QUERY_REGEXP_BYTES_MAX)),
        (
            "regular expression of a prepared query, compiled",
            format_bytes(max::QUERY_REGEXP_COMPILED_BYTES_MAX),
        ),
        ("entries of a list in a prepared query", format_count(max::QUERY_LIST_MAX)),
    ]
}

fn token_limits() -> Vec<(&'static str, String)> {
    vec![
        ("life of a token that has an end", format_time(max::TOKEN_TTL_MAX)),
        ("missing rules that are remembered", format_count(max::MISSING_RULES_MAX)),
        ("life of a token, at least", format_time(max::TOKEN_TTL_MIN)),
        ("what somebody logs in with, such as a JWT", format_bytes(max::BEARER_BYTES_MAX)),
        ("remarks of a login (`Meta`)", format_bytes(max::LOGIN_META_BYTES_MAX)),
    ]
}

fn dns_limits() -> Vec<(&'static str, String)> {
    let settings = Config::new(false).dns;
    vec![
        ("answer over UDP without EDNS", format_bytes(max::UDP_ANSWER_BYTES_PLAIN.into())),
        (
            "records of a service in an answer over UDP without EDNS",
            format_count(settings.udp_answer_limit.into()),
        ),
        ("answer over UDP with EDNS", format_bytes(settings.max_udp_size.into())),
        ("answer over TCP", format!("{} records", format_count(max::TCP_ANSWER_RECORDS_MAX))),
        ("names of a chain of aliases", format_count(max::DNS_CNAME_CHAIN_MAX)),
        ("answers that one DNS thread caches", format_bytes(max::DNS_CACHE_BYTES_MAX)),
        ("TCP connections", format_count(max::DNS_TCP_CONNECTIONS_MAX)),
        ("TCP connections of one client", format_count(max::DNS_TCP_CONNECTIONS_MAX / 2)),
        ("idle TCP connection", format_time(max::DNS_TCP_IDLE_TIMEOUT)),
        (
            "idle TCP connection while three quarters of the places are taken",
            format_time(max::DNS_TCP_BUSY_IDLE_TIMEOUT),
        ),
        ("time for a TLS handshake", format_time(max::TLS_HANDSHAKE_TIMEOUT)),
        (
            "headers of a query over HTTP/2",
            format_bytes(to_usize(max::DNS_HTTP2_HEAD_BYTES_MAX.into())),
        ),
        ("time for a TCP message to arrive", format_time(max::DNS_TCP_MESSAGE_TIMEOUT)),
        ("time for a client to read TCP replies", format_time(max::DNS_TCP_WRITE_TIMEOUT)),
        ("answers in progress on a TCP connection", format_count(max::DNS_TCP_IN_FLIGHT_MAX)),
        ("replies queued on a TCP connection", format_bytes(max::DNS_TCP_QUEUED_BYTES_MAX)),
        (
            "incomplete messages and unread replies of all TCP connections",
            format_bytes(max::DNS_TCP_BUFFERED_BYTES_MAX),
        ),
        (
            "instances that a client agent prefetches",
            format_count(to_usize(max::PREFETCH_INSTANCES_DEFAULT.into())),
        ),
        ("memory for prefetched services", format_bytes(max::PREFETCH_BYTES_MAX)),
    ]
}

fn recursor_limits() -> Vec<(&'static str, String)> {
    let seconds = |seconds: u32| format_time(Duration::from_secs(seconds.into()));
    vec![
        ("recursors", format_count(max::RECURSORS_MAX)),
        ("time for one recursor", format_time(Duration::from_millis(max::RECURSOR_TIMEOUT_MAX_MS))),
        ("time for all recursors together", format_time(max::FORWARD_TIME_MAX)),
        ("forwarded questions in progress", format_count(max::FORWARDS_MAX)),
        ("queries that wait for them", format_count(max::DNS_QUERIES_WAITING_MAX)),
        ("memory for cached answers", format_bytes(to_usize(max::FORWARD_CACHE_BYTES_MAX))),
        ("time that an answer is cached", seconds(max::FORWARD_TTL_MAX_SECS)),
        ("time that a negative answer is cached", seconds(max::FORWARD_NEGATIVE_TTL_MAX_SECS)),
        ("use of an expired answer while no recursor answers", format_time(max::FORWARD_STALE_MAX)),
    ]
}

fn zone_limits() -> Vec<(&'static str, String)> {
    vec![
        ("one zone with all included files", format_bytes(max::ZONE_BYTES_MAX)),
        ("records of a zone", format_count(max::ZONE_RECORDS_MAX)),
        ("record types of one name", format_count(max::ZONE_NAME_TYPES_MAX)),
        ("aliases followed in a zone", format_count(max::ZONE_CNAME_CHAIN_MAX)),
        ("files that include each other", format_count(max::ZONE_INCLUDE_DEPTH_MAX)),
        ("steps of a `$GENERATE`", format_count(to_usize(max::GENERATE_STEPS_MAX.into()))),
        ("iterations of NSEC3", format_count(max::NSEC3_ITERATIONS_MAX.into())),
    ]
}

fn primary_limits() -> Vec<(&'static str, String)> {
    let fudge = Duration::from_secs(max::TSIG_FUDGE_SECONDS.into());
    vec![
        ("records of a zone that takes updates", format_count(max::DYNAMIC_ZONE_RECORDS_MAX)),
        ("data of those records", format_bytes(max::DYNAMIC_ZONE_BYTES_MAX)),
        (
            "records of one name there, and so of one set",
            format_count(max::DYNAMIC_NAME_RECORDS_MAX),
        ),
        ("data of one name", format_bytes(max::DYNAMIC_NAME_BYTES_MAX)),
        ("one update", format_bytes(1 << u16::BITS)),
        ("zone file that seeds a dynamic zone", format_bytes(max::IMPORT_BYTES_MAX)),
        (
            "updates of one key in a second",
            format_count(to_usize(max::UPDATES_PER_SECOND_MAX.into())),
        ),
        ("signed messages and transfers in progress", format_count(max::PRIMARY_REQUESTS_MAX)),
        ("transfers in progress", format_count(max::TRANSFERS_MAX)),
        ("transfers in progress to one address", format_count(max::TRANSFERS_PER_CLIENT_MAX)),
        ("set of a service in a transfer", format_bytes(max::TRANSFER_RRSET_BYTES_MAX)),
        ("time for a secondary to read a zone", format_time(max::TRANSFER_TIMEOUT)),
        ("difference between the clocks of a signer and a server", format_time(fudge)),
    ]
}

fn http_limits() -> Vec<(&'static str, String)> {
    let config = Config::new(false);
    vec![
        (
            "connections of one client address",
            format_count(to_usize(config.limits.http_max_conns_per_client.into())),
        ),
        ("request line and headers", format_bytes(config.http.header_bytes_max)),
        ("request body, except the value of a key", format_bytes(max::HTTP_BODY_BYTES_MAX)),
        ("file in `ui_config.dir`", format_bytes(max::UI_FILE_BYTES_MAX.try_into().unwrap())),
        ("wait of a blocking query", format_time(config.max_query_time)),
        ("idle connection", format_time(max::HTTP_IDLE_TIMEOUT)),
        ("time for the rest of a request's headers", format_time(max::HTTP_HEAD_READ_TIMEOUT)),
        ("time for a request's body", format_time(max::HTTP_BODY_TIMEOUT)),
        (
            "time in which a client has to read more of an answer",
            format_time(max::HTTP_WRITE_TIMEOUT),
        ),
        (
            "time for a client to hang up after the last answer of a connection",
            format_time(max::HTTP_LINGER_TIMEOUT),
        ),
        (
            "bytes that the agent still reads and drops until the client hangs up",
            format_bytes(to_usize(max::HTTP_LINGER_BYTES_MAX)),
        ),
        ("request bodies in memory", format_bytes(max::HTTP_BODIES_BUFFERED_BYTES_MAX)),
        (
            "unread answers of one client address",
            format_bytes(to_usize(max::HTTP_CLIENT_UNREAD_BYTES_MAX)),
        ),
        ("unread answers of all clients", format_bytes(to_usize(max::HTTP_UNREAD_BYTES_MAX))),
        ("`filter` expression", format_bytes(max::FILTER_BYTES_MAX)),
        (
            "parentheses and `not` within each other in a filter",
            format_count(max::FILTER_DEPTH_MAX),
        ),
        ("comparisons of a filter", format_count(max::FILTER_COMPARISONS_MAX)),
        ("regular expressions of a filter", format_count(max::FILTER_PATTERNS_MAX)),
        ("regular expression of a filter, compiled", format_bytes(max::FILTER_PATTERN_BYTES_MAX)),
        ("names in metrics that clients made up", format_count(max::METRIC_LABEL_VALUES_MAX)),
    ]
}

fn open_file_limits() -> Vec<(&'static str, String)> {
    let (few, many) = (OpenFileBudget::from_limit(1_024), OpenFileBudget::from_limit(20_000));
    vec![
        ("HTTP connections, of 1,024 open files", format_count(few.http_connections)),
        ("HTTP connections, of 20,000 open files", format_count(many.http_connections)),
        ("DNS connections over TCP, of 1,024 open files", format_count(few.dns_connections)),
        ("RPC connections of agents, of 1,024 open files", format_count(few.rpc_connections)),
        ("forwarded questions, of 1,024 open files", format_count(few.forwarded_queries)),
        ("programs that checks run, of 1,024 open files", format_count(few.checks.scripts_max)),
        ("other checks that run, of 1,024 open files", format_count(few.checks.sockets_max)),
    ]
}

fn agent_limits() -> Vec<(&'static str, String)> {
    let milliseconds = |time_ms: u64| format_time(Duration::from_millis(time_ms));
    vec![
        ("output kept of a check", format_bytes(Config::new(false).check_output_max_size)),
        ("name or notes of a check", format_bytes(max::CHECK_TEXT_BYTES_MAX)),
        ("programs that checks run at one time", format_count(max::SCRIPTS_RUNNING_MAX)),
        ("other checks that run at one time", format_count(max::NETWORK_PROBES_RUNNING_MAX)),
        ("host names that checks look up at one time", format_count(max::LOOKUPS_RUNNING_MAX)),
        ("interval of a check, at least", milliseconds(max::CHECK_INTERVAL_MIN_MS)),
        (
            "`deregister_critical_service_after`, at least",
            milliseconds(max::DEREGISTER_AFTER_MIN_MS),
        ),
        ("changes that are remembered", format_count(max::HISTORY_ENTRIES_MAX)),
        ("lines that wait to be written", format_count(max::LOG_LINES_QUEUED_MAX)),
        (
            "lines in a row about one check or service",
            format_count(to_usize(max::REPEATS_LOGGED_MAX.into())),
        ),
        ("time until further changes are summed up", format_time(max::REPEATS_SUMMARY_INTERVAL)),
        ("field of a line", format!("{} characters", format_count(max::LOG_FIELD_CHARS_MAX))),
        ("clients that watch the log of one agent", format_count(max::MONITORS_MAX)),
        ("lines that wait for one of them", format_count(max::MONITOR_LINES_MAX)),
    ]
}

fn file_limits() -> Vec<(&'static str, String)> {
    // These values duplicate `FREE_BYTES_MIN` in `raft::health` and `HANG_THRESHOLD` in
    // `raft::stall`, which are not exported.
    let [free_bytes_min, disk_time_max] =
        [format_bytes(4 * max::PROPOSED_BYTES_MAX), format_time(Duration::from_secs(60))];
    vec![
        ("configuration file", format_bytes(to_usize(max::CONFIG_FILE_BYTES_MAX))),
        ("files of a configuration folder", format_count(max::CONFIG_FILES_MAX)),
        ("template of addresses", format_bytes(max::TEMPLATE_BYTES_MAX)),
        (
            "blocks and parentheses within each other in a template",
            format_count(max::TEMPLATE_DEPTH_MAX),
        ),
        ("interface addresses that templates see", format_count(max::INTERFACE_ADDRESSES_MAX)),
        (
            "snapshot to restore, packed or unpacked",
            format_bytes(to_usize(max::SNAPSHOT_STATE_BYTES_MAX)),
        ),
        (
            "padding after the files of a snapshot",
            format_bytes(to_usize(max::SNAPSHOT_PADDING_BYTES_MAX)),
        ),
        ("record of a snapshot", format_bytes(to_usize(max::SNAPSHOT_RECORD_BYTES_MAX))),
        ("snapshots taken at one time", format_count(max::SNAPSHOTS_RUNNING_MAX)),
        ("time for each 64 KiB of a snapshot", format_time(max::SNAPSHOT_CHUNK_TIMEOUT)),
        ("time for a whole snapshot to restore", format_time(max::SNAPSHOT_BODY_TIMEOUT)),
        (
            "time after which an interrupted restore is forgotten",
            format_time(max::STAGED_RESTORE_IDLE_MAX),
        ),
        ("time for agents to join after a restore", format_time(max::RESTORED_NODE_GRACE)),
        ("free disk space, at least", free_bytes_min),
        ("time for the disk to answer", disk_time_max),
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
