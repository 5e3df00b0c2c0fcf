//! Tests seeding a dynamic zone from its zone file. `tests/compat/names` covers clusters, reloads
//! and snapshots.

use lictor_base::model::limits::{
    COMMAND_BYTES_MAX, IMPORT_BYTES_MAX, IMPORT_RECORD_OVERHEAD_BYTES,
};
use lictor_base::model::zone_update::UpdateReceipt;

use super::*;
use crate::zone::ZoneSet;

const ZONE_LINES: &str =
    "www CNAME Shop.Cloud.test.\n*.a TXT \"Hi\"\nsub NS ns.sub\nns.sub A 192.0.2.1\n@ KX 1 Kx";

fn import_update(lines: &str, mac: u64) -> ZoneUpdate {
    ZoneImport::new(&zone_file(lines)).unwrap().into_update(None, UpdateReceipt::new(1, 300, mac))
}

#[test]
fn file_is_served_until_imported_and_imported_once() {
    let mut primary = TestPrimary::new();
    primary.served.set_file_backed_zones(&ZoneSet::new([Arc::new(zone_file(ZONE_LINES))]));
    primary.served.sync_with_catalog(&View::not_ready(), &primary.config);
    assert!(primary.served.zones().is_empty(), "the catalog may have newer records");
    let file_listing = fixture::format_zone(&zone_file(ZONE_LINES));
    assert_eq!(primary.format_served_records(), file_listing);

    assert_eq!(primary.apply(import_update(ZONE_LINES, 1)), Reply::Updated(UpdateOutcome::Done));
    let imported = file_listing.replace("Host.z. 7 ", "Host.z. 8 ");
    assert_eq!(primary.format_served_records(), imported);
    assert_eq!(
        primary.apply(import_update("other A 192.0.2.2", 2)),
        Reply::Updated(UpdateOutcome::SetAbsent)
    );
    assert_eq!(primary.format_served_records(), imported);
}

#[test]
fn reset_zone_gets_exactly_the_file_records() {
    let mut primary = TestPrimary::new();
    primary.apply(import_update("@ NS old.test.", 1));
    let reset = primary.catalog.dynamic_zone("z.").cloned();
    let refill = |mac| {
        ZoneImport::new(&zone_file(ZONE_LINES))
            .unwrap()
            .into_update(reset.as_ref(), UpdateReceipt::new(1, 300, mac))
    };
    assert_eq!(primary.apply(refill(2)), Reply::Updated(UpdateOutcome::Done));
    assert_eq!(
        primary.format_served_records(),
        fixture::format_zone(&zone_file(ZONE_LINES)).replace("Host.z. 7 ", "Host.z. 9 ")
    );
    assert_eq!(primary.apply(refill(3)), Reply::Updated(UpdateOutcome::SetAbsent));
}

#[test]
fn unsupported_or_oversized_file_is_not_imported() {
    for (lines, expected) in [
        (
            "old DNAME new",
            ZoneImportError::UnsupportedType { owner: "old.z.".to_owned(), kind: 39 },
        ),
        ("$GENERATE 1-1001 x TXT $", ZoneImportError::NameTooLarge("x.z.".to_owned())),
        ("$GENERATE 1-70000 host-$ A 192.0.2.1", ZoneImportError::ZoneTooLarge),
    ] {
        assert_eq!(ZoneImport::new(&zone_file(lines)).unwrap_err(), expected);
    }
}

#[test]
#[ignore = "slow"]
fn largest_import_fits_into_one_command() {
    // Build the largest allowed import. Uppercase RDATA and a large TTL maximize the size of the
    // serialized command. Each record counts 8 bytes for its owner, and twice 3 bytes for its RDATA
    // (in lowercase and in the original case).
    let count = IMPORT_BYTES_MAX / (8 + 2 * 3 + IMPORT_RECORD_OVERHEAD_BYTES) - 10;
    let lines = format!("$GENERATE 10000-{} $ 99999 CNAME A.", 9_999 + count);
    let command = Command::ZoneUpdate(Box::new(import_update(&lines, 1)));
    assert!(rmp_serde::to_vec_named(&command).unwrap().len() <= COMMAND_BYTES_MAX);
}
