//! Who agrees on the catalog, and what the leader does with them by itself.

mod raft;

mod autopilot;

mod usage;

mod recover;

mod start_over;

use clap::Subcommand;

pub(super) use self::autopilot::duration;
use crate::cli::fault::Fault;
use crate::cli::leave;
use crate::cli::output::Output;

/// About what.
#[derive(Subcommand)]
pub(super) enum Verb {
    /// Lists servers, removes one, transfers leadership
    #[command(subcommand)]
    Raft(raft::Verb),
    /// Shows and changes autopilot's settings
    #[command(subcommand)]
    Autopilot(autopilot::Verb),
    /// Counts services and their instances
    #[command(subcommand)]
    Usage(usage::Verb),
    /// Goes on with one server after a majority is gone for good
    #[command(
        after_help = "lictor operator recover /var/lib/lictor\nlictor operator recover /mnt/s1 /mnt/s2"
    )]
    Recover(recover::Flags),
    /// Lets empty servers replace a cluster whose servers will not return
    #[command(
        after_help = "lictor operator start-over\nlictor operator start-over -http-addr 10.0.0.4:8500"
    )]
    StartOver(leave::Flags),
}

pub(super) fn run(verb: &Verb, output: &mut Output) -> Result<(), Fault> {
    match verb {
        Verb::Raft(verb) => raft::run(verb, output),
        Verb::Autopilot(verb) => autopilot::run(verb, output),
        Verb::Usage(verb) => usage::run(verb, output),
        Verb::Recover(flags) => recover::run(flags, output),
        Verb::StartOver(flags) => start_over::run(flags, output),
    }
}
