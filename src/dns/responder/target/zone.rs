//! Finds the zone that a name belongs to: a static, dynamic or forwarded zone, a catalog domain, or
//! a reverse tree.

use hickory_proto::rr::{Name, RecordType};

use crate::responder::QueryContext;
use crate::responder::config::{CatalogDomain, ConfiguredZone};
use crate::responder::wire::name::WireName;
use crate::responder::wire::qname::QName;
use crate::responder::wire::question::QuestionSection;
use crate::zone::{StaticZone, ZoneSet};

/// The served zone that contains a name, if any.
#[derive(Clone, Copy, Debug)]
pub(in crate::responder) enum MatchedZone<'c> {
    /// A zone loaded from a file or, on a server, a zone in `dns_zones`.
    Static(&'c StaticZone),
    /// A dynamic zone (`dns_zones`) whose records this agent does not have, identified by its apex.
    /// This is always the case on a client agent, and on a server until its catalog is loaded.
    /// A zone of `dns_signing` is also unloaded until it has been signed, and so is a zone whose file
    /// has never been valid.
    Unloaded(&'c WireName),
    /// A zone of `dns_config.forward_zones`, identified by its apex.
    Forwarded(&'c WireName),
    Domain(&'c CatalogDomain),
    /// The `in-addr.arpa` tree.
    Reverse4,
    /// The `ip6.arpa` tree.
    Reverse6,
    /// The name is not in any served zone.
    Outside,
}

impl<'c> MatchedZone<'c> {
    /// Returns the most specific zone that contains the query name. A DS query uses the parent zone
    /// instead, if that is served too (RFC 4035 §3.1.4.1).
    pub(super) fn for_question(question: &QuestionSection<'_>, context: &QueryContext<'c>) -> Self {
        let labels = question.name.label_count();
        let above = match (question.qtype, labels.checked_sub(1)) {
            (RecordType::DS, Some(labels)) => Self::longest_match(&question.name, labels, context),
            _ => Self::Outside,
        };
        match above {
            Self::Static(_) | Self::Unloaded(_) | Self::Forwarded(_) | Self::Domain(_) => above,
            // Either this is not a DS query, or no zone or catalog domain is the parent, so match
            // the full name. The built-in `in-addr.arpa` and `ip6.arpa` trees do not count as a
            // parent, since they only catch names outside all other zones.
            Self::Reverse4 | Self::Reverse6 | Self::Outside => {
                Self::longest_match(&question.name, labels, context)
            }
        }
    }

    /// Returns the most specific zone that contains `name` and whose apex has at most `labels`
    /// labels.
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
            zones.find_enclosing_zone_up_to_depth(&name.to_name(), labels).map(Self::Static)
        };
        let loaded = Some(&**context.zones).filter(|zones| !zones.is_empty()).and_then(within);
        let configured = context.config.find_zone(name, labels).and_then(|zone| match zone {
            ConfiguredZone::Served(apex) => Some(Self::Unloaded(apex)),
            // Another agent asks only for the catalog's addresses, and has its own forwarded zones.
            ConfiguredZone::Forwarded(_)
                if tree.is_some() && context.upstream.is_client_access_already_checked() =>
            {
                None
            }
            ConfiguredZone::Forwarded(apex) => Some(Self::Forwarded(apex)),
        });
        // A forwarded zone also replaces a whole reverse tree.
        let is_forwarded =
            |zone: Self| matches!(zone, Self::Forwarded(_)) && zone.label_count() >= 2;
        let tree = tree.filter(|_| !configured.is_some_and(is_forwarded));
        // If several matches have the same apex, `max_by_key` returns the last one. A catalog
        // domain or reverse tree thus wins over a loaded zone, and a loaded zone over a configured
        // one.
        let all = [configured, loaded, domain.or(tree)].into_iter().flatten();
        all.max_by_key(|zone| zone.label_count()).unwrap_or(Self::Outside)
    }

    /// Returns the most specific zone that contains the target of a CNAME.
    pub(in crate::responder) fn for_name(name: &Name, context: &QueryContext<'c>) -> Self {
        QName::parse(WireName::from(name).bytes())
            .map_or(Self::Outside, |name| Self::longest_match(&name, name.label_count(), context))
    }

    /// Returns the number of labels in the zone's apex.
    pub(in crate::responder) fn label_count(self) -> usize {
        match self {
            Self::Static(zone) => zone.apex().iter().len(),
            Self::Unloaded(apex) | Self::Forwarded(apex) => apex.labels().count(),
            Self::Domain(domain) => domain.label_count,
            Self::Reverse4 | Self::Reverse6 => 2,
            Self::Outside => 0,
        }
    }
}

/// Returns whether the apex of a served zone is at or below `name`. Such a name exists, whichever
/// zone answers for it (RFC 8020).
pub(in crate::responder) fn is_served_apex_or_ancestor(
    name: &QName<'_>,
    context: &QueryContext<'_>,
) -> bool {
    let zones = context.zones;
    let trees = [REVERSE4, REVERSE6];
    context.config.has_apex_at_or_below(name)
        || trees.iter().any(|tree| QName::parse(tree).is_some_and(|it| it.ends_with(name.folded())))
        || !zones.is_empty() && zones.has_apex_at_or_below(&name.to_name())
}

const REVERSE4: &[u8] = b"\x07in-addr\x04arpa\0";

const REVERSE6: &[u8] = b"\x03ip6\x04arpa\0";
