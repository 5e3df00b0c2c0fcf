//! Tests the zone parser's limits, its error locations, and its handling of truncated or corrupt
//! files.

use std::collections::BTreeMap;
use std::fmt::Write;

use expect_test::{Expect, expect};
use hickory_proto::rr::RData;
use hickory_proto::rr::rdata::A;
use lictor_base::model::limits::{
    ERRORS_COLLECTED_MAX, ZONE_BYTES_MAX, ZONE_ENTRY_TOKENS_MAX, ZONE_FILES_MAX,
    ZONE_NAME_TYPES_MAX, ZONE_RECORDS_MAX,
};
use lictor_base::model::number::Ttl;

use super::{format_parse_error, format_zone};
use crate::zone::diagnostics::ZoneDiagnostics;
use crate::zone::draft::{DraftRecord, ZoneDraft};
use crate::zone::{
    IncludeResolver, IncludedFile, NoIncludes, parse_zone_file, parse_zone_name, source,
};

struct MemoryFiles(BTreeMap<String, Vec<u8>>);

impl IncludeResolver for MemoryFiles {
    fn read(&mut self, path: &str, _from: &str) -> Result<IncludedFile, String> {
        let bytes = self.0.get(path).cloned().ok_or("it is not there")?;
        Ok(IncludedFile { name: path.to_owned(), bytes })
    }
}

/// Parses a zone and its includes. Returns the formatted zone, or the formatted errors.
fn parse_and_format(text: &[u8], includes: &[(&str, Vec<u8>)]) -> String {
    let includes = includes.iter().map(|(name, bytes)| ((*name).to_owned(), bytes.clone()));
    let mut files = MemoryFiles(includes.collect());
    match parse_zone_file("zone", text, parse_zone_name("test").as_ref(), &mut files) {
        Ok(parsed) => format_zone(&parsed.zone),
        Err(failure) => format_parse_error(&failure),
    }
}

fn check(text: &[u8], includes: &[(&str, Vec<u8>)], expect: &Expect) {
    expect.assert_eq(&parse_and_format(text, includes));
}

#[test]
fn zone_size_is_limited() {
    let large = vec![b';'; ZONE_BYTES_MAX - 3];
    let mut sources = source::SourceMap::default();
    assert!(sources.add_file("a", &large).1.is_ok());
    assert!(sources.add_file("b", b"; x").1.is_ok());
    let error = sources.add_file("c", b";").1.unwrap_err();
    assert_eq!(error.message, "the zone's files have more than 256 MiB");
}

#[test]
fn include_count_is_limited() {
    let text = "$INCLUDE x\n".repeat(ZONE_FILES_MAX + 1);
    let output = parse_and_format(text.as_bytes(), &[("x", Vec::new())]);
    expect![[r#"
        x:1:1: more than 1000 files are included
          hint: combine them into fewer files
        x:1:1: more than 1000 files are included
          hint: combine them into fewer files
    "#]]
    .assert_eq(&output);
}

#[test]
fn tokens_per_record_are_limited() {
    let text = format!("@ 1 TXT {}\n@ 1 A x", "x ".repeat(ZONE_ENTRY_TOKENS_MAX));
    check(
        text.as_bytes(),
        &[],
        &expect![[r#"
        zone:1:131075: more than 65536 tokens in one record
        zone:2:7: `x` is not a valid IPv4 address
    "#]],
    );
}

#[test]
fn record_count_is_limited() {
    let mut draft = ZoneDraft { record_count: ZONE_RECORDS_MAX - 1, ..ZoneDraft::default() };
    let mut diagnostics = ZoneDiagnostics::default();
    let owner = parse_zone_name("a.test").unwrap();
    for offset in 0..3 {
        let mark = source::SourceMark { source: 0, offset };
        let data = RData::A(A::new(192, 0, 2, 1));
        draft.add(
            &owner,
            DraftRecord { type_code: 1, ttl: Some(Ttl(1)), data, mark },
            &mut diagnostics,
        );
        assert_eq!(draft.is_over_record_limit(), 0 < offset);
    }
    let mut sources = source::SourceMap::default();
    let _ = sources.add_file("zone", b"abc");
    let errors = sources.to_errors_with_locations(&diagnostics.errors);
    let output: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(output, ["zone:1:2: more than 8000000 records\n  hint: split the zone"]);
}

#[test]
fn types_per_name_are_limited() {
    let mut text = "$TTL 1\n@ SOA a b 1 1 1 1 1\n@ NS a\na A 192.0.2.1\n".to_owned();
    for type_code in 1_000..1_000 + ZONE_NAME_TYPES_MAX {
        writeln!(text, "b TYPE{type_code} \\# 0").unwrap();
    }
    assert!(parse_and_format(text.as_bytes(), &[]).starts_with("zone test., 3 names"));
    text += "b TYPE65000 \\# 0\nb TYPE1000 \\# 1 00\n";
    check(
        text.as_bytes(),
        &[],
        &expect![[r#"
        zone:261:1: `b.test.` has more than 256 types
    "#]],
    );
}

#[test]
fn error_count_is_limited() {
    let text = "x y z\n".repeat(ERRORS_COLLECTED_MAX * 3);
    let failure =
        parse_zone_file("zone", text.as_bytes(), parse_zone_name("test").as_ref(), &mut NoIncludes);
    let errors = failure.unwrap_err().errors;
    assert_eq!(errors.len(), ERRORS_COLLECTED_MAX);
    let last = errors.last().unwrap().location.clone().unwrap();
    assert_eq!(usize::try_from(last.line).unwrap(), ERRORS_COLLECTED_MAX);
}

#[test]
fn truncated_or_corrupt_files_never_panic() {
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/zones");
    let mut random = fastrand::Rng::with_seed(3);
    let mut good = 0;
    let mut bad = 0;
    for entry in fs_err::read_dir(dir).unwrap() {
        let Ok(text) = fs_err::read(entry.unwrap().path()) else { continue };
        for round in 0..100 {
            let mut text = text.clone();
            if round % 2 == 0 {
                text.truncate(random.usize(..=text.len()));
            }
            for _ in 0..random.usize(..4) {
                let special_bytes = b"();\"\\\n $@.{}0\xff\0\t=,-\\#";
                if let Some(byte) = random.choice(text.iter_mut()) {
                    *byte = *random.choice(special_bytes).unwrap();
                }
            }
            match parse_zone_file("zone", &text, parse_zone_name("test").as_ref(), &mut NoIncludes)
            {
                Ok(_) => good += 1,
                Err(failure) => {
                    assert!(!failure.errors.is_empty());
                    bad += 1;
                }
            }
        }
    }
    assert!(100 < good && 1_000 < bad, "{good} good, {bad} bad");
}
