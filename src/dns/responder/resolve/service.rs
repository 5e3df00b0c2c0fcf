//! The name of a service or of one instance → whether any instance may be told, and else why not.

use std::sync::Arc;

use lictor_base::model::limits::NAME_BYTES_MAX;
use lictor_base::model::name::ServiceName;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;

use crate::responder::reason::{Reason, Unhealthy};
use crate::responder::resolve::{Outcome, is_hidden};
use crate::responder::verdict::{Verdict, judge};
use crate::responder::{Known, browse};

pub(super) fn resolve_service<'k>(known: &Known<'k>, name: &str, tag: Option<&str>) -> Outcome<'k> {
    let Known { view, config, acl, .. } = known;
    let Some(service) = view.service(name).filter(|service| acl.can_read_service(&service.name))
    else {
        // `_tcp.service.consul` has `_web._tcp.service.consul` below it (RFC 4592 §2.2.2).
        return if tag.is_none() && name.starts_with('_') {
            Outcome::NoData
        } else if is_hidden(acl, || ServiceName::new(name), Authorizer::can_read_service) {
            Outcome::NoName(Reason::Hidden)
        } else {
            Outcome::NoName(Reason::UnknownService)
        };
    };
    let mut hidden = 0;
    let mut critical = 0;
    let mut warning = 0;
    for instance in service.instances.values() {
        match judge(instance, tag, config, acl) {
            // The others are judged as far as the answer has room for them.
            Verdict::Kept => return Outcome::Instances(service),
            Verdict::Hidden => hidden += 1,
            Verdict::OtherTag => {}
            Verdict::Critical => critical += 1,
            Verdict::Warning => warning += 1,
        }
    }
    if let Some(tag) = tag
        && service
            .instances
            .values()
            .any(|instance| is_told(instance, known) && has_tag_below(instance, tag))
    {
        return Outcome::NoData;
    }
    let seen = service.instances.len() - hidden;
    if seen == 0 {
        return Outcome::NoName(Reason::Hidden);
    }
    if critical + warning == 0 {
        return Outcome::NoName(Reason::UnknownTag { instances: seen });
    }
    Outcome::NoName(Reason::Unhealthy(Unhealthy { instances: critical + warning, warning }))
}

/// One instance, by its label in DNS-SD.
pub(super) fn resolve_instance<'k>(known: &Known<'k>, service: &str, label: &str) -> Outcome<'k> {
    let is_meant = |it: &Arc<Instance>| browse::is_called(it, label) && is_told(it, known);
    match resolve_service(known, service, None) {
        Outcome::Instances(service) if !service.instances.values().any(is_meant) => {
            Outcome::NoName(Reason::UnknownInstance)
        }
        outcome => outcome,
    }
}

pub(in crate::responder) fn is_told(instance: &Instance, known: &Known<'_>) -> bool {
    judge(instance, None, known.config, known.acl) == Verdict::Kept
}

/// Whether an instance has a tag such as `a.b`, whose name stands below that of the tag `b`. One that is too long
/// for DNS has no name.
fn has_tag_below(instance: &Instance, folded_tag: &str) -> bool {
    instance
        .service
        .tags
        .iter()
        .filter(|tag| tag.folded().len() <= NAME_BYTES_MAX)
        .any(|tag| tag.folded().strip_suffix(folded_tag).is_some_and(|rest| rest.ends_with('.')))
}
