//! Decides whether an instance may appear in DNS answers. `lictor dig -explain` uses the same
//! rules.

use lictor_base::model::dns_config::DnsConfig;
use lictor_base::model::health::HealthStatus;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;

/// Whether an instance may appear in an answer, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eligibility {
    Eligible,
    /// The agent's token may not read the instance.
    Hidden,
    /// The instance lacks the requested tag.
    OtherTag,
    /// One of the instance's checks is critical.
    Critical,
    /// A check has the status warning, and `only_passing` is set.
    Warning,
}

/// Applies the ACL, tag and health filters to an instance. `tag` must be case-folded.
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

/// Returns whether `acl` may read both the node and the service of an instance.
pub(super) fn is_visible(instance: &Instance, acl: &Authorizer) -> bool {
    acl.can_read_instance(&instance.node.name, &instance.service.name)
}
