//! Builds the view from which DNS answers during and shortly after an outage: the catalog with the
//! agent's unsynced changes, and without the node failures that the outage may have caused.
//!
//! The first query after a change builds the overlay. A background task would lag behind the
//! catalog, so that a query could miss the service that it has just fetched.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lictor_agent::{Agent, LocalView};
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::supervise::catch_panic;
use lictor_cluster::remote::CatalogCache;
use lictor_state::acl::TokenResolver;
use lictor_state::catalog::apply::{OutageBaseline, overlay_node_health, overlay_own_commands};
use lictor_state::catalog::authorize::WriteAuthorizer;
use lictor_state::catalog::command::{NodeAttributes, Registration};
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::Proposer;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::clock;
use crate::tokens::AgentTokenStore;

/// Decides when DNS uses an overlay, and caches the latest one.
pub(crate) struct DnsOverlay {
    node: NodeName,
    tokens: Arc<dyn TokenResolver>,
    /// `None` on a server.
    cache: Option<CatalogCache>,
    /// Unset until the agent has started, which it does after the DNS listeners.
    own: OnceLock<OwnState>,
    /// Whether local changes have had to wait for a leader, and may still be missing in the catalog.
    is_unsynced: AtomicBool,
    latest: Mutex<LatestOverlay>,
}

/// The sources of the agent's own services and checks.
pub(crate) struct OwnState {
    pub(crate) agent: Agent,
    pub(crate) node_info: NodeAttributes,
    pub(crate) tokens: AgentTokenStore,
}

/// The data from which an overlay is built.
pub(super) struct OverlayInputs {
    pub(super) view: Arc<View>,
    pub(super) local: Option<Arc<LocalView>>,
    pub(super) baseline: Option<Arc<OutageBaseline>>,
}

#[derive(Default)]
struct LatestOverlay {
    id: u64,
    built: Option<(OverlayInputs, Arc<View>)>,
}

impl DnsOverlay {
    pub(super) fn new(
        node: NodeName,
        tokens: Arc<dyn TokenResolver>,
        cache: Option<CatalogCache>,
    ) -> Self {
        let own = OnceLock::new();
        let is_unsynced = AtomicBool::new(true);
        Self { node, tokens, cache, own, is_unsynced, latest: Mutex::default() }
    }

    pub(crate) fn attach(&self, own: OwnState) {
        self.own.get_or_init(|| own);
    }

    /// Returns the agent's own services and checks while they take precedence over the catalog.
    pub(super) fn unsynced_local_view(&self) -> Option<Arc<LocalView>> {
        if !self.is_unsynced.load(Ordering::Acquire) {
            return None;
        }
        Some(self.own.get()?.agent.local())
    }

    /// Follows each local change until it is in the catalog.
    pub(crate) async fn track_sync(self: Arc<Self>, proposer: Arc<dyn Proposer>) {
        let Some(OwnState { agent, .. }) = self.own.get() else { return };
        let mut watcher = agent.watch_local_view();
        loop {
            self.wait_until_synced(agent, &*proposer).await;
            self.stop_using_local_view();
            watcher.changed().await;
        }
    }

    async fn wait_until_synced(&self, agent: &Agent, proposer: &dyn Proposer) {
        let mut leader_since = Instant::now();
        loop {
            if !proposer.leader_contact().has_leader {
                self.is_unsynced.store(true, Ordering::Release);
                sleep(POLL_INTERVAL).await;
                leader_since = Instant::now();
            } else if timeout(POLL_INTERVAL, agent.wait_for_catalog_sync()).await.is_ok() {
                return;
            } else if SYNC_WAIT_MAX <= leader_since.elapsed() {
                self.stop_using_local_view();
            }
        }
    }

    fn stop_using_local_view(&self) {
        self.is_unsynced.store(false, Ordering::Release);
        self.latest.lock().built = None;
    }

    /// Returns the overlay for `inputs`, which is built only if they have changed.
    #[cold]
    pub(super) fn view(&self, inputs: OverlayInputs) -> Arc<View> {
        let mut latest = self.latest.lock();
        if let Some((previous, view)) =
            latest.built.as_mut().filter(|(it, _)| it.is_same_as(&inputs))
        {
            // The next comparison then visits only newer changes.
            *previous = inputs;
            return Arc::clone(view);
        }
        latest.id += 1;
        // A panic must not end the listener's thread.
        let built = catch_panic(|| self.build(&inputs, latest.id)).unwrap_or_else(|panic| {
            tracing::error!(panic.reason, "building the DNS overlay panicked; please report it");
            None
        });
        let view = built.map_or_else(|| Arc::clone(&inputs.view), Arc::new);
        latest.built = Some((inputs, Arc::clone(&view)));
        view
    }

    /// Returns `None` if no service needs a correction, so that cached answers stay valid.
    fn build(&self, inputs: &OverlayInputs, id: u64) -> Option<View> {
        let mut view = inputs.view.to_overlay(id);
        if let Some(baseline) = &inputs.baseline {
            overlay_node_health(&mut view, baseline, &self.node);
        }
        if let Some((local, own)) = inputs.local.as_ref().zip(self.own.get())
            && self.is_own_node(&view, own)
        {
            let mut commands = local.preview_sync(&view, &self.node, &own.node_info);
            for command in &mut commands {
                let Command::Register(registration) = command else { continue };
                if !self.is_authorized(registration, &view, local, own) {
                    // The checks still apply to an instance that is already registered.
                    registration.node_info = None;
                    registration.service = None;
                }
            }
            overlay_own_commands(&mut view, &self.node, &commands, clock::now());
            if let Some(cache) = &self.cache {
                view.cover_overlaid_services(|name| cache.is_service_known_absent(name));
            }
        }
        view.has_overlaid_services().then_some(view)
    }

    /// Returns whether the agent may write the node with its name. A client agent that has left
    /// has no entry, whereas a server without one has not joined its cluster yet.
    fn is_own_node(&self, view: &View, own: &OwnState) -> bool {
        let entry = view.node(self.node.folded());
        entry.map_or(self.cache.is_some(), |it| {
            it.node.id.is_empty() || it.node.id == own.node_info.id
        })
    }

    /// Returns whether a token that is available locally allows the registration's node or service.
    /// Checks need no token here, because the agent has authorized their API callers.
    fn is_authorized(
        &self,
        registration: &Registration,
        view: &View,
        local: &LocalView,
        own: &OwnState,
    ) -> bool {
        let Registration { node_info, service, .. } = registration;
        if !self.tokens.is_acl_enabled() || (node_info.is_none() && service.is_none()) {
            return true;
        }
        let command = Command::Register(Box::new(registration.clone()));
        let allows = |principal: Principal| {
            // Require a cached token: `down_policy` may accept an unknown one that the servers would refuse.
            self.tokens.fetch_token(&principal).is_none()
                && WriteAuthorizer::resolve(&*self.tokens, &principal).is_ok_and(|writer| {
                    writer
                        .without_missing_rule_log()
                        .authorize(&view.catalog_of_nodes(), &command)
                        .is_ok()
                })
        };
        let service = service.as_ref().and_then(|service| local.services.get(&service.id));
        match service.map(|it| local.token_of(it)).filter(|it| !it.is_empty()) {
            Some(secret) => allows(Principal::from_secret(Some(secret))),
            // A server's own rights are unlimited.
            None if self.cache.is_none() => true,
            None => {
                allows(Principal::Anonymous)
                    || allows(own.tokens.principal_with_agent_token(&Principal::Agent))
            }
        }
    }
}

impl OverlayInputs {
    fn is_same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.view, &other.view)
            && match (&self.local, &other.local) {
                (Some(one), Some(other)) => {
                    Arc::ptr_eq(one, other) || one.differs_only_in_output(other)
                }
                (one, other) => one.is_none() && other.is_none(),
            }
            && self.baseline.as_ref().map(Arc::as_ptr) == other.baseline.as_ref().map(Arc::as_ptr)
    }
}

/// How often the contact with the leader is checked while a local change is not synced.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// If a leader has not accepted the local changes after this time, DNS follows the catalog again.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(30);
