//! Reads the `autopilot` block, which holds a new cluster's initial autopilot settings.

use lictor_base::model::cluster::autopilot::AutopilotConfig;

use crate::build::set_if_some;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

pub(crate) fn read_autopilot(diagnostics: &mut Diagnostics, root: &ConfigValue) -> AutopilotConfig {
    let mut autopilot = AutopilotConfig::default();
    let Some(section) = root.get("autopilot") else { return autopilot };
    set_if_some(
        &mut autopilot.cleanup_dead_servers,
        read::get_bool(section, "cleanup_dead_servers"),
    );
    set_if_some(
        &mut autopilot.last_contact_threshold,
        read::get_duration(section, "last_contact_threshold"),
    );
    let number = |diagnostics: &mut Diagnostics, key| {
        let number = read::get_integer_in_range(diagnostics, section, key, 0..=i64::MAX);
        number.and_then(|number| u64::try_from(number).ok())
    };
    set_if_some(&mut autopilot.max_trailing_logs, number(diagnostics, "max_trailing_logs"));
    set_if_some(&mut autopilot.min_quorum, number(diagnostics, "min_quorum"));
    let time = read::get_duration(section, "server_stabilization_time");
    set_if_some(&mut autopilot.server_stabilization_time, time);
    set_if_some(
        &mut autopilot.disable_upgrade_migration,
        read::get_bool(section, "disable_upgrade_migration"),
    );
    read::get_str(section, "redundancy_zone_tag").clone_into(&mut autopilot.redundancy_zone_tag);
    read::get_str(section, "upgrade_version_tag").clone_into(&mut autopilot.upgrade_version_tag);
    autopilot
}
