//! Instance → Verdict: the rule that keeps or drops it, for answers and for who asks why.

use lictor_base::model::dns_config::DnsConfig;
use lictor_base::model::health::HealthStatus;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;

/// Whether an instance may be told of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Kept,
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
pub(super) fn judge(
    instance: &Instance,
    tag: Option<&str>,
    config: &DnsConfig,
    acl: &Authorizer,
) -> Verdict {
    if !is_seen(instance, acl) {
        return Verdict::Hidden;
    }
    if tag.is_some_and(|tag| !instance.has_tag(tag)) {
        return Verdict::OtherTag;
    }
    match instance.status() {
        HealthStatus::Warning if config.settings.only_passing => Verdict::Warning,
        HealthStatus::Passing | HealthStatus::Warning => Verdict::Kept,
        HealthStatus::Critical => Verdict::Critical,
    }
}

/// Whether an instance may be seen: its node and its service.
pub(super) fn is_seen(instance: &Instance, acl: &Authorizer) -> bool {
    acl.can_read_instance(&instance.node.name, &instance.service.name)
}
