//! The catalog's dynamic zones → zones that questions are looked up in.
//!
//! Readers hold a zone while the next update comes, and a new copy for each would cost as much as the zone is large. So
//! there are two copies, which take turns: the idle one catches up with the names that changed, and is shown.
//!
//! A zone of `dns_zones` that also has a file is served from the file only until the file is imported.

use std::collections::BTreeMap;
use std::sync::Arc;

use hickory_proto::rr::RecordType;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use lictor_base::model::dns_config::SoaTimers;
use lictor_base::model::zone_update::ZoneRecord;
use lictor_state::catalog::View;
use lictor_state::catalog::zones::DynamicZone;

use crate::responder::Setup;
use crate::responder::primary::tsig::canonical;
use crate::zone::{StaticZone, Zones, zone_name};

/// Merges zone files and the catalog's dynamic zones into the set that DNS answers from.
#[derive(Default)]
pub struct ServedZones {
    /// By lower-case apex.
    files: BTreeMap<String, Arc<StaticZone>>,
    /// By apex: the copy that is served, and the idle one.
    copies: BTreeMap<String, [ZoneCopy; 2]>,
    zones: Zones,
    /// The inputs of `zones`; `None` forces a rebuild.
    inputs: Option<Inputs>,
}

/// The result of [`ServedZones::follow`].
#[derive(Debug, PartialEq, Eq)]
pub enum ServedChange {
    /// The configuration, the files or the catalog's readiness changed, so any zone may be new or removed.
    Rebuilt,
    /// The apexes of the zones whose records changed, if any.
    Updated(Vec<String>),
}

struct Inputs {
    config: Arc<Setup>,
    is_ready: bool,
    stored: OrdMap<String, DynamicZone>,
}

struct ZoneCopy {
    zone: Arc<StaticZone>,
    made_of: DynamicZone,
}

impl ServedZones {
    /// Replaces the zone files. They take effect with the next call of [`Self::follow`].
    pub fn set_files(&mut self, files: &Zones) {
        self.files = files.iter().map(|zone| (zone.folded_apex(), Arc::clone(zone))).collect();
        self.inputs = None;
    }

    /// Brings the zones up to date with a View. Unless it rebuilds the set, it visits only the zones that changed.
    pub fn follow(&mut self, view: &View, config: &Arc<Setup>) -> ServedChange {
        let (is_ready, stored) = (view.is_ready(), view.dynamic_zones());
        let inputs = Inputs { config: Arc::clone(config), is_ready, stored: stored.clone() };
        let before = self.inputs.replace(inputs);
        let Some(before) =
            before.filter(|it| Arc::ptr_eq(&it.config, config) && it.is_ready == is_ready)
        else {
            self.rebuild(view, config);
            return ServedChange::Rebuilt;
        };
        let mut updated = Vec::new();
        for difference in before.stored.diff(stored) {
            let (DiffItem::Add(apex, _)
            | DiffItem::Update { new: (apex, _), .. }
            | DiffItem::Remove(apex, _)) = difference;
            if config.primary.zones.contains(apex)
                && let Some(zone) = self.refresh(apex, view, config)
            {
                self.zones.replace(zone);
                updated.push(apex.clone());
            }
        }
        ServedChange::Updated(updated)
    }

    #[must_use]
    pub fn zones(&self) -> &Zones {
        &self.zones
    }

    /// The zone files that `dns_zones` also names, by lower-case apex.
    #[must_use]
    pub fn seed_files(&self, config: &Setup) -> BTreeMap<String, Arc<StaticZone>> {
        let files = self.files.iter().filter(|(apex, _)| is_dynamic(apex, config));
        files.map(|(apex, zone)| (apex.clone(), Arc::clone(zone))).collect()
    }

    fn rebuild(&mut self, view: &View, config: &Setup) {
        self.copies.retain(|apex, _| config.primary.zones.contains(apex));
        let apexes = config.primary.zones.iter();
        let dynamic: Vec<_> = apexes.filter_map(|apex| self.refresh(apex, view, config)).collect();
        let files = self.files.iter().filter(|(apex, _)| !is_dynamic(apex, config));
        self.zones = Zones::new(files.map(|(_, zone)| Arc::clone(zone)).chain(dynamic));
    }

    /// Returns the current version of a dynamic zone.
    fn refresh(&mut self, apex: &str, view: &View, config: &Setup) -> Option<Arc<StaticZone>> {
        // An empty zone or an outdated file would deny names that are only not known yet.
        if !view.is_ready() {
            return None;
        }
        let wanted = match (view.dynamic_zone(apex), self.files.get(apex)) {
            (None | Some(DynamicZone { is_reset: true, .. }), Some(file)) => {
                return Some(Arc::clone(file));
            }
            (Some(stored), _) => stored.clone(),
            (None, None) => DynamicZone::new(apex, seed(config)),
        };
        if !self.copies.contains_key(apex) {
            let zone = Arc::new(StaticZone::of_apex(zone_name(apex)?, &seed(config))?);
            let copy = |()| ZoneCopy { zone: Arc::clone(&zone), made_of: DynamicZone::default() };
            self.copies.insert(apex.to_owned(), [(); 2].map(copy));
        }
        let [served, idle] = self.copies.get_mut(apex)?;
        if served.made_of != wanted {
            idle.catch_up(wanted);
            std::mem::swap(served, idle);
        }
        Some(Arc::clone(&served.zone))
    }
}

fn is_dynamic(apex: &str, config: &Setup) -> bool {
    config.primary.zones.contains(apex) || config.server_zones.contains(apex)
}

impl ZoneCopy {
    fn catch_up(&mut self, wanted: DynamicZone) {
        let zone = Arc::make_mut(&mut self.zone);
        for difference in self.made_of.names.diff(&wanted.names) {
            let (name, records): (_, &[_]) = match difference {
                DiffItem::Add(name, records) | DiffItem::Update { new: (name, records), .. } => {
                    (name, records)
                }
                DiffItem::Remove(name, _) => (name, &[]),
            };
            if let Some(name) = zone_name(name) {
                zone.replace(&name, records);
            }
        }
        self.made_of = wanted;
    }
}

/// What a zone has before its first update: the name server and the SOA of the live domain.
pub(super) fn seed(config: &Setup) -> Vec<ZoneRecord> {
    let (domain, SoaTimers { refresh, retry, expire, min_ttl }) =
        (config.main_domain(), config.settings.soa);
    let (server, numbers) = (
        canonical(&domain.name_server),
        [1, refresh, retry, expire, min_ttl].map(u32::to_be_bytes),
    );
    let soa = [&*server, &canonical(&domain.hostmaster), numbers.as_flattened()].concat();
    let record = |(kind, data): (RecordType, Vec<u8>)| ZoneRecord {
        kind: kind.into(),
        ttl: SEED_TTL,
        data: data.into(),
        spelling: None,
    };
    [(RecordType::NS, server), (RecordType::SOA, soa)].map(record).into()
}

const SEED_TTL: u32 = 300;
