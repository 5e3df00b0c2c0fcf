//! Merges the zones from files and the catalog's dynamic zones into the one zone set that DNS
//! answers from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use lictor_base::supervise::spawn_blocking;
use lictor_dns::responder::ResponderConfig;
use lictor_dns::responder::primary::{ServedZones, ServedZonesChange};
use lictor_dns::zone::{StaticZone, ZoneSet};
use lictor_state::catalog::reply::Topic;
use lictor_state::publish::ViewReader;
use parking_lot::Mutex;

pub(crate) struct ZoneState {
    reader: ViewReader,
    config: Arc<ArcSwap<ResponderConfig>>,
    pub(super) published: ArcSwap<ZoneSet>,
    served: Mutex<ServedZones>,
    /// The zone files that provide the initial records of dynamic zones, keyed by lowercase zone
    /// name.
    pub(super) seed_files: ArcSwap<BTreeMap<String, Arc<StaticZone>>>,
    /// The zone changes that the task which sends DNS NOTIFY messages has yet to process. They have
    /// their own lock, because `served` stays locked while a large zone is built.
    pub(super) changes: Mutex<ZoneChanges>,
}

/// Changes to the served zones that the NOTIFY task has not processed yet.
#[derive(Default)]
pub(super) struct ZoneChanges {
    /// Whether the configuration or the set of zones may have changed.
    pub(super) is_rebuilt: bool,
    /// Apexes of the dynamic zones whose records changed.
    pub(super) updated: BTreeSet<String>,
}

impl ZoneState {
    pub(super) fn new(
        reader: &ViewReader,
        config: &Arc<ArcSwap<ResponderConfig>>,
        files: ZoneSet,
    ) -> Self {
        let zones = Self {
            reader: reader.clone(),
            config: Arc::clone(config),
            published: ArcSwap::default(),
            served: Mutex::default(),
            seed_files: ArcSwap::default(),
            changes: Mutex::default(),
        };
        zones.rebuild(Some(files));
        zones
    }

    /// Updates the zones that queries are answered from with the catalog's current dynamic zones.
    /// If `files` is given, it replaces the zones loaded from zone files.
    pub(super) fn rebuild(&self, files: Option<ZoneSet>) {
        let mut served = self.served.lock();
        let config = self.config.load_full();
        if let Some(files) = files {
            served.set_file_backed_zones(&files);
            let seed_files = served.seed_files_of_dynamic_zones(&config);
            for zone in seed_files.keys().filter(|apex| config.server_zones.contains(*apex)) {
                tracing::warn!(
                    zone,
                    "Ignoring a zone file: client agents query the servers for zones of `dns_zones`"
                );
            }
            self.seed_files.store(Arc::new(seed_files));
        }
        let change = served.sync_with_catalog(&self.reader.load(), &config);
        if change == ServedZonesChange::Updated(Vec::new()) {
            return;
        }
        self.published.store(Arc::new(served.zones().clone()));
        let mut changes = self.changes.lock();
        match change {
            ServedZonesChange::Rebuilt => changes.is_rebuilt = true,
            ServedZonesChange::Updated(apexes) => changes.updated.extend(apexes),
        }
    }

    /// Runs `rebuild` on a blocking thread, because it can be slow: after a snapshot
    /// restore, every name in the dynamic zones has changed.
    pub(super) async fn rebuild_on_blocking_thread(self: &Arc<Self>) {
        if !self.config.load().primary.zones.is_empty() {
            let zones = Arc::clone(self);
            // The only possible error is a panic, which has already been logged.
            let _ = spawn_blocking(move || zones.rebuild(None)).await;
        }
    }

    /// Rebuilds the served zones whenever the catalog changes, for example after another server
    /// accepted a dynamic update.
    pub(crate) async fn keep_updated(self: Arc<Self>) {
        let mut waiter = self.reader.register_waiter(vec![Topic::Zones]);
        self.rebuild_on_blocking_thread().await;
        loop {
            waiter.changed().await;
            self.rebuild_on_blocking_thread().await;
        }
    }
}
