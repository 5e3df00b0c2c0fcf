//! Validates a draft zone's records against each other and builds the final zone.

use std::collections::HashSet;

use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_base::model::limits::NSEC3_ITERATIONS_MAX;
use lictor_base::model::number::Ttl;

use crate::zone::diagnostics::{RecordAnomaly, ZoneDiagnostics};
use crate::zone::draft::{DraftRecord, DraftRrset, SOA, ZoneDraft};
use crate::zone::nsec_chain::{NsecChain, NsecLink};
use crate::zone::rrset::NodeRrsets;
use crate::zone::source::{Diagnostic, DiagnosticList, SourceMark};
use crate::zone::targets::RecordTargets;
use crate::zone::token::{format_labels, format_name};
use crate::zone::tree::{NameTree, labels_from_root};
use crate::zone::{StaticZone, layout};

impl StaticZone {
    /// Builds a zone from generated records, with the same checks as for a file. Returns `None` if
    /// a check fails.
    pub(crate) fn from_records(records: Vec<Record>) -> Option<Self> {
        let mut draft = ZoneDraft::default();
        let mut diagnostics = ZoneDiagnostics::default();
        for Record { name, ttl, data, .. } in records {
            let type_code = data.record_type().into();
            let mark = SourceMark { source: 0, offset: 0 };
            let record = DraftRecord { type_code, ttl: Some(Ttl(ttl)), data, mark };
            draft.add(&name, record, &mut diagnostics);
        }
        build_zone(draft, &mut diagnostics)
    }
}

/// Validates the parsed records and builds the zone. Returns `None` if there are errors. A missing
/// SOA or NS record is reported only if there were no syntax errors, since it may be on a line that
/// failed to parse.
pub(super) fn build_zone(
    draft: ZoneDraft,
    diagnostics: &mut ZoneDiagnostics,
) -> Option<StaticZone> {
    let is_complete = diagnostics.errors.is_empty();
    let ZoneDraft { mut root, nsec_records: denials, apex, .. } = draft;
    let Some((apex, soa)) = apex else {
        if is_complete {
            let diagnostic =
                Diagnostic::new(SourceMark { source: 0, offset: 0 }, "the zone has no SOA");
            diagnostics.errors.add(diagnostic.hint("begin it with the SOA record of its apex"));
        }
        return None;
    };
    let mut node = root.remove_subtree(labels_from_root(&apex));
    let mut path: Vec<Vec<u8>> = Vec::new();
    report_out_of_zone(&root, &mut path, diagnostics);
    let has_ns = node.value.iter().any(|set| set.type_code == NS);
    if is_complete && !has_ns {
        let diagnostic =
            Diagnostic::new(soa, format!("`{}` has an SOA but no NS", format_name(&apex)));
        diagnostics
            .errors
            .add(diagnostic.hint("list the zone's name servers at its apex: `@ NS ns1`"));
    }
    path.extend(labels_from_root(&apex).map(<[u8]>::to_vec));
    let mut context = ValidationContext { apex_labels: path.len(), name_servers: HashSet::new() };
    collect_name_servers(&node, true, &mut context.name_servers);
    validate_subtree(&mut node, &mut path, Occlusion::None, &context, diagnostics);
    if !diagnostics.errors.is_empty() {
        return None;
    }
    let targets = RecordTargets::from_tree(&node);
    // RFC 1035 §3.3.13: records without a TTL use the SOA's MINIMUM field.
    let minimum = node.value.iter().flat_map(|set| &set.data).find_map(|(data, _)| match data {
        RData::SOA(soa) => Some(Ttl(soa.minimum)),
        _ => None,
    });
    let minimum = minimum.unwrap_or(Ttl(0));
    let mut name_count = 0;
    let tree = node.map(&mut |sets: Vec<DraftRrset>| {
        name_count += usize::from(!sets.is_empty());
        NodeRrsets::from_drafts(sets, minimum)
    });
    let has_denials = !denials.is_empty();
    let links = denials
        .into_iter()
        .map(|(owner, sets)| NsecLink { owner, rrsets: NodeRrsets::from_drafts(sets, minimum) });
    let chain = NsecChain::new(links, &apex, tree.value.get(RecordType::NSEC3PARAM));
    if has_denials && chain.is_none() {
        let message = "the zone's signatures are not served, because its NSEC or NSEC3 chain is incomplete or unsupported";
        let hint =
            format!("sign it with NSEC, or NSEC3 of at most {NSEC3_ITERATIONS_MAX} iterations");
        diagnostics.warnings.add(Diagnostic::new(soa, message).hint(hint));
    }
    let zone = StaticZone::new(apex, tree, chain, name_count)?;
    targets.warn_about_bad_targets(&zone, &mut diagnostics.warnings);
    Some(zone)
}

/// Reports every record in the subtree as outside the zone.
fn report_out_of_zone(
    node: &NameTree<Vec<DraftRrset>>,
    path: &mut Vec<Vec<u8>>,
    diagnostics: &mut ZoneDiagnostics,
) {
    for set in &node.value {
        report_anomaly(set, path, RecordAnomaly::OutOfZone, diagnostics);
    }
    for (label, child) in node.children() {
        path.push(label.to_vec());
        report_out_of_zone(child, path, diagnostics);
        path.pop();
    }
}

/// Zone-wide data needed to validate each name.
struct ValidationContext {
    /// Number of labels in the apex.
    apex_labels: usize,
    /// The name servers of the zone and of its delegations.
    name_servers: HashSet<Name>,
}

/// Collects the NS targets of the apex and its delegations. NS records below a delegation are
/// skipped, because they are never served.
fn collect_name_servers(
    node: &NameTree<Vec<DraftRrset>>,
    is_apex: bool,
    servers: &mut HashSet<Name>,
) {
    let ns = node.value.iter().find(|set| set.type_code == NS);
    for (data, _) in ns.iter().flat_map(|set| &set.data) {
        if let RData::NS(server) = data {
            servers.insert(server.0.clone());
        }
    }
    if is_apex || ns.is_none() {
        for (_, child) in node.children() {
            collect_name_servers(child, false, servers);
        }
    }
}

/// The kind of record at an ancestor, if any, that occludes a name: a delegation or a DNAME.
#[derive(Clone, Copy)]
enum Occlusion {
    None,
    /// The name is below a zone cut, so it belongs to another zone.
    Cut,
    /// The name is below the DNAME record at this source position.
    Dname(SourceMark),
}

/// Validates a node and its descendants. The recursion depth is bounded by the number of labels in
/// a name.
fn validate_subtree(
    node: &mut NameTree<Vec<DraftRrset>>,
    path: &mut Vec<Vec<u8>>,
    occlusion: Occlusion,
    context: &ValidationContext,
    diagnostics: &mut ZoneDiagnostics,
) {
    let is_apex = path.len() == context.apex_labels;
    let is_cut = !is_apex && node.value.iter().any(|set| set.type_code == NS);
    // RFC 4592 §4.2 leaves the meaning of NS records at a wildcard undefined. As in NSD, they do
    // not hide the wildcard's other records, as a normal delegation would.
    let is_wildcard = path.last().is_some_and(|label| label == b"*");
    match occlusion {
        Occlusion::Cut => {
            drop_rrsets_hidden_by_delegation(&mut node.value, path, &[], context, diagnostics);
        }
        // At a delegation, keep only NS, DS, RRSIG and glue. A CNAME is kept too, so that
        // `find_cname_or_dname_conflict` reports it as an error instead of it being dropped with a
        // warning.
        Occlusion::None if is_cut && !is_wildcard => {
            drop_rrsets_hidden_by_delegation(
                &mut node.value,
                path,
                &[NS, DS, CNAME, RRSIG],
                context,
                diagnostics,
            );
        }
        Occlusion::None | Occlusion::Dname(_) => {}
    }
    for set in &mut node.value {
        drop_duplicates(set, path, &mut diagnostics.warnings);
        if matches!(set.type_code, CNAME | DNAME | SOA) && 1 < set.data.len() {
            let mnemonic = layout::format_type_code(set.type_code);
            let first = set.source_position();
            for (_, mark) in set.data.iter().skip(1) {
                let message = format!(
                    "`{}` has a second {mnemonic}, the first is at",
                    format_labels_as_name(path)
                );
                diagnostics
                    .errors
                    .add(Diagnostic::new(*mark, message).related(first).hint("keep one of them"));
            }
        }
        let is_ascii = || path.iter().all(|label| label.is_ascii());
        if matches!(set.type_code, A | AAAA) && !is_ascii() {
            report_anomaly(set, path, RecordAnomaly::NonAsciiOwner, diagnostics);
        }
    }
    let sets = &node.value;
    let mark_of = |type_code| {
        sets.iter().find(|set| set.type_code == type_code).map(DraftRrset::source_position)
    };
    for set in sets {
        if let Some((message, related, hint)) =
            find_cname_or_dname_conflict(set.type_code, path, occlusion, mark_of(CNAME))
        {
            diagnostics
                .errors
                .add(Diagnostic::new(set.source_position(), message).related(related).hint(hint));
        }
    }
    let next = match (occlusion, mark_of(DNAME)) {
        (Occlusion::None, _) if is_cut => Occlusion::Cut,
        (Occlusion::None, Some(dname)) => Occlusion::Dname(dname),
        _ => occlusion,
    };
    for (label, child) in node.children_mut() {
        path.push(label.to_vec());
        validate_subtree(child, path, next, context, diagnostics);
        path.pop();
    }
}

/// Drops the RRsets that a delegation hides, except for `retained_types` and glue. Queries for them
/// get a referral to the child zone (RFC 1034 §4.3.2).
fn drop_rrsets_hidden_by_delegation(
    sets: &mut Vec<DraftRrset>,
    path: &[Vec<u8>],
    retained_types: &[u16],
    context: &ValidationContext,
    diagnostics: &mut ZoneDiagnostics,
) {
    let is_server = || {
        let name = Name::from_labels(path.iter().rev().map(Vec::as_slice));
        name.is_ok_and(|name| context.name_servers.contains(&name))
    };
    sets.retain(|set| {
        let is_retained = retained_types.contains(&set.type_code)
            || matches!(set.type_code, A | AAAA) && is_server();
        if !is_retained {
            report_anomaly(set, path, RecordAnomaly::Occluded, diagnostics);
        }
        is_retained
    });
}

/// Reports every record of an RRset as an anomaly.
fn report_anomaly(
    set: &DraftRrset,
    path: &[Vec<u8>],
    anomaly: RecordAnomaly,
    diagnostics: &mut ZoneDiagnostics,
) {
    for (_, mark) in &set.data {
        let name = || {
            format!(
                "{} of `{}`",
                layout::format_type_code(set.type_code),
                format_labels_as_name(path)
            )
        };
        diagnostics.record_anomaly(anomaly, *mark, name);
    }
}

/// Checks whether an RRset conflicts with a DNAME above it or a CNAME at the same name. Returns the
/// message, the conflicting record's position and a hint.
fn find_cname_or_dname_conflict(
    type_code: u16,
    path: &[Vec<u8>],
    occlusion: Occlusion,
    cname: Option<SourceMark>,
) -> Option<(String, SourceMark, &'static str)> {
    let mnemonic = layout::format_type_code(type_code);
    // RFC 6672 §2.4 forbids records below a DNAME. NSD and Knot also reject them.
    if let Occlusion::Dname(dname) = occlusion {
        let message =
            format!("{mnemonic} of `{}` is below the DNAME at", format_labels_as_name(path));
        return Some((
            message,
            dname,
            "names below a DNAME are redirected and cannot have records",
        ));
    }
    // A CNAME must not coexist with other data (RFC 1034 §3.6.2), except its signatures (RFC 4035 §2.5).
    if matches!(type_code, CNAME | RRSIG) {
        return None;
    }
    let cname = cname?;
    let message = format!("`{}` has {mnemonic} and also the CNAME at", format_labels_as_name(path));
    Some((message, cname, "a name with a CNAME cannot have other records"))
}

/// Removes duplicate records from an RRset in linear time, with a warning for each.
fn drop_duplicates(set: &mut DraftRrset, path: &[Vec<u8>], warnings: &mut DiagnosticList) {
    if set.data.len() < 2 {
        return;
    }
    let mut seen: HashSet<&RData> = HashSet::new();
    let is_new: Vec<bool> = set.data.iter().map(|(data, _)| seen.insert(data)).collect();
    if is_new.iter().all(|is_new| *is_new) {
        return;
    }
    let mut at = is_new.iter();
    let type_code = set.type_code;
    set.data.retain(|(_, mark)| {
        let is_new = at.next().copied().unwrap_or(true);
        if !is_new {
            let mnemonic = layout::format_type_code(type_code);
            let message = format!(
                "{mnemonic} of `{}` is a duplicate and is ignored",
                format_labels_as_name(path)
            );
            warnings.add(Diagnostic::new(*mark, message));
        }
        is_new
    });
}

/// Formats labels, ordered from the root down, as a domain name.
fn format_labels_as_name(path: &[Vec<u8>]) -> String {
    format_labels(path.iter().rev().map(Vec::as_slice))
}

const A: u16 = 1;

const NS: u16 = 2;

const CNAME: u16 = 5;

const AAAA: u16 = 28;

const DNAME: u16 = 39;

const DS: u16 = 43;

const RRSIG: u16 = 46;
