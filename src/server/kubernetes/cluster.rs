//! Keeps the node of one cluster current for one term of the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt as _;
use lictor_base::model::address::Address;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::PROBLEMS_REPORTED_MAX;
use lictor_base::model::name::{ServiceId, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::supervise::process::block_in_place;
use lictor_base::util::backoff::Backoff;
use lictor_config::KubernetesConfig;
use lictor_state::acl::TokenWatch;
use lictor_state::catalog::command::{NodeAttributes, Registration, Transaction};
use lictor_state::catalog::operation::{TxnOperation, TxnSubject};
use lictor_state::catalog::state::NodeEntry;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{Proposer as _, ReadConsistency};
use tokio::time::{Instant, MissedTickBehavior, sleep};

use crate::kubernetes::client::{KubeClient, KubeError};
use crate::kubernetes::inventory::Inventory;
use crate::kubernetes::mapping::service_key_of;
use crate::kubernetes::plan::{
    CHECK_ID, build_check, find_recorded_version, plan_changes, register,
};
use crate::kubernetes::{KubernetesSync, NODE_META_KEY, is_cluster_node};
use crate::leader::LeaderTerm;

pub(super) struct ClusterSync<'a> {
    shared: &'a KubernetesSync,
    term: &'a LeaderTerm,
    config: &'a KubernetesConfig,
    /// The errors of invalid Services, by key.
    skipped: BTreeMap<String, String>,
    /// The node's revision before its last full comparison. `None` requests another.
    audited: Option<Revision>,
    /// The resource version to compare the next list with; 0 before the first list.
    version: u64,
    /// The instances that a restored etcd lacks, and the time of its detection.
    retained: Option<(BTreeSet<ServiceId>, Instant)>,
    failing_since: Option<Instant>,
}

impl<'a> ClusterSync<'a> {
    pub(super) fn new(
        shared: &'a KubernetesSync,
        term: &'a LeaderTerm,
        config: &'a KubernetesConfig,
    ) -> Self {
        Self {
            shared,
            term,
            config,
            skipped: BTreeMap::new(),
            audited: None,
            version: 0,
            retained: None,
            failing_since: None,
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        let mut delay = Duration::ZERO;
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        loop {
            let started = Instant::now();
            let result = self.follow().await;
            if self.failing_since.is_none() && RETRY_DELAY_MAX < started.elapsed() {
                delay = Duration::ZERO;
                backoff.reset();
            }
            if let Err(error) = result {
                let since = *self.failing_since.get_or_insert_with(Instant::now);
                // Watches expire and API servers restart, so one failure is no problem.
                if !delay.is_zero() {
                    self.report(Some((&error.to_string(), error.next_step())));
                }
                if self.config.unreachable_timeout.is_some_and(|it| it <= since.elapsed()) {
                    self.mark_node_critical().await;
                }
                sleep(delay).await;
                delay = backoff.next_delay();
            }
        }
    }

    /// Lists the cluster, and applies its changes until the next list is due.
    async fn follow(&mut self) -> Result<(), KubeError> {
        let client = block_in_place(|| KubeClient::new(self.config))?;
        let (mut inventory, events) = client.list_and_watch().await?;
        let (mut events, listed) = (events.ready_chunks(BATCH_EVENTS_MAX), Instant::now());
        let mut audits = tokio::time::interval(AUDIT_INTERVAL);
        audits.set_missed_tick_behavior(MissedTickBehavior::Delay);
        audits.reset();
        (self.audited, self.failing_since) = (None, None);
        while listed.elapsed() < LIST_INTERVAL {
            if self.audited.is_none() || !inventory.changed.is_empty() {
                let error = self.reconcile(&client.host, &mut inventory).await.err();
                self.report(error.as_deref().map(|error| (error, "")));
                self.audited.take_if(|_| error.is_some());
                sleep(if error.is_some() { RETRY_DELAY_MIN } else { BATCH_DELAY }).await;
            }
            tokio::select! {
                biased;
                _ = audits.tick() => self.schedule_audit(&mut inventory),
                Some(batch) = events.next() => {
                    batch.into_iter().try_for_each(|event| event?.apply_to(&mut inventory))?;
                    if self.audited.is_some() {
                        self.version = inventory.version;
                    }
                }
            }
        }
        Ok(())
    }

    /// Looks for the changes that cause no event: a restored snapshot, another writer on the node,
    /// new permissions of the ACL token, and the end of `restore_grace`.
    fn schedule_audit(&mut self, inventory: &mut Inventory) {
        inventory.changed.extend(self.skipped.keys().cloned());
        let expired =
            self.retained.take_if(|(_, since)| self.config.restore_grace <= since.elapsed());
        if expired.is_some() || self.load_node().map(|it| it.revision) != self.audited {
            self.audited = None;
        }
    }

    async fn reconcile(&mut self, host: &Address, inventory: &mut Inventory) -> Result<(), String> {
        let acl =
            TokenWatch::new(&self.shared.tokens, self.config.principal.clone()).resolve().await;
        let authorize = |name: &ServiceName| match &acl {
            Ok(acl) if acl.can_write_service(name) => Ok(()),
            Ok(_) => Err(format!("`acl_token` lacks service:write on `{name}`")),
            Err(error) => Err(format!("`acl_token` is refused: {error}")),
        };
        let node = self.claim_node(host).await?;
        let mut plan = block_in_place(|| {
            if self.audited.is_none() {
                self.audited = Some(node.revision);
                inventory
                    .changed
                    .extend(inventory.services.keys().chain(self.skipped.keys()).cloned());
                inventory
                    .changed
                    .extend(node.services.keys().filter_map(service_key_of).map(str::to_owned));
            }
            plan_changes(self.config, inventory, &node, &authorize)
        });
        self.retain_after_restore(inventory, &node, &mut plan.obsolete);
        self.skipped.retain(|key, _| !inventory.changed.contains(key));
        self.skipped.extend(plan.errors);
        inventory.changed.clear();
        let name = &self.config.node;
        let instances = plan.obsolete.into_iter().map(|id| TxnSubject::Service(name.clone(), id));
        let node_check =
            node.checks.get(CHECK_ID).map(|it| TxnSubject::Check(name.clone(), it.id.clone()));
        let removals = instances
            .chain(node_check)
            .map(|subject| TxnOperation::Deregister { subject, cas: None });
        plan.registrations.extend(removals);
        self.write(plan.registrations).await
    }

    /// Takes the instances out of `obsolete` that are missing only because etcd was restored.
    fn retain_after_restore(
        &mut self,
        inventory: &Inventory,
        node: &NodeEntry,
        obsolete: &mut BTreeSet<ServiceId>,
    ) {
        // Only the first list of a term has no earlier version in memory.
        let previous = match std::mem::replace(&mut self.version, inventory.version) {
            0 => obsolete.iter().filter_map(|id| find_recorded_version(node, id)).max(),
            version => Some(version),
        };
        if Some(inventory.version) < previous {
            self.retained = Some((obsolete.clone(), Instant::now()));
        }
        if let Some((retained, _)) = &mut self.retained {
            let was_compared = |id: &ServiceId| {
                service_key_of(id).is_some_and(|key| inventory.changed.contains(key))
            };
            retained.retain(|id| obsolete.remove(id) || !was_compared(id));
        }
    }

    /// Returns the cluster's node, and creates it if necessary.
    async fn claim_node(&self, host: &Address) -> Result<NodeEntry, String> {
        // A new leader may not have applied its predecessor's writes yet.
        let barrier = self.term.raft.read_barrier(ReadConsistency::Lease);
        barrier.await.map_err(|error| error.to_string())?;
        let name = &self.config.node;
        if self.load_node().is_none_or(|it| is_cluster_node(&it) && it.node.address != *host) {
            let meta = [("external-source", "kubernetes"), (NODE_META_KEY, "true")];
            let node_info = Some(NodeAttributes {
                id: String::new(),
                address: host.clone(),
                tagged_addresses: BTreeMap::new(),
                meta: meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                locality: None,
            });
            let registration =
                Registration { node: name.clone(), node_info, service: None, checks: Vec::new() };
            self.write(vec![register(TxnSubject::Node(name.clone()), registration)]).await?;
        }
        self.load_node()
            .filter(is_cluster_node)
            .ok_or_else(|| "another node has its name; rename the block".to_owned())
    }

    async fn mark_node_critical(&self) {
        if self
            .load_node()
            .is_some_and(|it| is_cluster_node(&it) && !it.checks.contains_key(CHECK_ID))
        {
            let output =
                "the Kubernetes API has been unusable for `unreachable_timeout`".to_owned();
            let checks =
                build_check(CHECK_ID, HealthStatus::Critical, output).into_iter().collect();
            let node = &self.config.node;
            let registration =
                Registration { node: node.clone(), node_info: None, service: None, checks };
            // The next failed list repeats a failed write.
            _ = self.write(vec![register(TxnSubject::Node(node.clone()), registration)]).await;
        }
    }

    /// Writes as the leader, because removals must continue after the ACL token is revoked.
    async fn write(&self, operations: Vec<TxnOperation>) -> Result<(), String> {
        let mut rest = operations.into_iter();
        while rest.len() != 0 && self.term.is_current() {
            let operations = rest.by_ref().take(BATCH_OPERATIONS_MAX).collect();
            let reply = self
                .term
                .raft
                .propose(&Principal::Agent, Command::Transact(Transaction { operations }));
            if let Reply::Aborted(failures) = reply.await.map_err(|error| error.to_string())? {
                return Err(failures.first().map(|it| it.conflict.to_string()).unwrap_or_default());
            }
        }
        Ok(())
    }

    fn load_node(&self) -> Option<NodeEntry> {
        self.term.reader.load().node(self.config.node.folded()).map(|it| NodeEntry::clone(it))
    }

    /// Publishes the cluster's problems. `failure` has a cause and a next step.
    fn report(&self, failure: Option<(&str, &str)>) {
        let name = &self.config.node;
        let subject = format!("kubernetes {name}");
        let failure = failure.map(|(cause, next_step)| {
            AgentProblem::warning(
                &subject,
                &format!("Kubernetes cluster {name} is not synced: {cause}"),
                next_step,
            )
        });
        let restore = self.retained.as_ref().map(|_| {
            let cause = format!("the etcd of {name} was restored; instances that it lacks remain for `restore_grace`");
            AgentProblem::warning(&format!("{subject} etcd"), &cause, "apply the newer manifests again")
        });
        let skipped = self.skipped.iter().take(PROBLEMS_REPORTED_MAX).map(|(key, error)| {
            let cause = format!("the Service {key} in {name} is skipped: {error}");
            AgentProblem::warning(&format!("{subject} service {key}"), &cause, "")
                .about_service(key.split_once('/').map_or(key, |(_, name)| name))
        });
        self.shared.report(Some(name), failure.into_iter().chain(restore).chain(skipped).collect());
    }
}

/// Repairs a watch that is silent although its connection never failed.
const LIST_INTERVAL: Duration = Duration::from_secs(300);

const AUDIT_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a comparison, in which further events accumulate.
const BATCH_DELAY: Duration = Duration::from_millis(20);

const BATCH_EVENTS_MAX: usize = 1_024;

/// Keeps a transaction of the largest possible instances below the limit of a replicated write.
const BATCH_OPERATIONS_MAX: usize = 100;

const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);

const RETRY_DELAY_MAX: Duration = Duration::from_secs(4);
