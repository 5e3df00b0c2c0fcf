//! Looks up a service or a single instance, and determines the reason if no instance is eligible.

use std::sync::Arc;

use lictor_base::model::limits::NAME_BYTES_MAX;
use lictor_base::model::name::ServiceName;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;
use lictor_state::catalog::selection::{InstanceCriteria, Selection, Verdict};

use crate::responder::QueryContext;
use crate::responder::answer::dns_sd;
use crate::responder::reason::{NxDomainReason, UnhealthyCounts};
use crate::responder::resolve::{LookupOutcome, is_denied_by_acl};

pub(super) fn resolve_service<'k>(
    context: &QueryContext<'k>,
    name: &str,
    criteria: InstanceCriteria<'_>,
) -> LookupOutcome<'k> {
    let QueryContext { view, acl, .. } = context;
    let Some(service) = view.service(name).filter(|service| acl.can_read_service(&service.name))
    else {
        // `_tcp.service.consul` is an empty non-terminal above `_web._tcp.service.consul` (RFC 4592 §2.2.2).
        return if criteria.tag.is_none() && name.starts_with('_') {
            LookupOutcome::NoData
        } else if is_denied_by_acl(acl, || ServiceName::new(name), Authorizer::can_read_service) {
            LookupOutcome::NxDomain(NxDomainReason::Hidden)
        } else {
            LookupOutcome::NxDomain(NxDomainReason::UnknownService)
        };
    };
    // One instance is enough here. The others are evaluated when the records are built.
    if service.instances.values().any(|instance| criteria.makes_name_resolve(instance)) {
        return LookupOutcome::Instances(service);
    }
    let mut hidden = 0;
    let mut other_port = 0;
    let mut critical = 0;
    let mut warning = 0;
    for verdict in service.instances.values().filter_map(|instance| criteria.exclusion(instance)) {
        match verdict {
            Verdict::Hidden => hidden += 1,
            Verdict::OtherPort => other_port += 1,
            Verdict::Critical => critical += 1,
            Verdict::Warning => warning += 1,
            _ => {}
        }
    }
    let any_tag = InstanceCriteria { tag: None, ..criteria };
    let is_below =
        |it: &Instance, tag| has_tag_below_name(it, tag) && any_tag.makes_name_resolve(it);
    if criteria.tag.is_some_and(|tag| service.instances.values().any(|it| is_below(it, tag))) {
        return LookupOutcome::NoData;
    }
    let visible = service.instances.len() - hidden;
    if visible == 0 {
        return LookupOutcome::NxDomain(NxDomainReason::Hidden);
    }
    if critical + warning == 0 {
        return LookupOutcome::NxDomain(match other_port {
            0 => NxDomainReason::UnknownTag { instances: visible },
            instances => NxDomainReason::UnknownPort { instances },
        });
    }
    LookupOutcome::NxDomain(NxDomainReason::Unhealthy(UnhealthyCounts {
        instances: critical + warning,
        warning,
    }))
}

/// Looks up one instance by its DNS-SD label.
pub(super) fn resolve_instance<'k>(
    context: &QueryContext<'k>,
    service: &str,
    label: &str,
) -> LookupOutcome<'k> {
    let criteria = context.instance_criteria();
    let outcome = resolve_service(context, service, criteria);
    let LookupOutcome::Instances(service) = outcome else { return outcome };
    let selection = Selection::new(service, criteria);
    let is_match = |it: &Arc<Instance>| {
        dns_sd::has_instance_label(it, label) && selection.verdict(it).is_available()
    };
    if service.instances.values().any(is_match) {
        outcome
    } else {
        LookupOutcome::NxDomain(NxDomainReason::UnknownInstance)
    }
}

/// Returns whether an instance has a tag that ends in a dot followed by `folded_tag`, such as `a.b`
/// for `b`. The name `b.web.service.consul` is then an empty non-terminal. Tags that are too long
/// for a DNS name are ignored.
fn has_tag_below_name(instance: &Instance, folded_tag: &str) -> bool {
    instance
        .service
        .tags
        .iter()
        .filter(|tag| tag.folded().len() <= NAME_BYTES_MAX)
        .any(|tag| tag.folded().strip_suffix(folded_tag).is_some_and(|rest| rest.ends_with('.')))
}
