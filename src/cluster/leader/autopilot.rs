//! Initializes the autopilot configuration in the catalog.

use lictor_base::model::cluster::autopilot::AutopilotConfig;
use lictor_base::model::number::Revision;
use lictor_state::catalog::apply::AutopilotSet;
use lictor_state::catalog::{Command, View};

/// Returns a command that stores the leader's configured autopilot settings, or `None` if an
/// operator or an earlier leader has already stored settings.
#[must_use = "the settings are not stored until the command is proposed"]
pub fn plan_initial_autopilot_config(view: &View, configured: &AutopilotConfig) -> Option<Command> {
    if view.autopilot().is_some() {
        return None;
    }
    let set = AutopilotSet { settings: configured.clone(), cas: Some(Revision(0)) };
    Some(Command::AutopilotSet(set))
}

#[cfg(test)]
mod tests {
    use lictor_base::model::time::Now;
    use lictor_state::catalog::Catalog;
    use lictor_state::catalog::apply::apply;

    use super::*;

    #[test]
    fn autopilot_config_is_initialized_once() {
        let configured = AutopilotConfig { min_quorum: 3, ..AutopilotConfig::default() };
        let mut catalog = Catalog::default();
        let command =
            plan_initial_autopilot_config(&View::new(catalog.clone()), &configured).unwrap();
        apply(&mut catalog, Revision(1), Now(0), &command);
        assert_eq!(catalog.autopilot().unwrap().settings, configured);
        let other = AutopilotConfig::default();
        assert_eq!(
            plan_initial_autopilot_config(&View::new(catalog), &other),
            None,
            "configuration files must not override stored settings"
        );
    }
}
