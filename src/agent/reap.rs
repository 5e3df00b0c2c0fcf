//! Finds services to deregister because a check has been critical for too long
//! (`deregister_critical_service_after`).

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::time::Now;

use crate::LocalView;

/// Interval between scans for services to deregister, as in Consul.
pub(crate) const REAP_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the services with a check that has been critical for at least its `deregister_after`.
/// `critical_since` returns the time at which a check became critical.
pub(crate) fn find_services_critical_too_long(
    local: &LocalView,
    critical_since: impl Fn(&CheckId) -> Option<Now>,
    now: Now,
) -> BTreeSet<ServiceId> {
    let mut services = BTreeSet::new();
    for (id, check) in &local.checks {
        let Some(service_id) = &check.definition.service_id else { continue };
        let Some(after) = check.definition.deregister_after else { continue };
        let Some(since) = critical_since(id) else { continue };
        if check.status == HealthStatus::Critical && after <= now.since(since) {
            services.insert(service_id.clone());
        }
    }
    services
}
