//! Names → the suffix of ours that answers for each: a zone from a file, a domain of ours, the reverse trees.

use hickory_proto::rr::RecordType;

use crate::responder::QueryContext;
use crate::responder::config::CatalogDomain;
use crate::responder::qname::QName;
use crate::responder::question::QuestionSection;
use crate::responder::wire_name::WireName;
use crate::zone::{StaticZone, ZoneSet};

/// A suffix that we answer for.
#[derive(Clone, Copy, Debug)]
pub(in crate::responder) enum MatchedZone<'c> {
    /// A zone from a file, or one of `dns_zones` at a server.
    Static(&'c StaticZone),
    /// The apex of one of `dns_zones` whose records are not here: only servers have them, a moment after their start.
    Unloaded(&'c WireName),
    /// A domain of ours.
    Domain(&'c CatalogDomain),
    /// The addresses of IPv4, backwards.
    Reverse4,
    /// The addresses of IPv6, backwards.
    Reverse6,
    /// None of them.
    Outside,
}

impl<'c> MatchedZone<'c> {
    /// The longest of our suffixes that a question's name ends with. DS is told by the zone above the name
    /// (RFC 4035 §3.1.4.1), if that is here.
    pub(super) fn for_question(question: &QuestionSection<'_>, context: &QueryContext<'c>) -> Self {
        let labels = question.name.label_count();
        let above = match (question.qtype, labels.checked_sub(1)) {
            (RecordType::DS, Some(labels)) => Self::longest_match(&question.name, labels, context),
            _ => Self::Outside,
        };
        match above {
            Self::Static(_) | Self::Unloaded(_) | Self::Domain(_) => above,
            // The reverse trees are told of for lack of anybody else, and are nobody's parents.
            Self::Reverse4 | Self::Reverse6 | Self::Outside => {
                Self::longest_match(&question.name, labels, context)
            }
        }
    }

    /// The longest suffix, of so many labels at most.
    pub(in crate::responder) fn longest_match(
        name: &QName<'_>,
        labels: usize,
        context: &QueryContext<'c>,
    ) -> Self {
        let domain = context.config.find_domain(name, labels).map(Self::Domain);
        let tree = match name {
            _ if labels < 2 => None,
            name if name.ends_with(REVERSE4) => Some(Self::Reverse4),
            name if name.ends_with(REVERSE6) => Some(Self::Reverse6),
            _ => None,
        };
        let within = |zones: &'c ZoneSet| {
            zones.find_within_labels(&name.to_name(), labels).map(Self::Static)
        };
        let loaded = Some(&**context.zones).filter(|zones| !zones.is_empty()).and_then(within);
        let unloaded = context.config.find_dynamic_zone(name, labels).map(Self::Unloaded);
        // Of suffixes that are equally long, the last one counts.
        let all = [unloaded, loaded, domain.or(tree)].into_iter().flatten();
        all.max_by_key(|zone| zone.label_count()).unwrap_or(Self::Outside)
    }

    /// How many labels the suffix has.
    pub(in crate::responder) fn label_count(self) -> usize {
        match self {
            Self::Static(zone) => zone.apex().iter().len(),
            Self::Unloaded(apex) => apex.labels().count(),
            Self::Domain(domain) => domain.label_count,
            Self::Reverse4 | Self::Reverse6 => 2,
            Self::Outside => 0,
        }
    }
}

/// Whether one of our suffixes is a name or stands below it. Such a name is there, whoever answers for it
/// (RFC 8020).
pub(in crate::responder) fn is_above_zone(name: &QName<'_>, context: &QueryContext<'_>) -> bool {
    let (zones, trees) = (context.zones, [REVERSE4, REVERSE6]);
    context.config.has_apex_below(name)
        || trees.iter().any(|tree| QName::parse(tree).is_some_and(|it| it.ends_with(name.folded())))
        || !zones.is_empty() && zones.has_at_or_below(&name.to_name())
}

/// Where the addresses of IPv4 stand backwards, in wire form.
const REVERSE4: &[u8] = b"\x07in-addr\x04arpa\0";

/// Where those of IPv6 do.
const REVERSE6: &[u8] = b"\x03ip6\x04arpa\0";
