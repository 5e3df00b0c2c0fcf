//! Instance → Verdict: the rule that keeps or drops it, for answers and for who asks why.

use lictor_base::model::dns_config::DnsConfig;
use lictor_base::model::health::HealthStatus;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;

/// Whether an instance may be told of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eligibility {
    Eligible,
    /// The agent's token may not see it.
    Hidden,
    /// It lacks the tag that was asked for.
    OtherTag,
    /// One of its checks is critical.
    Critical,
    /// One of its checks warns, and `only_passing` is set.
    Warning,
}

/// Judges an instance; the tag is folded.
pub(super) fn evaluate_instance(
    instance: &Instance,
    tag: Option<&str>,
    config: &DnsConfig,
    acl: &Authorizer,
) -> Eligibility {
    if !is_visible(instance, acl) {
        return Eligibility::Hidden;
    }
    if tag.is_some_and(|tag| !instance.has_tag(tag)) {
        return Eligibility::OtherTag;
    }
    match instance.status() {
        HealthStatus::Warning if config.settings.only_passing => Eligibility::Warning,
        HealthStatus::Passing | HealthStatus::Warning => Eligibility::Eligible,
        HealthStatus::Critical => Eligibility::Critical,
    }
}

/// Whether an instance may be seen: its node and its service.
pub(super) fn is_visible(instance: &Instance, acl: &Authorizer) -> bool {
    acl.can_read_instance(&instance.node.name, &instance.service.name)
}
