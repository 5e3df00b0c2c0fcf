//! Classifies names that select a named port: `[TAG.]SERVICE.service[.DC.dc].NAME.port[.DC]`.

use std::borrow::Cow;

use lictor_base::model::config::dns::DnsConfig;

use crate::responder::target::{
    InvalidNameReason, NameKind, ServiceLookup, classify_without_port, is_lookup_keyword,
};

/// Classifies a name with the labels `NAME.port`, or one of its ancestors, which must exist for
/// resolvers that minimize query names (RFC 9156). Returns `None` if `port` has another meaning in
/// the name, as in `port.service.consul` or, for a datacenter, in `web.service.port.consul`.
pub(super) fn classify_port_name<'a>(
    labels: &[Cow<'a, str>],
    config: &DnsConfig,
) -> Option<NameKind<'a>> {
    let (before, after) = labels.split_at(labels.iter().rposition(|label| label == "port")?);
    let datacenter = after.get(1..)?;
    let is_datacenter_suffix = match datacenter {
        [] => true,
        // In `port.dc.consul`, `port` is a datacenter.
        [name] => name != "dc" && !is_lookup_keyword(name),
        [name, word] => word == "dc" && !is_lookup_keyword(name),
        _ => false,
    };
    let (port_name, service) =
        before.split_last().map_or((None, before), |(name, service)| (Some(name), service));
    if !is_datacenter_suffix || service.last().is_some_and(|it| it != "service" && it != "dc") {
        return None;
    }
    Some(match classify_without_port(&[service, datacenter].concat(), config) {
        NameKind::Service(lookup) => {
            NameKind::Service(ServiceLookup { port_name: port_name.cloned(), ..lookup })
        }
        NameKind::Apex | NameKind::Empty => NameKind::Empty,
        kind @ NameKind::InDatacenter { .. } => kind,
        _ => NameKind::Absent(InvalidNameReason::Form),
    })
}
