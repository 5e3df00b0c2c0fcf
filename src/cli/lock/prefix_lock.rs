//! A prefix, a limit and a session → the lock below the prefix: taken, watched, given back.

use std::time::Duration;

use reqwest::Method;

use crate::cli::api::kv::KvPair;
use crate::cli::client::{AgentClient, ApiRequest, decode_json};
use crate::cli::error::CliError;
use crate::cli::kv::key_url_path;
use crate::cli::lock::{mutex, semaphore};

/// A lock that we want, hold or held.
#[derive(Clone, Copy)]
pub(super) struct PrefixLock<'a> {
    pub(super) client: &'a AgentClient,
    /// What begins an error: whether it is being taken or given back.
    pub(super) context: &'a str,
    /// What its keys begin with, without slashes around it.
    pub(super) prefix: &'a str,
    /// How many may hold it: a mutex for one, a semaphore for more.
    pub(super) limit: u64,
    /// The session that takes it.
    pub(super) session: &'a str,
    /// How often in a row nobody may be able to say whether we hold it.
    pub(super) retries_max: u32,
}

/// What is below the prefix.
pub(super) struct LockEntries {
    /// To wait for the next change with.
    pub(super) index: u64,
    /// In the order of their keys.
    pub(super) entries: Vec<KvPair>,
}

impl PrefixLock<'_> {
    /// What is about to be taken.
    pub(super) fn describe(&self) -> String {
        if self.limit == 1 {
            return format!("Setting up lock at path: {}", self.key(LOCK_KEY));
        }
        format!("Setting up semaphore (limit {}) at prefix: {}", self.limit, self.prefix)
    }

    /// Returns when it is ours.
    pub(super) async fn acquire(&self) -> Result<(), CliError> {
        if self.limit == 1 { mutex::acquire(self).await } else { semaphore::acquire(self).await }
    }

    /// Returns when it is no longer ours, or may not be since nobody can say.
    pub(super) async fn wait_until_lost(&self) {
        let (mut index, mut failures) = (0, 0);
        loop {
            match self.read_entries(index, BLOCKING_WAIT).await {
                Ok(found) => {
                    let is_held = if self.limit == 1 {
                        mutex::is_held(self, &found.entries)
                    } else {
                        semaphore::is_held(self, &found.entries)
                    };
                    if !is_held {
                        return;
                    }
                    (index, failures) = (found.index, 0);
                }
                Err(_) if failures < self.retries_max => {
                    failures += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(_) => return,
            }
        }
    }

    /// Gives it back where it is ours.
    pub(super) async fn release(&self) -> Result<(), CliError> {
        if self.limit == 1 { mutex::release(self).await } else { semaphore::release(self).await }
    }

    /// Deletes what is left of it, unless somebody else uses it.
    pub(super) async fn clean_up(&self) -> Result<bool, CliError> {
        let found = self.read_entries(0, BLOCKING_WAIT).await?;
        let state = if self.limit == 1 {
            mutex::lock_key_state(&found.entries)
        } else {
            semaphore::lock_key_state(self, &found.entries)?
        };
        match state {
            LockKeyState::Absent => Ok(true),
            LockKeyState::InUse => Ok(false),
            LockKeyState::UnusedSince(modify_index) => {
                self.modify_key(
                    Method::DELETE,
                    LOCK_KEY,
                    &[("cas", &modify_index.to_string())],
                    vec![],
                )
                .await
            }
        }
    }

    /// The entries that say who holds it, once they are newer than an index other than 0.
    pub(super) async fn read_entries(
        &self,
        index: u64,
        wait: &str,
    ) -> Result<LockEntries, CliError> {
        let path = key_url_path(&self.key(if self.limit == 1 { LOCK_KEY } else { "" }))?;
        let mut request = ApiRequest::get(self.context, path).with_param("consistent", None);
        if self.limit != 1 {
            request = request.with_param("recurse", None);
        }
        if 0 < index {
            let index = Some(index.to_string());
            request = request.with_param("index", index).with_param("wait", Some(wait.to_owned()));
        }
        let response = self.client.send(&request).await?;
        // An index that goes back is one of a state that was restored.
        let next = if response.index < index { 0 } else { response.index };
        let entries = match response.into_optional_body(self.context)? {
            Some(body) => decode_json(self.context, &body)?,
            None => Vec::new(),
        };
        Ok(LockEntries { index: next, entries })
    }

    /// Writes or deletes one of its keys on a condition; whether that held.
    pub(super) async fn modify_key(
        &self,
        method: Method,
        name: &str,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<bool, CliError> {
        let mut request = ApiRequest::put(self.context, key_url_path(&self.key(name))?, body);
        request.method = method;
        for (key, value) in query {
            request = request.with_param(key, Some((*value).to_owned()));
        }
        decode_json(self.context, &self.client.send(&request).await?.into_body(self.context)?)
    }

    /// A key below the prefix.
    pub(super) fn key(&self, name: &str) -> String {
        if self.prefix.is_empty() { name.to_owned() } else { format!("{}/{name}", self.prefix) }
    }
}

/// Whether the entry that says who holds a lock can go.
pub(super) enum LockKeyState {
    /// It is not there.
    Absent,
    /// Somebody holds the lock, or it is something else.
    InUse,
    /// If it did not change since.
    UnusedSince(u64),
}

/// The last step of the key that says who holds the lock.
pub(super) const LOCK_KEY: &str = ".lock";

/// How long a question waits for a change.
pub(super) const BLOCKING_WAIT: &str = "60s";

/// Between two questions where the answer was an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
