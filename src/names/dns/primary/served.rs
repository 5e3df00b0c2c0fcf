//! The catalog's dynamic zones → zones that questions are looked up in.
//!
//! Readers hold a zone while the next update comes, and a new copy for each would cost as much as the zone is large. So
//! there are two copies, which take turns: the idle one catches up with the names that changed, and is shown.

use std::collections::BTreeMap;
use std::sync::Arc;

use hickory_proto::rr::RecordType;
use imbl::ordmap::DiffItem;
use lictor_base::model::dns_config::SoaTimers;
use lictor_base::model::zone_update::ZoneRecord;
use lictor_state::catalog::View;
use lictor_state::catalog::zones::DynamicZone;

use crate::dns::Setup;
use crate::dns::primary::tsig::canonical;
use crate::zone::{StaticZone, zone_name};

/// By apex: the copy that is shown, and the idle one.
#[derive(Default)]
pub struct ServedZones(BTreeMap<String, [ZoneCopy; 2]>);

struct ZoneCopy {
    zone: Arc<StaticZone>,
    made_of: DynamicZone,
}

impl ServedZones {
    /// Brings the zones of the configuration up to a View; returns whether any changed.
    pub fn follow(&mut self, view: &View, config: &Setup) -> bool {
        let (mut before, mut is_changed) = (std::mem::take(&mut self.0), false);
        // An empty zone would deny names that are only not known yet.
        for apex in config.primary.zones.iter().filter(|_| view.is_ready()) {
            let wanted = view
                .dynamic_zone(apex)
                .cloned()
                .unwrap_or_else(|| DynamicZone::new(apex, seed(config)));
            let first = || {
                let zone = Arc::new(StaticZone::of_apex(zone_name(apex)?, &seed(config))?);
                Some([(); 2].map(|()| ZoneCopy {
                    zone: Arc::clone(&zone),
                    made_of: DynamicZone::default(),
                }))
            };
            let Some([mut shown, mut idle]) = before.remove(apex).or_else(first) else { continue };
            if shown.made_of.names.diff(&wanted.names).next().is_some() {
                idle.catch_up(wanted);
                (shown, idle, is_changed) = (idle, shown, true);
            }
            self.0.insert(apex.clone(), [shown, idle]);
        }
        is_changed || !before.is_empty()
    }

    pub fn zones(&self) -> impl Iterator<Item = &Arc<StaticZone>> {
        self.0.values().map(|[shown, _]| &shown.zone)
    }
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
