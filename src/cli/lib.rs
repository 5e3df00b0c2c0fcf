//! Implements the command-line interface: parses the arguments, runs a command, and prints its
//! result or error.
//!
//! The commands are in `agent`, `cluster`, `coordination`, `discovery`, `dns`, `help` and `security`.
//! The other modules support them.
//!
//! Invariants:
//! - stdout carries only data, and is written through one [`output::Output`].
//! - Every error is printed by [`error::print_error`].
//! - Exit codes are Consul's: 0 for success; 1 for an error; 2 if no member matched, a child
//!   program failed, two clusters differ or a plan is harmful; 127 for an unknown command.
//!
//! Commands deliberately have no direct access to the catalog. They use an agent's HTTP and DNS
//! interfaces like any other client.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use lictor_config::{Config, ConfigSources};

use crate::arguments::CommandLine;
pub use crate::arguments::{ArgumentError, is_read_only_command};
pub use crate::cluster::operator::RecoverFlags;
pub use crate::cluster::snapshot::read_snapshot;
pub use crate::error::CliError;
pub use crate::output::Output;
pub use crate::output::table::{render_with_header, row};

mod arguments;

mod help;

mod error;

mod output;

mod period;

mod file;

mod listing;

mod client;

mod api;

mod agent;

mod cluster;

mod coordination;

mod process;

mod security;

mod discovery;

mod dns;

/// The parts of commands that need the agent's own code. The root crate provides them.
pub trait ServerCommands {
    /// Runs an agent until it shuts down.
    ///
    /// # Errors
    /// Returns an error if the agent cannot start.
    fn run_agent(&self, sources: &ConfigSources) -> Result<ExitCode, CliError>;

    /// Runs `lictor operator recover`.
    ///
    /// # Errors
    /// Returns an error if the data directories or the snapshot cannot be used.
    fn recover(&self, flags: &RecoverFlags, output: &mut Output) -> Result<(), CliError>;

    /// Returns the warnings and notes that depend on the contents of the data directory.
    fn describe_next_start(&self, config: &Config) -> Vec<String>;
}

/// Runs a command line and returns its exit code.
pub fn run(arguments: Vec<OsString>, server: &dyn ServerCommands) -> ExitCode {
    let mut output = Output::from_stdio();
    match dispatch(arguments, server, &mut output) {
        Ok(code) => code,
        Err(error) => {
            error::print_error(&error, &mut output);
            ExitCode::from(error.exit_code())
        }
    }
}

/// Service discovery over DNS, from a replicated, health-checked catalog
#[derive(Parser)]
#[command(name = "lictor", disable_help_subcommand = true)]
struct Cli {
    /// The command to run.
    #[command(subcommand)]
    command: TopCommand,
}

/// The top-level commands.
#[derive(Subcommand)]
enum TopCommand {
    /// Manages access control: tokens, policies, roles
    #[command(subcommand)]
    Acl(security::acl::AclCommand),
    /// Runs an agent
    #[command(
        after_help = "lictor agent -dev\nlictor agent -server -bootstrap-expect 1 -data-dir /var/lib/lictor -config-dir /etc/lictor.d"
    )]
    Agent(agent::Flags),
    /// Shows who changed what, from the servers' audit logs
    #[command(
        after_help = "lictor audit -since 8h -key app/\nlictor audit -since 30d -accessor-id 4f1c9a2e\nTimes are UTC."
    )]
    Audit(security::audit::Flags),
    /// Lists datacenters, nodes and services
    #[command(subcommand)]
    Catalog(discovery::catalog::CatalogCommand),
    /// Sends the same queries to an old cluster and this one, and shows the differences
    #[command(
        after_help = "lictor compare -old 10.0.0.5:8500\nlictor compare -old 10.0.0.5:8500 -service web -all"
    )]
    Compare(cluster::migration::compare::Flags),
    /// Prints completion candidates for a command line
    #[command(hide = true)]
    Complete(help::completion::Flags),
    /// Prints the completion script for a shell
    #[command(after_help = "eval \"$(lictor completion bash)\"\nlictor completion fish | source")]
    Completion(help::completion::CompletionScriptFlags),
    /// Writes a support bundle with the agent's configuration, log, metrics and tasks
    #[command(
        after_help = "lictor debug -duration 30s\nlictor debug -capture logs -output /tmp/ticket"
    )]
    Debug(agent::debug::Flags),
    /// Runs a cluster of several servers on this machine
    #[command(
        after_help = "lictor dev -servers 5 -dir ./cluster\nlictor dev -detach -- -config-dir zones/example"
    )]
    Dev(cluster::dev::Flags),
    /// Queries the agent's DNS and prints the full response
    #[command(
        after_help = "lictor dig web.service.consul SRV\nlictor dig -explain web.service.consul"
    )]
    Dig(dns::dig::Flags),
    /// Creates keys for signing zones, and prints their DS records
    #[command(subcommand)]
    Dnssec(dns::dnssec::DnssecCommand),
    /// Fires a user event
    #[command(
        after_help = "lictor event -name deploy 1.4.2\nlictor event -name restart -service \"^web$\""
    )]
    Event(coordination::event::Flags),
    /// Runs a program on the nodes of the cluster
    #[command(
        after_help = "lictor exec uptime\nlictor exec -service \"^web$\" systemctl reload nginx"
    )]
    Exec(coordination::exec::Flags),
    /// Shows the failovers of services that prevent failback, and releases holds
    #[command(subcommand)]
    Failover(discovery::failover::FailoverCommand),
    /// Marks a failed member as left
    #[command(after_help = "lictor force-leave n3\nlictor force-leave -prune n3")]
    ForceLeave(cluster::leave::ForceLeaveFlags),
    /// Terminates a program whose parent command was killed
    #[command(name = process::guard::GUARD_COMMAND, hide = true)]
    Guard(process::guard::Flags),
    /// Explains a command or a topic
    #[command(after_help = "lictor help kv get\nlictor help connection")]
    Help(help::Flags),
    /// Imports the data of a running Consul cluster into this cluster
    #[command(
        after_help = "lictor import -from 10.0.0.5:8500\nlictor import -from 10.0.0.5:8500 -follow"
    )]
    Import(cluster::migration::import::Flags),
    /// Shows the agent's statistics
    #[command(after_help = "lictor info\nlictor info -format json")]
    Info(agent::info::Flags),
    /// Prints a join token, with which a new machine enrols in the cluster
    #[command(
        after_help = "lictor invite -server -uses 2\nlictor invite -uses 50 -ttl 24h -services web,db"
    )]
    Invite(security::invite::Flags),
    /// Joins the agent to a cluster
    #[command(after_help = "lictor join 10.0.0.5\nlictor join -wan 10.1.0.5")]
    Join(cluster::join::Flags),
    /// Prints a new gossip encryption key
    #[command(after_help = "lictor keygen\nlictor keygen > gossip.key")]
    Keygen(security::keygen::Flags),
    /// Lists and changes the gossip encryption keys on all agents
    #[command(after_help = "lictor keyring -list\nlictor keyring -install \"$(lictor keygen)\"")]
    Keyring(security::keyring::Flags),
    /// Reads and writes the key/value store
    #[command(subcommand)]
    Kv(coordination::kv::KvCommand),
    /// Makes the agent leave the cluster and shut down
    #[command(after_help = "lictor leave\nlictor leave -http-addr 10.0.0.6:8500")]
    Leave(cluster::leave::Flags),
    /// Runs a program while holding a lock
    #[command(
        after_help = "lictor lock jobs/backup /usr/local/bin/backup\nlictor lock -n 3 -timeout 30s jobs/workers ./work"
    )]
    Lock(coordination::lock::Flags),
    /// Exchanges an external credential, such as a JWT, for an ACL token
    #[command(
        after_help = "lictor login -method sso -bearer-token-file ./jwt -token-sink-file ./token\nlictor login -method kube -bearer-token-file /var/run/secrets/kubernetes.io/serviceaccount/token -token-sink-file /run/lictor-token"
    )]
    Login(security::login::Flags),
    /// Deletes a token that was created by a login
    #[command(
        after_help = "lictor logout -token-file ./token\nlictor logout -token 0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f"
    )]
    Logout(security::login::LogoutFlags),
    /// Enables or disables maintenance mode, which excludes a node or service from DNS and health
    /// queries
    #[command(
        after_help = "lictor maint -enable -node db1 -for 2h -reason \"new disk\"\nlictor maint -disable -service web-1"
    )]
    Maint(discovery::maint::Flags),
    /// Prints the man page of a command
    #[command(after_help = "lictor man | man -l -\nlictor man -dir /usr/local/share/man/man1")]
    Man(help::man::Flags),
    /// Lists the members of the cluster
    #[command(after_help = "lictor members\nlictor members -status failed")]
    Members(cluster::members::Flags),
    /// Streams the agent's log
    #[command(after_help = "lictor monitor\nlictor monitor -log-level debug")]
    Monitor(agent::monitor::Flags),
    /// Manages the Raft cluster, enrolled machines and the cluster CA
    #[command(subcommand)]
    Operator(cluster::operator::OperatorCommand),
    /// Shows how DNS would change if nodes used other service files
    #[command(
        after_help = "lictor plan conf\nlictor plan a1=repo/a1 a2=repo/a2 a2=repo/common\nThe exit code is 2 if a service \
         would leave DNS or a primary would be held, and 1 if no plan can be made."
    )]
    Plan(discovery::plan::Flags),
    /// Reloads the agent's configuration
    #[command(after_help = "lictor reload\nlictor reload -dry-run")]
    Reload(agent::reload::Flags),
    /// Sets up and checks this machine's resolver for the agent's domain
    #[command(subcommand)]
    Resolver(dns::resolver::ResolverCommand),
    /// Estimates the round trip time between two nodes
    #[command(after_help = "lictor rtt n2\nlictor rtt n1 n2")]
    Rtt(cluster::rtt::Flags),
    /// Registers and deregisters services with the agent
    #[command(subcommand)]
    Services(discovery::services::ServicesCommand),
    /// Saves, restores and inspects snapshots of the cluster state
    #[command(subcommand)]
    Snapshot(cluster::snapshot::SnapshotCommand),
    /// Shows what needs attention: leader, nodes, services
    #[command(
        after_help = "lictor status\nlictor status -since 8h\nThe exit code is 0 even if the cluster is \
         unhealthy, and 1 if the agent cannot be queried. With -check, it is 0 (OK), 1 (warning) \
         or 2 (critical)."
    )]
    Status(discovery::status::Flags),
    /// Creates and checks certificates for TLS
    #[command(subcommand)]
    Tls(security::tls::TlsCommand),
    /// Validates configuration files and directories
    #[command(
        alias = "configtest",
        after_help = "lictor validate /etc/lictor.d\nlictor validate -zones-dir /etc/lictor.zones"
    )]
    Validate(agent::validate::Flags),
    /// Prints the version
    #[command(after_help = "lictor version\nlictor version -format json")]
    Version(agent::version::Flags),
    /// Prints data, or runs a program whenever it changes
    #[command(
        after_help = "lictor watch -type service -service web\nlictor watch -type keyprefix -prefix app/ ./reload-app"
    )]
    Watch(coordination::watch::Flags),
}

/// Parses the arguments and runs the requested command.
fn dispatch(
    arguments: Vec<OsString>,
    server: &dyn ServerCommands,
    output: &mut Output,
) -> Result<ExitCode, CliError> {
    let arguments = agent::secrets::hide_from_process_list(arguments)?;
    let mut tree = command_tree();
    let rewritten = match arguments::rewrite_for_clap(arguments, &tree)? {
        CommandLine::Run(rewritten) => rewritten,
        CommandLine::Version => {
            return agent::version::print_version(&agent::version::Flags::default(), output)
                .map(|()| EXIT_SUCCESS);
        }
        CommandLine::Autocomplete => {
            return output.print_text(help::completion::SETUP_TEXT).map(|()| EXIT_SUCCESS);
        }
        CommandLine::Help(path) => {
            let help =
                arguments::find_command(&tree, &path).map_or_default(help::render_command_help);
            return output.print_text(help.trim_end()).map(|()| EXIT_SUCCESS);
        }
    };
    let matches =
        tree.try_get_matches_from_mut(rewritten).map_err(|error| CliError::from_clap(&error))?;
    let cli = Cli::from_arg_matches(&matches).map_err(|error| CliError::from_clap(&error))?;
    match cli.command {
        TopCommand::Acl(command) => security::acl::run(&command, output)?,
        TopCommand::Agent(flags) => return agent::run(flags, server),
        TopCommand::Audit(flags) => security::audit::run(&flags, output)?,
        TopCommand::Catalog(command) => discovery::catalog::run(&command, output)?,
        TopCommand::Compare(flags) => cluster::migration::compare::run(&flags, output)?,
        TopCommand::Complete(flags) => help::completion::run(&flags, &tree, output)?,
        TopCommand::Completion(flags) => help::completion::print_completion_script(&flags, output)?,
        TopCommand::Debug(flags) => agent::debug::run(&flags, output)?,
        TopCommand::Dev(flags) => cluster::dev::run(&flags, output)?,
        TopCommand::Dig(flags) => dns::dig::run(&flags, output)?,
        TopCommand::Dnssec(command) => dns::dnssec::run(&command, output)?,
        TopCommand::Event(flags) => coordination::event::run(&flags, output)?,
        TopCommand::Exec(flags) => coordination::exec::run(&flags, output)?,
        TopCommand::Failover(command) => discovery::failover::run(&command, output)?,
        TopCommand::ForceLeave(flags) => cluster::leave::force_leave(&flags, output)?,
        TopCommand::Guard(flags) => process::guard::run(flags)?,
        TopCommand::Help(flags) => help::run(&flags, &tree, output)?,
        TopCommand::Import(flags) => cluster::migration::import::run(&flags, output)?,
        TopCommand::Info(flags) => agent::info::run(&flags, output)?,
        TopCommand::Invite(flags) => security::invite::run(&flags, output)?,
        TopCommand::Join(flags) => cluster::join::run(&flags, output)?,
        TopCommand::Keygen(flags) => security::keygen::run(&flags, output)?,
        TopCommand::Keyring(flags) => security::keyring::run(&flags, output)?,
        TopCommand::Kv(command) => coordination::kv::run(&command, output)?,
        TopCommand::Leave(flags) => cluster::leave::run(&flags, output)?,
        TopCommand::Lock(flags) => coordination::lock::run(&flags, output)?,
        TopCommand::Login(flags) => security::login::log_in(&flags, output)?,
        TopCommand::Logout(flags) => security::login::log_out(&flags, output)?,
        TopCommand::Maint(flags) => discovery::maint::run(&flags, output)?,
        TopCommand::Man(flags) => help::man::run(&flags, &tree, output)?,
        TopCommand::Members(flags) => cluster::members::run(&flags, output)?,
        TopCommand::Monitor(flags) => agent::monitor::run(&flags, output)?,
        TopCommand::Operator(command) => cluster::operator::run(&command, server, output)?,
        TopCommand::Plan(flags) => discovery::plan::run(&flags, output)?,
        TopCommand::Reload(flags) => agent::reload::run(&flags, output)?,
        TopCommand::Resolver(command) => dns::resolver::run(&command, output)?,
        TopCommand::Rtt(flags) => cluster::rtt::run(&flags, output)?,
        TopCommand::Services(command) => discovery::services::run(&command, output)?,
        TopCommand::Snapshot(command) => cluster::snapshot::run(&command, output)?,
        TopCommand::Status(flags) => discovery::status::run(&flags, output)?,
        TopCommand::Tls(command) => security::tls::run(&command, output)?,
        TopCommand::Validate(flags) => agent::validate::run(&flags, server, output)?,
        TopCommand::Version(flags) => agent::version::run(&flags, output)?,
        TopCommand::Watch(flags) => coordination::watch::run(&flags, output)?,
    }
    Ok(EXIT_SUCCESS)
}

/// Returns the clap command tree after `clap::Command::build`, so that usage lines include the full
/// command path.
#[must_use]
pub fn command_tree() -> clap::Command {
    let tree = help::with_command_groups(apply_go_flag_rules(Cli::command()));
    let mut tree = tree.after_help(help::manual::table_of_contents());
    tree.build();
    tree
}

/// Applies the rules of Go's `flag` package to a command and all its subcommands.
///
/// A repeated flag is not an error. The help flag and the number of positional arguments are
/// handled by lictor instead of clap.
fn apply_go_flag_rules(command: clap::Command) -> clap::Command {
    help::with_examples_and_notes(command)
        .args_override_self(true)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .mut_subcommands(apply_go_flag_rules)
}

const EXIT_SUCCESS: ExitCode = ExitCode::SUCCESS;
