//! Implements `lictor operator recover`, which turns one stopped server or a snapshot into a
//! single-server cluster after a majority is permanently lost.

use std::path::Path;

use lictor_base::model::failover::describe_lost_failovers;
use lictor_base::model::name::NodeName;
use lictor_base::util::terminal::quote_for_shell;
use lictor_cli::{CliError, Output, RecoverFlags, read_snapshot, render_with_header, row};
use lictor_cluster::raft::{LostEntry, StoppedServer};
use lictor_server::{RecoveredMachine, ServerError, recover_from_snapshot};
use lictor_state::catalog::archive::RecoverySettings;

use crate::to_cli_error;

pub(super) fn run(flags: &RecoverFlags, output: &mut Output) -> Result<(), CliError> {
    let message = match (&flags.snapshot, flags.data_dirs.as_slice()) {
        (None, _) if flags.node.is_some() => "-node requires -snapshot",
        (None, _) => return recover_from_data_dirs(flags, output),
        (Some(_), _) if flags.keep.is_some() => "-keep cannot be combined with -snapshot",
        (Some(file), [data_dir]) => {
            return recover_from_file(file, flags.node.as_ref(), data_dir, output);
        }
        (Some(_), _) => "-snapshot requires exactly one data dir, which must be empty",
    };
    Err(CliError::Message(message.to_owned()))
}

fn recover_from_file(
    file: &Path,
    node: Option<&NodeName>,
    data_dir: &Path,
    output: &mut Output,
) -> Result<(), CliError> {
    let archive = read_snapshot(file, output)?;
    for skipped in &archive.provenance.skipped {
        output.print_diagnostic(&format!("Left out: {skipped}"));
    }
    for warning in archive.catalog.describe_unusable_queries() {
        output.print_diagnostic(&warning);
    }
    let time = archive.meta.time().map_or_default(|time| format!(" of {time}"));
    let settings = archive.meta.recovery.clone();
    let warning = describe_lost_failovers(archive.catalog.failover_records().keys());
    let machine = recover_from_snapshot(archive, node, data_dir).map_err(to_cli_error)?;
    let dir = data_dir.display();
    let mut lines = vec![format!("Created `{dir}` from the snapshot{time}.")];
    match machine {
        Some(machine) => lines.extend(describe_next_steps(&machine, data_dir)),
        None => lines.extend([
            "Tokens that were deleted since then are valid again.".to_owned(),
            describe_required_settings(settings.as_ref()),
            "Start this server, then the others with empty data dirs.".to_owned(),
        ]),
    }
    let hint =
        "If client agents keep waiting for the old servers, run `lictor operator start-over` here.";
    lines.push(hint.to_owned());
    lines.extend(warning);
    output.print_lines(&lines)
}

/// Without join tokens, the configuration provides the datacenter and enables gossip encryption.
fn describe_required_settings(settings: Option<&RecoverySettings>) -> String {
    let details = settings.map(|RecoverySettings { datacenter, gossip_keys, .. }| {
        let encrypt = if gossip_keys.is_empty() { "" } else { " and `encrypt`" };
        format!(", with `datacenter = \"{datacenter}\"`{encrypt}")
    });
    format!("Configure this server like the old ones{}.", details.unwrap_or_default())
}

fn describe_next_steps(machine: &RecoveredMachine, data_dir: &Path) -> Vec<String> {
    let RecoveredMachine { node, lost_servers, has_management_token } = machine;
    let mut lines = vec![
        "Tokens that were revoked and machines that were removed since then are valid again."
            .to_owned(),
        "Machines that were enrolled since then need an empty data dir and a new join token."
            .to_owned(),
        format!("Start this server. Its name is {node}."),
    ];
    if !lost_servers.is_empty() {
        lines.push("Then print a join token for each of the other servers:".to_owned());
    }
    let token_file = data_dir.join("management.token");
    let flag = has_management_token
        .then(|| format!(" -token-file {}", quote_for_shell(&token_file.to_string_lossy())));
    let flag = flag.unwrap_or_default();
    lines.extend(lost_servers.iter().map(|it| {
        format!("  lictor invite -server -replace {}{flag}", quote_for_shell(it.as_str()))
    }));
    lines
}

fn recover_from_data_dirs(flags: &RecoverFlags, output: &mut Output) -> Result<(), CliError> {
    let mut servers = Vec::new();
    for data_dir in flags.data_dirs.iter().chain(&flags.keep) {
        if servers.iter().all(|server: &StoppedServer| server.data_dir() != data_dir) {
            let read = StoppedServer::open(data_dir);
            servers.push(read.map_err(|error| to_cli_error(ServerError::Raft(error)))?);
        }
    }
    let survivor = choose_server_to_keep(&servers, flags.keep.as_deref())?;
    let member = survivor.local_peer().ok_or_else(|| {
        let text =
            format!("the server of `{}` belongs to no cluster", survivor.data_dir().display());
        CliError::Message(text)
    })?;
    output.print_lines(&render_servers(&servers).lines().collect::<Vec<_>>())?;
    output.print_lines(&describe_lost_log_entries(survivor, &servers)?)?;
    let dir = survivor.data_dir().display();
    if !flags.yes
        && !output.prompt_for_confirmation(&format!(
            "Make {} the only server, using `{dir}`? [y/N]",
            member.node
        ))?
    {
        return Err(CliError::Message("Nothing was changed.".to_owned()));
    }
    survivor.write_single_server_peers_file().map_err(CliError::File)?;
    output.print_lines(&[
        format!("The next start of {} makes it a cluster of its own.", member.node),
        "Then start the other servers with empty data dirs, and let them join it.".to_owned(),
        "In a cluster with join tokens, each needs one from `lictor invite -server -replace`."
            .to_owned(),
    ])
}

/// Selects the server to recover from: the one given with `-keep`, or else the most up-to-date one.
fn choose_server_to_keep<'a>(
    servers: &'a [StoppedServer],
    keep: Option<&Path>,
) -> Result<&'a StoppedServer, CliError> {
    let requested = servers.iter().find(|server| Some(server.data_dir()) == keep);
    // Reversed so that the first server wins a tie.
    let newest = servers.iter().rev().max_by_key(|server| server.last_position());
    let Some(survivor) = requested.or(newest) else {
        return Err(CliError::WithHint {
            message: "At least one data dir is required.".to_owned(),
            hint: "stop all surviving servers, and pass their data dirs".to_owned(),
        });
    };
    let foreign = servers.iter().find(|server| server.cluster_id() != survivor.cluster_id());
    foreign.map_or(Ok(survivor), |foreign| {
        let one = survivor.data_dir().display();
        let other = foreign.data_dir().display();
        Err(CliError::Message(format!("`{one}` and `{other}` belong to different clusters")))
    })
}

fn render_servers(servers: &[StoppedServer]) -> String {
    let rows = servers.iter().map(|server| {
        let (node, address) = match server.local_peer() {
            Some(member) => (member.node.to_string(), member.address.to_string()),
            None => ("-".to_owned(), "-".to_owned()),
        };
        let last = server.last_position();
        let number = |number: Option<u64>| number.map_or("-".to_owned(), |it| it.to_string());
        let term = number(last.map(|it| it.term));
        let index = number(last.map(|it| it.index));
        let data_dir = server.data_dir().display().to_string();
        row(&[&data_dir, &node, &address, &term, &index])
    });
    render_with_header(&["Data dir", "Node", "Address", "Term", "Last entry"], rows)
}

/// Describes the Raft log entries that only the other servers have, and that are lost if the
/// cluster is recovered from `survivor`.
fn describe_lost_log_entries(
    survivor: &StoppedServer,
    servers: &[StoppedServer],
) -> Result<Vec<String>, CliError> {
    let mut lines = vec![String::new()];
    for other in servers.iter().filter(|other| other.data_dir() != survivor.data_dir()) {
        let lost = other.entries_missing_from(survivor).map_err(CliError::File)?;
        let dir = other.data_dir().display();
        if lost.count == 0 {
            lines.push(format!("`{dir}` has nothing that is missing here."));
            continue;
        }
        lines.push(format!("Entries of `{dir}` that will be lost: {}. The last:", lost.count));
        lines.extend(lost.last.iter().map(format_lost_entry));
    }
    let is_read =
        |id| servers.iter().any(|server| server.local_peer().is_some_and(|member| member.id == id));
    for absent in survivor.servers().iter().filter(|server| !is_read(server.id)) {
        let node = &absent.node;
        let address = absent.address;
        lines.push(format!(
            "Entries that only {node} ({address}) has will be lost: its data dir was not given."
        ));
    }
    let dir = survivor.data_dir().display();
    lines.push(format!(
        "All entries of `{dir}` will be committed, including those that no majority had confirmed yet."
    ));
    lines.extend(describe_lost_failovers(survivor.failover_services()));
    Ok(lines)
}

fn format_lost_entry(entry: &LostEntry) -> String {
    let LostEntry { position, proposed_at: at, description } = entry;
    let time = if at.0 == 0 {
        String::new()
    } else {
        let (date, time) = at.format_date_and_time();
        format!("{date} {time} UTC  ")
    };
    format!("  {} (term {})  {time}{description}", position.index, position.term)
}
