//! Fuzzes the zone file parser and zone lookups.
//!
//! Error locations must lie inside the file. An accepted zone must round-trip, and must answer like
//! a slow reference implementation that was written from the RFCs alone.

use std::collections::BTreeSet;
use std::fmt::Write;

use hickory_proto::rr::{Name, RData, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};
use lictor_base::model::limits::ZONE_CNAME_CHAIN_MAX;
use lictor_base::util::config_error::ConfigError;
use lictor_dns::zone::{
    NoIncludes, Rrset, StaticZone, ZoneAnswer, ZoneOutcome, format_name, parse_zone_file,
    parse_zone_name,
};

use super::config::line_lengths;

/// Parses `bytes` as a zone file, and looks up existing and nonexistent names in it.
pub(crate) fn zone(bytes: &[u8]) {
    if makes_many_records(bytes) {
        return;
    }
    let origin = parse_zone_name("example.test");
    match parse_zone_file("zone", bytes, origin.as_ref(), &mut NoIncludes) {
        Ok(parsed) => {
            check_places(bytes, &parsed.warnings);
            check_copy(&parsed.zone);
            check_lookups(bytes, &parsed.zone);
        }
        Err(refused) => {
            assert!(!refused.errors.is_empty());
            check_places(bytes, &refused.errors);
            check_places(bytes, &refused.warnings);
        }
    }
}

/// Returns whether `$GENERATE` directives could legitimately expand to enough records to take
/// seconds.
fn makes_many_records(bytes: &[u8]) -> bool {
    let directives = bytes.windows(9).filter(|word| word.eq_ignore_ascii_case(b"$GENERATE"));
    let count = directives.count();
    let has_large_number = bytes.windows(4).any(|digits| digits.iter().all(u8::is_ascii_digit));
    8 < count || 0 < count && has_large_number
}

/// Asserts that every error has a location inside the file or just past its end.
fn check_places(bytes: &[u8], errors: &[ConfigError]) {
    let lines = line_lengths(bytes);
    for error in errors {
        let Some(place) = &error.location else { panic!("no location: {error}") };
        assert_eq!(&*place.source, "zone", "{error}");
        let letters = (place.line as usize).checked_sub(1).and_then(|line| lines.get(line));
        let Some(letters) = letters else { panic!("not in {} lines: {error}", lines.len()) };
        let column = place.column as usize;
        assert!(0 < column && column <= letters + 1, "not within {letters} columns: {error}");
    }
}

/// Asserts that the zone round-trips through the generic record format (RFC 3597 §5).
fn check_copy(zone: &StaticZone) {
    let lines = written(zone);
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    match parse_zone_file("copy", text.as_bytes(), None, &mut NoIncludes) {
        Ok(copy) => assert_eq!(written(&copy.zone), lines),
        Err(refused) => panic!("{text}\nwas rejected: {:?}", refused.errors),
    }
    let owners: BTreeSet<Labels> = zone.rrsets().map(|(owner, _)| folded(&owner)).collect();
    assert_eq!(owners.len(), zone.name_count());
}

/// Formats each record of the zone as a line in the generic format.
fn written(zone: &StaticZone) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for (owner, set) in zone.rrsets() {
        for data in set.data() {
            let mut bytes = Vec::new();
            let mut encoder = BinEncoder::new(&mut bytes);
            encoder.set_name_encoding(NameEncoding::Uncompressed);
            data.emit(&mut encoder).expect("zone data can be encoded");
            let mut line = format_name(&owner);
            let ttl = set.ttl().0;
            let code = u16::from(set.record_type());
            let _ = write!(line, " {ttl} TYPE{code} \\# {} ", bytes.len());
            for byte in &bytes {
                let _ = write!(line, "{byte:02x}");
            }
            lines.insert(line);
        }
    }
    lines
}

/// Compares lookups of existing names and their neighbours with the reference implementation.
fn check_lookups(bytes: &[u8], zone: &StaticZone) {
    let sets: Vec<_> = zone.rrsets().collect();
    let reference = Reference::new(zone.apex(), &sets);
    let seed = bytes.iter().fold(0, |sum: u64, byte| sum.wrapping_mul(31) + u64::from(*byte));
    let mut rng = fastrand::Rng::with_seed(seed);
    for _ in 0..OWNERS_ASKED_MAX.min(2 * sets.len()) {
        let Some((owner, set)) = rng.choice(&sets) else { return };
        let kinds = [set.record_type(), rng.choice(KINDS).copied().unwrap_or(RecordType::A)];
        for name in neighbours(owner, set, &mut rng) {
            for kind in kinds.iter().chain(&[RecordType::A, RecordType::ANY]) {
                let found = zone.lookup(&name, *kind);
                // Building a DNSSEC proof must terminate for any zone, even an incompletely signed
                // one.
                let _ = zone.dnssec_proof(&found);
                let expected = reference.lookup(&name, *kind);
                assert_eq!(show(&found), expected, "{} {kind}", format_name(&name));
            }
        }
    }
}

/// Returns `owner` and its variations: ancestors, descendants, siblings and record targets.
/// Overlong names are omitted.
fn neighbours(owner: &Name, set: &Rrset, rng: &mut fastrand::Rng) -> Vec<Name> {
    let labels: Labels = owner.iter().map(<[u8]>::to_vec).collect();
    let below = |label: &[u8], labels: &[Vec<u8>]| [&[label.to_vec()], labels].concat();
    let above = labels.get(rng.usize(..=labels.len())..).unwrap_or_default().to_vec();
    let mut letters = labels.clone();
    for byte in letters.iter_mut().flatten() {
        *byte = if rng.bool() { byte.to_ascii_uppercase() } else { byte.to_ascii_lowercase() };
    }
    let random = [b'*', b'a', b'x', b'0', b'_', 0, 255].map(|byte| vec![byte; rng.usize(1..3)]);
    let random = |rng: &mut fastrand::Rng| rng.choice(&random).cloned().unwrap_or_default();
    let first = random(rng);
    let second = random(rng);
    let beside = below(&first, labels.get(1..).unwrap_or_default());
    let beside_above = below(&second, &above);
    let deep = below(&first, &below(&second, &labels));
    let wild = below(b"*", &labels);
    let target = set.data().first().and_then(target).unwrap_or_default();
    let below_target = below(&first, &target);
    let all = [labels, letters, above, beside, beside_above, deep, wild, target, below_target];
    all.iter()
        .filter_map(|labels| Name::from_labels(labels.iter().map(Vec::as_slice)).ok())
        .collect()
}

/// A name as a list of labels, leftmost first.
type Labels = Vec<Vec<u8>>;

fn folded(name: &Name) -> Labels {
    name.iter().map(<[u8]>::to_ascii_lowercase).collect()
}

fn fold(labels: &[Vec<u8>]) -> Labels {
    labels.iter().map(|label| label.to_ascii_lowercase()).collect()
}

/// Returns the target name of a CNAME, NS or DNAME record.
fn target(data: &RData) -> Option<Labels> {
    match data {
        RData::CNAME(name) => Some(name.0.iter().map(<[u8]>::to_vec).collect()),
        RData::NS(name) => Some(name.0.iter().map(<[u8]>::to_vec).collect()),
        RData::Unknown { code: RecordType::DNAME, rdata } => {
            let mut labels = Vec::new();
            let mut rest = rdata.anything.as_slice();
            while let Some((length, after)) = rest.split_first().filter(|(length, _)| **length != 0)
            {
                let (label, after) = after.split_at(usize::from(*length));
                labels.push(label.to_vec());
                rest = after;
            }
            Some(labels)
        }
        _ => None,
    }
}

/// The reference implementation: a zone stored as a flat list, which is scanned linearly for every
/// lookup.
struct Reference<'z> {
    apex: Labels,
    sets: Vec<(Labels, &'z Rrset)>,
}

/// The result of locating a name in the reference zone.
enum Part<'z> {
    /// The name is at or below a zone cut with this owner and NS set.
    Cut(Labels, &'z Rrset),
    /// The name is below a DNAME with this owner and record set.
    Made(Labels, &'z Rrset),
    /// The name matches this node of the zone, either exactly or as a wildcard.
    Here(Labels),
    Nowhere,
}

impl<'z> Reference<'z> {
    fn new(apex: &Name, sets: &[(Name, &'z Rrset)]) -> Self {
        let sets = sets.iter().map(|(owner, set)| (folded(owner), *set)).collect();
        Self { apex: folded(apex), sets }
    }

    /// Returns the correct answer in the format of [`show`] (RFC 1034 §4.3.2, RFC 4592 §3.3, RFC
    /// 6672 §3.2).
    fn lookup(&self, name: &Name, kind: RecordType) -> String {
        let mut text = String::new();
        let mut name: Labels = name.iter().map(<[u8]>::to_vec).collect();
        let mut followed: Vec<Labels> = Vec::new();
        let mut told: BTreeSet<Labels> = BTreeSet::new();
        loop {
            if !fold(&name).ends_with(&self.apex) {
                return text + &format!("leaves at {}", spell(&name));
            }
            let made = match self.part(&fold(&name)) {
                Part::Nowhere => return text + &format!("no name at {}", spell(&name)),
                Part::Cut(cut, ns) => return text + &self.refer(&name, kind, &cut, ns),
                Part::Here(node) => {
                    if let Some(set) = self.answer(&node, kind) {
                        return text + &format!("data at {}{}", spell(&name), show_set(set));
                    }
                    let Some(set) = self.of(&node, RecordType::CNAME) else {
                        return text + &format!("no data at {}", spell(&name));
                    };
                    let _ = writeln!(text, "step {}{}", spell(&name), show_set(set));
                    followed.push(fold(&name));
                    set.data().first().and_then(target).unwrap()
                }
                Part::Made(owner, set) => {
                    let kept = name.len() - owner.len();
                    if told.insert(owner) {
                        let _ = writeln!(text, "step {}{}", spell(&name[kept..]), show_set(set));
                    }
                    let to = set.data().first().and_then(target).unwrap();
                    let made = [&name[..kept], &to].concat();
                    if 255 < made.iter().map(|label| 1 + label.len()).sum::<usize>() + 1 {
                        return text + &format!("too long at {}", spell(&name));
                    }
                    let _ = writeln!(text, "step {} {} made", spell(&name), set.ttl().0);
                    followed.push(fold(&name));
                    if matches!(kind, RecordType::CNAME | RecordType::ANY) {
                        return text + &format!("that is all at {}", spell(&made));
                    }
                    made
                }
            };
            if followed.len() == ZONE_CNAME_CHAIN_MAX || followed.contains(&fold(&made)) {
                return text + &format!("that is all at {}", spell(&made));
            }
            name = made;
        }
    }

    fn part(&self, name: &[Vec<u8>]) -> Part<'z> {
        let above = self.sets.iter().filter(|(owner, set)| {
            let is_cut = set.record_type() == RecordType::NS && *owner != self.apex;
            let is_alias = is_dname(set) && owner.as_slice() != name;
            name.ends_with(owner) && (is_cut || is_alias)
        });
        if let Some((owner, set)) = above.min_by_key(|(owner, _)| owner.len()) {
            let owner = owner.clone();
            return if is_dname(set) { Part::Made(owner, set) } else { Part::Cut(owner, set) };
        }
        let mut encloser = name;
        while !self.exists(encloser) {
            encloser = &encloser[1..];
        }
        if encloser == name {
            return Part::Here(name.to_vec());
        }
        let wild = [&[b"*".to_vec()], encloser].concat();
        if self.exists(&wild) { Part::Here(wild) } else { Part::Nowhere }
    }

    /// Returns whether there are records at or below `name`.
    fn exists(&self, name: &[Vec<u8>]) -> bool {
        self.sets.iter().any(|(owner, _)| owner.ends_with(name))
    }

    fn of(&self, name: &[Vec<u8>], kind: RecordType) -> Option<&'z Rrset> {
        let mut sets =
            self.sets.iter().filter(|(owner, set)| owner == name && set.record_type() == kind);
        sets.next().map(|(_, set)| *set)
    }

    /// Returns the record set of type `kind`. For ANY, returns the one with the lowest type code
    /// (RFC 8482 §4.1).
    fn answer(&self, name: &[Vec<u8>], kind: RecordType) -> Option<&'z Rrset> {
        if kind != RecordType::ANY {
            return self.of(name, kind);
        }
        let sets = self.sets.iter().filter(|(owner, _)| owner == name).map(|(_, set)| *set);
        sets.min_by_key(|set| u16::from(set.record_type()))
    }

    /// Formats the answer for a name at or below a zone cut.
    fn refer(&self, name: &[Vec<u8>], kind: RecordType, cut: &[Vec<u8>], ns: &Rrset) -> String {
        let ds = self.of(cut, RecordType::DS);
        // RFC 4035 §3.1.4.1: the DS record belongs to the parent zone.
        if kind == RecordType::DS && cut.len() == name.len() {
            let data = ds.map(|set| format!("data at {}{}", spell(name), show_set(set)));
            return data.unwrap_or_else(|| format!("no data at {}", spell(name)));
        }
        let spelled = spell(&name[name.len() - cut.len()..]);
        let mut text = format!("refer {spelled}{}\n", show_set(ns));
        text += &ds.map_or_default(show_set);
        for server in ns.data().iter().filter_map(target) {
            for kind in [RecordType::A, RecordType::AAAA] {
                if let Some(set) = self.of(&fold(&server), kind) {
                    let _ = write!(text, "\nglue {}{}", spell(&server), show_set(set));
                }
            }
        }
        text
    }
}

fn is_dname(set: &Rrset) -> bool {
    set.record_type() == RecordType::DNAME
}

/// Formats a lookup result for comparison with the reference implementation.
fn show(found: &ZoneAnswer<'_>) -> String {
    let mut text = String::new();
    for step in &found.cname_chain {
        let owner = format_name(&step.owner);
        let ttl = step.ttl.0;
        // Omit the data of a CNAME synthesized from a DNAME, since its target is the next name in
        // the output.
        let _ = match &step.data {
            std::borrow::Cow::Borrowed(data) => writeln!(text, "step {owner} {ttl} {data:?}"),
            std::borrow::Cow::Owned(_) => writeln!(text, "step {owner} {ttl} made"),
        };
    }
    let name = format_name(&found.name);
    let end = match &found.outcome {
        ZoneOutcome::Data(set) => format!("data at {name}{}", show_set(set)),
        ZoneOutcome::NoData => format!("no data at {name}"),
        ZoneOutcome::NxDomain => format!("no name at {name}"),
        ZoneOutcome::OutOfZone => format!("leaves at {name}"),
        ZoneOutcome::NameTooLong => format!("too long at {name}"),
        ZoneOutcome::ChainOnly => format!("that is all at {name}"),
        ZoneOutcome::Referral(referral) => {
            let glue = referral.glue.iter();
            let glue: String = glue
                .map(|glue| format!("\nglue {}{}", format_name(glue.owner), show_set(glue.set)))
                .collect();
            let cut = format_name(&referral.cut);
            let ds = referral.ds.map(show_set);
            format!("refer {cut}{}\n{}{glue}", show_set(referral.ns), ds.unwrap_or_default())
        }
    };
    text + &end
}

fn show_set(set: &Rrset) -> String {
    set.data().iter().map(|data| format!(" {} {data:?}", set.ttl().0)).collect()
}

fn spell(labels: &[Vec<u8>]) -> String {
    format_name(&Name::from_labels(labels.iter().map(Vec::as_slice)).unwrap())
}

/// Maximum number of owner names that are looked up per input, each with its neighbours.
const OWNERS_ASKED_MAX: usize = 12;

/// Record types that lookups treat specially, plus one unknown type.
const KINDS: &[RecordType] = &[
    RecordType::CNAME,
    RecordType::NS,
    RecordType::DS,
    RecordType::SOA,
    RecordType::DNAME,
    RecordType::Unknown(65_000),
];
