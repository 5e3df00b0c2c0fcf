//! Chooses the owner of the SOA record in negative answers for catalog names. That owner, such as
//! `service.consul` for `web.service.consul`, is called the name's subzone.
//!
//! A resolver may forward only a part of the domain, such as `service.consul` or `dc1.consul`, and
//! it discards an SOA record from above that part. BIND then answers SERVFAIL instead of NODATA,
//! and no resolver caches the answer. The agent cannot know what is forwarded, so the owner is the
//! longest suffix of the form `[KEYWORD.][DC.][dc.]DOMAIN`, where `KEYWORD` is `service`, `node`,
//! `query` or `addr`.
//!
//! Subzones have no NS records: a resolver that minimizes query names (RFC 9156) would follow them
//! as a delegation to port 53. They are not part of a zone transfer either, which has the whole
//! domain as one zone.

use std::borrow::Cow;

use crate::responder::QueryContext;
use crate::responder::target::{DatacenterSuffix, NameKeyword, parse_datacenter_suffix};

/// Returns how many labels the SOA owner for a query name has in addition to the domain, for
/// example 2 for `service.dc1.consul`. `labels` are the query name's labels to the left of the
/// domain.
pub(super) fn soa_owner_depth_below_domain(
    labels: &[Cow<'_, str>],
    context: &QueryContext<'_>,
) -> usize {
    let mut suffixes = (1..=LABELS_MAX).rev().filter_map(|count| {
        let start = labels.len().checked_sub(count)?;
        labels.get(start..)
    });
    suffixes.find(|suffix| can_own_soa_record(suffix, context)).map_or(0, <[_]>::len)
}

fn can_own_soa_record(labels: &[Cow<'_, str>], context: &QueryContext<'_>) -> bool {
    let Some((first, rest)) = labels.split_first() else { return false };
    // Only the rightmost keyword counts. In `node.service.consul`, `node` is the name of a service,
    // so the SOA owner is `service.consul`.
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
        // A keyword without a datacenter, or with the local one, owns an SOA record. So does
        // `addr.DC` for any datacenter, because `addr` names encode their address and are always
        // answered locally.
        (Some(_), DatacenterSuffix::None | DatacenterSuffix::Local)
        | (Some(NameKeyword::Addr), DatacenterSuffix::Remote(_)) => true,
        // A suffix that names another datacenter, such as `query.dc2.consul`, normally gets its SOA
        // record from that datacenter. The exception is a prepared query that dc2 failed over to
        // this datacenter: the query name still contains `dc2`, but the answer and its SOA record
        // are built here.
        (Some(_), DatacenterSuffix::Remote(_)) => context
            .upstream
            .forwarding_datacenter_params()
            .is_some_and(|caller| caller.query.is_some()),
    }
}

/// Maximum number of labels that an SOA owner has in addition to the domain, as in
/// `service.dc1.dc.consul`.
const LABELS_MAX: usize = 3;
