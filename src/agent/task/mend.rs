//! Panics of one call or one check → its error alone; after any other, the task begins anew with what is stated.

use std::collections::BTreeSet;

use lictor_base::model::name::CheckId;
use lictor_base::supervise::catch_panic_async;

use crate::AgentFault;
use crate::alias;
use crate::probe::ProbeResult;
use crate::run::Runs;
use crate::sync::task::Generation;
use crate::task::results::PublishTo;
use crate::task::{Action, STATES_DELAY, Task};

impl Task {
    /// Does what was asked for. A bug that one call finds costs this call alone.
    pub(super) async fn act_safely(
        &mut self,
        action: Action,
    ) -> Result<Option<Generation>, AgentFault> {
        match catch_panic_async(self.act(action)).await {
            Ok(result) => result,
            Err(panic) => {
                tracing::error!(
                    reason = panic.reason,
                    place = panic.location,
                    "a change of services or checks met a bug; please report it with this line"
                );
                self.begin_anew();
                Err(AgentFault::Storage(BUG.to_owned()))
            }
        }
    }

    /// Brings all that follows from what is stated in line with it: a panic may have come between the two. Every check is
    /// scheduled anew, and runs that are under way end.
    pub(super) fn begin_anew(&mut self) {
        self.runs.end();
        self.runs = Runs::new(self.options.seed, self.options.checks_running);
        self.runs.align(&self.local, self.clock.now());
        self.index = alias::AliasIndex::default();
        self.followed = (BTreeSet::new(), None);
        self.settle();
        self.keep_states_within(STATES_DELAY);
        self.publish(PublishTo::Catalog);
    }
}

/// What a probe finds. A bug that one target finds is the result of that check, which has to run again.
pub(super) async fn survive(
    check: CheckId,
    running: impl Future<Output = Option<ProbeResult>>,
) -> Option<ProbeResult> {
    catch_panic_async(running).await.unwrap_or_else(|panic| {
        tracing::error!(
            check = check.as_str(),
            reason = panic.reason,
            place = panic.location,
            "a check met a bug of the agent; please report it with this line"
        );
        Some(ProbeResult::critical(BUG))
    })
}

/// What those are told who are not to read the reason.
const BUG: &str = "the agent met a bug; its log says which";
