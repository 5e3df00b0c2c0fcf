//! Numbers → so many servers that form a cluster on this machine, and client agents, to develop with and to break.
//!
//! The process of `lictor dev` starts the servers, and whatever ends it ends them. Other terminals reach it through a UNIX
//! socket in the cluster's folder.
//!
//! | file | what it does |
//! |---|---|
//! | `place.rs` | finds addresses and ports |
//! | `process.rs` | starts, stops and kills one server |
//! | `servers.rs` | does the same for several by their names, and reports their state |
//! | `control.rs` | carries orders and reports between terminals |
//! | `foreground.rs` | is the process that owns the cluster |
//! | `secure.rs` | gives a cluster tokens, TLS and encrypted gossip |
//! | `folder.rs` | prepares and removes the cluster's folder |

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::cli::dev::cluster_dir::ClusterDir;
use crate::cli::dev::control::ControlRequest;
use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::cli::table::OutputFormat;

mod addresses;

mod process;

mod servers;

mod control;

mod foreground;

mod background;

mod cluster_dir;

mod secure;

mod format;

/// `lictor dev`
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Flags {
    /// Servers to start; 3, or as many as the folder has
    #[arg(long, value_name = "NUMBER")]
    servers: Option<usize>,
    /// Agents to start that are no servers
    #[arg(long, value_name = "NUMBER")]
    clients: Option<usize>,
    /// Datacenters to start, each with so many servers and clients
    #[arg(long, value_name = "NUMBER")]
    datacenters: Option<usize>,
    /// Has clients need a token, and encrypts all connections and gossip
    #[arg(long)]
    secure: bool,
    /// Returns once the cluster is ready, and leaves it running
    #[arg(long)]
    detach: bool,
    /// Where the cluster is.
    #[command(flatten)]
    place: DirFlag,
    /// Flags that every server gets too, after `--`
    #[arg(value_name = "AGENT_FLAG")]
    for_agents: Vec<OsString>,
    /// What to do with a cluster that runs.
    #[command(subcommand)]
    verb: Option<DevCommand>,
}

/// The flag by which clusters of one user are told apart.
#[derive(Args, Clone, Debug, Default)]
struct DirFlag {
    /// Folder of data and logs, which is kept; by default a temporary one that ends with the cluster
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// What to do with a cluster that runs.
#[derive(Subcommand)]
enum DevCommand {
    /// Shows the servers, and which one leads
    #[command(after_help = "lictor dev status\nlictor dev status -format json")]
    Status(DevStatusFlags),
    /// Starts servers again, all that are stopped by default
    #[command(after_help = "lictor dev start\nlictor dev start s2")]
    Start(DevStartFlags),
    /// Stops servers, or the whole cluster by default
    #[command(after_help = "lictor dev stop s2\nlictor dev stop -kill leader")]
    Stop(DevStopFlags),
}

/// `lictor dev status`
#[derive(Args)]
struct DevStatusFlags {
    /// `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Where the cluster is.
    #[command(flatten)]
    place: DirFlag,
    /// Nothing more is taken.
    #[arg(hide = true)]
    operands: Vec<String>,
}

/// `lictor dev start`
#[derive(Args)]
struct DevStartFlags {
    /// Where the cluster is.
    #[command(flatten)]
    place: DirFlag,
    /// Names, as in `s2`
    #[arg(value_name = "SERVER")]
    servers: Vec<String>,
}

/// `lictor dev stop`
#[derive(Args)]
struct DevStopFlags {
    /// Kills them, as a crash would
    #[arg(long)]
    kill: bool,
    /// Where the cluster is.
    #[command(flatten)]
    place: DirFlag,
    /// Names, as in `s2`, or `leader`
    #[arg(value_name = "SERVER")]
    servers: Vec<String>,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let (dir_flag, request, format) = match &flags.verb {
        None if flags.detach => return background::run(flags, output),
        None => return foreground::run(flags, output),
        Some(DevCommand::Status(flags)) => {
            crate::cli::arguments::reject_extra_args(&flags.operands)?;
            (&flags.place, ControlRequest::Status, flags.format)
        }
        Some(DevCommand::Start(flags)) => {
            (&flags.place, ControlRequest::Start(flags.servers.clone()), OutputFormat::Pretty)
        }
        Some(DevCommand::Stop(flags)) => {
            let (servers, kill) = (flags.servers.clone(), flags.kill);
            (&flags.place, ControlRequest::Stop { servers, kill }, OutputFormat::Pretty)
        }
    };
    let report = control::send_request(&ClusterDir::new(dir_flag.dir.as_deref()), &request)?;
    match format {
        OutputFormat::Json => output.print_json(&serde_json::json!(report)),
        OutputFormat::Pretty => output.print_pretty(&report, |report| format::format_table(report)),
    }
}
