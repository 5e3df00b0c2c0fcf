//! Contains everything that differs between operating systems.
//!
//! Linux is the primary platform. Each Linux-only facility has a portable fallback for macOS, which
//! is also compiled and tested on Linux. No other module tests for an operating system or reads
//! `/proc`; `tests/it/tidy.rs` checks this. Windows is not supported.

use std::process::{Command, Stdio};

pub mod arguments;

pub mod files;

pub mod fixture;

pub mod host;

pub mod huge_pages;

pub mod interfaces;

pub mod listeners;

pub mod net;

pub mod process;

pub mod spawn;

pub mod udp;

/// Runs a system utility and returns its output, or an empty string if it cannot be started.
fn utility_output(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).stdin(Stdio::null()).output();
    output.map_or_default(|output| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Selects an implementation where both compile everywhere. Unlike `#[cfg]`, a condition keeps the
/// other one type-checked.
const IS_LINUX: bool = cfg!(target_os = "linux");
