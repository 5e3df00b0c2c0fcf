//! Applies changes to the autopilot configuration, optionally with check-and-set.

use std::sync::Arc;

use lictor_base::model::cluster::autopilot::{AutopilotConfig, AutopilotEntry};
use lictor_base::model::number::Revision;
use serde::{Deserialize, Serialize};

use crate::catalog::reply::{Changes, Reply};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Payload of the command that sets the autopilot configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AutopilotSet {
    pub settings: AutopilotConfig,
    /// Check-and-set: the required revision of the stored configuration. 0 requires that none is
    /// stored.
    #[serde(default)]
    pub cas: Option<Revision>,
}

impl Catalog {
    /// Returns the stored autopilot configuration, if any.
    #[must_use]
    pub fn autopilot(&self) -> Option<&Arc<AutopilotEntry>> {
        self.autopilot.as_ref()
    }
}

/// Stores the autopilot configuration. An unchanged configuration keeps its revision.
pub(super) fn set_config(
    catalog: &mut Catalog,
    revision: Revision,
    set: &AutopilotSet,
    changes: &mut Changes,
) -> Reply {
    let before = catalog.autopilot.as_deref();
    let modified = before.map_or_default(|entry| entry.modify_revision);
    if set.cas.is_some_and(|cas| cas != modified) {
        return Reply::CasMismatch;
    }
    if before.is_some_and(|entry| entry.settings == set.settings) {
        return Reply::Done(revision);
    }
    let after = AutopilotEntry {
        settings: set.settings.clone(),
        create_revision: before.map_or(revision, |entry| entry.create_revision),
        modify_revision: revision,
    };
    catalog.autopilot = Some(Arc::new(after));
    changes.rows.insert(RowKey::Autopilot);
    Reply::Done(revision)
}
