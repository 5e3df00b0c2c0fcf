use super::*;

/// A leader with client agents `c0`, `c1`, … whose probes complete at once.
struct Site {
    judge: LivenessJudge,
    now: Now,
    agents: Vec<TestAgent>,
    plan: LivenessPlan,
    departures: Vec<Departure>,
}

struct TestAgent {
    node: ObservedNode,
    ping: PingOutcome,
    is_calling: bool,
}

impl Site {
    fn new(clients: u16) -> Self {
        let agent = |number| {
            let address = Some(SocketAddr::from(([10, 0, 0, 1], number)));
            let node = ObservedNode {
                name: NodeName::new(&format!("c{number}")).unwrap(),
                opinion: GossipOpinion::Alive,
                is_marked_failed: false,
                has_old_results: false,
                has_primary: false,
                standbys: BTreeSet::new(),
                role: NodeRole::Client,
                gossip_address: address,
                caller_address: address,
            };
            TestAgent { node, ping: PingOutcome::Answered, is_calling: true }
        };
        let judge = LivenessJudge::new(TIMEOUTS);
        let agents = (0..clients).map(agent).collect();
        let mut site = Self {
            judge,
            now: Now(0),
            agents,
            plan: LivenessPlan::default(),
            departures: Vec::new(),
        };
        site.run(100);
        site
    }

    fn cut_off(&mut self, agents: std::ops::Range<usize>, opinion: GossipOpinion) {
        for agent in &mut self.agents[agents] {
            agent.node.opinion = opinion;
            agent.ping = PingOutcome::Unanswered;
            agent.is_calling = false;
        }
    }

    fn set_standby(&mut self, primary: usize, standby: usize) {
        self.agents[primary].node.standbys = [self.agents[standby].node.name.clone()].into();
        self.agents[primary].node.has_primary = true;
    }

    /// Runs the leader, and returns the number of nodes whose `serfHealth` is then critical.
    fn run(&mut self, ms: u64) -> usize {
        for _ in 0..ms / 100 {
            self.now = self.now.after(POLL_INTERVAL);
            let nodes = self.agents.iter().map(|agent| agent.node.clone()).collect();
            self.plan = self.judge.poll(self.now, nodes, self.departures.clone());
            if !self.plan.takeovers.is_empty() {
                self.departures.clear();
            }
            let agent_at = |address: &SocketAddr| &self.agents[usize::from(address.port())];
            for (name, address) in &self.plan.pings {
                self.judge.record_ping(self.now, name, agent_at(address).ping);
            }
            let calling = self.plan.callers.iter().filter(|address| agent_at(address).is_calling);
            self.judge
                .record_contacts(self.now, &calling.map(|it| (*it, Duration::ZERO)).collect());
            for TestAgent { node, .. } in &mut self.agents {
                if let Some(verdict) = self.plan.verdicts.get(&node.name) {
                    node.is_marked_failed =
                        matches!(verdict, NodeLiveness::Failed | NodeLiveness::FailedTogether);
                }
            }
        }
        self.agents.iter().filter(|agent| agent.node.is_marked_failed).count()
    }

    /// Asserts that no node fails for `ms`, and that `count` nodes fail right afterwards.
    #[track_caller]
    fn assert_failures_after(&mut self, ms: u64, count: usize) {
        assert_eq!([self.run(ms), self.run(200)], [0, count]);
    }
}

#[test]
fn only_the_pings_that_verdicts_need_use_all_sockets() {
    let mut site = Site::new(900);
    site.judge = LivenessJudge::new(TIMEOUTS).with_sockets(250);
    site.cut_off(0..300, GossipOpinion::Suspect);
    let pings = [100, 100, 300].map(|ms| {
        site.run(ms);
        site.plan.pings.len()
    });
    assert_eq!(pings, [250, 50 + WITNESSES, PINGS_RUNNING_DEFAULT]);
}

#[test]
fn leader_with_a_blocked_gossip_port_probes_all_agents_before_any_accusation() {
    for (blocked, probed) in [(1, 1 + WITNESSES), (20, 20)] {
        let mut site = Site::new(20);
        site.agents[0].node.opinion = GossipOpinion::Suspect;
        site.agents[..blocked].iter_mut().for_each(|it| it.ping = PingOutcome::Unanswered);
        site.run(500);
        assert_eq!(site.judge.inquiries.len(), probed);
    }
}

#[test]
fn healthy_cluster_is_not_probed() {
    let LivenessPlan { pings, callers, next_poll, .. } = Site::new(5).plan;
    assert_eq!((pings.len(), callers.len(), next_poll), (0, 0, None));
}

#[test]
fn timeout_starts_at_the_suspicion_but_a_failure_needs_an_accusation() {
    let mut site = Site::new(5);
    site.cut_off(0..1, GossipOpinion::Suspect);
    assert_eq!(site.run(10_000), 0);
    site.cut_off(0..1, GossipOpinion::Failed);
    assert_eq!(site.run(100), 1);
}

#[test]
fn closed_port_allows_for_a_restart() {
    for (ping, ms) in [(PingOutcome::Unanswered, 3_000), (PingOutcome::PortClosed, 4_000)] {
        let mut site = Site::new(5);
        site.cut_off(0..1, GossipOpinion::Failed);
        site.agents[0].ping = ping;
        site.assert_failures_after(ms, 1);
    }
}

#[test]
fn node_of_a_primary_needs_more_evidence() {
    for (opinion, ms) in [(GossipOpinion::Failed, 15_000), (GossipOpinion::Absent, 30_000)] {
        let mut site = Site::new(5);
        site.cut_off(0..1, opinion);
        site.agents[0].node.has_primary = true;
        site.assert_failures_after(ms, 1);
    }
}

#[test]
fn election_restarts_the_wait_for_a_primary_without_extending_it() {
    let mut site = Site::new(5);
    site.cut_off(0..1, GossipOpinion::Failed);
    site.set_standby(0, 1);
    site.run(10_000);
    site.judge = LivenessJudge::new(TIMEOUTS);
    assert_eq!([site.run(15_000), site.run(700)], [0, 1]);
}

#[test]
fn silent_standby_delays_the_failure_of_its_primary() {
    let mut site = Site::new(5);
    site.cut_off(0..1, GossipOpinion::Failed);
    site.set_standby(0, 1);
    site.run(14_900);
    site.cut_off(1..2, GossipOpinion::Alive);
    site.assert_failures_after(30_100, 1);
}

#[test]
fn mutual_standbys_fail_together() {
    let mut site = Site::new(5);
    for (primary, standby) in [(0, 1), (1, 0)] {
        site.cut_off(primary..primary + 1, GossipOpinion::Failed);
        site.set_standby(primary, standby);
        site.run(5_000);
    }
    assert_eq!([site.run(9_000), site.run(2_000)], [0, 2]);
    assert!(site.plan.verdicts.values().all(|it| *it == NodeLiveness::FailedTogether));
}

#[test]
fn takeover_after_a_leave_needs_time_and_a_living_standby() {
    for (is_absent, silent, ms) in [(false, 0, 15_000), (true, 0, 30_000), (false, 1, 45_000)] {
        let mut site = Site::new(5);
        let key = (lictor_base::model::name::ServiceName::new("db").unwrap(), Now(1));
        let standbys = [site.agents[0].node.name.clone()].into();
        site.departures.push(Departure { key, is_absent, standbys });
        site.cut_off(0..silent, GossipOpinion::Alive);
        for (ms, waiting) in [(ms, 1), (700, 0)] {
            site.run(ms);
            assert_eq!(site.departures.len(), waiting, "{is_absent} {silent}");
        }
    }
}

#[test]
fn either_sign_of_life_refutes_an_accusation() {
    let mut site = Site::new(5);
    site.cut_off(0..2, GossipOpinion::Failed);
    site.agents[0].ping = PingOutcome::Answered;
    site.agents[1].is_calling = true;
    assert_eq!(site.run(20_000), 0);
    assert_eq!(site.plan.blocked.iter().map(|it| it.0.as_str()).collect::<Vec<_>>(), ["c1"]);
}

#[test]
fn rumor_does_not_revive_a_failed_node() {
    let mut site = Site::new(5);
    site.cut_off(0..1, GossipOpinion::Failed);
    assert_eq!(site.run(4_000), 1);
    site.cut_off(0..1, GossipOpinion::Alive);
    assert_eq!(site.run(10_000), 1);
    site.agents[0].ping = PingOutcome::Answered;
    assert_eq!(site.run(600), 0);
}

#[test]
fn calls_from_a_reused_address_do_not_revive_a_failed_node() {
    let mut site = Site::new(5);
    site.cut_off(0..1, GossipOpinion::Failed);
    assert_eq!(site.run(4_000), 1);
    site.agents[0].is_calling = true;
    // Gossip reports the new agent a little late, and later forgets it.
    let address = site.agents[0].node.caller_address;
    for (address, ms) in [(address, 1_000), (None, 100), (address, 5_000)] {
        site.agents[0].node.caller_address = address;
        assert_eq!(site.run(ms), 1);
    }
}

#[test]
fn returning_agent_must_be_able_to_replace_old_check_results() {
    let mut site = Site::new(5);
    let node = &mut site.agents[0].node;
    node.is_marked_failed = true;
    node.has_old_results = true;
    site.agents[0].is_calling = false;
    assert_eq!(site.run(20_000), 1);
    site.agents[0].is_calling = true;
    assert_eq!([site.run(1_500), site.run(600)], [1, 0]);
}

#[test]
fn loss_of_all_clients_is_held_back_for_the_grace() {
    let mut site = Site::new(3);
    site.cut_off(0..3, GossipOpinion::Failed);
    site.run(5_000);
    assert!(site.plan.is_holding_back);
    // An operator forces one agent to leave.
    site.agents.pop();
    site.assert_failures_after(115_000, 2);
    assert!(!site.plan.is_holding_back);
}

#[test]
fn grace_needs_three_clients_and_can_be_disabled() {
    for (clients, grace) in [(2, TIMEOUTS.mass_failure_grace), (3, Duration::ZERO)] {
        let mut site = Site::new(clients);
        site.judge.timeouts.mass_failure_grace = grace;
        site.cut_off(0..clients.into(), GossipOpinion::Failed);
        site.assert_failures_after(3_000, clients.into());
    }
}

#[test]
fn one_survivor_confirms_the_loss_of_all_others() {
    for (first_lost, failures) in [(0, 0), (1, 1)] {
        let mut site = Site::new(500);
        site.cut_off(first_lost..500, GossipOpinion::Alive);
        site.cut_off(250..251, GossipOpinion::Failed);
        site.assert_failures_after(3_000, failures);
    }
}

#[test]
fn first_client_to_return_does_not_fail_the_others() {
    let mut site = Site::new(5);
    site.cut_off(0..5, GossipOpinion::Failed);
    site.run(20_000);
    site.agents[0].is_calling = true;
    assert_eq!([site.run(8_000), site.run(1_000)], [0, 4]);
}

#[test]
fn new_or_paused_leader_collects_its_own_evidence() {
    let interruptions: [fn(&mut Site); 2] = [
        |site| site.judge = LivenessJudge::new(TIMEOUTS),
        |site| site.now = site.now.after(Duration::from_secs(30)),
    ];
    for interrupt in interruptions {
        let mut site = Site::new(2);
        site.cut_off(0..1, GossipOpinion::Failed);
        site.run(2_900);
        interrupt(&mut site);
        site.assert_failures_after(8_000, 1);
    }
}

const TIMEOUTS: LivenessTimeouts = LivenessTimeouts {
    failure: Duration::from_secs(3),
    mass_failure_grace: Duration::from_secs(120),
};
