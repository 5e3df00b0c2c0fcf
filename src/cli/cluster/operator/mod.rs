//! Implements `lictor operator`, which manages Raft peers, autopilot, enrolled machines, the
//! cluster CA and disaster recovery, and reports usage.

mod raft;

mod autopilot;

mod machine;

mod ca;

mod usage;

mod recover;

mod start_over;

use clap::Subcommand;

pub(crate) use self::autopilot::validate_duration;
pub use self::recover::RecoverFlags;
use crate::ServerCommands;
use crate::cluster::leave;
use crate::error::CliError;
use crate::output::Output;

/// Subcommands of `lictor operator`.
#[derive(Subcommand)]
pub(crate) enum OperatorCommand {
    /// Lists servers, removes one, transfers leadership
    #[command(subcommand)]
    Raft(raft::RaftCommand),
    /// Shows and changes autopilot's settings
    #[command(subcommand)]
    Autopilot(autopilot::AutopilotCommand),
    /// Lists and removes enrolled machines
    #[command(subcommand)]
    Machine(machine::MachineCommand),
    /// Shows and rotates the cluster CA
    #[command(subcommand)]
    Ca(ca::CaCommand),
    /// Counts services and their instances
    #[command(subcommand)]
    Usage(usage::UsageCommand),
    /// Recovers the cluster from one server or a backup after a majority is permanently lost
    #[command(
        after_help = "lictor operator recover /mnt/s1 /mnt/s2\nlictor operator recover -snapshot backup.snap /var/lib/lictor"
    )]
    Recover(RecoverFlags),
    /// Lets empty servers replace a lost cluster, or reactivates superseded servers
    #[command(
        after_help = "lictor operator start-over\nlictor operator start-over -http-addr 10.0.0.4:8500"
    )]
    StartOver(leave::Flags),
}

pub(crate) fn run(
    command: &OperatorCommand,
    server: &dyn ServerCommands,
    output: &mut Output,
) -> Result<(), CliError> {
    match command {
        OperatorCommand::Raft(command) => raft::run(command, output),
        OperatorCommand::Autopilot(command) => autopilot::run(command, output),
        OperatorCommand::Machine(command) => machine::run(command, output),
        OperatorCommand::Ca(command) => ca::run(command, output),
        OperatorCommand::Usage(command) => usage::run(command, output),
        OperatorCommand::Recover(flags) => server.recover(flags, output),
        OperatorCommand::StartOver(flags) => start_over::run(flags, output),
    }
}
