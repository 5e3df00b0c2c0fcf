//! The whole state ⇄ a file.

mod folder;

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use fs_err::os::unix::fs::OpenOptionsExt as _;
use lictor_base::model::time::{GoDuration, parse_duration};
use lictor_config::RULE_PARSER;
use lictor_state::catalog::archive::{self, Archive, ArchiveProvenance, TableStats};
use serde_json::json;

use crate::cli::arguments::too_many;
use crate::cli::client::{AgentClient, ClientFlags, Request};
use crate::cli::fault::Fault;
use crate::cli::output::Output;
use crate::cli::table::{Layout, row, show, show_under};

/// What to do.
#[derive(Subcommand)]
pub(super) enum Verb {
    /// Saves the state to a file
    #[command(
        after_help = "lictor snapshot save backup.snap\nlictor snapshot save -stale backup.snap"
    )]
    Save(TransferFlags),
    /// Replaces the whole state by a snapshot of lictor's or Consul's
    #[command(
        after_help = "lictor snapshot restore backup.snap\nlictor snapshot restore -http-addr 10.0.0.6:8500 backup.snap"
    )]
    Restore(RestoreFlags),
    /// Shows what is in a file, without an agent
    #[command(
        after_help = "lictor snapshot inspect backup.snap\nlictor snapshot inspect -format json backup.snap"
    )]
    Inspect(InspectFlags),
}

/// `lictor snapshot save`, `lictor snapshot restore`
#[derive(Args)]
pub(super) struct TransferFlags {
    /// The file
    #[arg(value_name = "FILE")]
    others: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

/// `lictor snapshot restore`
#[derive(Args)]
pub(super) struct RestoreFlags {
    #[command(flatten)]
    options: RestoreOptions,
    #[command(flatten)]
    transfer: TransferFlags,
}

/// The flags of all commands that restore.
#[derive(Args)]
pub(super) struct RestoreOptions {
    /// Restores a snapshot of Consul Enterprise, of another datacenter, or over what was written since the last restore
    #[arg(long)]
    force: bool,
    /// How long restored nodes wait for their agents; 1h by default
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    grace: Option<Duration>,
}

/// `lictor snapshot inspect`
#[derive(Args)]
pub(super) struct InspectFlags {
    /// `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: Layout,
    /// The file
    #[arg(value_name = "FILE")]
    others: Vec<String>,
}

pub(super) fn run(verb: &Verb, output: &mut Output) -> Result<(), Fault> {
    match verb {
        Verb::Save(flags) => save(flags, output),
        Verb::Restore(flags) => restore(flags, output),
        Verb::Inspect(flags) => inspect(flags, output),
    }
}

/// Saves under another name first: what stands under the right one was verified.
fn save(flags: &TransferFlags, output: &mut Output) -> Result<(), Fault> {
    let file = file_of(&flags.others)?;
    let client = AgentClient::open_patient(&flags.client, output)?;
    let unverified = PathBuf::from(format!("{file}.unverified.tmp{}", std::process::id()));
    let saved = save_as(&client, &unverified).and_then(|archive| {
        fs_err::rename(&unverified, file).map_err(refused("Error renaming snapshot file"))?;
        Ok(archive.meta.index)
    });
    if saved.is_err() {
        // It may never have been there.
        let _ = fs_err::remove_file(&unverified);
    }
    output.text(&format!("Saved and verified snapshot to index {}", saved?))
}

fn save_as(client: &AgentClient, path: &Path) -> Result<Archive, Fault> {
    // The secrets of all tokens are in it.
    let mut unverified = fs_err::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .map_err(refused("Error writing unverified snapshot file"))?;
    let request = Request::get("Error saving snapshot", "/v1/snapshot");
    client.follow(&request, |piece| unverified.write_all(piece).map_err(Fault::File))?;
    unverified
        .flush()
        .and_then(|()| unverified.sync_all())
        .map_err(refused("Error writing unverified snapshot file"))?;
    verify(open_file(path)?, "Error verifying snapshot file")
}

fn restore(flags: &RestoreFlags, output: &mut Output) -> Result<(), Fault> {
    let file = file_of(&flags.transfer.others)?;
    let client = AgentClient::open_patient(&flags.transfer.client, output)?;
    upload(&client, open(Path::new(file), output)?, &flags.options, output)
}

/// Has the servers restore a snapshot, and says what they left out.
pub(super) fn upload(
    client: &AgentClient,
    snapshot: File,
    options: &RestoreOptions,
    output: &mut Output,
) -> Result<(), Fault> {
    let mut request = Request::put("Error restoring snapshot", "/v1/snapshot", vec![]);
    request.query.extend(options.force.then_some(("force", None)));
    request.query.extend(options.grace.map(|time| ("grace", Some(GoDuration(time).to_string()))));
    let left_out = client.upload(&request, snapshot)?;
    String::from_utf8_lossy(&left_out).lines().for_each(|line| output.note(line));
    output.text("Restored snapshot")
}

fn inspect(flags: &InspectFlags, output: &mut Output) -> Result<(), Fault> {
    let file = file_of(&flags.others)?;
    let Archive { meta: description, catalog, provenance } =
        verify(open(Path::new(file), output)?, "Error verifying snapshot")?;
    let kinds = archive::table_stats(&catalog);
    if flags.format == Layout::Json {
        let kinds = kinds
            .iter()
            .map(|kind| json!({ "Name": kind.name, "Count": kind.count, "Size": kind.bytes }));
        let left_out = provenance.skipped.iter().map(|left| {
            json!({ "Name": left.kind, "Count": left.count, "Reason": left.reason, "Examples": left.names })
        });
        return output.json(&json!({
            "Meta": {
                "ID": description.id, "Size": description.size, "Index": description.index,
                "Term": description.term, "Version": description.version,
            },
            "Stats": kinds.collect::<Vec<_>>(),
            "WrittenBy": if provenance.is_from_consul { "Consul" } else { "lictor" },
            "Datacenter": provenance.datacenter,
            "LeftOut": left_out.collect::<Vec<_>>(),
        }));
    }
    let pair = |name: &str, value: &dyn std::fmt::Display| row(&[name, &value.to_string()]);
    let meta = [
        pair("ID         ", &description.id),
        pair("Size", &description.size),
        pair("Index", &description.index),
        pair("Term", &description.term),
        pair("Version", &description.version),
    ];
    output.people(&meta.to_vec(), |meta| format!("{}\n\n{}", show(meta), show_kinds(&kinds)))?;
    if provenance.is_from_consul { show_provenance(&provenance, output) } else { Ok(()) }
}

fn show_provenance(provenance: &ArchiveProvenance, output: &mut Output) -> Result<(), Fault> {
    let edition = if provenance.is_enterprise { " Enterprise" } else { "" };
    let place = provenance
        .datacenter
        .as_ref()
        .map(|name| format!(" in the datacenter {name:?}"))
        .unwrap_or_default();
    output.text(&format!(
        "\nConsul{edition} wrote this snapshot{place}. lictor takes all of the above."
    ))?;
    let rows = provenance
        .skipped
        .iter()
        .map(|left| row(&[&left.kind, &left.count.to_string(), &left.explanation()]));
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return Ok(());
    }
    output.people(&rows, |rows| {
        format!("\n{}", show_under(&["Left out", "Count", "Why"], rows.iter().cloned()))
    })
}

fn show_kinds(kinds: &[TableStats]) -> String {
    let rows = kinds
        .iter()
        .map(|kind| row(&[kind.name, &kind.count.to_string(), &kind.bytes.to_string()]));
    show_under(&["Kind", "Count", "Bytes"], rows)
}

/// Opens a snapshot, or makes one of a folder of a Consul server.
fn open(path: &Path, output: &mut Output) -> Result<File, Fault> {
    if path.is_dir() {
        folder::pack_newest(path, output).map_err(refused(OPENING))
    } else {
        open_file(path)
    }
}

fn open_file(path: &Path) -> Result<File, Fault> {
    fs_err::File::open(path).map(fs_err::File::into_file).map_err(refused(OPENING))
}

fn verify(file: File, doing: &str) -> Result<Archive, Fault> {
    archive::read(file, RULE_PARSER).map_err(|fault| Fault::Refused(format!("{doing}: {fault}")))
}

fn file_of(others: &[String]) -> Result<&str, Fault> {
    match others {
        [] => Err(Fault::Refused("Missing FILE argument".to_owned())),
        [file] => Ok(file),
        more => Err(too_many("1", more.len())),
    }
}

fn refused(doing: &str) -> impl Fn(std::io::Error) -> Fault {
    move |fault| Fault::Refused(format!("{doing}: {fault}"))
}

const OPENING: &str = "Error opening snapshot file";
