use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::sync::Arc;

use expect_test::{Expect, expect};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{A, CNAME, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_base::model::time::Now;

use super::{AnswerTrust, CacheLookup, ForwardCache, clamp_ttls};
use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamQuery};

fn name(text: &str) -> Name {
    Name::from_ascii(text).unwrap()
}

fn a_query(text: &str) -> UpstreamQuery {
    let kind = RecordType::A;
    UpstreamQuery { name: name(text), qtype: kind, dnssec_ok: false, checking_disabled: false }
}

fn a_record(owner: &str, ttl: u32) -> Record {
    Record::from_rdata(name(owner), ttl, RData::A(A(Ipv4Addr::LOCALHOST)))
}

fn cname(owner: &str, ttl: u32) -> Record {
    Record::from_rdata(name(owner), ttl, RData::CNAME(CNAME(name("b."))))
}

fn soa(ttl: u32, minimum: u32) -> Record {
    let soa = SOA::new(name("ns."), name("root."), 1, 1, 1, 1, minimum);
    Record::from_rdata(name("."), ttl, RData::SOA(soa))
}

fn upstream_answer(
    rcode: ResponseCode,
    answers: Vec<Record>,
    authorities: Vec<Record>,
) -> UpstreamAnswer {
    UpstreamAnswer { answers, authorities, ..UpstreamAnswer::empty(rcode) }
}

fn format_lookup(found: &CacheLookup) -> String {
    let records = |answer: &UpstreamAnswer| {
        let sections = [&answer.answers, &answer.authorities, &answer.additionals];
        let sections = sections.map(|records| {
            records.iter().map(|r| format!("{} {}", r.record_type(), r.ttl)).collect::<Vec<_>>()
        });
        format!("{:?} {}", answer.rcode, sections.map(|texts| texts.join(" ")).join(" | "))
    };
    match found {
        CacheLookup::Missing => "missing".to_owned(),
        CacheLookup::Fresh(answer) => format!("fresh {}", records(answer)),
        CacheLookup::Failed(failure) => format!("failed {failure:?}"),
        CacheLookup::Stale(answer, recheck) => {
            let since = answer.stale_for.unwrap_or_default().as_secs();
            format!("stale {since}s {recheck:?} {}", records(answer))
        }
    }
}

/// Caches `answer` at time 0 and asserts the lookup result at each of `seconds`.
fn check(answer: UpstreamAnswer, seconds: &[u64], expected: &Expect) {
    let cache = ForwardCache::new(1 << 20);
    cache.insert(a_query("a."), &Arc::new(clamp_ttls(answer)), AnswerTrust::Normal, Now(0));
    let mut formatted = String::new();
    for second in seconds {
        let found = cache.lookup(&a_query("A."), Now(second * 1_000));
        writeln!(formatted, "{second}: {}", format_lookup(&found)).unwrap();
    }
    expected.assert_eq(&formatted);
}

#[test]
fn answer_expires_with_its_shortest_ttl() {
    let mut answer = upstream_answer(
        ResponseCode::NoError,
        vec![cname("a.", 100), a_record("b.", 40)],
        vec![a_record("ns.", 20)],
    );
    answer.additionals = vec![a_record("ns.", 5)];
    check(
        answer,
        &[0, 4, 5, 20, 39, 40, 86_439, 86_440],
        &expect![[r#"
        0: fresh NoError CNAME 100 A 40 | A 20 | A 5
        4: fresh NoError CNAME 96 A 36 | A 16 | A 1
        5: fresh NoError CNAME 95 A 35 | A 15 | 
        20: fresh NoError CNAME 80 A 20 |  | 
        39: fresh NoError CNAME 61 A 1 |  | 
        40: stale 0s Due NoError CNAME 30 A 30 | A 30 | A 30
        86439: stale 86399s Due NoError CNAME 30 A 30 | A 30 | A 30
        86440: missing
    "#]],
    );
}

#[test]
fn recovery_clears_cached_failures() {
    let cache = ForwardCache::new(1 << 20);
    let answer = upstream_answer(ResponseCode::NoError, vec![a_record("a.", 1)], vec![]);
    cache.insert(a_query("a."), &Arc::new(clamp_ttls(answer)), AnswerTrust::Normal, Now(0));
    for name in ["a.", "b."] {
        cache.insert_failure(a_query(name), UpstreamError::Unreachable, Now(2_000));
    }
    let found =
        |now| ["a.", "b."].map(|name| format_lookup(&cache.lookup(&a_query(name), Now(now))));
    let later = "stale 2s Later NoError A 30 |  | ";
    assert_eq!(found(3_000), [later, "failed Unreachable"]);
    cache.record_recursor_recovery(Now(3_000));
    assert_eq!(found(3_000), ["stale 2s Due NoError A 30 |  | ", "missing"]);
    cache.insert_failure(a_query("b."), UpstreamError::Unreachable, Now(3_000));
    assert_eq!(found(3_001)[1], "failed Unreachable", "this failure came after the recovery");
}

#[test]
fn ttls_are_clamped() {
    // A TTL with the top bit set is treated as zero (RFC 2181 §8).
    let answer = |ttl| upstream_answer(ResponseCode::NoError, vec![a_record("a.", ttl)], vec![]);
    check(
        answer(i32::MAX.unsigned_abs()),
        &[0, 86_399, 86_400],
        &expect![[r#"
        0: fresh NoError A 86400 |  | 
        86399: fresh NoError A 1 |  | 
        86400: stale 0s Due NoError A 30 |  | 
    "#]],
    );
    check(
        answer(1 << 31),
        &[0],
        &expect![[r#"
        0: missing
    "#]],
    );
    check(
        answer(0),
        &[0],
        &expect![[r#"
        0: missing
    "#]],
    );
}

#[test]
fn negative_answer_uses_soa_ttl() {
    let nxdomain = |authorities| upstream_answer(ResponseCode::NXDomain, vec![], authorities);
    check(
        nxdomain(vec![soa(300, 60)]),
        &[0, 59, 60],
        &expect![[r#"
        0: fresh NXDomain  | SOA 60 | 
        59: fresh NXDomain  | SOA 1 | 
        60: stale 0s Due NXDomain  | SOA 30 | 
    "#]],
    );
    check(
        nxdomain(vec![soa(30, 60)]),
        &[0, 30],
        &expect![[r#"
        0: fresh NXDomain  | SOA 30 | 
        30: stale 0s Due NXDomain  | SOA 30 | 
    "#]],
    );
    check(
        nxdomain(vec![soa(86_400, 86_400)]),
        &[0, 10_799, 10_800],
        &expect![[r#"
        0: fresh NXDomain  | SOA 10800 | 
        10799: fresh NXDomain  | SOA 1 | 
        10800: stale 0s Due NXDomain  | SOA 30 | 
    "#]],
    );
    check(
        nxdomain(vec![a_record("ns.", 60)]),
        &[0],
        &expect![[r#"
        0: missing
    "#]],
    );
    let nodata = upstream_answer(ResponseCode::NoError, vec![], vec![soa(300, 60)]);
    check(
        nodata,
        &[0, 59, 60],
        &expect![[r#"
        0: fresh NoError  | SOA 60 | 
        59: fresh NoError  | SOA 1 | 
        60: stale 0s Due NoError  | SOA 30 | 
    "#]],
    );
    // A CNAME that leads to a negative answer expires with the shorter of the two TTLs.
    let with_cname = |rcode| upstream_answer(rcode, vec![cname("a.", 10)], vec![soa(300, 60)]);
    check(
        with_cname(ResponseCode::NXDomain),
        &[9, 10],
        &expect![[r#"
        9: fresh NXDomain CNAME 1 | SOA 51 | 
        10: stale 0s Due NXDomain CNAME 30 | SOA 30 | 
    "#]],
    );
    check(
        with_cname(ResponseCode::NoError),
        &[9, 10],
        &expect![[r#"
        9: fresh NoError CNAME 1 | SOA 51 | 
        10: stale 0s Due NoError CNAME 30 | SOA 30 | 
    "#]],
    );
    let open_chain = upstream_answer(ResponseCode::NoError, vec![cname("a.", 100)], vec![]);
    check(
        open_chain,
        &[29, 30],
        &expect![[r#"
            29: fresh NoError CNAME 71 |  | 
            30: stale 0s Due NoError CNAME 30 |  | 
        "#]],
    );
}

#[test]
fn failure_is_cached_briefly_and_keeps_stale_answer() {
    let cache = ForwardCache::new(1 << 20);
    let answer =
        || Arc::new(upstream_answer(ResponseCode::NoError, vec![a_record("a.", 10)], vec![]));
    let mut formatted = String::new();
    let mut log_lookup = |seconds: u64, cache: &ForwardCache| {
        let found = format_lookup(&cache.lookup(&a_query("a."), Now(seconds * 1_000)));
        writeln!(formatted, "{seconds}: {found}").unwrap();
    };
    cache.insert_failure(a_query("a."), UpstreamError::Useless, Now(0));
    for seconds in 0..3 {
        log_lookup(seconds, &cache);
    }
    cache.insert(a_query("a."), &answer(), AnswerTrust::Normal, Now(3_000));
    cache.insert_failure(a_query("a."), UpstreamError::Unreachable, Now(13_000));
    for seconds in [12, 13, 42, 43] {
        log_lookup(seconds, &cache);
    }
    // Once the old answer is too old to be served stale, the failure replaces it.
    cache.insert_failure(a_query("a."), UpstreamError::Unreachable, Now(86_413_000));
    for seconds in [86_413, 86_415] {
        log_lookup(seconds, &cache);
    }
    // An uncacheable answer removes the previous entry.
    cache.insert(a_query("a."), &answer(), AnswerTrust::Normal, Now(86_420_000));
    let nothing = upstream_answer(ResponseCode::NoError, vec![a_record("a.", 0)], vec![]);
    cache.insert(a_query("a."), &Arc::new(nothing), AnswerTrust::Normal, Now(86_421_000));
    log_lookup(86_421, &cache);
    expect![[r#"
        0: failed Useless
        1: failed Useless
        2: missing
        12: fresh NoError A 1 |  | 
        13: stale 0s Later NoError A 30 |  | 
        42: stale 29s Retry NoError A 30 |  | 
        43: stale 30s Due NoError A 30 |  | 
        86413: failed Unreachable
        86415: missing
        86421: missing
    "#]]
    .assert_eq(&formatted);
}

#[test]
fn cache_key_ignores_only_case() {
    let cache = ForwardCache::new(1 << 20);
    let answer = Arc::new(upstream_answer(ResponseCode::NoError, vec![a_record("a.", 10)], vec![]));
    cache.insert(a_query("Www.Example."), &answer, AnswerTrust::Normal, Now(0));
    let is_found =
        |query: &UpstreamQuery| matches!(cache.lookup(query, Now(0)), CacheLookup::Fresh(_));
    assert!(is_found(&a_query("wWW.eXAMPLE.")));
    assert!(!is_found(&a_query("ww.example.")));
    assert!(!is_found(&UpstreamQuery { qtype: RecordType::AAAA, ..a_query("www.example.") }));
    assert!(!is_found(&UpstreamQuery { dnssec_ok: true, ..a_query("www.example.") }));
    assert!(!is_found(&UpstreamQuery { checking_disabled: true, ..a_query("www.example.") }));
}

#[test]
fn random_names_do_not_evict_hot_entries() {
    const BYTES_MAX: u64 = 1 << 20;
    let cache = ForwardCache::new(BYTES_MAX);
    let answer =
        Arc::new(upstream_answer(ResponseCode::NoError, vec![a_record("a.", 3_600)], vec![]));
    let hot: Vec<UpstreamQuery> =
        (0..200).map(|number| a_query(&format!("hot-{number}."))).collect();
    let mut misses = 0;
    for round in 0..200_u32 {
        for query in &hot {
            if !matches!(cache.lookup(query, Now(0)), CacheLookup::Fresh(_)) {
                misses += 1;
                cache.insert(query.clone(), &answer, AnswerTrust::Normal, Now(0));
            }
        }
        for number in 0..500 {
            let random = a_query(&format!("random-{round}-{number}."));
            match number % 2 {
                0 => cache.insert(random, &answer, AnswerTrust::Normal, Now(0)),
                _ => cache.insert_failure(random, UpstreamError::Useless, Now(0)),
            }
        }
        assert!(
            cache.entry_count_and_bytes().1 <= BYTES_MAX,
            "{:?}",
            cache.entry_count_and_bytes()
        );
    }
    // Expect one miss per name, plus a few while the cache warms up.
    assert!(misses <= 240, "{misses} of 40,000 lookups for 200 names missed the cache");
    assert!(
        BYTES_MAX / 2 < cache.entry_count_and_bytes().1,
        "the flood should fill the cache: {:?}",
        cache.entry_count_and_bytes()
    );
}

#[test]
fn oversized_answer_is_not_cached() {
    let cache = ForwardCache::new(64 << 10);
    let records = (0..1_000).map(|_| a_record("a.", 60)).collect();
    cache.insert(
        a_query("a."),
        &Arc::new(upstream_answer(ResponseCode::NoError, records, vec![])),
        AnswerTrust::Normal,
        Now(0),
    );
    assert_eq!(format_lookup(&cache.lookup(&a_query("a."), Now(0))), "missing");
    assert_eq!(cache.entry_count_and_bytes(), (0, 0));
}
