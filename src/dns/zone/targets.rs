//! Warns about NS, MX and SRV records whose target is a CNAME, and about name servers without an
//! address.

use hickory_proto::rr::{Name, RData, RecordType};

use crate::zone::draft::DraftRrset;
use crate::zone::source::{Diagnostic, DiagnosticList, SourceMark};
use crate::zone::token::format_name;
use crate::zone::tree::NameTree;
use crate::zone::{StaticZone, ZoneOutcome, layout};

/// The targets of a zone's NS, MX and SRV records.
pub(super) struct RecordTargets(Vec<RecordTarget>);

impl RecordTargets {
    pub(super) fn from_tree(tree: &NameTree<Vec<DraftRrset>>) -> Self {
        let mut found = Vec::new();
        collect_targets(tree, &mut found);
        Self(found)
    }

    /// Looks up each target in the finished zone and adds any warnings.
    pub(super) fn warn_about_bad_targets(&self, zone: &StaticZone, warnings: &mut DiagnosticList) {
        for record in &self.0 {
            warn_if_bad_target(zone, record, warnings);
        }
    }
}

/// The target of one NS, MX or SRV record.
struct RecordTarget {
    type_code: u16,
    name: Name,
    mark: SourceMark,
}

fn collect_targets(node: &NameTree<Vec<DraftRrset>>, found: &mut Vec<RecordTarget>) {
    for set in &node.value {
        for (data, mark) in &set.data {
            let target = match data {
                RData::NS(name) => &name.0,
                RData::MX(mx) => &mx.exchange,
                RData::SRV(srv) => &srv.target,
                _ => continue,
            };
            found.push(RecordTarget {
                type_code: set.type_code,
                name: target.clone(),
                mark: *mark,
            });
        }
    }
    for (_, child) in node.children() {
        collect_targets(child, found);
    }
}

/// Warns if the target is a CNAME, or is a name server without an address.
fn warn_if_bad_target(zone: &StaticZone, record: &RecordTarget, warnings: &mut DiagnosticList) {
    // A target of `.` means that the service is not available (RFC 7505, RFC 2782).
    if record.name.is_root() || !zone.is_at_or_below_apex(&record.name) {
        return;
    }
    let mnemonic = layout::format_type_code(record.type_code);
    let target = format_name(&record.name);
    let found = zone.lookup(&record.name, RecordType::A);
    // The target must not be a CNAME (RFC 2181 §10.3, RFC 2782).
    if !found.cname_chain.is_empty() {
        let diagnostic =
            Diagnostic::new(record.mark, format!("{mnemonic} points to the CNAME `{target}`"));
        warnings.add(diagnostic.hint("use the canonical name"));
    } else if record.type_code == NS {
        let has_address = match found.outcome {
            ZoneOutcome::Referral(_) => zone.address_rrsets_at(&record.name).next().is_some(),
            ZoneOutcome::Data(_) => true,
            _ => {
                matches!(zone.lookup(&record.name, RecordType::AAAA).outcome, ZoneOutcome::Data(_))
            }
        };
        if !has_address {
            let diagnostic = Diagnostic::new(
                record.mark,
                format!("the name server `{target}` has no address in this zone"),
            );
            warnings.add(diagnostic.hint("add its A or AAAA record"));
        }
    }
}

const NS: u16 = 2;
