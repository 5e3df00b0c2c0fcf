//! Records that point at names → warnings of aliases, and of servers without an address.

use hickory_proto::rr::{Name, RData, RecordType};

use crate::zone::draft::DraftSet;
use crate::zone::source::{Note, Notes, SourceMark};
use crate::zone::tree::Branch;
use crate::zone::word::spell_name;
use crate::zone::{End, StaticZone, layout};

/// The records of a zone that point at names which should have addresses.
pub(super) struct Pointers(Vec<Pointer>);

impl Pointers {
    /// Those of a tree.
    pub(super) fn of(tree: &Branch<Vec<DraftSet>>) -> Self {
        let mut found = Vec::new();
        collect(tree, &mut found);
        Self(found)
    }

    /// Looks each target up in the zone that was made of the tree.
    pub(super) fn check(&self, zone: &StaticZone, warnings: &mut Notes) {
        for pointer in &self.0 {
            point(zone, pointer, warnings);
        }
    }
}

/// A record that points at a name which should have an address.
struct Pointer {
    code: u16,
    /// Whom it points at.
    target: Name,
    mark: SourceMark,
}

fn collect(branch: &Branch<Vec<DraftSet>>, found: &mut Vec<Pointer>) {
    for set in &branch.value {
        for (data, mark) in &set.data {
            let target = match data {
                RData::NS(name) => &name.0,
                RData::MX(mx) => &mx.exchange,
                RData::SRV(srv) => &srv.target,
                _ => continue,
            };
            found.push(Pointer { code: set.code, target: target.clone(), mark: *mark });
        }
    }
    for (_, below) in branch.below() {
        collect(below, found);
    }
}

/// Warns of a pointer that leads to an alias, or of a server without an address.
fn point(zone: &StaticZone, pointer: &Pointer, warnings: &mut Notes) {
    // `.` says that there is no such service (RFC 7505, RFC 2782).
    if pointer.target.is_root() || !zone.covers(&pointer.target) {
        return;
    }
    let (word, target) = (layout::word_of(pointer.code), spell_name(&pointer.target));
    let found = zone.lookup(&pointer.target, RecordType::A);
    // RFC 2181 §10.3, RFC 2782.
    if !found.steps.is_empty() {
        let note = Note::new(pointer.mark, format!("{word} points at the alias `{target}`"));
        warnings.add(note.hint("name the host itself"));
    } else if pointer.code == NS {
        let is_there = match found.end {
            End::Referral(_) => zone.addresses(&pointer.target).next().is_some(),
            End::Data(_) => true,
            _ => matches!(zone.lookup(&pointer.target, RecordType::AAAA).end, End::Data(_)),
        };
        if !is_there {
            let note =
                Note::new(pointer.mark, format!("the server `{target}` has no address here"));
            warnings.add(note.hint("add its A or AAAA record"));
        }
    }
}

const NS: u16 = 2;
