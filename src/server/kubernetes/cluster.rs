//! Drives the state machine of one cluster for one term, and proposes its plans.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::external::KUBERNETES_NODE_META_KEY;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::ServiceName;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::recent_changes::ChangeSource;
use lictor_base::model::time::Now;
use lictor_base::supervise::process::block_in_place;
use lictor_config::KubernetesConfig;
use lictor_state::acl::TokenWatch;
use lictor_state::catalog::command::{NodeAttributes, Registration, Transaction};
use lictor_state::catalog::operation::{TxnOperation, TxnSubject};
use lictor_state::catalog::state::NodeEntry;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{Proposer as _, ReadConsistency};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::external::OpinionRequest;
use crate::kubernetes::KubernetesSync;
use crate::kubernetes::access::select_principal;
use crate::kubernetes::client::{KubeClient, PROBE_TIMEOUT, find_api_server};
use crate::kubernetes::feed::{ClusterFeed, RETRY_DELAYS, STABLE_AFTER, SeenVersions};
use crate::kubernetes::machine::{Activity, ClusterEvent, SyncMachine};
use crate::kubernetes::plan::{CHECK_ID, build_check, register};
use crate::leader::LeaderTerm;

pub(super) struct ClusterSync<'a> {
    shared: &'a KubernetesSync,
    term: &'a LeaderTerm,
    config: &'a KubernetesConfig,
    machine: SyncMachine<'a>,
    started: Instant,
    /// The earliest time to ask the other servers again.
    opinion_at: Instant,
    /// Since when another server can use the API although this one cannot.
    contradicted_since: Option<Instant>,
}

impl<'a> ClusterSync<'a> {
    pub(super) fn new(
        shared: &'a KubernetesSync,
        term: &'a LeaderTerm,
        config: &'a KubernetesConfig,
    ) -> Self {
        let machine = SyncMachine::new(config);
        let started = Instant::now();
        Self {
            shared,
            term,
            config,
            machine,
            started,
            opinion_at: started,
            contradicted_since: None,
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        let client = &KubeClient::new(self.config, &self.shared.access.network);
        let versions = &SeenVersions::default();
        let mut backoff = RETRY_DELAYS;
        loop {
            let (events, receiver) = mpsc::channel(EVENTS_QUEUED_MAX);
            let started = Instant::now();
            let feed = ClusterFeed { client, versions, events };
            tokio::select! {
                biased;
                () = self.apply_events(receiver, versions) => {}
                () = feed.run() => {}
            }
            self.report(None);
            if STABLE_AFTER < started.elapsed() {
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Returns when everything must be listed again.
    async fn apply_events(
        &mut self,
        mut receiver: mpsc::Receiver<ClusterEvent>,
        versions: &SeenVersions,
    ) {
        loop {
            let error = self.reconcile().await.err();
            self.report(error.as_deref());
            self.apply_unreachable_timeout().await;
            sleep(if error.is_some() { WRITE_RETRY_DELAY } else { BATCH_DELAY }).await;
            let mut events = Vec::new();
            _ = timeout(TIMER_INTERVAL, receiver.recv_many(&mut events, EVENTS_QUEUED_MAX)).await;
            for event in events {
                if let ClusterEvent::Restored = event {
                    versions.lock().clear();
                }
                if !self.machine.handle(event, self.now()) {
                    return;
                }
            }
        }
    }

    async fn reconcile(&mut self) -> Result<(), String> {
        if !self.machine.is_complete() {
            return Ok(());
        }
        let principal = select_principal(&self.shared.access, self.config);
        let acl = TokenWatch::new(&self.shared.access.tokens, principal.clone()).resolve().await;
        let authorize = |name: &ServiceName| match &acl {
            Ok(acl) if acl.can_write_service(name) => Ok(()),
            Ok(_) => Err(format!("`acl_token` lacks service:write on `{name}`")),
            Err(error) => Err(format!("`acl_token` is refused: {error}")),
        };
        let node = self.claim_node().await?;
        let name = &self.config.node;
        let now = self.now();
        let plan = block_in_place(|| self.machine.plan(&node, &authorize, now));
        let [definitions, mut others] = plan.into_operations(name);
        if let Some(check) = node.checks.get(CHECK_ID)
            && self.machine.is_synced()
        {
            let subject = TxnSubject::Check(name.clone(), check.id.clone());
            others.push(TxnOperation::Deregister { subject, cas: None });
        }
        let defined = self.write(&principal, definitions).await;
        // Failures and removals must continue after the token is revoked.
        let updated = self.write(&Principal::Agent, others).await;
        defined.and(updated).inspect_err(|_| self.machine.request_audit())
    }

    /// Returns the cluster's node, and creates it if necessary.
    async fn claim_node(&self) -> Result<NodeEntry, String> {
        // A new leader may not have applied its predecessor's writes yet.
        self.term
            .raft
            .read_barrier(ReadConsistency::Lease)
            .await
            .map_err(|error| error.to_string())?;
        let name = &self.config.node;
        let (_, host) = find_api_server(self.config).map_err(|error| error.to_string())?;
        let is_outdated = match self.load_node() {
            None => !self.has_rival_agent(),
            Some(entry) => entry.is_kubernetes_cluster() && entry.node.address != host,
        };
        if is_outdated {
            let meta = [("external-source", "kubernetes"), (KUBERNETES_NODE_META_KEY, "true")];
            let node_info = Some(NodeAttributes {
                id: String::new(),
                address: host,
                tagged_addresses: BTreeMap::new(),
                meta: meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                locality: None,
            });
            let registration =
                Registration { node: name.clone(), node_info, service: None, checks: Vec::new() };
            self.write(
                &Principal::Agent,
                vec![register(TxnSubject::Node(name.clone()), registration)],
            )
            .await?;
        }
        self.load_node()
            .filter(NodeEntry::is_kubernetes_cluster)
            .ok_or_else(|| "another node has its name; rename the block".to_owned())
    }

    /// Keeps the node critical while no server can use the API.
    async fn apply_unreachable_timeout(&mut self) {
        let Some(activity) = self.machine.find_expired_failure(self.now()) else {
            self.contradicted_since = None;
            return;
        };
        let entry = self.load_node().filter(NodeEntry::is_kubernetes_cluster);
        let Some(entry) = entry else { return };
        if Instant::now() < self.opinion_at {
            return;
        }
        let node = &self.config.node;
        let check = entry.checks.get(CHECK_ID);
        let request = OpinionRequest::Kubernetes(node.clone());
        // Another server would hit the same limit.
        let is_usable = activity != Activity::Storing
            && self.shared.access.find_contrary_opinion(&request, PROBE_TIMEOUT).await.is_some();
        self.opinion_at = Instant::now() + OPINION_INTERVAL;
        self.contradicted_since =
            is_usable.then(|| self.contradicted_since.unwrap_or_else(Instant::now));
        if let Some(check) = check
            && self.contradicted_since.is_some_and(|it| UNCONFIRMED_RETURN_DELAY <= it.elapsed())
        {
            let subject = TxnSubject::Check(node.clone(), check.id.clone());
            _ = self
                .write(&Principal::Agent, vec![TxnOperation::Deregister { subject, cas: None }])
                .await;
        }
        if is_usable || check.is_some() {
            return;
        }
        let output = "the Kubernetes API has been unusable for `unreachable_timeout`".to_owned();
        let checks = Vec::from_iter(build_check(CHECK_ID, HealthStatus::Critical, output));
        let registration =
            Registration { node: node.clone(), node_info: None, service: None, checks };
        // The next pass repeats a failed write.
        _ = self
            .write(&Principal::Agent, vec![register(TxnSubject::Node(node.clone()), registration)])
            .await;
    }

    async fn write(
        &self,
        principal: &Principal,
        operations: Vec<TxnOperation>,
    ) -> Result<(), String> {
        let mut rest = operations.into_iter();
        while rest.len() != 0 {
            if !self.term.is_current() {
                return Err("this server has lost its leadership".to_owned());
            }
            let operations = rest.by_ref().take(BATCH_OPERATIONS_MAX).collect();
            let reply = self.term.raft.propose_from(
                ChangeSource::Kubernetes.into(),
                principal,
                Command::Transact(Transaction { operations }),
            );
            if let Reply::Aborted(failures) = reply.await.map_err(|error| error.to_string())? {
                return Err(failures.first().map_or_default(|it| it.conflict.to_string()));
            }
        }
        Ok(())
    }

    fn report(&self, write_error: Option<&str>) {
        let name = &self.config.node;
        let problems = self.machine.problems(write_error, self.now());
        self.set_gauge(self.machine.is_synced() && write_error.is_none());
        self.shared.report(Some(name), problems);
    }

    fn set_gauge(&self, is_synced: bool) {
        metrics::gauge!("lictor.kubernetes.synced", "cluster" => self.config.node.to_string())
            .set(u8::from(is_synced));
    }

    fn has_rival_agent(&self) -> bool {
        self.shared
            .members
            .members()
            .iter()
            .any(|it| it.name == self.config.node && it.status == MemberStatus::Alive)
    }

    fn load_node(&self) -> Option<NodeEntry> {
        self.term.reader.load().node(self.config.node.folded()).map(|it| NodeEntry::clone(it))
    }

    fn now(&self) -> Now {
        Now::default().after(self.started.elapsed())
    }
}

impl Drop for ClusterSync<'_> {
    fn drop(&mut self) {
        self.set_gauge(false);
    }
}

/// The precision of the state machine's timeouts.
const TIMER_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a comparison, in which further events accumulate.
const BATCH_DELAY: Duration = Duration::from_millis(20);
const OPINION_INTERVAL: Duration = Duration::from_secs(3);
/// A leader that can reach a recovered cluster lists it in this time, so no outdated pod returns.
const UNCONFIRMED_RETURN_DELAY: Duration = Duration::from_secs(12);
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(250);
const EVENTS_QUEUED_MAX: usize = 1_024;
/// Keeps a transaction of the largest possible instances below the limit of a replicated write.
const BATCH_OPERATIONS_MAX: usize = 100;
