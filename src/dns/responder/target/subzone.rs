//! Finds the subzone of a name in the catalog's domain: the suffix that owns the SOA record of its
//! negative answers.
//!
//! A resolver may forward only a part of the domain, such as `service.consul` or `dc1.consul`, and
//! it discards an SOA record from above that part. BIND then answers SERVFAIL instead of NODATA,
//! and no resolver caches the answer. The agent cannot know what is forwarded, so the owner is the
//! longest suffix of the form `[KEYWORD.][DC.][dc.]DOMAIN`.
//!
//! Subzones have no NS records: a resolver that minimizes query names (RFC 9156) would follow them
//! as a delegation to port 53. They are not part of a zone transfer either, which has the whole
//! domain as one zone.

use std::borrow::Cow;

use crate::responder::QueryContext;
use crate::responder::target::{DatacenterSuffix, NameKeyword, parse_datacenter_suffix};

/// Counts the labels that the subzone adds to the domain. `labels` are the query name's labels to
/// the left of the domain.
pub(super) fn count_soa_owner_labels(labels: &[Cow<'_, str>], context: &QueryContext<'_>) -> usize {
    let mut suffixes = (1..=LABELS_MAX).rev().filter_map(|count| {
        let start = labels.len().checked_sub(count)?;
        labels.get(start..)
    });
    suffixes.find(|suffix| can_own_soa_record(suffix, context)).map_or(0, <[_]>::len)
}

fn can_own_soa_record(labels: &[Cow<'_, str>], context: &QueryContext<'_>) -> bool {
    let Some((first, rest)) = labels.split_first() else { return false };
    // Only the rightmost keyword determines the kind of name, so a keyword to its left does not
    // start a subzone.
    if rest.iter().any(|label| NameKeyword::from_label(label).is_some()) {
        return false;
    }
    match (NameKeyword::from_label(first), parse_datacenter_suffix(rest, context.config)) {
        (None, _) => {
            labels == ["dc"]
                || matches!(
                    parse_datacenter_suffix(labels, context.config),
                    DatacenterSuffix::Local
                )
        }
        (Some(NameKeyword::Mesh), _) | (Some(_), DatacenterSuffix::Invalid) => false,
        // Every datacenter answers for the `addr` names of all others.
        (Some(_), DatacenterSuffix::None | DatacenterSuffix::Local)
        | (Some(NameKeyword::Addr), DatacenterSuffix::Remote(_)) => true,
        // A suffix with a remote datacenter is a subzone only for a prepared query that failed over
        // from there, since such a query keeps its original name. Any other such name is answered
        // by that datacenter or does not exist.
        (Some(_), DatacenterSuffix::Remote(_)) => {
            context.upstream.forwarding_datacenter_params().is_some_and(|caller| caller.query.is_some())
        }
    }
}

/// Maximum number of labels that a subzone adds to the domain, as in `KEYWORD.DC.dc`.
const LABELS_MAX: usize = 3;
