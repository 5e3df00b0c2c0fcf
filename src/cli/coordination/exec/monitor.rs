//! Watches the KV keys of a `lictor exec` job, prints the output as it arrives, and reports whether
//! every program succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use lictor_base::model::cluster::remote_job::{RemoteJobKeys, RemoteJobUpdate};
use tokio::time::{Instant, timeout_at};

use crate::client::{AgentClient, ApiRequest, decode_json};
use crate::coordination::kv::key_url_path;
use crate::error::CliError;
use crate::output::Output;

/// Prints the progress and output of a remote job.
pub(super) struct JobMonitor<'a> {
    client: &'a AgentClient,
    keys: RemoteJobKeys,
    /// How long to wait for the next update.
    wait: Duration,
    is_verbose: bool,
    /// Keys that have already been processed.
    seen: BTreeSet<String>,
    /// Index of the last response, for the next blocking query.
    index: u64,
    /// Each node's output after its last newline, not yet printed.
    partial_lines: BTreeMap<String, Vec<u8>>,
    acknowledged: usize,
    exited: usize,
    failed: usize,
}

/// One node's acknowledgement, chunk of output or exit code, read from a new KV key of the job.
struct NodeUpdate {
    node: String,
    update: RemoteJobUpdate,
    value: Vec<u8>,
}

impl<'a> JobMonitor<'a> {
    pub(super) fn new(
        client: &'a AgentClient,
        keys: RemoteJobKeys,
        wait: Duration,
        is_verbose: bool,
    ) -> Self {
        Self {
            client,
            keys,
            wait,
            is_verbose,
            seen: BTreeSet::new(),
            index: 0,
            partial_lines: BTreeMap::new(),
            acknowledged: 0,
            exited: 0,
            failed: 0,
        }
    }

    /// Prints the agents' acknowledgements, output and exit codes until nothing new arrives within
    /// `self.wait`. Waiting for silence is the only way to finish, because the number of agents
    /// that will run the job is unknown.
    pub(super) async fn run(mut self, output: &mut Output) -> Result<(), CliError> {
        let started = Instant::now();
        let mut last = started;
        loop {
            // While a program is still running, its agent writes a KV key as a heartbeat about once
            // per `self.wait`. Wait twice as long, so that a slightly late heartbeat does not end
            // the job.
            let wait_max = if self.exited < self.acknowledged { self.wait * 2 } else { self.wait };
            let Ok(keys) = timeout_at(last + wait_max, self.poll_new_keys(wait_max)).await else {
                break;
            };
            let keys = keys?;
            if keys.is_empty() {
                continue;
            }
            for update in self.fetch_updates(&keys).await? {
                self.print_update(update, output)?;
            }
            last = Instant::now();
        }
        for (node, rest) in std::mem::take(&mut self.partial_lines) {
            print_node_output(&node, &rest, output)?;
        }
        let exited = self.exited;
        let acknowledged = self.acknowledged;
        output
            .print_line(&format!("{exited} / {acknowledged} node(s) completed / acknowledged"))?;
        if self.is_verbose {
            output.print_line(&format!(
                "Completed in {:.2} seconds",
                started.elapsed().as_secs_f64()
            ))?;
        }
        if acknowledged == 0 {
            output.print_diagnostic(NO_AGENTS_HINT);
        }
        if exited < acknowledged || 0 < self.failed {
            Err(CliError::Silent(EXIT_FAILED))
        } else {
            Ok(())
        }
    }

    /// Waits until the job's keys change, and returns the new ones.
    async fn poll_new_keys(&mut self, wait_max: Duration) -> Result<Vec<String>, CliError> {
        let wait = format!("{}ms", wait_max.as_millis().max(1));
        let mut request = ApiRequest::get(ERROR_CONTEXT, key_url_path(&self.keys.prefix())?)
            .with_param("keys", None);
        if 0 < self.index {
            let index = Some(self.index.to_string());
            request = request.with_param("index", index).with_param("wait", Some(wait));
        }
        let response = self.client.send(&request).await?;
        // If the Raft index has decreased, as after a snapshot restore, reset it to 0, so that the
        // next query does not block.
        self.index = if response.index < self.index { 0 } else { response.index.max(1) };
        let mut keys: Vec<String> = match response.into_optional_body(ERROR_CONTEXT)? {
            Some(body) => decode_json(ERROR_CONTEXT, &body)?,
            None => Vec::new(),
        };
        keys.retain(|key| self.seen.insert(key.clone()) && self.keys.parse_node_key(key).is_some());
        Ok(keys)
    }

    /// Fetches the values of `keys`, in the order in which each node writes them: acknowledgement,
    /// output, exit code.
    async fn fetch_updates(&self, keys: &[String]) -> Result<Vec<NodeUpdate>, CliError> {
        let mut keys: Vec<_> =
            keys.iter().filter_map(|key| Some((self.keys.parse_node_key(key)?, key))).collect();
        keys.sort_by_key(|((_, update), _)| *update);
        let values =
            keys.into_iter().map(|((node, update), key)| self.fetch_update(node, update, key));
        stream::iter(values).buffered(FETCHES_MAX).try_collect().await
    }

    async fn fetch_update(
        &self,
        node: &str,
        update: RemoteJobUpdate,
        key: &str,
    ) -> Result<NodeUpdate, CliError> {
        let value = match update {
            RemoteJobUpdate::Acknowledged => Vec::new(),
            RemoteJobUpdate::Output(_) | RemoteJobUpdate::Exited => {
                let request =
                    ApiRequest::get(ERROR_CONTEXT, key_url_path(key)?).with_param("raw", None);
                // Treat a missing key as an empty value. The key was deleted because the job's
                // session expired, and `exec::run` reports that error.
                self.client
                    .send(&request)
                    .await?
                    .into_optional_body(ERROR_CONTEXT)?
                    .unwrap_or_default()
            }
        };
        Ok(NodeUpdate { node: node.to_owned(), update, value })
    }

    fn print_update(
        &mut self,
        NodeUpdate { node, update, value }: NodeUpdate,
        output: &mut Output,
    ) -> Result<(), CliError> {
        match update {
            RemoteJobUpdate::Acknowledged => {
                self.acknowledged += 1;
                if self.is_verbose { print_status(&node, "acknowledged", output) } else { Ok(()) }
            }
            RemoteJobUpdate::Output(_) if value.is_empty() => {
                if self.is_verbose {
                    print_status(&node, "heartbeat received", output)
                } else {
                    Ok(())
                }
            }
            RemoteJobUpdate::Output(_) => {
                let mut text = self.partial_lines.remove(&node).unwrap_or_default();
                text.extend(value);
                // Buffer an incomplete last line, or a line split across chunks would be printed as
                // two.
                let end = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
                let rest =
                    text.split_off(if text.len() < LINE_BYTES_MAX { end } else { text.len() });
                if !rest.is_empty() {
                    self.partial_lines.insert(node.clone(), rest);
                }
                print_node_output(&node, &text, output)
            }
            RemoteJobUpdate::Exited => {
                let rest = self.partial_lines.remove(&node).unwrap_or_default();
                print_node_output(&node, &rest, output)?;
                self.exited += 1;
                let code = String::from_utf8_lossy(&value);
                self.failed += usize::from(code != "0");
                print_status(&node, &format!("finished with exit code {code}"), output)
            }
        }
    }
}

fn print_status(node: &str, text: &str, output: &mut Output) -> Result<(), CliError> {
    output.print_line(&format!("==> {node}: {text}"))
}

/// Prints a program's output, prefixing each line with the node name.
fn print_node_output(node: &str, text: &[u8], output: &mut Output) -> Result<(), CliError> {
    if text.is_empty() {
        return Ok(());
    }
    let lines = text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n');
    let lines = lines.map(|line| [b"    ", node.as_bytes(), b": ", line].concat());
    output.print_lines(&lines.collect::<Vec<_>>())
}

/// Prefix of error messages.
const ERROR_CONTEXT: &str = "Failed to read the results";

/// Limit for concurrent value requests.
const FETCHES_MAX: usize = 16;

/// Size limit for buffering an incomplete line of program output. A longer line is printed in
/// pieces.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// Exit code if a program failed, or an agent did not report an exit code.
const EXIT_FAILED: u8 = 2;

/// Hint printed if no agent acknowledged the job.
const NO_AGENTS_HINT: &str = "hint: agents run programs only if their configuration sets `disable_remote_exec = false`, \
     and if -node, -service and -tag match";
