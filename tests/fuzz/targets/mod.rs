//! Defines the fuzz targets. Each is a function that takes arbitrary bytes and panics if an
//! invariant is violated.
//!
//! Two crates include this module: the fuzz crate, in which libFuzzer generates the input, and the
//! test crate, in which `cargo test` replays the saved corpora.
//!
//! ```sh
//! cargo install cargo-fuzz
//! cargo fuzzing zone -- -max_total_time=600 -max_len=4096 -dict=tests/fuzz/dictionaries/zone.dict
//! cargo fuzz cmin -s none --fuzz-dir tests/fuzz --target-dir target/fuzz zone -- -use_counters=0
//! ```
//! The last command removes the inputs that add no coverage. No sanitizer is used: there is no
//! `unsafe` code, and this way any toolchain works. An input that made a target fail stays in the
//! corpus, named after the bug. Of the others, those with the most unique coverage are kept and
//! named after the code they reach, for a total of thirty per target.

mod world;

pub(crate) mod query;

pub(crate) mod text;

pub(crate) mod zone;

pub(crate) mod reply;

pub(crate) mod config;

pub(crate) mod stream;

pub(crate) mod filter;

pub(crate) mod template;

pub(crate) mod rules;

pub(crate) mod certificate;

pub(crate) mod gossip;

pub(crate) mod http2;
