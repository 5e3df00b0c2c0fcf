//! Tests backups of random catalogs: round trips, truncation and corruption.

use fastrand::Rng;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;

use crate::catalog::Catalog;
use crate::catalog::apply::apply;
use crate::catalog::backup::{BackupError, decode, encode};
use crate::catalog::fixture::random_command;

/// Builds a catalog by applying random commands.
fn random_catalog(seed: u64) -> Catalog {
    let mut rng = Rng::with_seed(seed);
    let mut catalog = Catalog::default();
    for _ in 1..200 {
        let revision = Revision(catalog.table_revisions().applied.0 + 1);
        apply(&mut catalog, revision, Now(revision.0 * 1000), &random_command(&mut rng));
    }
    catalog
}

#[test]
fn backup_round_trips() {
    for seed in 0..40 {
        let before = random_catalog(seed);
        let bytes = encode(&before);
        let after = decode(&bytes).unwrap();
        assert!(before.rows().eq(after.rows()), "seed {seed}");
        assert_eq!(after.find_violations(), Vec::<String>::new(), "seed {seed}");
        assert_eq!(encode(&after), bytes, "seed {seed}");
    }
}

#[test]
fn restored_catalog_behaves_like_the_original() {
    for seed in 0..40 {
        let mut original = random_catalog(seed);
        let mut restored = decode(&encode(&original)).unwrap();
        let mut rng = Rng::with_seed(seed + 1_000);
        for _ in 0..100 {
            let revision = Revision(original.table_revisions().applied.0 + 1);
            let command = random_command(&mut rng);
            let one = apply(&mut original, revision, Now(revision.0 * 1000), &command);
            let other = apply(&mut restored, revision, Now(revision.0 * 1000), &command);
            assert_eq!(one.0, other.0, "seed {seed}, {revision}: {command:?}");
            assert_eq!(one.1.topics, other.1.topics, "seed {seed}, {revision}: {command:?}");
        }
        assert_eq!(encode(&original), encode(&restored), "seed {seed}");
    }
}

#[test]
fn empty_catalog_round_trips() {
    let bytes = encode(&Catalog::default());
    assert_eq!(encode(&decode(&bytes).unwrap()), bytes);
}

#[test]
fn truncated_backup_is_rejected() {
    let bytes = encode(&random_catalog(1));
    for end in 0..bytes.len() {
        assert!(decode(&bytes[..end]).is_err(), "cut at {end}");
    }
}

#[test]
fn bit_flip_is_rejected() {
    let mut bytes = encode(&random_catalog(2));
    for at in 0..bytes.len() {
        bytes[at] ^= 1 << (at % 8);
        assert!(decode(&bytes).is_err(), "bit flipped at {at}");
        bytes[at] ^= 1 << (at % 8);
    }
}

#[test]
fn trailing_bytes_are_rejected() {
    let mut bytes = encode(&random_catalog(3));
    bytes.push(0);
    assert!(decode(&bytes).is_err());
}

#[test]
fn wrong_magic_is_a_format_error() {
    for bytes in [&b""[..], b"LICTORB", b"LICTORB2\0\0\0\0", b"{}"] {
        assert!(matches!(decode(bytes), Err(BackupError::Format)), "{bytes:?}");
    }
}
