//! Defines the jobs that `lictor exec` runs on agents: the announcing event, the job itself, and
//! the KV keys that carry its results.
//!
//! ```text
//!   PREFIX/SESSION/job              the RemoteJob as JSON, written by the caller
//!   PREFIX/SESSION/NODE/ack         the node's agent has accepted the job
//!   PREFIX/SESSION/NODE/out/0000a   a chunk of output; an empty one is a heartbeat
//!   PREFIX/SESSION/NODE/exit        the exit code
//! ```
//!
//! Events, keys and JSON match Consul 1.8.7, so that its CLI and agents interoperate with lictor's.
//! The caller's session locks every key. When the session ends, the keys are deleted and no more
//! can be written.

use serde::{Deserialize, Serialize};

use crate::model::name::normalize_key_path;
use crate::model::session::SessionId;

/// The JSON payload of the [`REMOTE_JOB_EVENT`] event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemoteJobEvent {
    /// The KV prefix of the job's keys.
    pub prefix: String,
    pub session: SessionId,
}

/// The job for an agent to run. `script` takes precedence over `args`, and `args` over `command`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RemoteJob {
    /// A shell command line.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// A program and its arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// The contents of a script, in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub script: String,
    /// How long `lictor exec` waits for further output before it gives up. The agent writes output
    /// or a heartbeat to the KV store at least this often.
    #[serde(rename = "Wait")]
    pub wait_ns: i64,
}

/// Builds and parses the KV keys of one job.
#[derive(Clone, Debug)]
pub struct RemoteJobKeys {
    /// The common prefix of the keys, without a trailing slash.
    root: String,
}

/// The progress of a job on one node, as reported by a KV key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RemoteJobUpdate {
    /// The agent has accepted the job.
    Acknowledged,
    /// A chunk of output, numbered from 0.
    Output(u32),
    Exited,
}

impl RemoteJobKeys {
    #[must_use]
    pub fn new(event: &RemoteJobEvent) -> Self {
        Self { root: normalize_key_path(&format!("{}/{}", event.prefix, event.session)) }
    }

    /// Returns the common prefix of the job's keys, with a trailing slash.
    #[must_use]
    pub fn prefix(&self) -> String {
        format!("{}/", self.root)
    }

    /// Returns the key that holds the job definition.
    #[must_use]
    pub fn job_key(&self) -> String {
        format!("{}/job", self.root)
    }

    /// Returns the key under which the agent on `node` reports `update`.
    #[must_use]
    pub fn node_key(&self, node: &str, update: RemoteJobUpdate) -> String {
        let root = &self.root;
        match update {
            RemoteJobUpdate::Acknowledged => format!("{root}/{node}/ack"),
            RemoteJobUpdate::Output(number) => format!("{root}/{node}/out/{number:05x}"),
            RemoteJobUpdate::Exited => format!("{root}/{node}/exit"),
        }
    }

    /// Parses a key into its node name and update. Returns `None` for the job definition and for
    /// unrelated keys.
    #[must_use]
    pub fn parse_node_key<'k>(&self, key: &'k str) -> Option<(&'k str, RemoteJobUpdate)> {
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

/// Name of the user event that announces a job.
pub const REMOTE_JOB_EVENT: &str = "_rexec";

#[cfg(test)]
mod tests;
