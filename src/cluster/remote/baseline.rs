//! Shortens the subscription calls of a large cache, whose keys would otherwise fill a narrow link.
//!
//! The agent uploads a compressed list of its keys and revisions once, as a baseline. Later calls
//! name it by its hash, and list only the differences. A server may forget a baseline at any time,
//! and the agent then uploads it again.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use lictor_base::model::limits::RPC_BODY_BYTES_MAX;
use lictor_base::model::number::Revision;
use lictor_state::catalog::ExcerptKey;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::remote::message::{SubscribeRequest, decode_message, deflate, encode_message, inflate};

/// Replaces `known` and `wait` in a request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct KeyDelta {
    baseline: BaselineSource,
    /// A key without a revision has left the cache.
    changes: Vec<(ExcerptKey, Option<Revision>)>,
    pub(super) wait: Duration,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum BaselineSource {
    Hash(Bytes),
    Compressed(Bytes),
}

/// The baseline of a client agent.
#[derive(Default)]
pub(super) struct Baseline {
    known: Vec<(ExcerptKey, Revision)>,
    compressed: Bytes,
    /// The baseline is renewed once its differences have cost more than an upload.
    sent_changes: usize,
}

/// The baselines that a server has recently used, by their hash.
#[derive(Default)]
pub(super) struct BaselineCache(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    current: BTreeMap<Bytes, Bytes>,
    current_bytes: usize,
    previous: BTreeMap<Bytes, Bytes>,
}

impl Baseline {
    /// Returns the shorter forms of `request` in the order in which to try them. Its keys must be
    /// sorted.
    pub(super) fn shorten(&mut self, request: &SubscribeRequest) -> Vec<SubscribeRequest> {
        let &SubscribeRequest { ref known, at_least, wait, ref prefetch, .. } = request;
        if known.len() < KEYS_MIN {
            return Vec::new();
        }
        let mut changes = self.list_changes(known);
        self.sent_changes += changes.len();
        if known.len() < self.sent_changes * COMPRESSION_RATIO {
            let compressed = deflate(&encode_message(known), Compression::fast());
            *self = Self { known: known.clone(), compressed: compressed.into(), ..Self::default() };
            changes.clear();
        }
        // Even a new baseline follows its hash, so that only a server that responds gets an upload.
        let sources = [
            BaselineSource::Hash(hash(&self.compressed)),
            BaselineSource::Compressed(self.compressed.clone()),
        ];
        Vec::from(sources.map(|baseline| SubscribeRequest {
            delta: Some(KeyDelta { baseline, changes: changes.clone(), wait }),
            prefetch: prefetch.clone(),
            at_least,
            is_compact: request.is_compact,
            digest: request.digest,
            ..SubscribeRequest::default()
        }))
    }

    fn list_changes(
        &self,
        known: &[(ExcerptKey, Revision)],
    ) -> Vec<(ExcerptKey, Option<Revision>)> {
        let mut old = self.known.iter().peekable();
        let mut changes = Vec::new();
        for (key, revision) in known {
            while let Some((removed, _)) = old.next_if(|(it, _)| it < key) {
                changes.push((removed.clone(), None));
            }
            if old.next_if(|(it, _)| it == key).is_none_or(|(_, it)| it != revision) {
                changes.push((key.clone(), Some(*revision)));
            }
        }
        changes.extend(old.map(|(removed, _)| (removed.clone(), None)));
        changes
    }
}

impl BaselineCache {
    /// Returns the request with all of its keys, or `None` if its baseline is unknown or damaged.
    pub(super) fn expand(&self, mut request: SubscribeRequest) -> Option<SubscribeRequest> {
        let Some(KeyDelta { baseline, changes, wait }) = request.delta.take() else {
            return Some(request);
        };
        let encoded = inflate(&self.find_or_insert(baseline)?, RPC_BODY_BYTES_MAX)?;
        let mut known =
            BTreeMap::from_iter(decode_message::<Vec<(ExcerptKey, Revision)>>(&encoded).ok()?);
        for (key, revision) in changes {
            match revision {
                Some(revision) => known.insert(key, revision),
                None => known.remove(&key),
            };
        }
        Some(SubscribeRequest { known: known.into_iter().collect(), wait, ..request })
    }

    fn find_or_insert(&self, source: BaselineSource) -> Option<Bytes> {
        let (id, uploaded) = match source {
            BaselineSource::Hash(id) => (id, None),
            BaselineSource::Compressed(compressed) => (hash(&compressed), Some(compressed)),
        };
        let Generations { current, current_bytes, previous } = &mut *self.0.lock();
        if let Some(compressed) = current.get(&id) {
            return Some(compressed.clone());
        }
        let compressed = previous.remove(&id).or(uploaded)?;
        if GENERATION_BYTES_MAX < *current_bytes {
            *previous = std::mem::take(current);
            *current_bytes = 0;
        }
        *current_bytes += compressed.len() + ENTRY_OVERHEAD_BYTES;
        current.insert(id, compressed.clone());
        Some(compressed)
    }
}

/// The hash is cryptographic, so that no agent can replace another's baseline.
fn hash(compressed: &[u8]) -> Bytes {
    Bytes::copy_from_slice(digest(&SHA256, compressed).as_ref())
}

/// Fewer keys fit into about one packet.
const KEYS_MIN: usize = 64;

const COMPRESSION_RATIO: usize = 4;

/// A server keeps two generations. If its agents need more, their calls include the upload.
const GENERATION_BYTES_MAX: usize = 4 * 1024 * 1024;

const ENTRY_OVERHEAD_BYTES: usize = 256;

#[cfg(test)]
mod tests {
    use lictor_base::model::name::ServiceName;

    use super::*;

    #[test]
    fn any_server_restores_the_keys_after_random_changes() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut baseline = Baseline::default();
        let key =
            |number: u8| ExcerptKey::Service(ServiceName::new(&format!("s{number}")).unwrap());
        let mut known: BTreeMap<_, _> = (0..=255).map(|it| (key(it), Revision(1))).collect();
        let servers = <[BaselineCache; 2]>::default();
        let mut uploads = 0;
        for round in 0..500 {
            known.insert(key(rng.u8(..)), Revision(round));
            known.remove(&key(rng.u8(..)));
            let known = known.clone().into_iter().collect();
            let wait = Duration::from_secs(round);
            let request = SubscribeRequest { known, wait, ..SubscribeRequest::default() };
            let [by_hash, upload] = <[_; 2]>::try_from(baseline.shorten(&request)).unwrap();
            let server = &servers[rng.usize(..2)];
            let expanded = server.expand(by_hash).or_else(|| {
                uploads += 1;
                server.expand(upload)
            });
            assert_eq!(expanded, Some(request));
        }
        assert!((50..200).contains(&uploads), "{uploads}");
    }

    #[test]
    fn server_forgets_only_unused_baselines() {
        let cache = BaselineCache::default();
        let data = |byte| Bytes::from(vec![byte; 1 << 20]);
        let has = |byte| cache.find_or_insert(BaselineSource::Hash(hash(&data(byte)))).is_some();
        for byte in 0..12 {
            cache.find_or_insert(BaselineSource::Compressed(data(byte)));
            assert!(has(0));
        }
        assert!(!has(1));
    }
}
