//! Computes the digests by which a client agent notices that its copy of a service or node differs
//! from the servers'. Revisions cannot show that, because a rollback assigns them a second time.
//!
//! A digest is the sum of the hashes of its rows, so an update hashes only the changed rows. The
//! hashed fields are part of the RPC protocol: **do not add or remove one.** They omit the output of
//! checks, the fields that a prefetched copy lacks, and those that an older server may ignore.

use std::collections::BTreeMap;
use std::io;
use std::iter::Sum;
use std::ops::{Add, Sub};
use std::sync::{Arc, OnceLock};

use lictor_base::model::check::Check;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::node::Node;
use lictor_base::model::service::Service;
use serde::{Deserialize, Serialize};

use crate::catalog::excerpt::{ExcerptKey, NodeExcerpt};
use crate::catalog::state::{Catalog, Instance, NodeEntry, ServiceEntry};

/// A sum of hashes, which is not cryptographic. The digest of no data is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Digest(u64);

/// A digest that is computed at its first use, so that loading a catalog hashes nothing. It is derived
/// data, so all values compare as equal.
#[derive(Clone, Debug, Default)]
pub(in crate::catalog) struct LazyDigest(OnceLock<Digest>);

impl Catalog {
    /// Returns the digest of a service or node, or `None` for a token.
    #[must_use]
    pub fn digest_for_cache_key(&self, key: &ExcerptKey) -> Option<Digest> {
        let digest = match key {
            ExcerptKey::Service(name) => self.service(name.folded()).map(|it| it.digest()),
            ExcerptKey::Node(name) => self.node(name.folded()).map(|it| it.digest()),
            ExcerptKey::Token(_) => return None,
        };
        Some(digest.unwrap_or_default())
    }
}

impl ServiceEntry {
    #[must_use]
    pub fn digest(&self) -> Digest {
        *self.digest.0.get_or_init(|| self.instances.values().map(|it| it.digest()).sum())
    }
}

impl NodeEntry {
    fn digest(&self) -> Digest {
        let compute = || hash_rows(&self.node, self.services.values(), self.checks.values());
        *self.digest.0.get_or_init(compute)
    }
}

impl Instance {
    fn digest(&self) -> Digest {
        hash_rows(&self.node, [&self.service], self.checks())
    }
}

impl NodeExcerpt {
    /// Returns this node's share of [`Catalog::digest_for_cache_key`].
    #[must_use]
    pub fn digest(&self, key: &ExcerptKey) -> Digest {
        match key {
            ExcerptKey::Service(_) => self.instance_digests().map(|(_, digest)| digest).sum(),
            ExcerptKey::Node(_) | ExcerptKey::Token(_) => {
                hash_rows(&self.node, &self.services, &self.checks)
            }
        }
    }

    /// Returns each instance's share of the digest of its service.
    pub fn instance_digests(&self) -> impl Iterator<Item = (&ServiceId, Digest)> {
        let mut checks: BTreeMap<Option<&ServiceId>, Digest> = BTreeMap::new();
        for check in &self.checks {
            let sum = checks.entry(check.service.as_ref().map(|it| &it.id)).or_default();
            *sum = *sum + hash_check(check);
        }
        let shared = hash_node(&self.node) + checks.remove(&None).unwrap_or_default();
        self.services.iter().map(move |service| {
            let own = checks.get(&Some(&service.id)).copied().unwrap_or_default();
            (&service.id, shared + hash_service(&self.node, service) + own)
        })
    }
}

impl Digest {
    /// Hashes the identity of an instance.
    #[must_use]
    pub fn of_instance_key(node: &NodeName, id: &ServiceId) -> Self {
        hash(&(node.folded(), id.folded()))
    }
}

impl LazyDigest {
    pub(in crate::catalog) fn add_instance(&mut self, instance: &Instance) {
        if let Some(digest) = self.0.get_mut() {
            *digest = *digest + instance.digest();
        }
    }

    pub(in crate::catalog) fn remove_instance(&mut self, instance: &Instance) {
        if let Some(digest) = self.0.get_mut() {
            *digest = *digest - instance.digest();
        }
    }
}

impl PartialEq for LazyDigest {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LazyDigest {}

impl Add for Digest {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }
}

impl Sub for Digest {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0.wrapping_sub(other.0))
    }
}

impl Sum for Digest {
    fn sum<I: Iterator<Item = Self>>(digests: I) -> Self {
        digests.fold(Self::default(), Add::add)
    }
}

fn hash_rows<'a>(
    node: &Node,
    services: impl IntoIterator<Item = &'a Arc<Service>>,
    checks: impl IntoIterator<Item = &'a Arc<Check>>,
) -> Digest {
    let services = services.into_iter().map(|it| hash_service(node, it));
    hash_node(node) + services.chain(checks.into_iter().map(|it| hash_check(it))).sum()
}

fn hash_node(node: &Node) -> Digest {
    let Node { name, address, tagged_addresses, meta, locality, .. } = node;
    hash(&(name, address, tagged_addresses, meta, locality))
}

fn hash_service(node: &Node, service: &Service) -> Digest {
    let Service { id, name, tags, meta, address, tagged_addresses, port, ports, .. } = service;
    let selection = (&service.weights, &service.priority, &service.failback, &service.locality);
    hash(&(&node.name, id, name, tags, meta, address, tagged_addresses, port, ports, selection))
}

fn hash_check(check: &Check) -> Digest {
    let Check { node, id, name, status, service, .. } = check;
    hash(&(node, id, name, status, service.as_ref().map(|it| &it.id)))
}

/// Hashes the MessagePack form of `fields`, which unlike `std::hash::Hash` is the same on all hosts.
fn hash(fields: &impl Serialize) -> Digest {
    let mut hasher = FnvWriter(0xcbf2_9ce4_8422_2325);
    // The fields are strings, numbers and lists, and the writer cannot fail.
    let _ = rmp_serde::encode::write(&mut hasher, fields);
    // Without this mixing step, two rows that swap their last bytes would often keep their sum.
    let mixed = (hasher.0 ^ (hasher.0 >> 32)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    Digest(mixed ^ (mixed >> 32))
}

/// The 64-bit FNV-1a hash.
struct FnvWriter(u64);

impl io::Write for FnvWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
