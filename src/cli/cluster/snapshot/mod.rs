//! Implements `lictor snapshot`, which saves, restores, inspects and decodes snapshots.

mod backup;

mod consul_dir;

mod file_name;

use std::fs::File;
use std::io::{self, Seek as _, Write};
use std::path::Path;
use std::time::Duration;

use clap::{Args, Subcommand};
use lictor_base::durable::{AtomicFile, Durability};
use lictor_base::model::time::{GoDuration, parse_duration};
use lictor_config::RULE_PARSER;
use lictor_state::catalog::archive::{
    self, Archive, ArchiveError, ArchiveMeta, ArchiveProvenance, KeyPrefixStats, TableStats,
};
use serde_json::{Value, json};

use crate::arguments::too_many_args_error;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::{OutputFormat, render_rows, render_with_header, row};

/// Subcommands of `lictor snapshot`.
#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Saves the state to a file
    #[command(
        after_help = "lictor snapshot save backup.snap\nlictor snapshot save -stale backup.snap"
    )]
    Save(SaveFlags),
    /// Saves the state and the gossip keys in a directory, and deletes old backups
    #[command(
        after_help = "lictor snapshot backup /var/backups/lictor\nlictor snapshot backup -keep 30 /var/backups/lictor"
    )]
    Backup(backup::Flags),
    /// Replaces the whole state with a lictor or Consul snapshot
    #[command(
        after_help = "lictor snapshot restore backup.snap\nlictor snapshot restore -http-addr 10.0.0.6:8500 backup.snap"
    )]
    Restore(RestoreFlags),
    /// Shows the contents of a snapshot file; needs no agent
    #[command(
        after_help = "lictor snapshot inspect backup.snap\nlictor snapshot inspect -format json backup.snap"
    )]
    Inspect(InspectFlags),
    /// Prints each record of a snapshot file as JSON, including secrets
    #[command(after_help = "lictor snapshot decode backup.snap\nlictor snapshot decode state.bin")]
    Decode(DecodeFlags),
}

/// Flags of `lictor snapshot save`.
#[derive(Args)]
pub(crate) struct SaveFlags {
    /// Adds the agent's `version`, `dc`, `node` or `status` to the file name; comma-separated
    #[arg(long, value_name = "LIST")]
    append_filename: Option<String>,
    #[command(flatten)]
    transfer: SnapshotFileFlags,
}

/// Flags shared by `lictor snapshot save` and `lictor snapshot restore`.
#[derive(Args)]
pub(crate) struct SnapshotFileFlags {
    /// The snapshot file
    #[arg(value_name = "FILE")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

/// Flags of `lictor snapshot restore`.
#[derive(Args)]
pub(crate) struct RestoreFlags {
    #[command(flatten)]
    options: RestoreOptions,
    #[command(flatten)]
    transfer: SnapshotFileFlags,
}

/// Flags shared by all commands that restore a snapshot.
#[derive(Args)]
pub(crate) struct RestoreOptions {
    /// Restores even if the snapshot is from another cluster, and this one has data of its own
    #[arg(long)]
    force: bool,
    /// Restores without saving the current state first, for a leader that has no room for it
    #[arg(long)]
    no_undo: bool,
    /// Also restores the tokens that were deleted in this cluster
    #[arg(long)]
    revive_tokens: bool,
    /// How long restored nodes wait for their agents; 1h by default
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    grace: Option<Duration>,
}

/// Flags of `lictor snapshot inspect`.
#[derive(Args)]
pub(crate) struct InspectFlags {
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Also shows the number and size of keys for each prefix
    #[arg(long)]
    kvdetails: bool,
    /// Path segments in each prefix of -kvdetails
    #[arg(long, value_name = "N", default_value_t = 2)]
    kvdepth: usize,
    /// Limits -kvdetails to keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    kvfilter: Option<String>,
    /// The snapshot file
    #[arg(value_name = "FILE")]
    operands: Vec<String>,
}

/// Flags of `lictor snapshot decode`.
#[derive(Args)]
pub(crate) struct DecodeFlags {
    /// The snapshot file
    #[arg(value_name = "FILE")]
    operands: Vec<String>,
}

pub(crate) fn run(command: &SnapshotCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        SnapshotCommand::Save(flags) => save(flags, output),
        SnapshotCommand::Backup(flags) => backup::run(flags, output),
        SnapshotCommand::Restore(flags) => restore(flags, output),
        SnapshotCommand::Inspect(flags) => inspect(flags, output),
        SnapshotCommand::Decode(flags) => decode(flags, output),
    }
}

fn save(flags: &SaveFlags, output: &mut Output) -> Result<(), CliError> {
    let file = parse_file_arg(&flags.transfer.operands)?;
    let client = AgentClient::new_without_timeout(&flags.transfer.client, output)?;
    let file = match &flags.append_filename {
        Some(properties) => file_name::append_agent_properties(&client, file, properties)?,
        None => file.to_owned(),
    };
    let request = ApiRequest::get(SAVE_ERROR_CONTEXT, "/v1/snapshot");
    save_and_report(&client, &request, Path::new(&file), output).map(drop)
}

/// Downloads a snapshot to a temporary name, and renames it only after it has been verified.
fn save_and_report(
    client: &AgentClient,
    request: &ApiRequest<'_>,
    file: &Path,
    output: &mut Output,
) -> Result<ArchiveMeta, CliError> {
    let mut unverified = file.as_os_str().to_owned();
    unverified.push(format!("{UNVERIFIED_SUFFIX}{}", std::process::id()));
    let mut new = AtomicFile::create(file, Path::new(&unverified))
        .map_err(io_error_with_context("Error writing unverified snapshot file"))?;
    client.stream_blocking(request, |chunk| new.file.write_all(chunk).map_err(CliError::File))?;
    let downloaded = open_file(new.file.path())?;
    let meta = read_and_verify_snapshot(downloaded, "Error verifying snapshot file")?.meta;
    new.commit(Durability::OldOrNew)
        .map_err(io_error_with_context("Error renaming snapshot file"))?;
    output.print_text(&format!("Saved and verified snapshot to index {}", meta.index))?;
    Ok(meta)
}

fn restore(flags: &RestoreFlags, output: &mut Output) -> Result<(), CliError> {
    let file = parse_file_arg(&flags.transfer.operands)?;
    let client = AgentClient::new_without_timeout(&flags.transfer.client, output)?;
    upload_snapshot(&client, open_snapshot(Path::new(file), output)?, &flags.options, output)
}

/// Uploads a snapshot for the servers to restore, and prints which data they skipped.
pub(crate) fn upload_snapshot(
    client: &AgentClient,
    snapshot: File,
    options: &RestoreOptions,
    output: &mut Output,
) -> Result<(), CliError> {
    let mut request = ApiRequest::put("Error restoring snapshot", "/v1/snapshot", vec![]);
    request.query.extend(options.force.then_some(("force", None)));
    request.query.extend(options.no_undo.then_some(("no-undo", None)));
    request.query.extend(options.revive_tokens.then_some(("revive-tokens", None)));
    request.query.extend(options.grace.map(|time| ("grace", Some(GoDuration(time).to_string()))));
    let skipped = client.upload(&request, snapshot)?;
    String::from_utf8_lossy(&skipped).lines().for_each(|line| output.print_diagnostic(line));
    output.print_text("Restored snapshot")
}

fn inspect(flags: &InspectFlags, output: &mut Output) -> Result<(), CliError> {
    let file = parse_file_arg(&flags.operands)?;
    let Archive { meta: description, catalog, provenance } = read_and_verify_snapshot(
        open_snapshot_or_state_file(Path::new(file), output)?,
        VERIFY_ERROR_CONTEXT,
    )?;
    for warning in catalog.describe_unusable_queries() {
        output.print_diagnostic(&warning);
    }
    let tables = archive::table_stats(&catalog);
    let filter = flags.kvfilter.as_deref().unwrap_or_default();
    let prefixes =
        flags.kvdetails.then(|| archive::key_prefix_stats(&catalog, filter, flags.kvdepth));
    if flags.format == OutputFormat::Json {
        let tables = tables
            .iter()
            .map(|table| json!({ "Name": table.name, "Count": table.count, "Size": table.bytes }));
        let skipped = provenance.skipped.iter().map(|records| {
            json!({ "Name": records.kind, "Count": records.count, "Reason": records.reason, "Examples": records.names })
        });
        let mut report = json!({
            "Meta": {
                "ID": description.id, "Size": description.size, "Index": description.index,
                "Term": description.term, "Version": description.version,
            },
            "Stats": tables.collect::<Vec<_>>(),
            "WrittenBy": if provenance.is_from_consul { "Consul" } else { "lictor" },
            "Datacenter": provenance.datacenter,
            "LeftOut": skipped.collect::<Vec<_>>(),
        });
        if let (Value::Object(fields), Some(prefixes)) = (&mut report, &prefixes) {
            let stats = prefixes
                .iter()
                .map(|it| json!({ "Name": it.prefix, "Sum": it.bytes, "Count": it.count }));
            let total: usize = prefixes.iter().map(|it| it.bytes).sum();
            fields.insert("StatsKV".to_owned(), stats.collect());
            fields.insert("TotalSizeKV".to_owned(), total.into());
        }
        return output.print_json(&report);
    }
    let pair = |name: &str, value: &dyn std::fmt::Display| row(&[name, &value.to_string()]);
    let meta = [
        pair("ID         ", &description.id),
        pair("Size", &description.size),
        pair("Index", &description.index),
        pair("Term", &description.term),
        pair("Version", &description.version),
    ];
    output.render_and_print_escaped(&meta.to_vec(), |meta| {
        format!("{}\n\n{}", render_rows(meta), render_table_stats(&tables))
    })?;
    if let Some(prefixes) = prefixes {
        print_key_prefix_stats(&prefixes, output)?;
    }
    if provenance.is_from_consul {
        print_snapshot_origin(&provenance, output)?;
    }
    print_skipped_records(&provenance, output)
}

fn print_key_prefix_stats(
    prefixes: &[KeyPrefixStats],
    output: &mut Output,
) -> Result<(), CliError> {
    let rows =
        prefixes.iter().map(|it| row(&[&it.prefix, &it.count.to_string(), &it.bytes.to_string()]));
    let rows: Vec<_> = rows.collect();
    output.render_and_print_escaped(&rows, |rows| {
        format!("\n{}", render_with_header(&["Key Name", "Count", "Bytes"], rows.iter().cloned()))
    })
}

fn print_snapshot_origin(
    provenance: &ArchiveProvenance,
    output: &mut Output,
) -> Result<(), CliError> {
    let edition = if provenance.is_enterprise { " Enterprise" } else { "" };
    let location = provenance
        .datacenter
        .as_ref()
        .map_or_default(|name| format!(" in the datacenter {name:?}"));
    output.print_text(&format!(
        "\nConsul{edition} wrote this snapshot{location}. lictor imports all of the above."
    ))
}

fn print_skipped_records(
    provenance: &ArchiveProvenance,
    output: &mut Output,
) -> Result<(), CliError> {
    let rows = provenance.skipped.iter().map(|records| {
        row(&[&records.kind, &records.count.to_string(), &records.format_reason_and_names()])
    });
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return Ok(());
    }
    output.render_and_print_escaped(&rows, |rows| {
        format!("\n{}", render_with_header(&["Left out", "Count", "Why"], rows.iter().cloned()))
    })
}

fn render_table_stats(tables: &[TableStats]) -> String {
    let rows = tables
        .iter()
        .map(|table| row(&[table.name, &table.count.to_string(), &table.bytes.to_string()]));
    render_with_header(&["Kind", "Count", "Bytes"], rows)
}

fn decode(flags: &DecodeFlags, output: &mut Output) -> Result<(), CliError> {
    let mut file =
        open_snapshot_or_state_file(Path::new(parse_file_arg(&flags.operands)?), output)?;
    match archive::read(&file, RULE_PARSER) {
        // Also decode an intact file that lictor cannot restore, to help find the cause.
        Ok(_) | Err(ArchiveError::State(_)) => {}
        Err(error) => return Err(CliError::Message(format!("{VERIFY_ERROR_CONTEXT}: {error}"))),
    }
    file.rewind().map_err(io_error_with_context(OPEN_ERROR_CONTEXT))?;
    // Return an output error unchanged, so that a closed pipe is handled as in other commands.
    let mut printed = Ok(());
    let decoded = archive::decode(file, |record| {
        printed = output.print_line(&record.to_string());
        if printed.is_ok() { Ok(()) } else { Err(io::ErrorKind::Other.into()) }
    });
    printed?;
    decoded.map_err(io_error_with_context("Error decoding snapshot"))
}

/// Like [`open_snapshot`], but also accepts a bare `state.bin`. A restore does not, because that
/// file has no checksum of its own.
fn open_snapshot_or_state_file(path: &Path, output: &mut Output) -> Result<File, CliError> {
    if consul_dir::is_bare_state_file(path) {
        consul_dir::pack_state_file(path).map_err(io_error_with_context(OPEN_ERROR_CONTEXT))
    } else {
        open_snapshot(path, output)
    }
}

/// Opens a snapshot file, or builds one from a Consul server's directory.
fn open_snapshot(path: &Path, output: &mut Output) -> Result<File, CliError> {
    if path.is_dir() {
        consul_dir::pack_newest_snapshot(path, output)
            .map_err(io_error_with_context(OPEN_ERROR_CONTEXT))
    } else {
        open_file(path)
    }
}

/// Reads and verifies a snapshot file, or the newest snapshot in a Consul server's directory.
///
/// # Errors
/// Returns an error if the snapshot is missing or damaged.
pub fn read_snapshot(path: &Path, output: &mut Output) -> Result<Archive, CliError> {
    read_and_verify_snapshot(open_snapshot(path, output)?, VERIFY_ERROR_CONTEXT)
}

fn open_file(path: &Path) -> Result<File, CliError> {
    fs_err::File::open(path)
        .map(fs_err::File::into_file)
        .map_err(io_error_with_context(OPEN_ERROR_CONTEXT))
}

fn read_and_verify_snapshot(file: File, context: &str) -> Result<Archive, CliError> {
    archive::read(file, RULE_PARSER)
        .map_err(|error| CliError::Message(format!("{context}: {error}")))
}

fn parse_file_arg(args: &[String]) -> Result<&str, CliError> {
    match args {
        [] => Err(CliError::message("Missing FILE argument")),
        [file] => Ok(file),
        more => Err(too_many_args_error("1", more.len())),
    }
}

fn io_error_with_context(context: &str) -> impl Fn(io::Error) -> CliError {
    move |error| CliError::Message(format!("{context}: {error}"))
}

/// Precedes the process ID in the name of a file that is being downloaded.
const UNVERIFIED_SUFFIX: &str = ".unverified.tmp";

const SAVE_ERROR_CONTEXT: &str = "Error saving snapshot";

const OPEN_ERROR_CONTEXT: &str = "Error opening snapshot file";

const VERIFY_ERROR_CONTEXT: &str = "Error verifying snapshot";
