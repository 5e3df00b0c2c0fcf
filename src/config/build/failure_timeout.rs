//! Determines `node_failure_timeout`, from its own key or from Consul's `gossip_lan` block.

use std::time::Duration;

use lictor_base::model::limits::NODE_FAILURE_TIMEOUT_MIN;

use crate::build::report_error_at_key;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

/// Returns `None` if the default applies.
pub(super) fn read_failure_timeout(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> Option<Duration> {
    let Some(timeout) = read::get_duration(root, KEY) else {
        return read_suspicion_timeout(root.get("gossip_lan")?);
    };
    if !(NODE_FAILURE_TIMEOUT_MIN..=TIMEOUT_MAX).contains(&timeout) {
        report_error_at_key(diagnostics, root, KEY, &format!("`{KEY}` must be between 3s and 1h"));
    }
    Some(timeout)
}

/// Returns the shortest suspicion timeout that Consul would use, if it exceeds Consul's default.
fn read_suspicion_timeout(block: &ConfigValue) -> Option<Duration> {
    let interval = read::get_duration(block, "probe_interval").unwrap_or(PROBE_INTERVAL);
    let probe_timeout = read::get_duration(block, "probe_timeout").unwrap_or_default();
    let factor = read::get_integer(block, "suspicion_mult").and_then(|it| it.try_into().ok());
    let interval = interval.max(probe_timeout.saturating_mul(2));
    let timeout = interval.saturating_mul(factor.unwrap_or(SUSPICION_MULT));
    (PROBE_INTERVAL * SUSPICION_MULT < timeout).then_some(timeout.min(TIMEOUT_MAX))
}

const KEY: &str = "node_failure_timeout";

const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// Consul's default for `gossip_lan.probe_interval`.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Consul's default for `gossip_lan.suspicion_mult`.
const SUSPICION_MULT: u32 = 4;
