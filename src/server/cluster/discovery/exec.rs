//! Runs the program of an `exec=` entry, and parses the addresses that it prints.

use std::process::Stdio;

use lictor_base::platform::spawn::{ProcessGroup, explain_failed_script};
use lictor_config::SeedAddress;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

/// Runs `program` without a shell. Dropping the future kills the program and its descendants.
pub(super) async fn run(program: &str, args: &[String]) -> Result<Vec<SeedAddress>, String> {
    let mut command = Command::new(program);
    // Standard error is discarded, because it may contain the program's credentials.
    command.env_remove(lictor_config::JOIN_TOKEN_ENV_VAR);
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let spawned = ProcessGroup::spawn(&mut command);
    let mut group = spawned.map_err(|error| format!("cannot start the program: {error}"))?;
    let mut output = Vec::new();
    if let Some(stdout) = group.leader.stdout.take() {
        let read = stdout.take(OUTPUT_BYTES_MAX + 1).read_to_end(&mut output).await;
        let length = read.map_err(|error| format!("cannot read the output: {error}"))?;
        if OUTPUT_BYTES_MAX < length as u64 {
            return Err(format!("the program printed more than {OUTPUT_BYTES_MAX} bytes"));
        }
    }
    let status = group.leader.wait().await;
    let status = status.map_err(|error| format!("cannot wait for the program: {error}"))?;
    if !status.success() {
        let cause = explain_failed_script(program).unwrap_or("the program failed");
        return Err(format!("{cause} ({status})"));
    }
    let output = String::from_utf8_lossy(&output);
    let seeds = output.split_whitespace().enumerate().map(|(index, word)| {
        SeedAddress::parse(word).map_err(|_| {
            format!("word {} of the output is neither `host` nor `host:port`", index + 1)
        })
    });
    seeds.collect()
}

const OUTPUT_BYTES_MAX: u64 = 64 * 1024;
