//! Looks up a service or a single instance, and determines the reason if no instance is eligible.

use std::sync::Arc;

use lictor_base::model::limits::NAME_BYTES_MAX;
use lictor_base::model::name::ServiceName;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;

use crate::responder::eligibility::{Eligibility, evaluate_instance};
use crate::responder::reason::{NxDomainReason, UnhealthyCounts};
use crate::responder::resolve::{LookupOutcome, is_denied_by_acl};
use crate::responder::{QueryContext, dns_sd};

pub(super) fn resolve_service<'k>(
    context: &QueryContext<'k>,
    name: &str,
    tag: Option<&str>,
) -> LookupOutcome<'k> {
    let QueryContext { view, config, acl, .. } = context;
    let Some(service) = view.service(name).filter(|service| acl.can_read_service(&service.name))
    else {
        // `_tcp.service.consul` is an empty non-terminal above `_web._tcp.service.consul` (RFC 4592 §2.2.2).
        return if tag.is_none() && name.starts_with('_') {
            LookupOutcome::NoData
        } else if is_denied_by_acl(acl, || ServiceName::new(name), Authorizer::can_read_service) {
            LookupOutcome::NxDomain(NxDomainReason::Hidden)
        } else {
            LookupOutcome::NxDomain(NxDomainReason::UnknownService)
        };
    };
    let mut hidden = 0;
    let mut critical = 0;
    let mut warning = 0;
    for instance in service.instances.values() {
        match evaluate_instance(instance, tag, config, acl) {
            // One eligible instance is enough here. The others are evaluated when the records are
            // built.
            Eligibility::Eligible => return LookupOutcome::Instances(service),
            Eligibility::Hidden => hidden += 1,
            Eligibility::OtherTag => {}
            Eligibility::Critical => critical += 1,
            Eligibility::Warning => warning += 1,
        }
    }
    if let Some(tag) = tag
        && service
            .instances
            .values()
            .any(|instance| is_eligible(instance, context) && has_tag_below_name(instance, tag))
    {
        return LookupOutcome::NoData;
    }
    let visible = service.instances.len() - hidden;
    if visible == 0 {
        return LookupOutcome::NxDomain(NxDomainReason::Hidden);
    }
    if critical + warning == 0 {
        return LookupOutcome::NxDomain(NxDomainReason::UnknownTag { instances: visible });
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
    let is_match =
        |it: &Arc<Instance>| dns_sd::has_instance_label(it, label) && is_eligible(it, context);
    match resolve_service(context, service, None) {
        LookupOutcome::Instances(service) if !service.instances.values().any(is_match) => {
            LookupOutcome::NxDomain(NxDomainReason::UnknownInstance)
        }
        outcome => outcome,
    }
}

pub(in crate::responder) fn is_eligible(instance: &Instance, context: &QueryContext<'_>) -> bool {
    evaluate_instance(instance, None, context.config, context.acl) == Eligibility::Eligible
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
