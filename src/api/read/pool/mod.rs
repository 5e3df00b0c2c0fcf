//! Runs the reads whose cost grows with the catalog, without delaying Raft or small requests.
//!
//! - A limited number of reads run at a time, each on a thread that has no other tasks.
//! - Client addresses take turns, and no address occupies all threads.
//! - Identical reads that wait at the same time share one result. A read never joins one that has
//!   already started, because that one may have loaded its `View` before the caller's last write.
//! - If the queue is full, a new read fails immediately. A blocking query never does, because one
//!   change wakes all of them at once. The limits on connections bound their number.

use std::any::Any;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use lictor_base::model::limits::{CLIENT_LARGE_READS_QUEUED_MAX, LARGE_READS_QUEUED_MAX};
use lictor_base::supervise::{LogThrottle, block_in_place};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, SetOnce};

use crate::error::ApiError;

/// Reads with equal keys of type `K` have the same result.
pub(crate) struct ReadPool<K> {
    threads: Semaphore,
    threads_per_client: usize,
    /// A read passes its client's semaphore before it queues for `threads`, so each client has only
    /// a few places in that queue.
    clients: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
    queue: Mutex<Vec<Weak<QueuedRead<K>>>>,
    warnings: LogThrottle,
}

#[derive(Clone, Copy)]
pub(crate) struct ReadCaller {
    pub client: IpAddr,
    pub is_blocking_query: bool,
}

/// The result of a read. Its type is erased, so that the pool is compiled once.
pub(crate) type SharedResult = Arc<dyn Any + Send + Sync>;

/// A read that one or more requests wait for.
struct QueuedRead<K> {
    /// The client whose limit this read counts toward, if any.
    client: Option<IpAddr>,
    key: Option<K>,
    /// Holds `None` if the read has failed or panicked.
    result: SetOnce<Option<SharedResult>>,
}

/// The permission to occupy a thread.
struct Turn<'a> {
    _thread: Option<SemaphorePermit<'a>>,
    _client: Option<OwnedSemaphorePermit>,
}

/// Wakes the requests that share a read, also if it panics.
struct Completion<'a, K>(&'a QueuedRead<K>);

impl<K> Drop for Completion<'_, K> {
    fn drop(&mut self) {
        let _ = self.0.result.set(None);
    }
}

impl<K: PartialEq> ReadPool<K> {
    /// Creates a pool in which one client can use half of the cores.
    pub(crate) fn for_this_machine() -> Self {
        Self::new(lictor_base::platform::process::worker_count().div_ceil(2))
    }

    fn new(threads_per_client: usize) -> Self {
        Self {
            threads: Semaphore::new(threads_per_client + 1),
            threads_per_client,
            clients: Mutex::default(),
            queue: Mutex::default(),
            warnings: LogThrottle::default(),
        }
    }

    /// Runs `read` in the caller's turn, unless an identical read starts first. A read without a key
    /// is not shared.
    ///
    /// # Errors
    /// Returns [`ApiError::TooManyRequests`] if the queue is full, or the error of `read`.
    pub(crate) async fn run(
        &self,
        caller: ReadCaller,
        key: Option<K>,
        read: &(dyn Fn() -> Result<SharedResult, ApiError> + Sync),
    ) -> Result<SharedResult, ApiError> {
        let client = caller.client;
        let Some(queued) = self.enqueue(caller, key)? else {
            return self.resume(client, read).await;
        };
        // Each request waits for its own turn. Otherwise it could be stuck behind the other reads
        // of the client that queued this one.
        tokio::select! {
            biased;
            _ = queued.result.wait() => {}
            _turn = self.wait_for_turn(client) => if self.dequeue(&queued) {
                let _completion = Completion(&queued);
                metrics::counter!("lictor.http.large_reads", "outcome" => "run").increment(1);
                let result = block_in_place(read)?;
                let _ = queued.result.set(Some(Arc::clone(&result)));
                return Ok(result);
            }
        }
        match queued.result.wait().await {
            Some(result) => {
                metrics::counter!("lictor.http.large_reads", "outcome" => "shared").increment(1);
                Ok(Arc::clone(result))
            }
            None => self.resume(client, read).await,
        }
    }

    /// Runs `read` in the caller's turn, for a result that cannot be cloned.
    ///
    /// # Errors
    /// Returns [`ApiError::TooManyRequests`] if the queue is full.
    pub(crate) async fn run_alone<T>(
        &self,
        caller: ReadCaller,
        read: impl FnOnce() -> T,
    ) -> Result<T, ApiError> {
        let _queued = self.enqueue(caller, None)?;
        metrics::counter!("lictor.http.large_reads", "outcome" => "run").increment(1);
        Ok(self.resume(caller.client, read).await)
    }

    /// Runs a further step of an accepted request in `client`'s turn, even if the queue is full.
    pub(crate) async fn resume<T>(&self, client: IpAddr, step: impl FnOnce() -> T) -> T {
        let _turn = self.wait_for_turn(client).await;
        block_in_place(step)
    }

    /// Occupies all threads until the result is dropped.
    #[cfg(test)]
    pub(crate) fn occupy_threads(&self) -> impl Drop {
        self.threads.try_acquire_many(self.threads.available_permits().try_into().unwrap()).unwrap()
    }

    /// Returns `None` if a blocking query must run unshared, which keeps the search of the queue short.
    fn enqueue(
        &self,
        ReadCaller { client, is_blocking_query }: ReadCaller,
        key: Option<K>,
    ) -> Result<Option<Arc<QueuedRead<K>>>, ApiError> {
        let mut queue = self.queue.lock();
        queue.retain(|read| 0 < read.strong_count());
        let mut own = 0;
        let mut limited = 0;
        for read in queue.iter().filter_map(Weak::upgrade) {
            if key.is_some() && read.key == key {
                return Ok(Some(read));
            }
            own += usize::from(read.client == Some(client));
            limited += usize::from(read.client.is_some());
        }
        if is_blocking_query {
            if LARGE_READS_QUEUED_MAX <= queue.len() - limited {
                return Ok(None);
            }
        } else if CLIENT_LARGE_READS_QUEUED_MAX <= own || LARGE_READS_QUEUED_MAX <= limited {
            metrics::counter!("lictor.http.large_reads", "outcome" => "refused").increment(1);
            if self.warnings.should_log() {
                tracing::warn!(%client, "refusing large reads, because too many are waiting");
            }
            return Err(ApiError::TooManyRequests(
                "Too many large reads are waiting; try again later",
            ));
        }
        let client = (!is_blocking_query).then_some(client);
        let read = Arc::new(QueuedRead { client, key, result: SetOnce::new() });
        queue.push(Arc::downgrade(&read));
        Ok(Some(read))
    }

    /// Returns `false` if another request has already started the read.
    fn dequeue(&self, read: &Arc<QueuedRead<K>>) -> bool {
        let mut queue = self.queue.lock();
        let position = queue.iter().position(|other| other.as_ptr() == Arc::as_ptr(read));
        position.map(|position| queue.swap_remove(position)).is_some()
    }

    async fn wait_for_turn(&self, client: IpAddr) -> Turn<'_> {
        // The semaphores are never closed.
        let client = self.semaphore_of(client).acquire_owned().await.ok();
        Turn { _thread: self.threads.acquire().await.ok(), _client: client }
    }

    fn semaphore_of(&self, client: IpAddr) -> Arc<Semaphore> {
        let mut clients = self.clients.lock();
        if let Some(semaphore) = clients.get(&client).and_then(Weak::upgrade) {
            return semaphore;
        }
        if clients.len() == clients.capacity() {
            clients.retain(|_, semaphore| 0 < semaphore.strong_count());
        }
        let semaphore = Arc::new(Semaphore::new(self.threads_per_client));
        clients.insert(client, Arc::downgrade(&semaphore));
        semaphore
    }
}

#[cfg(test)]
mod tests;
