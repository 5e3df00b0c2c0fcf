//! `lictor import`: a running Consul → this cluster, all of it once, or its catalog for as long as the command runs.

mod follow;

mod plan;

use clap::Args;

use crate::cli::client::{AgentClient, ClientFlags, Request};
use crate::cli::fault::Fault;
use crate::cli::moving::{ASKING_NEW, ASKING_OLD, flags_of_old, is_same_cluster};
use crate::cli::output::Output;
use crate::cli::snapshot::{RestoreOptions, upload};

/// `lictor import`
#[derive(Args)]
pub(in crate::cli) struct Flags {
    /// HTTP address of an agent of the old cluster
    #[arg(long, value_name = "URL", required_unless_present = "remove")]
    from: Option<String>,
    /// File with the token for the old cluster, if it is not that for the new one
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<String>,
    /// Copies nodes, services and checks until it is stopped, and nothing else
    #[arg(long, conflicts_with_all = ["remove", "force", "grace", "stale"])]
    follow: bool,
    /// Removes the nodes that -follow has copied
    #[arg(long, conflicts_with_all = ["force", "grace", "stale"])]
    remove: bool,
    #[command(flatten)]
    restore: RestoreOptions,
    #[command(flatten)]
    client: ClientFlags,
}

pub(in crate::cli) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    let open = if flags.follow { AgentClient::open } else { AgentClient::open_patient };
    let new = open(&flags.client, output)?;
    check_is_lictor(&new)?;
    let Some(from) = flags.from.as_ref().filter(|_| !flags.remove) else {
        return new.block_on(follow::remove(&new, output));
    };
    let old = flags_of_old(&flags.client, from, flags.from_token_file.as_ref());
    check_are_two(&open(&old, output)?, &new)?;
    // Another client, without connections: the copier drives both on the runtime of `new`.
    let old = open(&old, output)?;
    if flags.follow {
        return new.block_on(follow::follow(&old, &new, output));
    }
    let mut shown_mib = None;
    let downloaded = old.download(&Request::get(ASKING_OLD, "/v1/snapshot"), |bytes| {
        let mib = bytes >> 20;
        if shown_mib.replace(mib) != Some(mib) {
            output.progress(&format!("Reading the snapshot of the old cluster: {mib} MiB"));
        }
    });
    output.progress("");
    let snapshot = downloaded.map_err(advise)?;
    if output.tells_a_terminal() {
        output.note("Checking and restoring the snapshot");
    }
    upload(&new, snapshot, &flags.restore, output)
}

/// `CONSUL_HTTP_ADDR` and the usual port may well lead to Consul, whose state an import would replace.
fn check_is_lictor(new: &AgentClient) -> Result<(), Fault> {
    // Consul does not have this path, and lictor refuses it without a name.
    if new.block_on(new.exchange(&Request::get(ASKING_NEW, "/v1/dns/explain")))?.code != 404 {
        return Ok(());
    }
    Err(Fault::Advised {
        text: "the agent to import into is no lictor; nothing was changed".to_owned(),
        hint: WHICH_IS_WHICH.to_owned(),
    })
}

fn check_are_two(old: &AgentClient, new: &AgentClient) -> Result<(), Fault> {
    if !is_same_cluster(old, new) {
        return Ok(());
    }
    Err(Fault::Advised {
        text: "both addresses lead to the same cluster; nothing was changed".to_owned(),
        hint: WHICH_IS_WHICH.to_owned(),
    })
}

fn advise(fault: Fault) -> Fault {
    let hint = match &fault {
        Fault::Answered { code: 403, .. } => {
            "nothing was changed. A snapshot has the secrets of all tokens, so it takes a token with `acl = \"write\"`: name \
             one with `-token-file` or `-from-token-file`"
        }
        Fault::Answered { body, .. } if body.contains("No cluster leader") => {
            "nothing was changed. With `-stale`, a server without a leader gives what it has"
        }
        _ => return fault,
    };
    Fault::Advised { text: fault.to_string(), hint: hint.to_owned() }
}

const WHICH_IS_WHICH: &str =
    "`-from` names an agent of the old cluster, and `-http-addr` one of the new cluster";
