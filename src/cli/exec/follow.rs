//! The keys of a job → lines on stdout as they come, and whether every program succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use lictor_base::model::remote_job::{RemoteJobKeys, RemoteJobUpdate};
use tokio::time::{Instant, timeout_at};

use crate::cli::client::{AgentClient, Request, decode};
use crate::cli::fault::Fault;
use crate::cli::kv::path_of;
use crate::cli::output::Output;

/// Shows what becomes of a job.
pub(super) struct Follower<'a> {
    client: &'a AgentClient,
    keys: RemoteJobKeys,
    /// How long to wait for news.
    wait: Duration,
    is_verbose: bool,
    /// Keys that were shown.
    seen: BTreeSet<String>,
    /// The index of the last answer.
    index: u64,
    /// What each node printed after its last line end.
    unfinished: BTreeMap<String, Vec<u8>>,
    acknowledged: usize,
    exited: usize,
    failed: usize,
}

/// What a key says that was not shown yet.
struct Unseen {
    node: String,
    news: RemoteJobUpdate,
    value: Vec<u8>,
}

impl<'a> Follower<'a> {
    /// Nothing was shown yet.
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
            unfinished: BTreeMap::new(),
            acknowledged: 0,
            exited: 0,
            failed: 0,
        }
    }

    /// Shows what agents write until they say nothing more. How many there are, nobody knows.
    pub(super) async fn follow(mut self, output: &mut Output) -> Result<(), Fault> {
        let begun = Instant::now();
        let mut last = begun;
        loop {
            // A program that runs has its agent write about as often as `wait`.
            let patience = if self.exited < self.acknowledged { self.wait * 2 } else { self.wait };
            let Ok(keys) = timeout_at(last + patience, self.look(patience)).await else { break };
            let keys = keys?;
            if keys.is_empty() {
                continue;
            }
            for news in self.read(&keys).await? {
                self.show(news, output)?;
            }
            last = Instant::now();
        }
        for (node, rest) in std::mem::take(&mut self.unfinished) {
            print(&node, &rest, output)?;
        }
        let (exited, acknowledged) = (self.exited, self.acknowledged);
        output.line(&format!("{exited} / {acknowledged} node(s) completed / acknowledged"))?;
        if self.is_verbose {
            output.line(&format!("Completed in {:.2} seconds", begun.elapsed().as_secs_f64()))?;
        }
        if acknowledged == 0 {
            output.note(NOBODY);
        }
        if exited < acknowledged || 0 < self.failed { Err(Fault::Silent(FAILED)) } else { Ok(()) }
    }

    /// Waits until the keys change, and returns those that were not shown yet.
    async fn look(&mut self, patience: Duration) -> Result<Vec<String>, Fault> {
        let wait = format!("{}ms", patience.as_millis().max(1));
        let mut request = Request::get(DOING, path_of(&self.keys.prefix())?).with("keys", None);
        if 0 < self.index {
            let index = Some(self.index.to_string());
            request = request.with("index", index).with("wait", Some(wait));
        }
        let answer = self.client.exchange(&request).await?;
        // An index that goes back is one of a state that was restored.
        self.index = if answer.index < self.index { 0 } else { answer.index.max(1) };
        let mut keys: Vec<String> = match answer.maybe(DOING)? {
            Some(body) => decode(DOING, &body)?,
            None => Vec::new(),
        };
        keys.retain(|key| self.seen.insert(key.clone()) && self.keys.parse(key).is_some());
        Ok(keys)
    }

    /// Reads keys: acknowledgements first, then output, then exit codes, since each node writes them so.
    async fn read(&self, keys: &[String]) -> Result<Vec<Unseen>, Fault> {
        let mut keys: Vec<_> =
            keys.iter().filter_map(|key| Some((self.keys.parse(key)?, key))).collect();
        keys.sort_by_key(|((_, news), _)| *news);
        let values = keys.into_iter().map(|((node, news), key)| self.fetch(node, news, key));
        stream::iter(values).buffered(FETCHES_MAX).try_collect().await
    }

    async fn fetch(&self, node: &str, news: RemoteJobUpdate, key: &str) -> Result<Unseen, Fault> {
        let value = match news {
            RemoteJobUpdate::Acknowledged => Vec::new(),
            RemoteJobUpdate::Output(_) | RemoteJobUpdate::Exited => {
                let request = Request::get(DOING, path_of(key)?).with("raw", None);
                // A key that is gone went with the session, whose end is told elsewhere.
                self.client.exchange(&request).await?.maybe(DOING)?.unwrap_or_default()
            }
        };
        Ok(Unseen { node: node.to_owned(), news, value })
    }

    fn show(
        &mut self,
        Unseen { node, news, value }: Unseen,
        output: &mut Output,
    ) -> Result<(), Fault> {
        match news {
            RemoteJobUpdate::Acknowledged => {
                self.acknowledged += 1;
                if self.is_verbose { tell(&node, "acknowledged", output) } else { Ok(()) }
            }
            RemoteJobUpdate::Output(_) if value.is_empty() => {
                if self.is_verbose {
                    tell(&node, "heartbeat received", output)
                } else {
                    Ok(())
                }
            }
            RemoteJobUpdate::Output(_) => {
                let mut text = self.unfinished.remove(&node).unwrap_or_default();
                text.extend(value);
                // A line that is cut where a piece ends would look like two.
                let end = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
                let rest =
                    text.split_off(if text.len() < LINE_BYTES_MAX { end } else { text.len() });
                if !rest.is_empty() {
                    self.unfinished.insert(node.clone(), rest);
                }
                print(&node, &text, output)
            }
            RemoteJobUpdate::Exited => {
                let rest = self.unfinished.remove(&node).unwrap_or_default();
                print(&node, &rest, output)?;
                self.exited += 1;
                let code = String::from_utf8_lossy(&value);
                self.failed += usize::from(code != "0");
                tell(&node, &format!("finished with exit code {code}"), output)
            }
        }
    }
}

/// Says something about a node.
fn tell(node: &str, text: &str, output: &mut Output) -> Result<(), Fault> {
    output.line(&format!("==> {node}: {text}"))
}

/// Prints what a program printed, each line behind the name of its node.
fn print(node: &str, text: &[u8], output: &mut Output) -> Result<(), Fault> {
    if text.is_empty() {
        return Ok(());
    }
    let lines = text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n');
    let lines = lines.map(|line| [b"    ", node.as_bytes(), b": ", line].concat());
    output.lines(&lines.collect::<Vec<_>>())
}

/// What begins an error.
const DOING: &str = "Failed to read the results";

/// Values that are asked for at one time.
const FETCHES_MAX: usize = 16;

/// A line that is longer is printed in pieces.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// The exit code where a program failed, or an agent did not say how it ended.
const FAILED: u8 = 2;

/// What is said where nobody ran anything.
const NOBODY: &str = "hint: agents run programs only where their configuration says `disable_remote_exec = false`, and \
                      where -node, -service and -tag match";
