//! Recovers from panics in the agent task.
//!
//! A panic in a request or a probe fails only that request or check. After any other panic, the
//! task restarts from the current `LocalView`.

use lictor_base::model::name::CheckId;
use lictor_base::model::report::recent_changes::Author;
use lictor_base::supervise::catch_panic_async;
use lictor_state::acl::Authorizer;

use crate::AgentError;
use crate::alias;
use crate::probe::ProbeResult;
use crate::sync::task::Generation;
use crate::task::results::PublishTo;
use crate::task::{AgentAction, AgentTask, STATES_WRITE_DELAY};
use crate::tracker::CheckTracker;

impl AgentTask {
    /// Executes an action. If it panics, only this request fails.
    pub(super) async fn handle_action_catching_panic(
        &mut self,
        action: AgentAction,
        acl: &Authorizer,
        author: Author,
    ) -> Result<Option<Generation>, AgentError> {
        match catch_panic_async(self.handle_action(action, acl, author)).await {
            Ok(result) => result,
            Err(panic) => {
                tracing::error!(
                    reason = panic.reason,
                    place = panic.location,
                    "internal error while updating services or checks; please report it with this line"
                );
                self.recover_from_panic();
                Err(AgentError::Storage(INTERNAL_ERROR_MESSAGE.to_owned()))
            }
        }
    }

    /// Rebuilds all state derived from the `LocalView`, which a panic may have left inconsistent.
    /// Cancels running probes and reschedules every check.
    pub(super) fn recover_from_panic(&mut self) {
        self.tracker.cancel_runs();
        self.tracker = CheckTracker::new(self.options.seed, self.options.check_concurrency);
        self.tracker.reconcile_with_local_view(&self.local, self.clock.now());
        self.alias_index = alias::AliasIndex::default();
        self.aliased_nodes = alias::AliasedNodes::default();
        self.refresh_alias_checks();
        for id in self.local.checks.clone().keys() {
            self.schedule_persisting_state(id, STATES_WRITE_DELAY);
        }
        self.publish_local_view(PublishTo::Catalog);
    }
}

/// Awaits a probe, and converts a panic into a critical result so that the check stays scheduled.
pub(super) async fn catch_probe_panic(
    check: CheckId,
    running: impl Future<Output = Option<ProbeResult>>,
) -> Option<ProbeResult> {
    catch_panic_async(running).await.unwrap_or_else(|panic| {
        tracing::error!(
            check = check.as_str(),
            reason = panic.reason,
            place = panic.location,
            "internal error while running a check; please report it with this line"
        );
        Some(ProbeResult::critical(INTERNAL_ERROR_MESSAGE))
    })
}

/// Generic error message for API clients and check output. The details are only logged.
const INTERNAL_ERROR_MESSAGE: &str = "internal error; see the agent's log for details";
