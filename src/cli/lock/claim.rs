//! A prefix, a limit and a session → the lock below the prefix: taken, watched, given back.

use std::time::Duration;

use reqwest::Method;

use crate::cli::api::kv::KvPair;
use crate::cli::client::{AgentClient, Request, decode};
use crate::cli::fault::Fault;
use crate::cli::kv::path_of;
use crate::cli::lock::{mutex, semaphore};

/// A lock that we want, hold or held.
#[derive(Clone, Copy)]
pub(super) struct Claim<'a> {
    pub(super) client: &'a AgentClient,
    /// What begins an error: whether it is being taken or given back.
    pub(super) doing: &'a str,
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
pub(super) struct Entries {
    /// To wait for the next change with.
    pub(super) index: u64,
    /// In the order of their keys.
    pub(super) entries: Vec<KvPair>,
}

impl Claim<'_> {
    /// What is about to be taken.
    pub(super) fn described(&self) -> String {
        if self.limit == 1 {
            return format!("Setting up lock at path: {}", self.key(LOCK));
        }
        format!("Setting up semaphore (limit {}) at prefix: {}", self.limit, self.prefix)
    }

    /// Returns when it is ours.
    pub(super) async fn take(&self) -> Result<(), Fault> {
        if self.limit == 1 { mutex::take(self).await } else { semaphore::take(self).await }
    }

    /// Returns when it is no longer ours, or may not be since nobody can say.
    pub(super) async fn watch_until_it_is_lost(&self) {
        let (mut index, mut failures) = (0, 0);
        loop {
            match self.read(index, WAIT).await {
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
                    tokio::time::sleep(PAUSE).await;
                }
                Err(_) => return,
            }
        }
    }

    /// Gives it back where it is ours.
    pub(super) async fn give_back(&self) -> Result<(), Fault> {
        if self.limit == 1 {
            mutex::give_back(self).await
        } else {
            semaphore::give_back(self).await
        }
    }

    /// Deletes what is left of it, unless somebody else uses it.
    pub(super) async fn clean_up(&self) -> Result<bool, Fault> {
        let found = self.read(0, WAIT).await?;
        let unused = if self.limit == 1 {
            mutex::unused(&found.entries)
        } else {
            semaphore::unused(self, &found.entries)?
        };
        match unused {
            Unused::Gone => Ok(true),
            Unused::No => Ok(false),
            Unused::Since(modify_index) => {
                self.change(Method::DELETE, LOCK, &[("cas", &modify_index.to_string())], vec![])
                    .await
            }
        }
    }

    /// The entries that say who holds it, once they are newer than an index other than 0.
    pub(super) async fn read(&self, index: u64, wait: &str) -> Result<Entries, Fault> {
        let path = path_of(&self.key(if self.limit == 1 { LOCK } else { "" }))?;
        let mut request = Request::get(self.doing, path).with("consistent", None);
        if self.limit != 1 {
            request = request.with("recurse", None);
        }
        if 0 < index {
            let index = Some(index.to_string());
            request = request.with("index", index).with("wait", Some(wait.to_owned()));
        }
        let answer = self.client.exchange(&request).await?;
        // An index that goes back is one of a state that was restored.
        let next = if answer.index < index { 0 } else { answer.index };
        let entries = match answer.maybe(self.doing)? {
            Some(body) => decode(self.doing, &body)?,
            None => Vec::new(),
        };
        Ok(Entries { index: next, entries })
    }

    /// Writes or deletes one of its keys on a condition; whether that held.
    pub(super) async fn change(
        &self,
        method: Method,
        name: &str,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<bool, Fault> {
        let mut request = Request::put(self.doing, path_of(&self.key(name))?, body);
        request.method = method;
        for (key, value) in query {
            request = request.with(key, Some((*value).to_owned()));
        }
        decode(self.doing, &self.client.exchange(&request).await?.whole(self.doing)?)
    }

    /// A key below the prefix.
    pub(super) fn key(&self, name: &str) -> String {
        if self.prefix.is_empty() { name.to_owned() } else { format!("{}/{name}", self.prefix) }
    }
}

/// Whether the entry that says who holds a lock can go.
pub(super) enum Unused {
    /// It is not there.
    Gone,
    /// Somebody holds the lock, or it is something else.
    No,
    /// If it did not change since.
    Since(u64),
}

/// The last step of the key that says who holds the lock.
pub(super) const LOCK: &str = ".lock";

/// How long a question waits for a change.
pub(super) const WAIT: &str = "60s";

/// Between two questions where the answer was an error.
const PAUSE: Duration = Duration::from_secs(1);
