//! Implements `lictor import`, which copies a running Consul cluster into this one: all data once,
//! or the catalog continuously.

mod follow;

mod plan;

use clap::Args;
use lictor_base::model::marker::NO_LEADER;

use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::cluster::migration::{
    NEW_CLUSTER_CONTEXT, OLD_CLUSTER_CONTEXT, is_same_cluster, old_cluster_flags,
};
use crate::cluster::snapshot::{RestoreOptions, upload_snapshot};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor import`.
#[derive(Args)]
pub(crate) struct Flags {
    /// HTTP address of an agent of the old cluster
    #[arg(long, value_name = "URL", required_unless_present = "remove")]
    from: Option<String>,
    /// File with the token for the old cluster, if it differs from the new cluster's
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<String>,
    /// Continuously copies only nodes, services and checks, until stopped
    #[arg(long, conflicts_with_all = ["remove", "RestoreOptions", "stale"])]
    follow: bool,
    /// Removes the nodes that -follow has copied
    #[arg(long, conflicts_with_all = ["RestoreOptions", "stale"])]
    remove: bool,
    #[command(flatten)]
    restore: RestoreOptions,
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let open = if flags.follow { AgentClient::new } else { AgentClient::new_without_timeout };
    let new = open(&flags.client, output)?;
    ensure_target_is_lictor(&new)?;
    let from = match &flags.from {
        Some(from) if !flags.remove => from,
        _ => return new.block_on(follow::remove_imported_nodes(&new, output)),
    };
    let old = old_cluster_flags(&flags.client, from, flags.from_token_file.as_ref());
    ensure_distinct_clusters(&open(&old, output)?, &new)?;
    // Create a fresh client for the old cluster. The previous client's pooled connections belong to
    // its own Tokio runtime, whereas `-follow` runs all requests on the runtime of `new`.
    let old = open(&old, output)?;
    if flags.follow {
        return new.block_on(follow::copy_catalog_continuously(&old, &new, output));
    }
    let mut reported_mib = None;
    let downloaded = old.download(&ApiRequest::get(OLD_CLUSTER_CONTEXT, "/v1/snapshot"), |bytes| {
        let mib = bytes >> 20;
        if reported_mib.replace(mib) != Some(mib) {
            output.show_progress(&format!("Reading the snapshot of the old cluster: {mib} MiB"));
        }
    });
    output.show_progress("");
    let snapshot = downloaded.map_err(explain_snapshot_download_error)?;
    if output.is_stderr_terminal() {
        output.print_diagnostic("Checking and restoring the snapshot");
    }
    upload_snapshot(&new, snapshot, &flags.restore, output)
}

/// Returns an error unless the import's target agent is lictor. `CONSUL_HTTP_ADDR` or the default
/// port may lead to a Consul agent, and the import would then overwrite Consul's data.
fn ensure_target_is_lictor(new: &AgentClient) -> Result<(), CliError> {
    // Probe an endpoint that only lictor has. Consul returns 404, while lictor rejects the missing
    // `name` parameter with another status.
    if new.block_on(new.send(&ApiRequest::get(NEW_CLUSTER_CONTEXT, "/v1/dns/explain")))?.status
        != 404
    {
        return Ok(());
    }
    Err(CliError::with_hint(
        "the target agent is not a lictor agent; nothing was changed",
        ADDRESS_FLAGS_HINT,
    ))
}

fn ensure_distinct_clusters(old: &AgentClient, new: &AgentClient) -> Result<(), CliError> {
    if !is_same_cluster(old, new) {
        return Ok(());
    }
    Err(CliError::with_hint(
        "both addresses lead to the same cluster; nothing was changed",
        ADDRESS_FLAGS_HINT,
    ))
}

fn explain_snapshot_download_error(error: CliError) -> CliError {
    let hint = match &error {
        CliError::HttpStatus { code: 403, .. } => {
            "nothing was changed. A snapshot contains the secrets of all tokens, so it requires a \
             token with `acl = \"write\"`: set one with `-token-file` or `-from-token-file`"
        }
        CliError::HttpStatus { body, .. } if body.contains(NO_LEADER) => {
            "nothing was changed. With `-stale`, a server without a leader returns its local state"
        }
        _ => return error,
    };
    CliError::with_hint(error.to_string(), hint)
}

const ADDRESS_FLAGS_HINT: &str =
    "`-from` names an agent of the old cluster, and `-http-addr` one of the new cluster";
