//! Keeps the services of containers in the `LocalView`, and reports the warnings about them.

use std::sync::Arc;

use lictor_base::model::definition::Probe;
use lictor_base::model::limits::CONTAINER_NOTICES_MAX;

use crate::change_log::ChangeSource;
use crate::containers::apply_containers;
use crate::task::AgentTask;

impl AgentTask {
    /// Applies the latest list of containers. Also called after other definitions change, because
    /// they can take or release an ID that a container uses.
    pub(super) async fn refresh_containers(&mut self) {
        let list = self.containers.latest();
        let mut after = self.local.clone();
        let warnings = apply_containers(&mut after, &list, &self.container_token, &self.options);
        self.report_container_warnings(warnings, list.engine_error.clone());
        let before = self.local.clone();
        if let Err(error) = self.persist_and_publish_view(after, ChangeSource::Container).await {
            tracing::error!(%error, "cannot update the services of containers");
        }
        for (id, check) in &self.local.checks {
            if check.definition.probe == Probe::Container
                && let Some(old) = before.checks.get(id).filter(|old| old.status != check.status)
            {
                self.log.log_status_change(id, check, Some(old.status), self.clock.now());
            }
        }
    }

    /// Logs each new warning, and updates the notices that `lictor status` shows.
    pub(super) fn report_container_warnings(
        &mut self,
        warnings: Vec<String>,
        engine_error: Option<String>,
    ) {
        for message in warnings.iter().filter(|it| !self.container_warnings.contains(*it)) {
            tracing::warn!("{message:.MESSAGE_CHARS_MAX$}");
        }
        let notices = engine_error.into_iter().chain(warnings.iter().cloned());
        self.container_notices.store(Arc::new(notices.take(CONTAINER_NOTICES_MAX).collect()));
        self.container_warnings = warnings.into_iter().collect();
    }
}

/// Limits a message that quotes a label.
const MESSAGE_CHARS_MAX: usize = 500;
