//! Data dirs of stopped servers → the one that goes on alone, after a majority is gone for good.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::cli::fault::Fault;
use crate::cli::output::Output;
use crate::cli::table::{row, show_under};
use crate::server::{LostEntry, ServerError, StoppedServer};

/// `lictor operator recover`
#[derive(Args)]
pub(in crate::cli) struct Flags {
    /// Data dirs of the servers that are left, or copies of them
    #[arg(value_name = "DIR")]
    data_dirs: Vec<PathBuf>,
    /// Goes on with this data dir instead of the most up to date
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Does not ask
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    let mut servers = Vec::new();
    for data_dir in flags.data_dirs.iter().chain(&flags.keep) {
        if servers.iter().all(|server: &StoppedServer| server.data_dir() != data_dir) {
            let read = StoppedServer::open(data_dir);
            servers.push(read.map_err(|fault| Fault::Agent(ServerError::Raft(fault)))?);
        }
    }
    let kept = choose(&servers, flags.keep.as_deref())?;
    let own = kept.local_peer().ok_or_else(|| {
        let text = format!("the server of `{}` belongs to no cluster", kept.data_dir().display());
        Fault::Refused(text)
    })?;
    output.lines(&table(&servers).lines().collect::<Vec<_>>())?;
    output.lines(&losses(kept, &servers)?)?;
    let place = kept.data_dir().display();
    if !flags.yes
        && !output.is_agreed(&format!("Let {} go on alone with `{place}`? [y/N]", own.node))?
    {
        return Err(Fault::Refused("Nothing was changed.".to_owned()));
    }
    kept.write_single_peer_file().map_err(Fault::File)?;
    output.lines(&[
        format!("The next start of {} makes it a cluster of its own.", own.node),
        "Then start the other servers with empty data dirs, and let them join it.".to_owned(),
    ])
}

/// The server to keep: the stated one, or the most up to date.
fn choose<'a>(
    servers: &'a [StoppedServer],
    keep: Option<&Path>,
) -> Result<&'a StoppedServer, Fault> {
    let stated = servers.iter().find(|server| Some(server.data_dir()) == keep);
    // The first of several that are equal.
    let newest = servers.iter().rev().max_by_key(|server| server.last_position());
    let Some(kept) = stated.or(newest) else {
        return Err(Fault::Advised {
            text: "At least one data dir is required.".to_owned(),
            hint: "stop all servers that are left, and name their data dirs".to_owned(),
        });
    };
    let stranger = servers.iter().find(|server| server.cluster_id() != kept.cluster_id());
    stranger.map_or(Ok(kept), |stranger| {
        let (one, other) = (kept.data_dir().display(), stranger.data_dir().display());
        Err(Fault::Refused(format!("`{one}` and `{other}` are of different clusters")))
    })
}

fn table(servers: &[StoppedServer]) -> String {
    let rows = servers.iter().map(|server| {
        let (node, address) = match server.local_peer() {
            Some(own) => (own.node.to_string(), own.address.to_string()),
            None => ("-".to_owned(), "-".to_owned()),
        };
        let last = server.last_position();
        let number = |number: Option<u64>| number.map_or("-".to_owned(), |it| it.to_string());
        let (term, index) = (number(last.map(|it| it.term)), number(last.map(|it| it.index)));
        let data_dir = server.data_dir().display().to_string();
        row(&[&data_dir, &node, &address, &term, &index])
    });
    show_under(&["Data dir", "Node", "Address", "Term", "Last entry"], rows)
}

/// What becomes of the entries if only `kept` goes on.
fn losses(kept: &StoppedServer, servers: &[StoppedServer]) -> Result<Vec<String>, Fault> {
    let mut lines = vec![String::new()];
    for other in servers.iter().filter(|other| other.data_dir() != kept.data_dir()) {
        let lost = other.entries_missing_from(kept).map_err(Fault::File)?;
        let place = other.data_dir().display();
        if lost.count == 0 {
            lines.push(format!("`{place}` has nothing that is missing here."));
            continue;
        }
        lines.push(format!("Entries of `{place}` that will be lost: {}. The last:", lost.count));
        lines.extend(lost.last.iter().map(show));
    }
    let is_read =
        |id| servers.iter().any(|server| server.local_peer().is_some_and(|own| own.id == id));
    for absent in kept.servers().iter().filter(|server| !is_read(server.id)) {
        let (node, address) = (&absent.node, absent.address);
        lines.push(format!(
            "What only {node} ({address}) has will be lost: its data dir was not named."
        ));
    }
    let place = kept.data_dir().display();
    lines.push(format!(
        "All entries of `{place}` will count, also those that no majority had confirmed yet."
    ));
    Ok(lines)
}

fn show(entry: &LostEntry) -> String {
    let LostEntry { to_log_position: position, proposed_at: at, description: what } = entry;
    let time = if at.0 == 0 {
        String::new()
    } else {
        let (date, time) = at.date_and_time();
        format!("{date} {time} UTC  ")
    };
    format!("  {} (term {})  {time}{what}", position.index, position.term)
}
