//! The page of limits has the numbers that the program keeps to.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::limits as max;
use lictor_config::Config;

use crate::cli::manual::page;
use crate::server::OpenFileBudget;

#[test]
fn the_page_of_limits_has_the_numbers_of_the_program() {
    let page = page("limits").expect("there is such a page");
    let mut rows: BTreeMap<&str, &str> = BTreeMap::new();
    for line in page.lines().filter_map(|line| line.strip_prefix("| ")) {
        let (what, rest) = line.split_once(" | ").expect("a row has three cells");
        let most = rest.split(" |").next().unwrap_or_default();
        let before = rows.insert(what, most);
        assert!(before.is_none() || what == "what", "`{what}` has two rows");
    }
    rows.remove("what");
    let mut faults = Vec::new();
    for (what, most) in limits() {
        match rows.remove(what) {
            None => faults.push(format!("`{what}` has no row")),
            Some(written) if written != most => {
                faults.push(format!("`{what}` is {most}, and the page says {written}"));
            }
            Some(_) => {}
        }
    }
    faults.extend(rows.keys().map(|what| format!("`{what}` is compared with nothing")));
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

/// Every row of the page, with what the program says.
fn limits() -> Vec<(&'static str, String)> {
    let groups = [
        catalog(),
        stores(),
        tokens(),
        dns(),
        recursors(),
        zones(),
        primary(),
        http(),
        open_files(),
        agent(),
        files(),
    ];
    groups.into_iter().flatten().collect()
}

fn catalog() -> Vec<(&'static str, String)> {
    vec![
        ("name of a node or service", bytes(max::NAME_BYTES_MAX)),
        ("id of a service", bytes(max::SERVICE_ID_BYTES_MAX)),
        ("address of a node or service", bytes(max::ADDRESS_BYTES_MAX)),
        ("services of one agent", number(max::AGENT_DEFINITIONS_MAX)),
        ("checks of one agent", number(max::AGENT_DEFINITIONS_MAX)),
        ("checks of one registration", number(max::CHECKS_MAX)),
        ("tags of a service", number(max::SERVICE_TAGS_MAX)),
        ("one tag", bytes(max::TAG_BYTES_MAX)),
        ("all tags of a service", bytes(max::SERVICE_TAGS_BYTES_MAX)),
        ("metadata entries of a node or service", number(max::META_ENTRIES_MAX)),
        ("key of a metadata entry", bytes(max::META_KEY_BYTES_MAX)),
        ("value of a metadata entry", bytes(max::META_VALUE_BYTES_MAX)),
        ("what a service states for a service mesh", bytes(max::MESH_BYTES_MAX)),
        ("network segments in which a node has coordinates", number(max::COORDINATE_SEGMENTS_MAX)),
    ]
}

fn stores() -> Vec<(&'static str, String)> {
    let config = Config::new(false);
    vec![
        ("value of a key", bytes(config.limits.kv_max_value_size)),
        ("key", bytes(max::KV_KEY_BYTES_MAX)),
        ("operations of a transaction", number(max::TRANSACTION_OPERATIONS_MAX)),
        ("body of a transaction", bytes(config.limits.txn_max_req_len)),
        ("keys and values that a transaction reads", bytes(max::TRANSACTION_RESULT_BYTES_MAX)),
        ("one replicated write", bytes(max::COMMAND_BYTES_MAX)),
        ("TTL of a session", time(max::SESSION_TTL_MAX)),
        ("TTL of a session, at least", time(config.session_ttl_min)),
        ("lock delay of a session", time(max::LOCK_DELAY_MAX)),
        ("checks of a session", number(max::SESSION_CHECKS_MAX)),
        ("name of a session", bytes(max::SESSION_NAME_BYTES_MAX)),
        ("user event with its name and filters", bytes(max::EVENT_BYTES_MAX)),
        ("user events that an agent keeps", number(max::EVENTS_RETAINED_MAX)),
        (
            "programs that an agent runs for `exec` at one time",
            number(max::REMOTE_JOBS_RUNNING_MAX),
        ),
        ("output of `exec` on one node", bytes(max::REMOTE_JOB_OUTPUT_BYTES_MAX)),
        ("text in a prepared query", bytes(max::QUERY_TEXT_BYTES_MAX)),
        ("regular expression of a prepared query", bytes(max::QUERY_REGEXP_BYTES_MAX)),
        (
            "regular expression of a prepared query, compiled",
            bytes(max::QUERY_REGEXP_COMPILED_BYTES_MAX),
        ),
        ("entries of a list in a prepared query", number(max::QUERY_LIST_MAX)),
    ]
}

fn tokens() -> Vec<(&'static str, String)> {
    vec![
        ("life of a token that has an end", time(max::TOKEN_TTL_MAX)),
        ("missing rules that are remembered", number(max::MISSING_RULES_MAX)),
        ("life of a token, at least", time(max::TOKEN_TTL_MIN)),
        ("what somebody logs in with, such as a JWT", bytes(max::BEARER_BYTES_MAX)),
        ("remarks of a login (`Meta`)", bytes(max::LOGIN_META_BYTES_MAX)),
    ]
}

fn dns() -> Vec<(&'static str, String)> {
    let settings = Config::new(false).dns;
    vec![
        ("answer over UDP without EDNS", bytes(max::UDP_ANSWER_BYTES_PLAIN.into())),
        (
            "records of a service in an answer over UDP without EDNS",
            number(settings.udp_answer_limit.into()),
        ),
        ("answer over UDP with EDNS", bytes(settings.max_udp_size.into())),
        ("answer over TCP", format!("{} records", number(max::TCP_ANSWER_RECORDS_MAX))),
        ("names of a chain of aliases", number(max::DNS_CNAME_CHAIN_MAX)),
        ("answers that one DNS thread caches", bytes(max::DNS_CACHE_BYTES_MAX)),
        ("TCP connections", number(max::DNS_TCP_CONNECTIONS_MAX)),
        ("TCP connections of one client", number(max::DNS_TCP_CONNECTIONS_MAX / 2)),
        ("idle TCP connection", time(max::DNS_TCP_IDLE_TIMEOUT)),
        (
            "idle TCP connection while three quarters of the places are taken",
            time(max::DNS_TCP_BUSY_IDLE_TIMEOUT),
        ),
        ("time for a TLS handshake", time(max::TLS_HANDSHAKE_TIMEOUT)),
        ("headers of a query over HTTP/2", bytes(wide(max::DNS_HTTP2_HEAD_BYTES_MAX.into()))),
        ("time for a TCP message to arrive", time(max::DNS_TCP_MESSAGE_TIMEOUT)),
        ("time for a client to read TCP replies", time(max::DNS_TCP_WRITE_TIMEOUT)),
        ("answers in progress on a TCP connection", number(max::DNS_TCP_IN_FLIGHT_MAX)),
        ("replies queued on a TCP connection", bytes(max::DNS_TCP_QUEUED_BYTES_MAX)),
        (
            "incomplete messages and unread replies of all TCP connections",
            bytes(max::DNS_TCP_BUFFERED_BYTES_MAX),
        ),
        (
            "instances that a client agent prefetches",
            number(wide(max::PREFETCH_INSTANCES_DEFAULT.into())),
        ),
        ("memory for prefetched services", bytes(max::PREFETCH_BYTES_MAX)),
    ]
}

fn recursors() -> Vec<(&'static str, String)> {
    let seconds = |seconds: u32| time(Duration::from_secs(seconds.into()));
    vec![
        ("recursors", number(max::RECURSORS_MAX)),
        ("time for one recursor", time(Duration::from_millis(max::RECURSOR_TIMEOUT_MAX_MS))),
        ("time for all recursors together", time(max::FORWARD_TIME_MAX)),
        ("forwarded questions in progress", number(max::FORWARDS_MAX)),
        ("queries that wait for them", number(max::DNS_QUERIES_WAITING_MAX)),
        ("memory for cached answers", bytes(wide(max::FORWARD_CACHE_BYTES_MAX))),
        ("time that an answer is cached", seconds(max::FORWARD_TTL_MAX_SECS)),
        ("time that a negative answer is cached", seconds(max::FORWARD_NEGATIVE_TTL_MAX_SECS)),
        ("use of an expired answer while no recursor answers", time(max::FORWARD_STALE_MAX)),
    ]
}

fn zones() -> Vec<(&'static str, String)> {
    vec![
        ("one zone with all included files", bytes(max::ZONE_BYTES_MAX)),
        ("records of a zone", number(max::ZONE_RECORDS_MAX)),
        ("record types of one name", number(max::ZONE_NAME_TYPES_MAX)),
        ("aliases followed in a zone", number(max::ZONE_CNAME_CHAIN_MAX)),
        ("files that include each other", number(max::ZONE_INCLUDE_DEPTH_MAX)),
        ("steps of a `$GENERATE`", number(wide(max::GENERATE_STEPS_MAX.into()))),
        ("iterations of NSEC3", number(max::NSEC3_ITERATIONS_MAX.into())),
    ]
}

fn primary() -> Vec<(&'static str, String)> {
    let fudge = Duration::from_secs(max::TSIG_FUDGE_SECONDS.into());
    vec![
        ("records of a zone that takes updates", number(max::DYNAMIC_ZONE_RECORDS_MAX)),
        ("data of those records", bytes(max::DYNAMIC_ZONE_BYTES_MAX)),
        ("records of one name there, and so of one set", number(max::DYNAMIC_NAME_RECORDS_MAX)),
        ("data of one name", bytes(max::DYNAMIC_NAME_BYTES_MAX)),
        ("one update", bytes(1 << u16::BITS)),
        ("zone file that seeds a dynamic zone", bytes(max::IMPORT_BYTES_MAX)),
        ("updates of one key in a second", number(wide(max::UPDATES_PER_SECOND_MAX.into()))),
        ("signed messages and transfers in progress", number(max::PRIMARY_REQUESTS_MAX)),
        ("transfers in progress", number(max::TRANSFERS_MAX)),
        ("transfers in progress to one address", number(max::TRANSFERS_PER_CLIENT_MAX)),
        ("set of a service in a transfer", bytes(max::TRANSFER_RRSET_BYTES_MAX)),
        ("time for a secondary to read a zone", time(max::TRANSFER_TIMEOUT)),
        ("difference between the clocks of a signer and a server", time(fudge)),
    ]
}

fn http() -> Vec<(&'static str, String)> {
    let config = Config::new(false);
    vec![
        (
            "connections of one client address",
            number(wide(config.limits.http_max_conns_per_client.into())),
        ),
        ("request line and headers", bytes(config.http.header_bytes_max)),
        ("request body, except the value of a key", bytes(max::HTTP_BODY_BYTES_MAX)),
        ("file in `ui_config.dir`", bytes(max::UI_FILE_BYTES_MAX.try_into().unwrap())),
        ("wait of a blocking query", time(config.max_query_time)),
        ("idle connection", time(max::HTTP_IDLE_TIMEOUT)),
        ("time for the rest of a request's headers", time(max::HTTP_HEAD_READ_TIMEOUT)),
        ("time for a request's body", time(max::HTTP_BODY_TIMEOUT)),
        ("time in which a client has to read more of an answer", time(max::HTTP_WRITE_TIMEOUT)),
        (
            "time for a client to hang up after the last answer of a connection",
            time(max::HTTP_LINGER_TIMEOUT),
        ),
        (
            "bytes that the agent still reads and drops until the client hangs up",
            bytes(wide(max::HTTP_LINGER_BYTES_MAX)),
        ),
        ("request bodies in memory", bytes(max::HTTP_BODIES_BUFFERED_BYTES_MAX)),
        ("unread answers of one client address", bytes(wide(max::HTTP_CLIENT_UNREAD_BYTES_MAX))),
        ("unread answers of all clients", bytes(wide(max::HTTP_UNREAD_BYTES_MAX))),
        ("`filter` expression", bytes(max::FILTER_BYTES_MAX)),
        ("parentheses and `not` within each other in a filter", number(max::FILTER_DEPTH_MAX)),
        ("comparisons of a filter", number(max::FILTER_COMPARISONS_MAX)),
        ("regular expressions of a filter", number(max::FILTER_PATTERNS_MAX)),
        ("regular expression of a filter, compiled", bytes(max::FILTER_PATTERN_BYTES_MAX)),
        ("names in metrics that clients made up", number(max::METRIC_LABEL_VALUES_MAX)),
    ]
}

fn open_files() -> Vec<(&'static str, String)> {
    let (few, many) = (OpenFileBudget::from_limit(1_024), OpenFileBudget::from_limit(20_000));
    vec![
        ("HTTP connections, of 1,024 open files", number(few.http_connections)),
        ("HTTP connections, of 20,000 open files", number(many.http_connections)),
        ("DNS connections over TCP, of 1,024 open files", number(few.dns_connections)),
        ("RPC connections of agents, of 1,024 open files", number(few.rpc_connections)),
        ("forwarded questions, of 1,024 open files", number(few.forwarded_queries)),
        ("programs that checks run, of 1,024 open files", number(few.checks.scripts_max)),
        ("other checks that run, of 1,024 open files", number(few.checks.sockets_max)),
    ]
}

fn agent() -> Vec<(&'static str, String)> {
    let milliseconds = |time_ms: u64| time(Duration::from_millis(time_ms));
    vec![
        ("output kept of a check", bytes(Config::new(false).check_output_max_size)),
        ("name or notes of a check", bytes(max::CHECK_TEXT_BYTES_MAX)),
        ("programs that checks run at one time", number(max::SCRIPTS_RUNNING_MAX)),
        ("other checks that run at one time", number(max::NETWORK_PROBES_RUNNING_MAX)),
        ("host names that checks look up at one time", number(max::LOOKUPS_RUNNING_MAX)),
        ("interval of a check, at least", milliseconds(max::CHECK_INTERVAL_MIN_MS)),
        (
            "`deregister_critical_service_after`, at least",
            milliseconds(max::DEREGISTER_AFTER_MIN_MS),
        ),
        ("changes that are remembered", number(max::HISTORY_ENTRIES_MAX)),
        ("lines that wait to be written", number(max::LOG_LINES_QUEUED_MAX)),
        ("lines in a row about one check or service", number(wide(max::REPEATS_LOGGED_MAX.into()))),
        ("time until further changes are summed up", time(max::REPEATS_SUMMARY_INTERVAL)),
        ("field of a line", format!("{} characters", number(max::LOG_FIELD_CHARS_MAX))),
        ("clients that watch the log of one agent", number(max::MONITORS_MAX)),
        ("lines that wait for one of them", number(max::MONITOR_LINES_MAX)),
    ]
}

fn files() -> Vec<(&'static str, String)> {
    // The first as `raft::health` counts it: four times what may be proposed. The second is its own too.
    let [free_bytes_min, disk_time_max] =
        [bytes(4 * max::PROPOSED_BYTES_MAX), time(Duration::from_secs(60))];
    vec![
        ("configuration file", bytes(wide(max::CONFIG_FILE_BYTES_MAX))),
        ("files of a configuration folder", number(max::CONFIG_FILES_MAX)),
        ("template of addresses", bytes(max::TEMPLATE_BYTES_MAX)),
        ("blocks and parentheses within each other in a template", number(max::TEMPLATE_DEPTH_MAX)),
        ("interface addresses that templates see", number(max::INTERFACE_ADDRESSES_MAX)),
        ("snapshot to restore, packed or unpacked", bytes(wide(max::SNAPSHOT_STATE_BYTES_MAX))),
        ("padding after the files of a snapshot", bytes(wide(max::SNAPSHOT_PADDING_BYTES_MAX))),
        ("record of a snapshot", bytes(wide(max::SNAPSHOT_RECORD_BYTES_MAX))),
        ("snapshots taken at one time", number(max::SNAPSHOTS_RUNNING_MAX)),
        ("time for each 64 KiB of a snapshot", time(max::SNAPSHOT_CHUNK_TIMEOUT)),
        ("time for a whole snapshot to restore", time(max::SNAPSHOT_BODY_TIMEOUT)),
        (
            "time after which an interrupted restore is forgotten",
            time(max::STAGED_RESTORE_IDLE_MAX),
        ),
        ("time for agents to join after a restore", time(max::RESTORED_NODE_GRACE)),
        ("free disk space, at least", free_bytes_min),
        ("time for the disk to answer", disk_time_max),
    ]
}

/// A number as people write it: `65,536`.
fn number(number: usize) -> String {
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

fn bytes(bytes: usize) -> String {
    let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let unit = units.into_iter().find(|(_, size)| bytes != 0 && bytes.is_multiple_of(*size));
    let (name, size) = unit.unwrap_or(("bytes", 1));
    format!("{} {name}", number(bytes / size))
}

fn time(time: Duration) -> String {
    let seconds = time.as_secs();
    let units = [("h", 3_600), ("min", 60)];
    let unit = units.into_iter().find(|(_, size)| seconds != 0 && seconds.is_multiple_of(*size));
    let (name, size) = unit.unwrap_or(("s", 1));
    format!("{} {name}", seconds / size)
}

fn wide(number: u64) -> usize {
    usize::try_from(number).expect("a machine has 64 bits")
}
