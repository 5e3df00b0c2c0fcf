//! Zones of files and dynamic zones of the catalog → the one set of zones that DNS answers from.

use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use lictor_base::model::lock::lock;
use lictor_base::supervise::spawn_blocking;
use lictor_names::dns::primary::ServedZones;
use lictor_names::zone::Zones;
use lictor_state::catalog::reply::Topic;
use tokio_util::sync::CancellationToken;

use crate::server::dns::front::Front;

#[derive(Default)]
pub(super) struct AllZones {
    pub(super) shown: ArcSwap<Zones>,
    /// Those of files, and those of the catalog.
    parts: Mutex<(Zones, ServedZones)>,
}

impl Front {
    /// Shows the dynamic zones as the catalog has them now, and other `files` if they are given.
    pub(super) fn show_zones(&self, files: Option<Zones>) {
        let (of_files, dynamic) = &mut *lock(&self.zones.parts);
        let is_changed =
            dynamic.follow(&self.reader.load(), &self.config.load()) || files.is_some();
        if let Some(files) = files {
            *of_files = files;
            for zone in
                dynamic.zones().filter(|it| of_files.iter().any(|file| file.apex() == it.apex()))
            {
                tracing::warn!(zone = %zone.apex(), "A zone of `dns_zones` hides the file of that zone");
            }
        }
        if is_changed {
            self.zones
                .shown
                .store(Arc::new(Zones::new(dynamic.zones().chain(of_files.iter()).cloned())));
        }
    }

    /// The same on another thread, since a restore changes all names at once.
    pub(super) async fn catch_up_zones(self: &Arc<Self>) {
        if !self.config.load().primary.zones.is_empty() {
            let front = Arc::clone(self);
            // The log has a panic.
            let _ = spawn_blocking(move || front.show_zones(None)).await;
        }
    }

    /// Shows what other servers have taken, until `stop`.
    pub(in crate::server) async fn follow_zones(self: Arc<Self>, stop: CancellationToken) {
        let mut waiter = self.reader.waiter(vec![Topic::Zones]);
        self.catch_up_zones().await;
        while stop.run_until_cancelled(waiter.changed()).await.is_some() {
            self.catch_up_zones().await;
        }
    }
}
