//! Reads the `external_checks` block.

use lictor_base::model::external::{ExternalCheckSettings, ProbeNetworks};

use crate::build::dns::read_networks;
use crate::config::Config;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

pub(super) fn apply(diagnostics: &mut Diagnostics, root: &ConfigValue, config: &mut Config) {
    let Some(block) = root.get("external_checks") else { return };
    let networks = ProbeNetworks(read_networks(diagnostics, block, "allowed_networks").into());
    let mut count = |key| {
        let count = read::get_integer_in_range(diagnostics, block, key, 0..=1_000);
        count.and_then(|it| it.try_into().ok()).unwrap_or(1)
    };
    config.dns.external_check_networks = networks.clone();
    config.external_checks = ExternalCheckSettings {
        networks,
        success_before_passing: count("success_before_passing"),
        failures_before_critical: count("failures_before_critical"),
    };
}
