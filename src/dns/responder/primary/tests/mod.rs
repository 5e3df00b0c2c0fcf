//! Tests dynamic updates by corrupting every byte of a message. `tests/compat` checks signatures
//! and zones against other DNS software.

use std::sync::Arc;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{DNSClass, Record, RecordType};
use lictor_base::fixture::scaled;
use lictor_base::model::config::primary::{
    TSIG_ALGORITHMS, TsigKeyConfig, TsigSecret, UpdatePermission,
};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_base::model::zone_update::UpdateOutcome;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::reply::Reply;
use lictor_state::catalog::{Catalog, Command, View};

use super::*;
use crate::responder::tests::{client_address, query_context, test_config};
use crate::responder::{DnsTransport, ResponderConfig};
use crate::zone::{NoIncludes, StaticZone, fixture, parse_zone_file, parse_zone_name};

mod cost;

mod import;

mod name_case;

/// An update of zone `z`: if the name `x.z` is not in use, add an MX record to `a.b.z` and delete
/// all records of `c.z`.
const UPDATE: &[u8] = b"\0\x07\x28\0\0\x01\0\x01\0\x02\0\0\x01z\0\0\x06\0\x01\
    \x01x\xc0\x0c\0\xff\0\xfe\0\0\0\0\0\0\
    \x01a\x01b\xc0\x0c\0\x0f\0\x01\0\0\0\x3c\0\x04\0\x0a\xc0\x0c\
    \x01c\xc0\x0c\0\xff\0\xff\0\0\0\0\0\0";

struct TestPrimary {
    config: Arc<ResponderConfig>,
    catalog: Catalog,
    served: ServedZones,
    last_id: u16,
}

impl TestPrimary {
    fn new() -> Self {
        let mut config = test_config();
        let update = [("z.".to_owned(), UpdatePermission { names: None, types: None })].into();
        let key = TsigKeyConfig {
            algorithm: TSIG_ALGORITHMS[1],
            secret: TsigSecret(vec![7; 32]),
            transfer: [].into(),
            notify: Vec::new(),
            update,
        };
        config.primary.keys.insert("k.".to_owned(), key);
        config.primary.zones.insert("z.".to_owned());
        Self {
            config: Arc::new(ResponderConfig::new(config)),
            catalog: Catalog::default(),
            served: ServedZones::default(),
            last_id: 0,
        }
    }

    /// Signs a message, or returns an empty vector if it is too short to have an id.
    fn sign(&self, bytes: Vec<u8>) -> Vec<u8> {
        sign_request(bytes, "k", &self.config.primary.keys["k."], Now(1_000)).unwrap_or_default()
    }

    /// Handles a message and, if it is a valid and authorized update, applies and returns the
    /// update.
    fn handle_message(&mut self, bytes: &[u8]) -> Option<Box<ZoneUpdate>> {
        let view = View::new(self.catalog.clone());
        self.served.sync_with_catalog(&view, &self.config);
        let zones = Arc::new(self.served.zones().clone());
        let context = QueryContext { zones: &zones, ..query_context(&view, &self.config) };
        let (mut builder, task) = authorize_request(
            &context,
            &IncomingQuery { bytes, transport: DnsTransport::Udp, source: client_address(53) },
        )?;
        assert_eq!(builder.build_rcode_reply(ResponseCode::NoError, context.now)[..2], bytes[..2]);
        let Ok(PrimaryTask::Update(_, update)) = task else { return None };
        let _ = apply(
            &mut self.catalog,
            Revision(1),
            context.now,
            &Command::ZoneUpdate(update.clone()),
        );
        Some(update)
    }

    /// Sends an update of `z.`, and returns its command and outcome.
    fn send_update(
        &mut self,
        prerequisites: Vec<Record>,
        changes: Vec<Record>,
    ) -> (ZoneUpdate, UpdateOutcome) {
        // Use a new message id, or identical updates would be treated as retransmissions.
        self.last_id += 1;
        let mut message = Message::query();
        message.metadata.id = self.last_id;
        message.metadata.op_code = OpCode::Update;
        message.add_query(Query::query(parse_zone_name("z").unwrap(), RecordType::SOA));
        message.answers = prerequisites;
        message.authorities = changes;
        let update = self
            .handle_message(&self.sign(message.to_vec().unwrap()))
            .expect("the update is admitted");
        let outcome = self.catalog.previous_update_outcome(update.receipt).unwrap();
        (*update, outcome)
    }

    /// Applies an update directly to the catalog, without a DNS message.
    fn apply(&mut self, update: ZoneUpdate) -> Reply {
        apply(&mut self.catalog, Revision(1), Now(1_000), &Command::ZoneUpdate(Box::new(update))).0
    }

    /// Formats the records that are served for the zone `z.`.
    fn format_served_records(&mut self) -> String {
        self.served.sync_with_catalog(&View::new(self.catalog.clone()), &self.config);
        fixture::format_zone(
            self.served
                .zones()
                .find_enclosing_zone_up_to_depth(&parse_zone_name("z").unwrap(), 1)
                .unwrap(),
        )
    }
}

/// Parses a zone file for `z.` that consists of an SOA record, an NS record and `lines`.
fn zone_file(lines: &str) -> StaticZone {
    let text = format!("$TTL 60\n@ SOA Ns Host 7 1 1 1 1\n@ NS Ns\n{lines}\n");
    parse_zone_file("z.zone", text.as_bytes(), parse_zone_name("z").as_ref(), &mut NoIncludes)
        .unwrap()
        .zone
}

/// Builds an update record that adds `text` (type and RDATA) to `x.z.`.
fn addition_record(text: &str) -> Record {
    let zone = zone_file(&format!("x {text}"));
    let (owner, set) = zone.rrsets().find(|(owner, _)| owner != zone.apex()).unwrap();
    Record::from_rdata(owner, 60, set.data()[0].clone())
}

fn prerequisite_record(text: &str) -> Record {
    let mut record = addition_record(text);
    record.ttl = 0;
    record
}

fn deletion_record(text: &str) -> Record {
    let mut record = prerequisite_record(text);
    record.dns_class = DNSClass::NONE;
    record
}

fn corrupted_copies(
    bytes: &[u8],
    values: impl Iterator<Item = u8> + Clone,
) -> impl Iterator<Item = Vec<u8>> {
    (0..bytes.len()).flat_map(move |at| {
        let changed = values
            .clone()
            .map(move |value| [&bytes[..at], &[bytes[at] ^ value], &bytes[at + 1..]].concat());
        changed.chain([bytes[..at].to_vec()])
    })
}

#[test]
fn tampered_message_never_yields_a_different_update() {
    let mut primary = TestPrimary::new();
    let signed = primary.sign(UPDATE.to_vec());
    let original = primary.handle_message(&signed).unwrap();
    for bytes in corrupted_copies(&signed, (0..8).map(|bit| 1 << bit)) {
        assert!(
            primary.handle_message(&bytes).is_none_or(|update| update == original),
            "{bytes:02x?}"
        );
    }
}

#[test]
fn served_zone_matches_catalog_after_any_signed_update() {
    let mut primary = TestPrimary::new();
    for bytes in corrupted_copies(UPDATE, (1..=u8::MAX).step_by(scaled(7, 1))) {
        primary.handle_message(&primary.sign(bytes));
    }
    let stored = primary.catalog.dynamic_zone("z.").unwrap().names.iter();
    let stored: Vec<_> = stored
        .flat_map(|(name, records)| records.iter().map(|it| (name.clone(), it.kind)))
        .collect();
    let sets = primary.served.zones().iter().flat_map(|zone| zone.rrsets());
    let mut served: Vec<_> = sets
        .flat_map(|(name, set)| {
            vec![(folded_name(&name), u16::from(set.record_type())); set.data().len()]
        })
        .collect();
    served.sort();
    assert!(scaled(30, 500) < stored.len());
    assert_eq!(served, stored);
}
