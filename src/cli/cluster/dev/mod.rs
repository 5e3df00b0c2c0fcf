//! Implements `lictor dev`, which runs a local cluster of servers and client agents for development
//! and failure testing.
//!
//! The `lictor dev` process starts the agents, and they stop when it exits for any reason. Other
//! terminals control it through a UNIX socket in the cluster directory.
//!
//! | file | purpose |
//! |---|---|
//! | `addresses.rs` | allocates addresses and ports |
//! | `process.rs` | starts, stops and kills one agent |
//! | `servers.rs` | controls agents by name, and reports their state |
//! | `control.rs` | implements the protocol of the control socket |
//! | `foreground.rs` | runs the process that owns the cluster |
//! | `secure.rs` | sets up ACLs, TLS and gossip encryption |
//! | `cluster_dir.rs` | prepares and removes the cluster directory |

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::cluster::dev::cluster_dir::ClusterDir;
use crate::cluster::dev::control::ControlRequest;
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::OutputFormat;

mod addresses;

mod process;

mod servers;

mod control;

mod foreground;

mod background;

mod cluster_dir;

mod secure;

mod format;

/// Flags of `lictor dev`.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Flags {
    /// Servers to start; 3 by default, or as many as the directory has data for
    #[arg(long, value_name = "NUMBER")]
    servers: Option<usize>,
    /// Client agents to start
    #[arg(long, value_name = "NUMBER")]
    clients: Option<usize>,
    /// Datacenters to start, each with that many servers and clients
    #[arg(long, value_name = "NUMBER")]
    datacenters: Option<usize>,
    /// Requires an ACL token, and encrypts all connections and gossip
    #[arg(long)]
    secure: bool,
    /// Returns once the cluster is ready, and leaves it running
    #[arg(long)]
    detach: bool,
    /// Selects the cluster directory.
    #[command(flatten)]
    place: DirFlag,
    /// Extra flags for every agent, after `--`
    #[arg(value_name = "AGENT_FLAG")]
    for_agents: Vec<OsString>,
    /// Subcommand that controls a running cluster.
    #[command(subcommand)]
    verb: Option<DevCommand>,
}

/// The `-dir` flag, which distinguishes the clusters of one user.
#[derive(Args, Clone, Debug, Default)]
struct DirFlag {
    /// Directory for data and logs, which is kept; by default a temporary one that is removed on
    /// exit
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// Subcommands that control a running cluster.
#[derive(Subcommand)]
enum DevCommand {
    /// Shows the servers and which one is the leader
    #[command(after_help = "lictor dev status\nlictor dev status -format json")]
    Status(DevStatusFlags),
    /// Restarts stopped servers, all of them by default
    #[command(after_help = "lictor dev start\nlictor dev start s2")]
    Start(DevStartFlags),
    /// Stops servers, or the whole cluster by default
    #[command(after_help = "lictor dev stop s2\nlictor dev stop -kill leader")]
    Stop(DevStopFlags),
}

/// Flags of `lictor dev status`.
#[derive(Args)]
struct DevStatusFlags {
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Selects the cluster directory.
    #[command(flatten)]
    place: DirFlag,
    /// Positional arguments, which are rejected.
    #[arg(hide = true)]
    operands: Vec<String>,
}

/// Flags of `lictor dev start`.
#[derive(Args)]
struct DevStartFlags {
    /// Selects the cluster directory.
    #[command(flatten)]
    place: DirFlag,
    /// Server names, such as `s2`
    #[arg(value_name = "SERVER")]
    servers: Vec<String>,
}

/// Flags of `lictor dev stop`.
#[derive(Args)]
struct DevStopFlags {
    /// Kills the servers, to simulate a crash
    #[arg(long)]
    kill: bool,
    /// Selects the cluster directory.
    #[command(flatten)]
    place: DirFlag,
    /// Server names, such as `s2`, or `leader`
    #[arg(value_name = "SERVER")]
    servers: Vec<String>,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let (dir_flag, request, format) = match &flags.verb {
        None if flags.detach => return background::run(flags, output),
        None => return foreground::run(flags, output),
        Some(DevCommand::Status(flags)) => {
            crate::arguments::reject_extra_args(&flags.operands)?;
            (&flags.place, ControlRequest::Status, flags.format)
        }
        Some(DevCommand::Start(flags)) => {
            (&flags.place, ControlRequest::Start(flags.servers.clone()), OutputFormat::Pretty)
        }
        Some(DevCommand::Stop(flags)) => {
            let servers = flags.servers.clone();
            let kill = flags.kill;
            (&flags.place, ControlRequest::Stop { servers, kill }, OutputFormat::Pretty)
        }
    };
    let report = control::send_request(&ClusterDir::new(dir_flag.dir.as_deref()), &request)?;
    match format {
        OutputFormat::Json => output.print_json(&serde_json::json!(report)),
        OutputFormat::Pretty => {
            output.render_and_print_escaped(&report, |report| format::format_agent_table(report))
        }
    }
}
