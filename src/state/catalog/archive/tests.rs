//! Tests snapshot files: round trips, truncation, bit flips, size limits and foreign files.

use std::io::{Read, Write};

use data_encoding::HEXLOWER;
use expect_test::{Expect, expect};
use fastrand::Rng;
use flate2::Compression;
use flate2::write::GzEncoder;
use lictor_base::model::limits::{
    KV_VALUE_BYTES_MAX, SNAPSHOT_PADDING_BYTES_MAX, SNAPSHOT_STATE_BYTES_MAX,
};
use lictor_base::model::name::Datacenter;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;

use crate::acl::stored::AclPolicy;
use crate::catalog::apply::apply;
use crate::catalog::archive::trailer::TrailerWriter;
use crate::catalog::archive::{
    AclRuleParser, Archive, ArchiveError, ArchiveMeta, ArchivedServer, read, table_stats, write,
};
use crate::catalog::backup::encode;
use crate::catalog::fixture::{kv_set, random_command};
use crate::catalog::{Catalog, Command};

/// Builds a catalog by applying `commands` random commands.
fn random_catalog(commands: u64) -> Catalog {
    seeded_catalog(5, commands)
}

fn seeded_catalog(seed: u64, commands: u64) -> Catalog {
    let mut rng = Rng::with_seed(seed);
    let mut catalog = Catalog::default();
    for revision in (1..=commands).map(Revision) {
        // Leave out restore commands, which would make the catalog's revision jump to that of the
        // restored backup.
        let commands = std::iter::repeat_with(|| random_command(&mut rng));
        let mut others = commands.filter(|command| !matches!(command, Command::Restore(_)));
        apply(&mut catalog, revision, Now(revision.0 * 1000), &others.next().unwrap());
    }
    catalog.without_pending_restore()
}

fn meta_for(catalog: &Catalog) -> ArchiveMeta {
    let address = "127.0.0.1:8300".to_owned();
    let server = ArchivedServer { suffrage: 0, id: "7d6434d6".to_owned(), address };
    ArchiveMeta::new(catalog.table_revisions().applied.0, 2, 1_795_578_639_576, vec![server])
}

fn write_archive(catalog: &Catalog) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(
        catalog,
        &Datacenter::new("dc1").unwrap(),
        meta_for(catalog),
        Now(1_795_578_639_576),
        &mut bytes,
    )
    .unwrap();
    bytes
}

/// Decompresses a snapshot as a standard gzip tool would.
fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let mut unpacked = Vec::new();
    flate2::read::MultiGzDecoder::new(bytes).read_to_end(&mut unpacked).unwrap();
    unpacked
}

/// Builds a gzipped tar archive of `files`, with a checksum trailer.
fn pack_files(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let gzip = GzEncoder::new(TrailerWriter::new(&mut bytes), Compression::fast());
    let mut tar = tar::Builder::new(gzip);
    for (name, content) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        tar.append_data(&mut header, name, *content).unwrap();
    }
    tar.into_inner().unwrap().finish().unwrap().finish().unwrap();
    bytes
}

/// Builds a snapshot from `meta.json` and `state.bin`, with a matching `SHA256SUMS`.
fn pack_with_checksums(meta: &[u8], state: &[u8]) -> Vec<u8> {
    use sha2::{Digest, Sha256};
    let hex = |bytes: &[u8]| HEXLOWER.encode(&Sha256::digest(bytes));
    let sums = format!("{}  meta.json\n{}  state.bin\n", hex(meta), hex(state));
    pack_files(&[("meta.json", meta), ("state.bin", state), ("SHA256SUMS", sums.as_bytes())])
}

/// A stub ACL rule parser that always returns the rules of the `global-management` policy. That
/// suffices because every randomly generated policy has those rules.
pub(super) const RULE_PARSER: AclRuleParser = AclRuleParser {
    policy: |text| {
        if text == "bad" {
            Err("no rules".to_owned())
        } else {
            Ok(AclPolicy::global_management().rules.clone())
        }
    },
    legacy: |_| Ok(Vec::new()),
};

fn read_archive(bytes: &[u8]) -> Result<Archive, ArchiveError> {
    read(bytes, RULE_PARSER)
}

fn check_error(bytes: &[u8], expected: &Expect) {
    expected.assert_eq(&read_archive(bytes).unwrap_err().to_string());
}

#[test]
fn snapshot_round_trips() {
    for seed in 0..100 {
        let before = seeded_catalog(seed, seed * 3);
        let archive = read_archive(&write_archive(&before)).unwrap();
        assert_eq!(before.rows().count(), archive.catalog.rows().count(), "{seed}");
        for (key, row) in before.rows() {
            let escape = |row: Vec<u8>| row.escape_ascii().to_string();
            assert_eq!(archive.catalog.row(&key).map(escape), Some(escape(row)), "{seed}");
        }
        assert_eq!(archive.provenance.skipped, []);
        let size = archive.meta.size;
        assert_eq!(archive.meta, ArchiveMeta { size, ..meta_for(&before) });
    }
}

#[test]
fn snapshot_contains_the_pki() {
    use crate::catalog::command::MachineRemove;
    use crate::catalog::fixture::enrolment::{authority, enrolment, join_token};
    let removed = enrolment("m1", Some("t"));
    let node = removed.node.clone();
    let commands = [
        Command::AuthoritySet(Box::new(authority(1))),
        Command::Enrol(Box::new(enrolment("s1", None))),
        Command::JoinTokenCreate(Box::new(join_token("t", 1))),
        Command::Enrol(Box::new(removed)),
        Command::MachineRemove(MachineRemove { node }),
    ];
    let mut before = Catalog::default();
    for (revision, command) in (1..).zip(&commands) {
        apply(&mut before, Revision(revision), Now(1_000), command);
    }
    assert_eq!(before.pki().row_count(), 4);
    let archive = read_archive(&write_archive(&before)).unwrap();
    assert!(before.rows().eq(archive.catalog.rows()));
}

/// Decoding must not depend on how the input is split into reads.
#[test]
fn snapshot_can_be_read_byte_by_byte() {
    struct OneByteReader<'a>(&'a [u8]);
    impl Read for OneByteReader<'_> {
        fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
            let count = out.len().min(1);
            self.0.read(&mut out[..count])
        }
    }
    let before = random_catalog(60);
    let archive = read(OneByteReader(&write_archive(&before)), RULE_PARSER).unwrap();
    assert!(before.rows().eq(archive.catalog.rows()));
}

#[test]
fn snapshot_is_a_standard_gzip_tar() {
    let before = random_catalog(40);
    let unpacked = gunzip(&write_archive(&before));
    let mut tar = tar::Archive::new(&*unpacked);
    let mut files = Vec::new();
    for entry in tar.entries().unwrap() {
        let mut entry = entry.unwrap();
        let mut content = Vec::new();
        entry.read_to_end(&mut content).unwrap();
        files.push((entry.path().unwrap().display().to_string(), content));
    }
    let names: Vec<&str> = files.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["meta.json", "state.bin", "SHA256SUMS"]);
    assert!(files[1].1.starts_with(b"\x82\xa9LastIndex\x28"));
    let meta = String::from_utf8(files[0].1.clone()).unwrap();
    let size = format!("\"Size\":{}}}", files[1].1.len());
    let meta = meta.replace(&size, "\"Size\":N}");
    expect![[r#"{"Version":1,"ID":"2-40-1795578639576","Index":40,"Term":2,"Peers":"ka4xMjcuMC4wLjE6ODMwMA==","Configuration":{"Servers":[{"Suffrage":0,"ID":"7d6434d6","Address":"127.0.0.1:8300"}]},"ConfigurationIndex":1,"Size":N}"#]]
    .assert_eq(&meta);
}

#[test]
fn truncated_snapshot_is_rejected() {
    let bytes = write_archive(&random_catalog(30));
    for end in 0..bytes.len() {
        assert!(read_archive(&bytes[..end]).is_err(), "cut at {end} of {}", bytes.len());
    }
}

/// Flips one random bit in every byte, and every bit of the header and trailer bytes, some of which
/// gzip ignores.
#[test]
fn bit_flip_is_rejected() {
    let mut bytes = write_archive(&random_catalog(30));
    let mut rng = Rng::with_seed(1);
    let length = bytes.len();
    for at in 0..length {
        let is_edge = at < 16 || length - 110 < at;
        let bits = if is_edge { 0..8 } else { rng.u8(0..8)..8 };
        for bit in bits.take(if is_edge { 8 } else { 1 }) {
            bytes[at] ^= 1 << bit;
            assert!(read_archive(&bytes).is_err(), "bit {bit} of byte {at} of {length}");
            bytes[at] ^= 1 << bit;
        }
    }
    read_archive(&bytes).unwrap();
}

#[test]
fn non_gzip_input_is_rejected() {
    check_error(b"", &expect!["failed to decompress snapshot: EOF"]);
    check_error(b"junk", &expect!["failed to decompress snapshot: unexpected EOF"]);
    check_error(
        b"127.0.0.1 localhost",
        &expect!["failed to decompress snapshot: gzip: invalid header"],
    );
}

#[test]
fn recompressed_snapshot_is_rejected() {
    let unpacked = gunzip(&write_archive(&random_catalog(30)));
    let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
    gzip.write_all(&unpacked).unwrap();
    check_error(
        &gzip.finish().unwrap(),
        &expect![[r"
        failed to read snapshot file: it was truncated, modified, or repacked by another program"]],
    );
    let mut longer = write_archive(&random_catalog(30));
    longer.push(0);
    assert!(read_archive(&longer).is_err(), "trailing data is rejected");
}

#[test]
fn foreign_state_file_has_its_own_error() {
    let meta = serde_json::to_vec(&meta_for(&Catalog::default())).unwrap();
    check_error(
        &pack_with_checksums(&meta, b"\x82\xa5Index"),
        &expect![
            "failed to read snapshot file: state.bin: neither Consul nor lictor wrote it; save the snapshot again"
        ],
    );
}

#[test]
fn inconsistent_files_are_rejected() {
    let state = encode(&random_catalog(30));
    let meta = |index, size| {
        let description = ArchiveMeta::new(index, 1, 0, Vec::new());
        serde_json::to_vec(&ArchiveMeta { size, ..description }).unwrap()
    };
    let size = state.len() as u64;
    read_archive(&pack_with_checksums(&meta(30, size), &state)).unwrap();
    for meta in [meta(29, size), meta(30, size + 1)] {
        check_error(
            &pack_with_checksums(&meta, &state),
            &expect!["failed to read snapshot file: meta.json does not describe state.bin"],
        );
    }
    check_error(
        &pack_files(&[("meta.json", &meta(30, size)), ("state.bin", &state)]),
        &expect![[r#"failed to read snapshot file: file "SHA256SUMS" is missing in snapshot"#]],
    );
    check_error(
        &pack_files(&[("etc/passwd", b"")]),
        &expect![[r#"failed to read snapshot file: unexpected file "etc/passwd" in snapshot"#]],
    );
    check_error(
        &pack_files(&[("meta.json", b"{}"), ("state.bin", &state), ("SHA256SUMS", b"00  x\n")]),
        &expect![[
            r#"failed to read snapshot file: failed checking integrity of snapshot: hash check failed for "meta.json"; copy the file again, or save a new one"#
        ]],
    );
    let mut damaged = state.clone();
    damaged[20] ^= 1;
    let text =
        read_archive(&pack_with_checksums(&meta(30, size), &damaged)).unwrap_err().to_string();
    assert!(text.starts_with("failed to read snapshot file: state.bin: "), "{text}");
}

#[test]
#[ignore = "slow"]
fn highly_compressible_snapshot_is_read() {
    let mut before = Catalog::default();
    let value = " ".repeat(KV_VALUE_BYTES_MAX);
    for number in 1..=34 {
        apply(&mut before, Revision(number), Now(0), &kv_set(number.to_string(), &value, None));
    }
    let bytes = write_archive(&before);
    let archive = read_archive(&bytes).unwrap();
    assert!(200 * (bytes.len() as u64) < archive.meta.size, "{} bytes", bytes.len());
    assert!(before.rows().eq(archive.catalog.rows()));
}

#[test]
fn unpacked_size_is_limited() {
    let gzip = |content: &[u8]| {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(content).unwrap();
        gzip.finish().unwrap()
    };
    // The file needs no contents: the reader rejects it from the size in its tar header alone.
    let mut header = tar::Header::new_ustar();
    header.set_path("state.bin").unwrap();
    header.set_size(SNAPSHOT_STATE_BYTES_MAX + 1);
    header.set_cksum();
    check_error(
        &gzip(header.as_bytes()),
        &expect![[
            r#"failed to read snapshot file: "state.bin" is larger than the 2147483648 bytes that are allowed"#
        ]],
    );
    let mut padded = gunzip(&write_archive(&random_catalog(30)));
    padded.resize(padded.len() + usize::try_from(SNAPSHOT_PADDING_BYTES_MAX).unwrap(), 0);
    check_error(
        &gzip(&padded),
        &expect!["failed to read snapshot file: more than 16777216 bytes follow its last file"],
    );
    let large = vec![b'x'; 64 * 1024 + 1];
    check_error(
        &pack_files(&[("meta.json", &large)]),
        &expect![[
            r#"failed to read snapshot file: "meta.json" is larger than the 65536 bytes that are allowed"#
        ]],
    );
}

#[test]
fn table_stats_count_keys_and_nodes() {
    let catalog = random_catalog(200);
    let kinds: Vec<(&str, usize)> =
        table_stats(&catalog).into_iter().map(|kind| (kind.name, kind.count)).collect();
    let count = |name| kinds.iter().find(|(kind, _)| *kind == name).map_or(0, |(_, count)| *count);
    assert_eq!(count("keys"), catalog.kv_keys().count());
    assert_eq!(count("nodes"), catalog.node_count());
}
