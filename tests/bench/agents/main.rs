//! Benchmarks a whole site on one machine: three servers, two client agents, and thousands of light
//! agents that speak the same protocols from this process.
//!
//! ```text
//! cargo bench --bench agents -- [--agents 5000] [--secure] [--lictor PATH]
//! ```
//!
//! It creates its own network namespace. All processes share the same cores, so the times are longer
//! than those of a site in which each server has its own machine.
//!
//! Suggested reading order: `events`, `site`, `fleet`, `day`, then `gossip`.

#![expect(clippy::disallowed_methods, reason = "a bench reads the clock")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]
#![expect(clippy::cast_precision_loss, reason = "results are printed with only four digits")]

mod events;

mod site;

#[path = "../dns/process.rs"]
#[expect(dead_code, reason = "the other benchmarks use the rest")]
mod process;

mod machine;

mod fleet;

mod day;

mod gossip;

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::{env, io};

use clap::Parser;
use lictor_base::platform::files::raise_open_file_limit;
use tokio::runtime::Builder;

/// Measures a large site through its cold start, rest, an ordinary day, a deploy, restarts and the loss of a third.
#[derive(Parser, Clone, Debug)]
#[command(name = "agents")]
#[expect(clippy::struct_excessive_bools, reason = "these are independent flags")]
struct BenchOptions {
    /// Number of light agents
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(50..))]
    agents: u16,
    /// Number of instances per light agent
    #[arg(long, default_value_t = 10)]
    instances: u16,
    /// Number of further services that run on every machine
    #[arg(long, default_value_t = 0)]
    daemons: u16,
    /// Duration of the rest, of the ordinary day and of the deploy
    #[arg(long, default_value_t = 20)]
    seconds: u32,
    /// Seconds after which an event counts as unfinished
    #[arg(long, default_value_t = 900)]
    timeout: u64,
    /// Use mutual TLS and ACLs
    #[arg(long)]
    secure: bool,
    /// Fail if a count of bytes or calls exceeds its limit
    #[arg(long)]
    check: bool,
    /// The lictor binary; defaults to the one just built
    #[arg(long, value_name = "PATH", default_value = env!("CARGO_BIN_EXE_lictor"))]
    lictor: PathBuf,
    /// CPU cores for the real agents
    #[arg(long, default_value = "0-1023")]
    cores: String,
    /// Set once the program runs in its own network namespace
    #[arg(long, hide = true)]
    isolated: bool,
    /// Passed by `cargo bench`; ignored
    #[arg(long, hide = true)]
    bench: bool,
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> io::Result<()> {
    let options = BenchOptions::parse();
    if !options.isolated {
        let mut command = Command::new("unshare");
        command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.args((!nix::unistd::geteuid().is_root()).then_some("--map-root-user"));
        command.args(["sh", "-ec", r#"ip link set lo up; "$@" --isolated"#, "sh"]);
        return Err(command.arg(env::current_exe()?).args(env::args_os().skip(1)).exec());
    }
    let _ = raise_open_file_limit();
    let gossip = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let runtime = Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(events::measure(options, gossip.handle()))
}

fn io_error(message: impl Into<String>) -> io::Error {
    io::Error::other(message.into())
}
