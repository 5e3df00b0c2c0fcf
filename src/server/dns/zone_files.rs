//! Loads a directory of zone files, keeping the last good version of any zone whose file is broken.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use lictor_config::LoadedZones;
use lictor_dns::zone::{StaticZone, ZoneSet};

/// The zones in use, each with the path of its file.
#[derive(Clone, Default)]
pub(in crate::server) struct ZoneFiles {
    /// Sorted by file name.
    zones: Vec<(PathBuf, Arc<StaticZone>)>,
}

impl ZoneFiles {
    /// Reloads the directory. A broken file is logged and keeps its last good zone, if any, without
    /// affecting the other files.
    pub(in crate::server) async fn reload(self, dir: Option<PathBuf>) -> Self {
        let Some(dir) = dir else { return Self::default() };
        // Loading large zones takes seconds, so it must not block the async runtime.
        let loaded = tokio::task::spawn_blocking(move || {
            log_load_results(&dir, lictor_config::load_zones(&dir))
        });
        match loaded.await {
            Ok(loaded) => Self { zones: loaded.merge_keeping_last_valid_zones(&self.zones) },
            Err(error) => {
                tracing::error!(error = %error, "the zone files could not be read; this is a bug");
                self
            }
        }
    }

    /// Returns the zones as a `ZoneSet` for lookups.
    pub(in crate::server) fn zones(&self) -> ZoneSet {
        ZoneSet::new(self.zones.iter().map(|(_, zone)| Arc::clone(zone)))
    }
}

fn log_load_results(dir: &Path, loaded: LoadedZones) -> LoadedZones {
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    for refused in &loaded.rejected {
        for error in &refused.errors {
            tracing::error!("{error}");
        }
        let file = refused.path.display();
        tracing::error!("{file} was rejected; its previous contents, if any, stay in use");
    }
    let names: usize = loaded.zones.iter().map(|(_, zone)| zone.name_count()).sum();
    let (dir, zones) = (dir.display(), loaded.zones.len());
    tracing::info!("{zones} zones with {names} names read from {dir}");
    loaded
}
