//! Seeding a dynamic zone from its file. `tests/compat/names` covers clusters, reloads and snapshots.

use lictor_base::model::limits::{
    COMMAND_BYTES_MAX, IMPORT_BYTES_MAX, IMPORT_RECORD_OVERHEAD_BYTES,
};
use lictor_base::model::zone_update::UpdateReceipt;

use super::*;
use crate::zone::Zones;

const LINES: &str =
    "www CNAME Shop.Cloud.test.\n*.a TXT \"Hi\"\nsub NS ns.sub\nns.sub A 192.0.2.1\n@ KX 1 Kx";

fn import(lines: &str, mac: u64) -> ZoneUpdate {
    ZoneImport::new(&zone_file(lines)).unwrap().into_update(None, UpdateReceipt::new(1, 300, mac))
}

#[test]
fn a_file_is_served_until_its_import_and_imported_once() {
    let mut primary = TestPrimary::new();
    primary.served.set_files(&Zones::new([Arc::new(zone_file(LINES))]));
    primary.served.follow(&View::unready(), &primary.config);
    assert!(primary.served.zones().is_empty(), "the catalog may have newer records");
    let of_file = fixture::listing(&zone_file(LINES));
    assert_eq!(primary.listing(), of_file);

    assert_eq!(primary.apply(import(LINES, 1)), Reply::Updated(UpdateOutcome::Done));
    let imported = of_file.replace("Host.z. 7 ", "Host.z. 8 ");
    assert_eq!(primary.listing(), imported);
    assert_eq!(
        primary.apply(import("other A 192.0.2.2", 2)),
        Reply::Updated(UpdateOutcome::SetAbsent)
    );
    assert_eq!(primary.listing(), imported);
}

#[test]
fn a_reset_zone_gets_exactly_the_records_of_the_file() {
    let mut primary = TestPrimary::new();
    primary.apply(import("@ NS old.test.", 1));
    let reset = primary.catalog.dynamic_zone("z.").cloned();
    let refill = |mac| {
        ZoneImport::new(&zone_file(LINES))
            .unwrap()
            .into_update(reset.as_ref(), UpdateReceipt::new(1, 300, mac))
    };
    assert_eq!(primary.apply(refill(2)), Reply::Updated(UpdateOutcome::Done));
    assert_eq!(
        primary.listing(),
        fixture::listing(&zone_file(LINES)).replace("Host.z. 7 ", "Host.z. 9 ")
    );
    assert_eq!(primary.apply(refill(3)), Reply::Updated(UpdateOutcome::SetAbsent));
}

#[test]
fn a_file_that_a_dynamic_zone_cannot_hold_is_not_imported() {
    for (lines, expected) in [
        ("old DNAME new", ImportError::UnsupportedType { owner: "old.z.".to_owned(), kind: 39 }),
        ("$GENERATE 1-1001 x TXT $", ImportError::NameTooLarge("x.z.".to_owned())),
        ("$GENERATE 1-70000 host-$ A 192.0.2.1", ImportError::ZoneTooLarge),
    ] {
        assert_eq!(ZoneImport::new(&zone_file(lines)).unwrap_err(), expected);
    }
}

#[test]
fn the_largest_import_fits_into_one_command() {
    // A spelling and a large TTL have the longest encoding. Each owner has 8 bytes, and the data has 3, twice.
    let count = IMPORT_BYTES_MAX / (8 + 2 * 3 + IMPORT_RECORD_OVERHEAD_BYTES) - 10;
    let lines = format!("$GENERATE 10000-{} $ 99999 CNAME A.", 9_999 + count);
    let command = Command::ZoneUpdate(Box::new(import(&lines, 1)));
    assert!(rmp_serde::to_vec_named(&command).unwrap().len() <= COMMAND_BYTES_MAX);
}
