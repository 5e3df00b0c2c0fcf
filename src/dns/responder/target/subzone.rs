//! Finds the subzone of a name in the catalog's domain: the suffix that owns the SOA record of its negative answers.
//!
//! A resolver may forward only a part of the domain, such as `service.consul` or `dc1.consul`, and it discards an SOA
//! record from above that part. BIND then answers SERVFAIL instead of NODATA, and no resolver caches the answer. The
//! agent cannot know what is forwarded, so the owner is the longest suffix of the form `[KEYWORD.][DC.][dc.]DOMAIN`.
//!
//! Subzones have no NS records: a resolver that minimizes query names (RFC 9156) would follow them as a delegation to
//! port 53. They are not part of a zone transfer either, which has the whole domain as one zone.

use std::borrow::Cow;

use crate::responder::Known;
use crate::responder::target::{Keyword, Suffix, read_datacenter};

/// Counts the labels that the subzone adds to the domain. `labels` are those left of the domain.
pub(super) fn label_count(labels: &[Cow<'_, str>], known: &Known<'_>) -> usize {
    let mut suffixes = (1..=LABELS_MAX).rev().filter_map(|count| {
        let start = labels.len().checked_sub(count)?;
        labels.get(start..)
    });
    suffixes.find(|suffix| is_subzone(suffix, known)).map_or(0, <[_]>::len)
}

fn is_subzone(labels: &[Cow<'_, str>], known: &Known<'_>) -> bool {
    let Some((first, rest)) = labels.split_first() else { return false };
    // The rightmost keyword decides what a name means.
    if rest.iter().any(|label| Keyword::from_word(label).is_some()) {
        return false;
    }
    match (Keyword::from_word(first), read_datacenter(rest, known.config)) {
        (None, _) => {
            labels == ["dc"] || matches!(read_datacenter(labels, known.config), Suffix::Here)
        }
        (Some(Keyword::Mesh), _) | (Some(_), Suffix::Unreadable) => false,
        // Every datacenter answers for the `addr` names of all others.
        (Some(_), Suffix::None | Suffix::Here) | (Some(Keyword::Addr), Suffix::Elsewhere(_)) => {
            true
        }
        // A prepared query that fails over to this datacenter keeps its name. Any other name is either answered by its
        // own datacenter, or does not exist.
        (Some(_), Suffix::Elsewhere(_)) => {
            known.outside.visitor().is_some_and(|visitor| visitor.query.is_some())
        }
    }
}

/// The longest subzone is `KEYWORD.DC.dc`.
const LABELS_MAX: usize = 3;
