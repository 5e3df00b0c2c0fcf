//! Replays the corpora of the fuzz targets (`tests/fuzz`): inputs that once led to code that no other did, or to
//! something that was wrong.

use std::path::{Path, PathBuf};

use fs_err as fs;

#[path = "../fuzz/targets/mod.rs"]
mod targets;

#[test]
fn query_holds() {
    replay("query", targets::query::query);
}

#[test]
fn text_holds() {
    replay("text", targets::text::text);
}

#[test]
fn zone_holds() {
    replay("zone", targets::zone::zone);
}

#[test]
fn reply_holds() {
    replay("reply", targets::reply::reply);
}

#[test]
fn config_holds() {
    replay("config", targets::config::config);
}

#[test]
fn stream_holds() {
    replay("stream", targets::stream::stream);
}

#[test]
fn filter_holds() {
    replay("filter", targets::filter::filter);
}

#[test]
fn template_holds() {
    replay("template", targets::template::template);
}

#[test]
fn rules_holds() {
    replay("rules", targets::rules::rules);
}

#[test]
fn certificate_holds() {
    replay("certificate", targets::certificate::certificate);
}

#[test]
fn gossip_holds() {
    replay("gossip", targets::gossip::gossip);
}

#[test]
fn a_target_that_fails_is_found() {
    let fails = |bytes: &[u8]| assert!(bytes.is_empty(), "{} bytes", bytes.len());
    let failed = std::panic::catch_unwind(|| replay("zone", fails)).unwrap_err();
    let text = failed.downcast_ref::<String>().unwrap();
    assert!(text.contains("tests/fuzz/corpus/zone/"), "{text}");
}

#[test]
fn the_corpora_stay_small() {
    let folders = files(&corpora());
    for folder in &folders {
        assert!(files(folder).len() <= INPUTS_MAX, "too many inputs in {}", folder.display());
    }
    let sizes = folders.iter().flat_map(|folder| files(folder));
    let bytes: u64 = sizes.map(|path| fs::metadata(path).unwrap().len()).sum();
    assert!(bytes < CORPORA_BYTES_MAX, "{bytes} bytes: `cargo fuzz cmin` makes them smaller");
}

/// Runs a target on every file of its corpus, and on damaged copies of them, which are the same ones each time.
fn replay(name: &str, target: fn(&[u8])) {
    let folder = corpora().join(name);
    let paths = files(&folder);
    assert!(10 <= paths.len(), "only {} files in {}", paths.len(), folder.display());
    let mut random = fastrand::Rng::with_seed(7);
    for path in &paths {
        let bytes = fs::read(path).unwrap();
        let ended = std::panic::catch_unwind(|| target(&bytes));
        assert!(ended.is_ok(), "the target fails on {}", path.display());
        for _ in 0..COPIES / paths.len() {
            let copy = damage(bytes.clone(), &mut random);
            let ended = std::panic::catch_unwind(|| target(&copy));
            let shown = copy.escape_ascii();
            assert!(ended.is_ok(), "the target fails on b\"{shown}\", from {}", path.display());
        }
    }
}

/// Changes, repeats or removes a few bytes.
fn damage(mut bytes: Vec<u8>, random: &mut fastrand::Rng) -> Vec<u8> {
    for _ in 0..random.usize(1..4) {
        let start = random.usize(..=bytes.len());
        let end = (start + random.usize(..9)).min(bytes.len());
        let piece = match random.u8(..4) {
            0 => Vec::new(),
            1 => bytes[start..end].repeat(2),
            2 => bytes[start..end].iter().map(|byte| byte ^ (1 << random.u8(..8))).collect(),
            _ => std::iter::repeat_with(|| random.u8(..)).take(end - start).collect(),
        };
        bytes.splice(start..end, piece);
    }
    bytes
}

fn corpora() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/corpus")
}

/// What is in a folder, by name.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Damaged copies that a target is run on.
const COPIES: usize = 2_000;

/// Inputs that stay of one target.
const INPUTS_MAX: usize = 30;

/// Bytes of all corpora.
const CORPORA_BYTES_MAX: u64 = 1024 * 1024;
