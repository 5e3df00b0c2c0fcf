//! Runs the conformance files `tests/dns/*.dns`.
//!
//! # File format
//! ```text
//! # A comment.
//! config only_passing = true
//! config service_ttl web = 30
//! node n1 192.0.2.1 meta rack=r1
//! service web on n1 id=web1 port=80 addr=192.0.2.10 tags=v1,v2 weight=3/1
//! check web-http on n1 service=web1 critical
//!
//! ? web.service.consul SRV +noedns
//! status NXDOMAIN, flags qr aa rd, 88 bytes
//! …
//! ```
//! - `config`, `zone`, `forward` and `recursor` must come first, because a real agent reads them at startup.
//!   `config` accepts the keys of `dns_config`, plus `domain`, `alt_domain` and `locality`.
//! - `zone APEX` defines a zone. The zone file follows, indented by two spaces, which are stripped.
//! - `forward APEX` forwards a zone to a server of its own, which gives the responses that `recursor`
//!   scripts for the zone's names. The agent has a recursor only if other names are scripted too.
//! - `recursor NAME TYPE [RCODE|silent] [+do]` scripts the recursor's response to that question;
//!   with `+do`, only to queries that request DNSSEC records. The records follow, indented, in the
//!   response format: `answer NAME TTL IN TYPE DATA`, `authority …`, `additional …`. With `silent`
//!   the recursor never responds. Unscripted questions get SERVFAIL. In-process, the responder
//!   receives these responses on request, and its upstream queries are listed in order before the
//!   answer, as `ask NAME TYPE [do] [cd]`. The real agent queries a recursor on loopback.
//! - `node NAME ADDRESS [meta KEY=VALUE]… [tagged KEY=ADDRESS]… [locality REGION/ZONE]`, `service
//!   NAME on NODE [id=ID] [port=N] [ports=NAME:N,…] [addr=ADDRESS] [tags=A,B] [tagged=KEY=ADDRESS]…
//!   [meta=KEY=VALUE]… [weight=PASSING/WARNING] [priority=N] [locality=REGION/ZONE]` and `check ID
//!   on NODE [service=ID] STATUS` register catalog entries, which only later queries see. Use
//!   double quotes for a value that contains spaces. The first of `ports` is the default, and
//!   `/ZONE` is optional. Repeat a `check` line to change the check's status.
//! - `query NAME for SERVICE [template] [regexp=R] [ttl=DURATION] [tags=A,!B] [near=NODE]
//!   [nodemeta=KEY=VALUE] [ignore=CHECK] [passing] [connect]` stores a prepared query. The name `-`
//!   means the empty name.
//! - `age SECONDS` sets how stale the catalog is. It only works in-process, because a single
//!   server's catalog is never stale.
//! - `? NAME TYPE [OPTION]…` sends a query, and `? raw HEX…` sends raw bytes. The following lines,
//!   up to an empty line, are the complete expected response in the format of
//!   `lictor_dns::responder::text`, normalized: sections are sorted and SOA serials hidden.
//!   `ignored` means that no response is sent.
//! - The options are `+tcp`, `+noedns`, `+edns=SIZE`, `+ednsversion=N`, `+ednsflags=0xN`,
//!   `+ednsopt=CODE[:HEX]`, `+do`, `+norec`, `+cd`, `+ad`, `+zflag`, `+opcode=N` and `+class=N`.
//!   The default is UDP, EDNS 1232 and RD. `+some` marks a response that contains a random subset
//!   of the records: another seed selects different records of the same size.
//!
//! `UPDATE_EXPECT=1` rewrites the expected responses; review the diff afterwards.
//!
//! [`file`] parses a file. [`in_process`] produces the responses that are compared with the
//! expected ones. [`live`] repeats the registrations and queries against a real agent, over UDP and
//! TCP.

use std::path::Path;

mod file;

mod client_agent;

mod in_process;

mod recursor;

mod live;

mod robustness;

mod upstream;

mod metrics;

mod tcp;

use self::file::ConformanceFile;
use self::in_process::InProcessServer;
use self::live::compare_with_live_agent;
pub(crate) use self::live::query_udp;

/// Checks a conformance file against the in-process responder, then against a real agent.
fn check_file(path: &Path) {
    let text = fs_err::read_to_string(path).unwrap();
    let name = path.file_name().unwrap().to_string_lossy();
    let outcome = run_in_process(&text).unwrap_or_else(|error| panic!("{name}:{error}"));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs_err::write(path, outcome.rewritten).unwrap();
    } else {
        let errors = outcome.differences.iter().map(|error| format!("{name}:{error}"));
        assert!(outcome.differences.is_empty(), "\n{}", errors.collect::<String>());
    }
    let errors = compare_with_live_agent(&ConformanceFile::parse(&text).unwrap());
    let errors: String = errors.iter().map(|error| format!("{name}:{error}\n")).collect();
    assert!(errors.is_empty(), "\n{errors}");
}

#[test]
#[ignore = "needs the files that tests/previous-release/run extracts"]
fn files_of_previous_release_pass() {
    let version = regex::Regex::new(r#"TXT "lictor [\d.]+""#).unwrap();
    crate::release_files::check_release_files("dns", |_, text| {
        let text =
            version.replace_all(text, concat!("TXT \"lictor ", env!("CARGO_PKG_VERSION"), "\""));
        let mut errors = run_in_process(&text).unwrap().differences;
        errors.extend(compare_with_live_agent(&ConformanceFile::parse(&text).unwrap()));
        errors
    });
}

mod files {
    each_file! { "tests/dns", "dns", super::check_file,
        consul_a_record_limit consul_addr consul_age consul_aliases consul_alt_domain consul_apex
        consul_apex_bare consul_apex_servers consul_clients_allowed consul_clients_denied
        consul_disable_compression consul_domain consul_enable_truncate consul_enable_truncate_on
        consul_forward consul_health consul_health_only_passing consul_hosts consul_identity_off
        consul_max_udp_size consul_named_ports consul_node consul_odd_names consul_query
        consul_query_near consul_query_template consul_record_too_large consul_reverse
        consul_service consul_service_defaults consul_service_tags consul_srv
        consul_srv_without_meta consul_stale_off consul_tagged_addresses consul_udp_answer_limit
        consul_unknown consul_zone_beside lictor_fail_open lictor_forward_zones
        lictor_forward_zones_only lictor_host_names lictor_locality lictor_priority
        lictor_usable_addresses lictor_weights reverse_zone_and_catalog rfc1034_aliases
        rfc1034_occluded
        rfc1034_referrals rfc1034_zones rfc1035_malformed rfc1464_meta rfc2181_large_sets
        rfc2308_families rfc2308_negative rfc2308_subzones rfc2782_cname_targets rfc2782_names
        rfc3225_dnssec_ok rfc3597_unknown_types rfc4035_parents rfc4035_signed rfc4035_truncation
        rfc4343_case rfc4592_delegating rfc4592_empty_nonterminals rfc4592_wildcards
        rfc5001_identity rfc5155_hashed rfc6672_dname rfc6763_browse rfc6763_browse_off
        rfc6891_truncation rfc7828_keepalive rfc7871_client_subnet rfc7873_cookies rfc8482_any
        rfc8906_edns rfc9460_svcb rfc9462_resolver rfc9471_glue
    }
}

struct FileOutcome {
    /// One entry per mismatch, with its line number and the expected and actual responses.
    differences: Vec<String>,
    /// The file's text, with the actual responses in place of the expected ones.
    rewritten: String,
}

/// Runs the conformance file `text` against the in-process responder.
fn run_in_process(text: &str) -> Result<FileOutcome, String> {
    let file = ConformanceFile::parse(text)?;
    let mut server = InProcessServer::new().map_err(|error| error.to_string())?;
    let mut answers = Vec::new();
    for (line, step) in &file.steps {
        let answer = server.run_step(step).map_err(|error| format!("{line}: {error}"))?;
        answers.extend(answer.map(|answer| (*line, answer)));
    }
    let mut differences = Vec::new();
    for ((line, answer), expected) in answers.iter().zip(&file.expected) {
        if answer != expected {
            let difference =
                format!("{line}: unexpected answer\n--- expected\n{expected}--- actual\n{answer}");
            differences.push(difference);
        }
    }
    Ok(FileOutcome { differences, rewritten: rewrite_expectations(text, &answers) })
}

/// Replaces the expected responses in `text` with `answers`, which are keyed by the query's line
/// number.
fn rewrite_expectations(text: &str, answers: &[(usize, String)]) -> String {
    let mut rewritten = String::new();
    let mut answers = answers.iter().peekable();
    let mut is_expectation = false;
    for (index, line) in text.lines().enumerate() {
        is_expectation &= !line.trim().is_empty();
        if is_expectation {
            continue;
        }
        rewritten.push_str(line);
        rewritten.push('\n');
        if let Some((_, answer)) = answers.next_if(|(query_line, _)| *query_line == index + 1) {
            rewritten.push_str(answer);
            is_expectation = true;
        }
    }
    rewritten
}

/// Runs the conformance file `text` and returns its errors or mismatches, or `"passed"`.
fn run_and_summarize(text: &str) -> String {
    match run_in_process(text) {
        Ok(outcome) if outcome.differences.is_empty() => "passed".to_owned(),
        Ok(outcome) => outcome.differences.concat(),
        Err(error) => error,
    }
}

#[test]
fn wrong_expectation_fails() {
    let text = "node n1 192.0.2.1\n\n? n1.node.consul A\nstatus NXDOMAIN\n";
    let summary = run_and_summarize(text);
    assert!(summary.starts_with("3: unexpected answer\n--- expected\nstatus NXDOMAIN\n"));
    assert!(summary.contains("answer n1.node.consul. 0 IN A 192.0.2.1"), "{summary}");
}

#[test]
fn rewritten_file_passes() {
    let text = "node n1 192.0.2.1\n\n? n1.node.consul A\nstatus NXDOMAIN\n\n# End.\n";
    let rewritten = run_in_process(text).unwrap().rewritten;
    assert_eq!(run_and_summarize(&rewritten), "passed");
    assert!(rewritten.ends_with("\n\n# End.\n"), "{rewritten}");
}

#[test]
fn malformed_files_fail_with_their_line() {
    let check =
        |text: &str, expected: &str| assert_eq!(run_and_summarize(text), expected, "{text}");
    check("node n1 192.0.2.1\n", "0: the file has no questions");
    check(
        "nod n1",
        "1: unknown keyword `nod`; expected one of `config zone forward recursor age node service check query ?`",
    );
    check("node n1", "1: a node needs a name and an address");
    check("node n1 a..b\n? a A", "1: `a..b` is neither an IP address nor a host name");
    check("service web n1", "1: a service needs `NAME on NODE`");
    check("service web on n1 prot=1", "1: unknown service option `prot`");
    check("service web on n1 port=x", "1: invalid number `x` for `port`");
    check("check c on n1 fine", "1: unknown status `fine`");
    check("config colour = red\n? a A", "1: there is no setting `colour`");
    check("node n1 192.0.2.1\nconfig node_ttl = 1", "2: `config` must come before all other lines");
    check(
        "service web on n1\n? a A",
        "1: failed inserting service: Missing node registration for \"n1\"",
    );
    check("? a", "1: a question needs a name and a type");
    check("? a A +fast", "1: unknown option `+fast`");
    check(
        "? a NONSENSE",
        "1: `NONSENSE` is not a record type; use a mnemonic such as A, SRV, CAA or ANY, or a number as in TYPE65280",
    );
    check("? raw 0g", "1: invalid hex string `0g`");
    check("node \"n1", "1: unterminated quote");
    check(
        "node n1 192.0.2.1 rack=r1",
        "1: a node's address can only be followed by `meta KEY=VALUE` or `tagged KEY=ADDRESS`",
    );
    check("node n1 192.0.2.1 tagged lan", "1: expected `KEY=VALUE`, found `lan`");
    check("service web on n1 tagged=lan", "1: expected `KEY=VALUE`, found `lan`");
    check("query q1 web", "1: a query needs `NAME for SERVICE`");
    check("query q1 for web colour=red", "1: unknown query option `colour`");
    check(
        "query q1 for web\nquery q1 for web\n? a A",
        "2: name 'q1' aliases an existing query name",
    );
    check("age x", "1: invalid number `x` for `age`");
    check("node n1 192.0.2.1\nzone a.test", "2: `zone` must come before all other lines");
    check("zone a.test b", "1: a zone needs a name, with its records on the following lines");
    check(
        "zone a.test\n  @ A 192.0.2.1\n\n? a A",
        "1: a.test.zone:1:1: the zone has no SOA\n  hint: begin it with the SOA record of its apex\n",
    );
    check("recursor a.test", "1: a recursor needs a query name and type");
    check("recursor a.test A RED", "1: unknown recursor option `RED`");
    check("recursor a.test A\n  a.test. 1 IN A 192.0.2.1", "2: unknown section `a.test.`");
    check(
        "recursor a.test A\n  answer a.test. 1 IN A x",
        "2: invalid record `a.test. 1 IN A x`: record:3:16: `x` is not a valid IPv4 address",
    );
    check("node n1 192.0.2.1\n  x", "2: only the records of a zone or recursor may be indented");
}
