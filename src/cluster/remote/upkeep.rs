//! What runs as long as an agent holds excerpts: the call that waits for changes, and a look at what nobody needs.

use std::time::Duration;

use lictor_base::model::limits::{EXCERPT_IDLE_MAX, SUBSCRIPTION_WAIT_MAX};
use lictor_base::model::lock::lock;
use lictor_base::model::number::Revision;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use crate::remote::held::HeldCatalog;
use crate::remote::message::FollowRequest;

impl HeldCatalog {
    /// Keeps what is held up to date until the stop, and in the file.
    pub async fn run(self, stop: CancellationToken) {
        let work = async { tokio::join!(self.listen(), self.clean(), self.keep()) };
        stop.run_until_cancelled(work).await;
        if let Err(reason) = self.save().await {
            tracing::warn!(reason, "what is known of the catalog is not kept for the next start");
        }
    }

    /// Has a server say what changes.
    async fn listen(&self) {
        let mut behind = 0;
        let mut pause = PAUSE_MIN;
        let mut is_renewed = false;
        loop {
            if self.is_switching() {
                self.finish_switch().await;
                behind = 0;
            }
            if SERVERS_BEHIND_MAX <= behind {
                self.restart_prefetch();
            }
            let mut request = self.request();
            if request.known.is_empty() {
                self.shared.renewed.notified().await;
                continue;
            }
            if SERVERS_BEHIND_MAX <= behind {
                // No server knows as much: the cluster began anew.
                request.known.iter_mut().for_each(|(_, known)| *known = Revision(0));
            }
            let answered = if std::mem::take(&mut is_renewed) {
                // Not taken back: news must come also where something new is held each moment.
                request.patience = Duration::ZERO;
                self.ask(&request).await
            } else {
                tokio::select! {
                    biased;
                    // The call is made anew, about what is held now.
                    () = self.shared.renewed.notified() => {
                        is_renewed = true;
                        continue;
                    }
                    answered = self.ask(&request) => answered,
                }
            };
            match answered {
                // The request was about the replaced cluster.
                _ if self.is_switching() => {}
                Ok(answer) if answer.is_behind => behind += 1,
                Ok(answer) => {
                    // All servers may be cut off from each other: they go on answering.
                    let is_current = answer.age.is_none();
                    self.take(&request, answer);
                    behind = 0;
                    pause = if is_current { PAUSE_MIN } else { PAUSE_MAX };
                }
                Err(fault) => {
                    tracing::debug!(error = %fault, "a server does not say what changes");
                    self.lose_contact();
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
            // What changes often comes in fewer answers.
            sleep(pause).await;
        }
    }

    /// What the server is asked: everything that is held, and what always should be.
    fn request(&self) -> FollowRequest {
        let state = lock(&self.shared.state);
        let held = state
            .excerpts
            .revisions()
            .map(|(key, _)| (key.clone(), state.excerpts.confirmed_revision(key)));
        let mut known: Vec<_> = held.collect();
        let missing = self.shared.always.iter();
        let missing = missing.filter(|key| state.excerpts.revision(key) == Revision(0));
        known.extend(missing.map(|key| (key.clone(), Revision(0))));
        // A server that is back has to say so, even if nothing changed.
        let patience = if state.contact.is_open() { SUBSCRIPTION_WAIT_MAX } else { Duration::ZERO };
        let (prefetch, patience_max) = state.prefetcher.request();
        let at_least = prefetch.as_ref().map_or(Revision(0), |_| state.prefetcher.store.newest());
        FollowRequest { known, at_least, patience: patience.min(patience_max), prefetch }
    }

    fn restart_prefetch(&self) {
        let mut state = lock(&self.shared.state);
        let change = state.prefetcher.restart();
        state.note_prefetched(change, &self.shared);
    }

    /// Lets go what nobody asked for in a long time.
    async fn clean(&self) {
        let mut clock = interval(CLEAN_INTERVAL);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            clock.tick().await;
            self.forget_idle();
        }
    }

    fn forget_idle(&self) {
        let now = self.now();
        let mut state = lock(&self.shared.state);
        state.excerpts.note_asked(now);
        let may_go = |key: &_| !self.shared.always.contains(key);
        while let Some((key, asked_at)) = state.excerpts.least_asked(may_go)
            && EXCERPT_IDLE_MAX <= now.since(asked_at)
        {
            state.let_go(&key, &self.shared);
        }
        state.publish();
    }

    /// Writes what changes, soon after it did.
    async fn keep(&self) {
        let mut has_failed = false;
        loop {
            self.shared.unsaved.notified().await;
            // What changes within moments is written together.
            sleep(SAVE_PAUSE).await;
            let saved = self.save().await;
            if let Err(reason) = &saved {
                if !has_failed {
                    let text = "what is known of the catalog cannot be kept for the next start";
                    tracing::warn!(reason, "{text}");
                }
                sleep(SAVE_RETRY).await;
                self.shared.unsaved.notify_one();
            }
            has_failed = saved.is_err();
        }
    }

    /// Writes what the file lacks; says why, where that fails.
    async fn save(&self) -> Result<(), String> {
        let Some(file) = self.shared.file.clone() else { return Ok(()) };
        let is_whole = lock(&file).is_outgrown();
        let (now, servers) = (self.now(), self.shared.route.servers());
        let unwritten = lock(&self.shared.state).take_unwritten(is_whole, now, servers);
        let written = tokio::task::spawn_blocking(move || lock(&file).write(&unwritten)).await;
        written.map_err(|fault| fault.to_string())?.map_err(|fault| fault.to_string())
    }
}

/// The pause between two calls, and the one after the first that failed.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The longest pause between two calls that fail.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Servers in a row that may know less than the agent. Each waits for the leader's news before it says so.
const SERVERS_BEHIND_MAX: u32 = 8;

/// The time between two looks at what nobody needs.
const CLEAN_INTERVAL: Duration = Duration::from_secs(10);

/// The time from a change until it is written.
const SAVE_PAUSE: Duration = Duration::from_millis(500);

/// The time until a write is repeated that failed.
const SAVE_RETRY: Duration = Duration::from_secs(5);
