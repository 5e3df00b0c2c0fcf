//! Replays the corpora of the fuzz targets in `tests/fuzz`. Each input either added coverage or
//! triggered a bug.

use std::path::{Path, PathBuf};

use fs_err as fs;
use lictor_base::fixture::scaled;

#[path = "../fuzz/targets/mod.rs"]
mod targets;

#[test]
fn query_corpus_passes() {
    replay_corpus("query", targets::query::query);
}

#[test]
fn text_corpus_passes() {
    replay_corpus("text", targets::text::text);
}

#[test]
fn zone_corpus_passes() {
    replay_corpus("zone", targets::zone::zone);
}

#[test]
fn reply_corpus_passes() {
    replay_corpus("reply", targets::reply::reply);
}

#[test]
fn config_corpus_passes() {
    replay_corpus("config", targets::config::config);
}

#[test]
fn stream_corpus_passes() {
    replay_corpus("stream", targets::stream::stream);
}

#[test]
fn filter_corpus_passes() {
    replay_corpus("filter", targets::filter::filter);
}

#[test]
fn template_corpus_passes() {
    replay_corpus("template", targets::template::template);
}

#[test]
fn rules_corpus_passes() {
    replay_corpus("rules", targets::rules::rules);
}

#[test]
fn certificate_corpus_passes() {
    replay_corpus("certificate", targets::certificate::certificate);
}

#[test]
fn gossip_corpus_passes() {
    replay_corpus("gossip", targets::gossip::gossip);
}

#[test]
fn http2_corpus_passes() {
    replay_corpus("http2", targets::http2::http2);
}

#[test]
fn failing_target_is_reported() {
    let fails = |bytes: &[u8]| assert!(bytes.is_empty(), "{} bytes", bytes.len());
    let failed = std::panic::catch_unwind(|| replay_corpus("zone", fails)).unwrap_err();
    let text = failed.downcast_ref::<String>().unwrap();
    assert!(text.contains("tests/fuzz/corpus/zone/"), "{text}");
}

#[test]
fn the_corpora_stay_small() {
    let dirs = sorted_entries(&corpus_root());
    for dir in &dirs {
        assert!(sorted_entries(dir).len() <= INPUTS_MAX, "too many inputs in {}", dir.display());
    }
    let sizes = dirs.iter().flat_map(|dir| sorted_entries(dir));
    let bytes: u64 = sizes.map(|path| fs::metadata(path).unwrap().len()).sum();
    assert!(bytes < CORPORA_BYTES_MAX, "{bytes} bytes: `cargo fuzz cmin` makes them smaller");
}

/// Runs a fuzz target on every file in its corpus, and on deterministic mutations of those files.
fn replay_corpus(name: &str, target: fn(&[u8])) {
    let dir = corpus_root().join(name);
    let paths = sorted_entries(&dir);
    assert!(10 <= paths.len(), "only {} files in {}", paths.len(), dir.display());
    let mut rng = fastrand::Rng::with_seed(7);
    for path in &paths {
        let bytes = fs::read(path).unwrap();
        let result = std::panic::catch_unwind(|| target(&bytes));
        assert!(result.is_ok(), "the target fails on {}", path.display());
        for _ in 0..scaled(300, MUTATIONS_PER_TARGET) / paths.len() {
            let copy = mutate(bytes.clone(), &mut rng);
            let result = std::panic::catch_unwind(|| target(&copy));
            let escaped = copy.escape_ascii();
            assert!(result.is_ok(), "the target fails on b\"{escaped}\", from {}", path.display());
        }
    }
}

/// Changes, repeats or removes a few bytes.
fn mutate(mut bytes: Vec<u8>, rng: &mut fastrand::Rng) -> Vec<u8> {
    for _ in 0..rng.usize(1..4) {
        let start = rng.usize(..=bytes.len());
        let end = (start + rng.usize(..9)).min(bytes.len());
        let piece = match rng.u8(..4) {
            0 => Vec::new(),
            1 => bytes[start..end].repeat(2),
            2 => bytes[start..end].iter().map(|byte| byte ^ (1 << rng.u8(..8))).collect(),
            _ => std::iter::repeat_with(|| rng.u8(..)).take(end - start).collect(),
        };
        bytes.splice(start..end, piece);
    }
    bytes
}

fn corpus_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/corpus")
}

fn sorted_entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// The number of mutated inputs in the long variant.
const MUTATIONS_PER_TARGET: usize = 2_000;

/// The maximum number of inputs in one target's corpus.
const INPUTS_MAX: usize = 30;

/// The size limit for all corpora combined.
const CORPORA_BYTES_MAX: u64 = 1024 * 1024;
