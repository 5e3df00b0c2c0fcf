//! Runs the leader's [`LivenessJudge`]: sends its probes, and publishes its verdicts and problems.
//!
//! This is a separate task, because the leader loop waits for its proposals.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use lictor_base::model::cluster::member::PingOutcome;
use lictor_base::model::limits::NODE_FAILURE_TIMEOUT_MIN;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::util::list::abbreviate_list;
use lictor_cluster::gossip::{GossipError, MISSED_ROTATION_REMEDY, pause_after_pass};
use lictor_cluster::leader::{
    LivenessJudge, LivenessPlan, LivenessTimeouts, NodeLiveness, NodeSources, Verdicts,
};
use lictor_cluster::remote::{decode_message, encode_message};
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::{ClusterStatus, Proposer, RpcCall, RpcMethod, RpcTransport};
use tokio::sync::watch;
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};

use crate::cluster::contacts::{AgentContacts, ContactAges};
use crate::cluster::pool::PoolHandle;
use crate::cluster::{ClusterContext, RpcEndpoint};
use crate::diagnostics::reachability::describe_unreachable_members;
use crate::leader::{LeaderTask, LeaderTerm};
use crate::process::open_files::OpenFileBudget;

pub(crate) struct LivenessMonitor {
    /// The leader loop sends the absent agents after each pass, which also wakes this task.
    pub(crate) absent_agents: watch::Sender<Vec<NodeName>>,
    /// The verdicts, with the Raft term in which they are valid.
    verdicts: watch::Sender<(u64, Verdicts)>,
    timeouts: LivenessTimeouts,
    ping_sockets: usize,
    pool: PoolHandle,
    proposer: Arc<dyn Proposer>,
    transport: Arc<dyn RpcTransport>,
    contacts: AgentContacts,
    problems: ProblemList,
}

enum ProbeResult {
    Ping(NodeName, Result<PingOutcome, GossipError>),
    Contacts(ContactAges),
    /// The proposal of a takeover has ended.
    Proposed,
}

type RunningProbes<'a> = FuturesUnordered<BoxFuture<'a, ProbeResult>>;

impl LeaderTask for LivenessMonitor {
    const NAME: &'static str = "liveness";

    /// Runs a new judge until the term ends or the quorum is lost.
    async fn run(&self, term: &LeaderTerm) {
        let mut judge = LivenessJudge::new(self.timeouts).with_sockets(self.ping_sockets);
        let mut probes = RunningProbes::new();
        let mut pool = self.pool.clone();
        let mut absent = self.absent_agents.subscribe();
        let mut suspects = pool.watch_suspects();
        // The agents whose latest ping has revealed another gossip key.
        let mut locked_out = BTreeSet::new();
        let mut failovers = term.reader.register_waiter(vec![Topic::Maintenance]);
        while let Some(cluster) = self.status_with_quorum().filter(|it| it.term == term.number) {
            let mut plan = {
                let sources = NodeSources {
                    view: &term.reader.load(),
                    members: &pool.members(),
                    suspects: &suspects.borrow_and_update(),
                    absent: &absent.borrow_and_update(),
                    peers: &cluster.peers,
                };
                judge.poll(self.now(), sources.list_nodes(), sources.list_departures())
            };
            for action in plan.takeovers.drain(..) {
                probes.push(Box::pin(async move {
                    term.propose(action.into()).await;
                    ProbeResult::Proposed
                }));
            }
            self.start_probes(&plan, &cluster, &probes);
            let pause = POLL_INTERVAL_MIN.max(pause_after_pass(pool.members().len()));
            let delay = plan.next_poll.map(|delay| delay.saturating_sub(pause));
            self.publish(term.number, plan, &locked_out);
            let next_poll = async {
                sleep(pause).await;
                tokio::select! {
                    biased;
                    () = pool.changed() => {}
                    Ok(()) = suspects.changed() => {}
                    () = failovers.changed() => {}
                    Ok(()) = absent.changed() => {}
                    () = sleep(delay.unwrap_or_default()), if delay.is_some() => {}
                }
            };
            tokio::select! {
                biased;
                // A thousand pings would use up the task's budget in every turn. On a busy server, the
                // next poll would then be so late that the judge discards its evidence.
                () = unconstrained(self.record_results(&mut probes, &mut judge, &mut locked_out)) => {}
                () = next_poll => {}
            }
        }
    }

    fn clean_up(&self) {
        self.publish(0, LivenessPlan::default(), &BTreeSet::new());
    }
}

impl LivenessMonitor {
    pub(crate) fn new(
        ClusterContext { config, catalog, .. }: ClusterContext<'_>,
        pool: &PoolHandle,
        endpoint: &RpcEndpoint,
        files: &OpenFileBudget,
    ) -> Arc<Self> {
        Arc::new(Self {
            absent_agents: watch::Sender::default(),
            verdicts: watch::Sender::default(),
            timeouts: LivenessTimeouts {
                failure: config.settings.node_failure_timeout,
                mass_failure_grace: config.settings.mass_failure_grace,
            },
            // A running check rarely needs more than one of the three files that it reserves.
            ping_sockets: files.checks.sockets_max,
            pool: pool.clone(),
            proposer: Arc::clone(&catalog.proposer),
            transport: Arc::clone(&endpoint.transport),
            contacts: endpoint.contacts.clone(),
            problems: catalog.problems.clone(),
        })
    }

    /// Returns the verdicts on which this server may act now.
    pub(crate) fn verdicts(&self) -> Verdicts {
        self.read_valid_verdicts(Verdicts::clone).unwrap_or_default()
    }

    pub(crate) fn verdict(&self, node: &NodeName) -> Option<NodeLiveness> {
        self.read_valid_verdicts(|it| it.get(node).copied())?
    }

    /// Returns whether some agent is alive only over RPC.
    pub(crate) fn is_gossip_blocked(&self) -> bool {
        self.read_valid_verdicts(|it| it.values().any(|it| *it == NodeLiveness::AliveOverRpc))
            == Some(true)
    }

    fn read_valid_verdicts<T>(&self, read: impl FnOnce(&Verdicts) -> T) -> Option<T> {
        let current_term = self.status_with_quorum()?.term;
        let (term, verdicts) = &*self.verdicts.borrow();
        (*term == current_term).then(|| read(verdicts))
    }

    /// Returns a receiver that is notified when the verdicts change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.verdicts.subscribe()
    }

    /// Returns the cluster's status if this server is the leader, and a quorum has recently responded.
    fn status_with_quorum(&self) -> Option<ClusterStatus> {
        let cluster = self.proposer.cluster_status();
        let age_max = QUORUM_AGE_MAX.max(2 * cluster.heartbeat_interval);
        (cluster.is_leader && self.proposer.leader_contact().last_contact < age_max)
            .then_some(cluster)
    }

    fn start_probes<'a>(
        &'a self,
        plan: &LivenessPlan,
        cluster: &ClusterStatus,
        probes: &RunningProbes<'a>,
    ) {
        let time_limit = (self.timeouts.failure / 2).min(PROBE_TIMEOUT_MAX);
        for (name, address) in plan.pings.iter().cloned() {
            probes.push(Box::pin(async move {
                let outcome = timeout(time_limit, self.pool.ping(&name, address)).await;
                let outcome = outcome.unwrap_or(Ok(PingOutcome::Unanswered));
                if !matches!(outcome, Ok(PingOutcome::Answered)) {
                    // If few agents survive, their regular probes take long to reach every member.
                    self.pool.probe(&name);
                }
                ProbeResult::Ping(name, outcome)
            }));
        }
        if plan.callers.is_empty() {
            return;
        }
        let local = ProbeResult::Contacts(self.contacts.query_and_prompt(&plan.callers));
        probes.push(Box::pin(std::future::ready(local)));
        let method = RpcMethod::Contacts;
        let body = encode_message(&plan.callers);
        let call = RpcCall { method, body, timeout: time_limit, connect_timeout: time_limit };
        for peer in cluster.peers.iter().filter(|peer| Some(peer.id) != cluster.leader) {
            probes.push(Box::pin(self.query_contacts(peer.address, call.clone())));
        }
    }

    async fn query_contacts(&self, server: SocketAddr, call: RpcCall) -> ProbeResult {
        let ages = self.transport.call(server, call).await.and_then(|body| decode_message(&body));
        ProbeResult::Contacts(ages.unwrap_or_default())
    }

    /// Passes the results of the probes to the judge. Never returns.
    async fn record_results(
        &self,
        probes: &mut RunningProbes<'_>,
        judge: &mut LivenessJudge,
        locked_out: &mut BTreeSet<NodeName>,
    ) {
        while let Some(result) = probes.next().await {
            match result {
                ProbeResult::Ping(name, Ok(outcome)) => {
                    judge.record_ping(self.now(), &name, outcome);
                    locked_out.remove(&name);
                }
                ProbeResult::Ping(name, Err(_key_mismatch)) => {
                    judge.record_ping(self.now(), &name, PingOutcome::Unanswered);
                    locked_out.insert(name);
                }
                ProbeResult::Proposed => {}
                ProbeResult::Contacts(ages) => judge.record_contacts(self.now(), &ages),
            }
        }
        std::future::pending::<()>().await;
    }

    fn publish(&self, term: u64, plan: LivenessPlan, locked_out: &BTreeSet<NodeName>) {
        let (with_other_key, blocked): (Vec<_>, Vec<_>) =
            plan.blocked.into_iter().partition(|(name, _)| locked_out.contains(name));
        let causes =
            [describe_unreachable_members(&blocked), describe_key_mismatch(&with_other_key)];
        let silence = plan.is_holding_back.then(|| self.describe_silence());
        self.problems.set(ProblemSource::Liveness, causes.into_iter().flatten().chain(silence));
        let verdicts = (term, plan.verdicts);
        self.verdicts.send_if_modified(|current| std::mem::replace(current, verdicts) != *current);
    }

    fn describe_silence(&self) -> AgentProblem {
        let cause = format!(
            "The servers have lost contact with all client agents, whose instances stay in DNS for \
             up to {} (`mass_failure_grace`)",
            GoDuration(self.timeouts.mass_failure_grace)
        );
        let next_step = "check the servers' network, or run `lictor force-leave NAME` for machines that are down";
        AgentProblem::critical("client agents", &cause, next_step).caused_by(Condition::MassFailure)
    }

    /// Returns the monotonic time, so that a step of the wall clock fails no node.
    fn now(&self) -> Now {
        Now::default().after(self.pool.uptime())
    }
}

/// Describes the running agents, if any, that cannot gossip with the leader because the keys differ.
fn describe_key_mismatch(agents: &[(NodeName, SocketAddr)]) -> Option<AgentProblem> {
    (!agents.is_empty()).then(|| {
        let names = abbreviate_list(agents.iter().map(|(name, _)| name), NAMES_LISTED_MAX);
        let cause = format!("The gossip key of {names} differs from the leader's");
        AgentProblem::warning("gossip key", &cause, MISSED_ROTATION_REMEDY)
    })
}

const NAMES_LISTED_MAX: usize = 3;

/// A leader without a quorum for this long may be isolated, so it discards its evidence.
const QUORUM_AGE_MAX: Duration = Duration::from_secs(2);
const _: () = assert!(QUORUM_AGE_MAX.as_millis() < NODE_FAILURE_TIMEOUT_MIN.as_millis());

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);

const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(10);
