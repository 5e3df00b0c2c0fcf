//! Zones of files and dynamic zones of the catalog → the one set of zones that DNS answers from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use lictor_base::model::lock::lock;
use lictor_base::supervise::spawn_blocking;
use lictor_dns::responder::primary::{ServedZones, ServedZonesChange};
use lictor_dns::zone::{StaticZone, ZoneSet};
use lictor_state::catalog::reply::Topic;
use tokio_util::sync::CancellationToken;

use crate::server::dns::responder::DnsResponder;

#[derive(Default)]
pub(super) struct ZoneState {
    pub(super) published: ArcSwap<ZoneSet>,
    served: Mutex<ServedZones>,
    /// The zone files that `dns_zones` also names, by lower-case apex.
    pub(super) seed_files: ArcSwap<BTreeMap<String, Arc<StaticZone>>>,
    /// Has its own lock, because `served` stays locked while a large zone is built.
    pub(super) changes: Mutex<ZoneChanges>,
}

/// Changes of the served zones that the task for secondaries has not taken yet.
#[derive(Default)]
pub(super) struct ZoneChanges {
    /// Whether the configuration or the set of zones may have changed.
    pub(super) is_rebuilt: bool,
    /// Apexes of the dynamic zones whose records changed.
    pub(super) updated: BTreeSet<String>,
}

impl DnsResponder {
    /// Shows the dynamic zones as the catalog has them now, and other `files` if they are given.
    pub(super) fn publish_zones(&self, files: Option<ZoneSet>) {
        let mut served = lock(&self.zones.served);
        let config = self.config.load_full();
        if let Some(files) = files {
            served.set_files(&files);
            let seed_files = served.seed_files(&config);
            for zone in seed_files.keys().filter(|apex| config.server_zones.contains(*apex)) {
                tracing::warn!(
                    zone,
                    "Ignoring a zone file: client agents query the servers for zones of `dns_zones`"
                );
            }
            self.zones.seed_files.store(Arc::new(seed_files));
        }
        let change = served.sync_with(&self.reader.load(), &config);
        // A new pointer would clear the answer caches.
        if change == ServedZonesChange::Updated(Vec::new()) {
            return;
        }
        self.zones.published.store(Arc::new(served.zones().clone()));
        let mut changes = lock(&self.zones.changes);
        match change {
            ServedZonesChange::Rebuilt => changes.is_rebuilt = true,
            ServedZonesChange::Updated(apexes) => changes.updated.extend(apexes),
        }
    }

    /// The same on another thread, since a restore changes all names at once.
    pub(super) async fn refresh_zones(self: &Arc<Self>) {
        if !self.config.load().primary.zones.is_empty() {
            let responder = Arc::clone(self);
            // The log has a panic.
            let _ = spawn_blocking(move || responder.publish_zones(None)).await;
        }
    }

    /// Shows what other servers have taken, until `stop`.
    pub(in crate::server) async fn watch_zones(self: Arc<Self>, stop: CancellationToken) {
        let mut waiter = self.reader.register_waiter(vec![Topic::Zones]);
        self.refresh_zones().await;
        while stop.run_until_cancelled(waiter.changed()).await.is_some() {
            self.refresh_zones().await;
        }
    }
}
