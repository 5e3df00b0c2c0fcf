//! Acquires, monitors and releases the mutex or semaphore under a KV prefix.

use std::time::Duration;

use reqwest::Method;

use crate::api::kv::KvPair;
use crate::client::{AgentClient, ApiRequest, decode_json};
use crate::coordination::kv::key_url_path;
use crate::coordination::lock::{mutex, semaphore};
use crate::error::CliError;

/// A mutex or semaphore under a KV prefix, as used by one session.
#[derive(Clone, Copy)]
pub(super) struct PrefixLock<'a> {
    pub(super) client: &'a AgentClient,
    /// Prefix of error messages, which names the operation: acquisition or release.
    pub(super) context: &'a str,
    /// The KV prefix, without leading or trailing slashes.
    pub(super) prefix: &'a str,
    /// Maximum number of holders: 1 selects a mutex, more a semaphore.
    pub(super) limit: u64,
    /// ID of the session that acquires the lock.
    pub(super) session: &'a str,
    /// Number of consecutive read errors to tolerate before the lock counts as lost.
    pub(super) retries_max: u32,
}

/// The result of reading a lock's keys.
pub(super) struct LockEntries {
    /// The index for the next blocking query.
    pub(super) index: u64,
    /// Sorted by key.
    pub(super) entries: Vec<KvPair>,
}

impl PrefixLock<'_> {
    /// Returns the `-verbose` message that describes the lock.
    pub(super) fn describe(&self) -> String {
        if self.limit == 1 {
            return format!("Setting up lock at path: {}", self.full_key_name(LOCK_KEY));
        }
        format!("Setting up semaphore (limit {}) at prefix: {}", self.limit, self.prefix)
    }

    /// Waits until the lock is acquired.
    pub(super) async fn acquire(&self) -> Result<(), CliError> {
        if self.limit == 1 { mutex::acquire(self).await } else { semaphore::acquire(self).await }
    }

    /// Waits until the lock is lost, or until repeated read errors leave its state unknown.
    pub(super) async fn wait_until_lost(&self) {
        let mut index = 0;
        let mut failures = 0;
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
                    index = found.index;
                    failures = 0;
                }
                Err(_) if failures < self.retries_max => {
                    failures += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(_) => return,
            }
        }
    }

    /// Releases the lock, if this session holds it.
    pub(super) async fn release(&self) -> Result<(), CliError> {
        if self.limit == 1 { mutex::release(self).await } else { semaphore::release(self).await }
    }

    /// Deletes the lock key, unless another session uses it. Returns whether the key is gone.
    pub(super) async fn delete_unused_lock_key(&self) -> Result<bool, CliError> {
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
                self.put_or_delete_key(
                    Method::DELETE,
                    LOCK_KEY,
                    &[("cas", &modify_index.to_string())],
                    vec![],
                )
                .await
            }
        }
    }

    /// Reads the lock's KV entries: `PREFIX/.lock` for a mutex, or all keys under the prefix for a
    /// semaphore. If `index` is not 0, blocks for up to `wait` until they change.
    pub(super) async fn read_entries(
        &self,
        index: u64,
        wait: &str,
    ) -> Result<LockEntries, CliError> {
        let path = key_url_path(&self.full_key_name(if self.limit == 1 { LOCK_KEY } else { "" }))?;
        let mut request = ApiRequest::get(self.context, path).with_param("consistent", None);
        if self.limit != 1 {
            request = request.with_param("recurse", None);
        }
        if 0 < index {
            let index = Some(index.to_string());
            request = request.with_param("index", index).with_param("wait", Some(wait.to_owned()));
        }
        let response = self.client.send(&request).await?;
        // If the Raft index has decreased, as after a snapshot restore, reset it to 0, so that the
        // next query does not block.
        let next = if response.index < index { 0 } else { response.index };
        let entries = match response.into_optional_body(self.context)? {
            Some(body) => decode_json(self.context, &body)?,
            None => Vec::new(),
        };
        Ok(LockEntries { index: next, entries })
    }

    /// Writes or deletes the key `PREFIX/name`. Returns whether the agent applied the change, which
    /// depends on the condition in `query`, such as `cas` or `acquire`.
    pub(super) async fn put_or_delete_key(
        &self,
        method: Method,
        name: &str,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<bool, CliError> {
        let mut request =
            ApiRequest::put(self.context, key_url_path(&self.full_key_name(name))?, body);
        request.method = method;
        for (key, value) in query {
            request = request.with_param(key, Some((*value).to_owned()));
        }
        decode_json(self.context, &self.client.send(&request).await?.into_body(self.context)?)
    }

    /// Returns the full key for `name` under the prefix.
    pub(super) fn full_key_name(&self, name: &str) -> String {
        if self.prefix.is_empty() { name.to_owned() } else { format!("{}/{name}", self.prefix) }
    }
}

/// Whether the `.lock` key can be deleted.
pub(super) enum LockKeyState {
    Absent,
    /// The key must stay: a session holds the lock, or the key's flags show that it was not created
    /// as a lock.
    InUse,
    /// The key is unused, and can be deleted with a CAS on this modify index.
    UnusedSince(u64),
}

/// Name of the key under the prefix that records the lock's holders.
pub(super) const LOCK_KEY: &str = ".lock";

/// Wait time of blocking queries.
pub(super) const BLOCKING_WAIT: &str = "60s";

/// Delay before retrying a failed read.
const RETRY_DELAY: Duration = Duration::from_secs(1);
