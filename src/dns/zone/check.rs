//! A draft → a zone, or what the records must not say of each other.

use std::collections::HashSet;

use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::limits::NSEC3_ITERATIONS_MAX;
use lictor_base::model::number::Ttl;

use crate::zone::chain::{Chain, SignedDenial};
use crate::zone::draft::{DraftSet, SOA, ZoneDraft};
use crate::zone::findings::{Findings, Oddity};
use crate::zone::pointers::Pointers;
use crate::zone::set::Sets;
use crate::zone::source::{Note, Notes, SourceMark};
use crate::zone::tree::{Branch, downward};
use crate::zone::word::{spell, spell_name};
use crate::zone::{StaticZone, layout};

/// Checks a draft and makes the zone of it; none where something is wrong with it. Nothing is missed in a
/// draft of which a part could not be read.
pub(super) fn finish(draft: ZoneDraft, findings: &mut Findings) -> Option<StaticZone> {
    let is_complete = findings.faults.is_empty();
    let ZoneDraft { mut root, denials, apex, .. } = draft;
    let Some((apex, soa)) = apex else {
        if is_complete {
            let note = Note::new(SourceMark { text: 0, at: 0 }, "the zone has no SOA");
            findings.faults.add(note.hint("begin it with the SOA record of its apex"));
        }
        return None;
    };
    let mut branch = root.detach(downward(&apex));
    let mut path: Vec<Vec<u8>> = Vec::new();
    outside(&root, &mut path, findings);
    let has_ns = branch.value.iter().any(|set| set.code == NS);
    if is_complete && !has_ns {
        let note = Note::new(soa, format!("`{}` has an SOA but no NS", spell_name(&apex)));
        findings.faults.add(note.hint("name the zone's servers at its apex: `@ NS ns1`"));
    }
    path.extend(downward(&apex).map(<[u8]>::to_vec));
    let mut frame = ZoneFrame { apex_labels: path.len(), servers: HashSet::new() };
    find_servers(&branch, true, &mut frame.servers);
    inside(&mut branch, &mut path, Above::Nothing, &frame, findings);
    if !findings.faults.is_empty() {
        return None;
    }
    let pointers = Pointers::of(&branch);
    // RFC 1035 §3.3.13: what a record without a TTL has.
    let minimum = branch.value.iter().flat_map(|set| &set.data).find_map(|(data, _)| match data {
        RData::SOA(soa) => Some(Ttl(soa.minimum)),
        _ => None,
    });
    let minimum = minimum.unwrap_or(Ttl(0));
    let mut names = 0;
    let tree = branch.map(&mut |sets: Vec<DraftSet>| {
        names += usize::from(!sets.is_empty());
        Sets::new(sets, minimum)
    });
    let has_denials = !denials.is_empty();
    let links = denials
        .into_iter()
        .map(|(owner, sets)| SignedDenial { owner, sets: Sets::new(sets, minimum) });
    let chain = Chain::new(links, &apex, tree.value.of(RecordType::NSEC3PARAM));
    if has_denials && chain.is_none() {
        let text = "the zone's signatures are not told, since its denials are not whole";
        let hint =
            format!("sign it with NSEC, or NSEC3 of at most {NSEC3_ITERATIONS_MAX} iterations");
        findings.warnings.add(Note::new(soa, text).hint(hint));
    }
    let zone = StaticZone::new(apex, tree, chain, names)?;
    pointers.check(&zone, &mut findings.warnings);
    Some(zone)
}

/// Counts every record that is not below the apex.
fn outside(branch: &Branch<Vec<DraftSet>>, path: &mut Vec<Vec<u8>>, findings: &mut Findings) {
    for set in &branch.value {
        count(set, path, Oddity::Outside, findings);
    }
    for (label, below) in branch.below() {
        path.push(label.to_vec());
        outside(below, path, findings);
        path.pop();
    }
}

/// What holds for all names of a zone.
struct ZoneFrame {
    /// Labels of the apex.
    apex_labels: usize,
    /// The names of its servers and of those that it delegates to.
    servers: HashSet<Name>,
}

/// Collects the servers that the apex and its delegations name; those below a delegation are never named to anybody.
fn find_servers(branch: &Branch<Vec<DraftSet>>, is_apex: bool, servers: &mut HashSet<Name>) {
    let ns = branch.value.iter().find(|set| set.code == NS);
    for (data, _) in ns.iter().flat_map(|set| &set.data) {
        if let RData::NS(server) = data {
            servers.insert(server.0.clone());
        }
    }
    if is_apex || ns.is_none() {
        for (_, below) in branch.below() {
            find_servers(below, false, servers);
        }
    }
}

/// What hides names from the zone.
#[derive(Clone, Copy)]
enum Above {
    Nothing,
    /// A cut: names below belong to another zone.
    Cut,
    /// A DNAME: names below are made from it.
    Alias(SourceMark),
}

/// Checks a name and all below it. It recurses as deep as a name has labels.
fn inside(
    branch: &mut Branch<Vec<DraftSet>>,
    path: &mut Vec<Vec<u8>>,
    above: Above,
    frame: &ZoneFrame,
    findings: &mut Findings,
) {
    let is_apex = path.len() == frame.apex_labels;
    let is_cut = !is_apex && branch.value.iter().any(|set| set.code == NS);
    // RFC 4592 §4.2 leaves open what NS at a wildcard means. Its other records are answered, as NSD does.
    let is_wild = path.last().is_some_and(|label| label == b"*");
    match above {
        Above::Cut => occlude(&mut branch.value, path, &[], frame, findings),
        // A CNAME there is a fault.
        Above::Nothing if is_cut && !is_wild => {
            occlude(&mut branch.value, path, &[NS, DS, CNAME, RRSIG], frame, findings);
        }
        Above::Nothing | Above::Alias(_) => {}
    }
    for set in &mut branch.value {
        drop_duplicates(set, path, &mut findings.warnings);
        if matches!(set.code, CNAME | DNAME | SOA) && 1 < set.data.len() {
            let word = layout::word_of(set.code);
            let first = set.mark();
            for (_, mark) in set.data.iter().skip(1) {
                let text = format!("`{}` has a second {word}, the first is at", shown(path));
                findings.faults.add(Note::new(*mark, text).other(first).hint("keep one of them"));
            }
        }
        let is_ascii = || path.iter().all(|label| label.is_ascii());
        if matches!(set.code, A | AAAA) && !is_ascii() {
            count(set, path, Oddity::NotAscii, findings);
        }
    }
    let sets = &branch.value;
    let mark_of = |code| sets.iter().find(|set| set.code == code).map(DraftSet::mark);
    for set in sets {
        if let Some((text, other, hint)) = conflict(set.code, path, above, mark_of(CNAME)) {
            findings.faults.add(Note::new(set.mark(), text).other(other).hint(hint));
        }
    }
    let next = match (above, mark_of(DNAME)) {
        (Above::Nothing, _) if is_cut => Above::Cut,
        (Above::Nothing, Some(alias)) => Above::Alias(alias),
        _ => above,
    };
    for (label, below) in branch.below_mut() {
        path.push(label.to_vec());
        inside(below, path, next, frame, findings);
        path.pop();
    }
}

/// Leaves out what a delegation hides at a name, all but some types and the addresses of servers (glue): another
/// zone answers for it, and who asks here is referred there (RFC 1034 §4.3.2).
fn occlude(
    sets: &mut Vec<DraftSet>,
    path: &[Vec<u8>],
    kept: &[u16],
    frame: &ZoneFrame,
    findings: &mut Findings,
) {
    let is_server = || {
        let name = Name::from_labels(path.iter().rev().map(Vec::as_slice));
        name.is_ok_and(|name| frame.servers.contains(&name))
    };
    sets.retain(|set| {
        let stays = kept.contains(&set.code) || matches!(set.code, A | AAAA) && is_server();
        if !stays {
            count(set, path, Oddity::Occluded, findings);
        }
        stays
    });
}

/// Counts the records of a set as odd.
fn count(set: &DraftSet, path: &[Vec<u8>], oddity: Oddity, findings: &mut Findings) {
    for (_, mark) in &set.data {
        let name = || format!("{} of `{}`", layout::word_of(set.code), shown(path));
        findings.odd(oddity, *mark, name);
    }
}

/// Why a set may not stand where it does: a text, the place that it speaks of, and advice.
fn conflict(
    code: u16,
    path: &[Vec<u8>],
    above: Above,
    cname: Option<SourceMark>,
) -> Option<(String, SourceMark, &'static str)> {
    let word = layout::word_of(code);
    // RFC 6672 §2.4. NSD and Knot refuse these too.
    if let Above::Alias(alias) = above {
        let text = format!("{word} of `{}` stands below the DNAME at", shown(path));
        return Some((text, alias, "names below a DNAME are made from it"));
    }
    // RFC 1034 §3.6.2; RFC 4035 §2.5 excepts its signatures.
    let cname = cname.filter(|_| !matches!(code, CNAME | RRSIG))?;
    let text = format!("`{}` has {word} and also the CNAME at", shown(path));
    Some((text, cname, "a name with a CNAME has nothing else"))
}

/// Drops what was said before. The time is linear in the set.
fn drop_duplicates(set: &mut DraftSet, path: &[Vec<u8>], warnings: &mut Notes) {
    if set.data.len() < 2 {
        return;
    }
    let mut seen: HashSet<&RData> = HashSet::new();
    let is_new: Vec<bool> = set.data.iter().map(|(data, _)| seen.insert(data)).collect();
    if is_new.iter().all(|is_new| *is_new) {
        return;
    }
    let mut at = is_new.iter();
    let code = set.code;
    set.data.retain(|(_, mark)| {
        let is_new = at.next().copied().unwrap_or(true);
        if !is_new {
            let word = layout::word_of(code);
            let text =
                format!("{word} of `{}` is stated twice; the second is dropped", shown(path));
            warnings.add(Note::new(*mark, text));
        }
        is_new
    });
}

/// The name that labels from the top down make.
fn shown(path: &[Vec<u8>]) -> String {
    spell(path.iter().rev().map(Vec::as_slice))
}

const A: u16 = 1;

const NS: u16 = 2;

const CNAME: u16 = 5;

const AAAA: u16 = 28;

const DNAME: u16 = 39;

const DS: u16 = 43;

const RRSIG: u16 = 46;
