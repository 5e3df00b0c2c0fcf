//! A job that `exec` has agents run: the event that announces it, what it runs, and the keys under which its caller
//! reads what became of it.
//!
//! ```text
//!   PREFIX/SESSION/job              what to run: a RemoteJob as JSON; the caller writes it
//!   PREFIX/SESSION/NODE/ack         the agent of this node runs the job
//!   PREFIX/SESSION/NODE/out/0000a   a piece of its output; an empty one says that the job still runs
//!   PREFIX/SESSION/NODE/exit        its exit code
//! ```
//! Events, keys and JSON are those of Consul 1.8.7, so that its command line and its agents understand ours. The caller's
//! session locks every key: when the session ends, all of them go, and nobody can write another one.

use serde::{Deserialize, Serialize};

use crate::model::name::clean_path;
use crate::model::session::SessionId;

/// The payload of the event [`REMOTE_JOB_EVENT`], as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemoteJobEvent {
    /// What the keys begin with.
    pub prefix: String,
    pub session: SessionId,
}

/// What an agent is to run: a script, or else a program with its arguments, or else a line for the shell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RemoteJob {
    /// A line for the shell.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// A program and its arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// The bytes of a script, in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub script: String,
    /// How long the caller waits for news, in nanoseconds. An agent writes a key at least as often.
    #[serde(rename = "Wait")]
    pub wait_ns: i64,
}

/// The keys of one job.
#[derive(Clone, Debug)]
pub struct RemoteJobKeys {
    /// What all of them begin with, without the slash.
    root: String,
}

/// What a key says of a job on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RemoteJobUpdate {
    /// The agent runs it.
    Acknowledged,
    /// A piece of its output: the first one is 0.
    Output(u32),
    Exited,
}

impl RemoteJobKeys {
    /// The keys of the job that a call announces.
    #[must_use]
    pub fn new(event: &RemoteJobEvent) -> Self {
        Self { root: clean_path(&format!("{}/{}", event.prefix, event.session)) }
    }

    /// What all keys of the job begin with.
    #[must_use]
    pub fn prefix(&self) -> String {
        format!("{}/", self.root)
    }

    /// Where the job stands.
    #[must_use]
    pub fn job_key(&self) -> String {
        format!("{}/job", self.root)
    }

    /// Where the agent of a node writes.
    #[must_use]
    pub fn node_key(&self, node: &str, update: RemoteJobUpdate) -> String {
        let root = &self.root;
        match update {
            RemoteJobUpdate::Acknowledged => format!("{root}/{node}/ack"),
            RemoteJobUpdate::Output(number) => format!("{root}/{node}/out/{number:05x}"),
            RemoteJobUpdate::Exited => format!("{root}/{node}/exit"),
        }
    }

    /// The node that a key is about, and what it says; `None` for the job itself and for keys of others.
    #[must_use]
    pub fn parse<'k>(&self, key: &'k str) -> Option<(&'k str, RemoteJobUpdate)> {
        let (node, last) = key.strip_prefix(&self.root)?.strip_prefix('/')?.rsplit_once('/')?;
        if let Some(node) = node.strip_suffix("/out") {
            return Some((node, RemoteJobUpdate::Output(u32::from_str_radix(last, 16).ok()?)));
        }
        match last {
            "ack" => Some((node, RemoteJobUpdate::Acknowledged)),
            "exit" => Some((node, RemoteJobUpdate::Exited)),
            _ => None,
        }
    }
}

/// The user event that announces a job.
pub const REMOTE_JOB_EVENT: &str = "_rexec";

#[cfg(test)]
mod tests;
