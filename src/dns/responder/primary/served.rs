//! Converts the catalog's dynamic zones into the zones that queries are answered from.
//!
//! Readers may still hold a zone when the next update arrives, and copying it for each update would
//! take time proportional to its size. Each zone is therefore double-buffered: the changed names
//! are applied to the idle copy, which then becomes the served one.
//!
//! A zone in `dns_zones` that also has a file is served from the file only until the file is
//! imported.

use std::collections::BTreeMap;
use std::sync::Arc;

use hickory_proto::rr::RecordType;
use imbl::OrdMap;
use lictor_base::model::config::dns::SoaTimers;
use lictor_base::model::zone_update::ZoneRecord;
use lictor_state::catalog::View;
use lictor_state::catalog::diff::diff_maps;
use lictor_state::catalog::zones::DynamicZone;

use crate::responder::ResponderConfig;
use crate::responder::primary::tsig::canonical_wire_name;
use crate::zone::{StaticZone, ZoneSet, parse_zone_name};

/// Merges zone files and the catalog's dynamic zones into the set that DNS answers from.
#[derive(Default)]
pub struct ServedZones {
    /// The zones loaded from files, by lowercase apex.
    files: BTreeMap<String, Arc<StaticZone>>,
    /// Two copies of each dynamic zone, by apex: the first answers queries, and the second receives
    /// the next update before they are swapped.
    copies: BTreeMap<String, [ZoneCopy; 2]>,
    zones: ZoneSet,
    /// The configuration and catalog data that `zones` was last built from, for detecting changes.
    /// `None` forces a full rebuild.
    inputs: Option<ServedZonesInputs>,
}

/// What `ServedZones::sync_with_catalog` changed in the set of served zones.
#[derive(Debug, PartialEq, Eq)]
pub enum ServedZonesChange {
    /// All zones were rebuilt, because the configuration or the zone files changed, or the catalog
    /// became ready or unready. Any zone may have been added or removed.
    Rebuilt,
    /// The apexes of the zones whose records changed, if any.
    Updated(Vec<String>),
}

struct ServedZonesInputs {
    config: Arc<ResponderConfig>,
    is_ready: bool,
    stored: OrdMap<String, DynamicZone>,
}

struct ZoneCopy {
    zone: Arc<StaticZone>,
    source: DynamicZone,
}

impl ServedZones {
    /// Replaces the zones loaded from files. They are served after the next call of
    /// `sync_with_catalog`.
    pub fn set_file_backed_zones(&mut self, files: &ZoneSet) {
        self.files = files.iter().map(|zone| (zone.folded_apex(), Arc::clone(zone))).collect();
        self.inputs = None;
    }

    /// Brings the zones up to date with `view`. Unless the whole set must be rebuilt, only changed
    /// zones are visited.
    pub fn sync_with_catalog(
        &mut self,
        view: &View,
        config: &Arc<ResponderConfig>,
    ) -> ServedZonesChange {
        let is_ready = view.is_ready();
        let stored = view.dynamic_zones();
        let inputs =
            ServedZonesInputs { config: Arc::clone(config), is_ready, stored: stored.clone() };
        let before = self.inputs.replace(inputs);
        let Some(before) =
            before.filter(|it| Arc::ptr_eq(&it.config, config) && it.is_ready == is_ready)
        else {
            self.rebuild(view, config);
            return ServedZonesChange::Rebuilt;
        };
        let mut updated = Vec::new();
        for (apex, ..) in diff_maps(&before.stored, stored) {
            // Such a zone is served only while the catalog has it, so the set of zones may change.
            if config.invalid_zones.contains(apex)
                && self.copies.contains_key(apex) != is_stored(apex, view)
            {
                self.rebuild(view, config);
                return ServedZonesChange::Rebuilt;
            }
            if config.primary.zones.contains(apex)
                && let Some(zone) = self.sync_dynamic_zone(apex, view, config)
            {
                self.zones.replace(zone);
                updated.push(apex.clone());
            }
        }
        ServedZonesChange::Updated(updated)
    }

    #[must_use]
    pub fn zones(&self) -> &ZoneSet {
        &self.zones
    }

    /// Returns the zone files whose apex is also in `dns_zones`, by lowercase apex.
    #[must_use]
    pub fn seed_files_of_dynamic_zones(
        &self,
        config: &ResponderConfig,
    ) -> BTreeMap<String, Arc<StaticZone>> {
        let files = self.files.iter().filter(|(apex, _)| is_dynamic_zone(apex, config));
        files.map(|(apex, zone)| (apex.clone(), Arc::clone(zone))).collect()
    }

    fn rebuild(&mut self, view: &View, config: &ResponderConfig) {
        self.copies.retain(|apex, _| config.primary.zones.contains(apex));
        let apexes = config.primary.zones.iter();
        let dynamic: Vec<_> =
            apexes.filter_map(|apex| self.sync_dynamic_zone(apex, view, config)).collect();
        let files = self.files.iter().filter(|(apex, _)| !is_dynamic_zone(apex, config));
        self.zones = ZoneSet::new(files.map(|(_, zone)| Arc::clone(zone)).chain(dynamic));
    }

    /// Applies any catalog changes to a dynamic zone and returns the version to serve, or `None` if
    /// its records are unknown.
    fn sync_dynamic_zone(
        &mut self,
        apex: &str,
        view: &View,
        config: &ResponderConfig,
    ) -> Option<Arc<StaticZone>> {
        // Do not serve the zone until the catalog is loaded. Serving it empty, or from its original
        // zone file, would return NXDOMAIN for names that dynamic updates have added.
        if !view.is_ready() {
            return None;
        }
        if config.invalid_zones.contains(apex) && !is_stored(apex, view) {
            self.copies.remove(apex);
            return None;
        }
        let current = match (view.dynamic_zone(apex), self.files.get(apex)) {
            (None | Some(DynamicZone { is_reset: true, .. }), Some(file)) => {
                return Some(Arc::clone(file));
            }
            (Some(stored), _) => stored.clone(),
            (None, None) => DynamicZone::new(apex, initial_apex_records(config)),
        };
        if !self.copies.contains_key(apex) {
            let zone = Arc::new(StaticZone::from_apex_records(
                parse_zone_name(apex)?,
                &initial_apex_records(config),
            )?);
            let copy = |()| ZoneCopy { zone: Arc::clone(&zone), source: DynamicZone::default() };
            self.copies.insert(apex.to_owned(), [(); 2].map(copy));
        }
        let [served, idle] = self.copies.get_mut(apex)?;
        if served.source != current {
            idle.apply_catalog_changes(current);
            std::mem::swap(served, idle);
        }
        Some(Arc::clone(&served.zone))
    }
}

/// Returns whether the catalog has a dynamic zone's records, so that its file no longer matters.
fn is_stored(apex: &str, view: &View) -> bool {
    view.dynamic_zone(apex).is_some_and(|zone| !zone.is_reset)
}

fn is_dynamic_zone(apex: &str, config: &ResponderConfig) -> bool {
    config.primary.zones.contains(apex) || config.server_zones.contains(apex)
}

impl ZoneCopy {
    fn apply_catalog_changes(&mut self, current: DynamicZone) {
        let zone = Arc::make_mut(&mut self.zone);
        for (name, _, records) in diff_maps(&self.source.names, &current.names) {
            if let Some(name) = parse_zone_name(name) {
                zone.replace_records(&name, records.map_or(&[], AsRef::as_ref));
            }
        }
        self.source = current;
    }
}

/// Returns the initial NS and SOA records of a dynamic zone, based on those of the catalog's
/// domain.
pub(super) fn initial_apex_records(config: &ResponderConfig) -> Vec<ZoneRecord> {
    let domain = config.main_domain();
    let SoaTimers { refresh, retry, expire, min_ttl } = config.settings.soa;
    let server = canonical_wire_name(&domain.name_server);
    let numbers = [1, refresh, retry, expire, min_ttl].map(u32::to_be_bytes);
    let soa = [&*server, &canonical_wire_name(&domain.hostmaster), numbers.as_flattened()].concat();
    let record = |(record_type, data): (RecordType, Vec<u8>)| ZoneRecord {
        kind: record_type.into(),
        ttl: SEED_TTL,
        data: data.into(),
        spelling: None,
    };
    [(RecordType::NS, server), (RecordType::SOA, soa)].map(record).into()
}

const SEED_TTL: u32 = 300;
