//! Runs every short sequence of events on a machine with two interfaces against the decision.
//!
//! Sequences that lead to the same state continue as one, so eight million take seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use lictor_config::{Config, NetworkInterfaces};

use super::*;
use crate::address::choice::tests::{ANY_ADDRESS, load_config};

#[test]
fn invariants_hold_after_three_events() {
    enumerate_all(3);
}

#[test]
#[ignore = "slow"]
fn invariants_hold_after_five_events() {
    enumerate_all(5);
}

#[test]
fn address_that_others_reach_needs_neither_a_carrier_nor_an_interface() {
    let setup = Setup::new(Role::Member, Rule::Literal);
    for event in [Event::Carrier(0), Event::Address(0)] {
        let mut world = World::new(&setup);
        world.machine.is_routed = true;
        for event in [event, Event::Restart] {
            world.apply(event, &setup).unwrap();
            world.wait(SETTLED, &setup).unwrap();
            assert!(world.agent.as_ref().is_some_and(AddressState::is_settled), "{world:?}");
        }
    }
}

#[test]
fn port_of_a_switch_may_return_later_than_the_others() {
    let setup = Setup::new(Role::Member, Rule::Automatic);
    let mut world = World::new(&setup);
    for event in [Event::Carrier(0), Event::Carrier(1)] {
        world.apply(event, &setup).unwrap();
    }
    world.wait(SETTLED, &setup).unwrap();
    world.apply(Event::Carrier(1), &setup).unwrap();
    world.wait(&[PORT_DELAY], &setup).unwrap();
    assert_eq!(world.advertised(), Some(FIRST));
    world.wait(&[SETTLING_TIME], &setup).unwrap();
    assert_eq!(world.advertised(), Some(SECOND));
}

#[test]
fn start_verifies_an_address_that_only_the_name_of_its_interface_recommends() {
    let setup = Setup::new(Role::Member, Rule::Template);
    let mut world = World::new(&setup);
    world.machine.has_address = [false, true, true];
    world.machine.is_behind_nat[0] = true;
    for _ in 0..2 {
        world.apply(Event::Restart, &setup).unwrap();
        assert_eq!(world.advertised(), Some(SECOND));
        world.wait(SETTLED, &setup).unwrap();
        assert_eq!(world.advertised(), Some(SECOND));
    }
}

fn enumerate_all(length: u32) {
    let mut violations = Vec::new();
    for role in [Role::Member, Role::LoneServer, Role::Alone] {
        for rule in [Rule::Automatic, Rule::Template, Rule::Literal, Rule::BehindNat] {
            let found = enumerate(&Setup::new(role, rule), length);
            violations.extend(found.into_iter().map(|it| format!("{role:?}, {rule:?}: {it:?}")));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// Returns each violated invariant, with the number of its sequences and the shortest one.
fn enumerate(setup: &Setup, length: u32) -> BTreeMap<&'static str, (u64, String)> {
    let mut violations = BTreeMap::new();
    let mut level = vec![(World::new(setup), 1, String::new())];
    let mut verdicts = BTreeMap::new();
    let mut sequences = 0;
    for _ in 0..length {
        let mut next = BTreeMap::new();
        for ((before, count, path), event) in
            level.iter().flat_map(|it| EVENTS.map(|event| (it, event)))
        {
            let mut world = before.clone();
            let mut result = world.apply(event, setup);
            // The next event comes either before or after the agent has reacted.
            for (pause, mark) in [(SHORT_PAUSE, ","), (SETTLED, ";")] {
                result = result.and_then(|()| world.wait(pause, setup));
                let key = format!("{world:?}");
                let path = format!("{path}{event:?}{mark} ");
                let check = || world.clone().check_final_state(setup);
                sequences += count;
                match result.and_then(|()| *verdicts.entry(key.clone()).or_insert_with(check)) {
                    Ok(()) => next.entry(key).or_insert((world.clone(), 0, path)).1 += count,
                    Err(violation) => violations.entry(violation).or_insert((0, path)).0 += count,
                }
            }
        }
        level = next.into_values().collect();
    }
    let choices = 2 * u64::try_from(EVENTS.len()).unwrap();
    assert!(
        !violations.is_empty() || sequences == (1..=length).map(|it| choices.pow(it)).sum::<u64>()
    );
    violations
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// A client agent, or one of several servers. The decision treats them alike.
    Member,
    /// The only server, with client agents.
    LoneServer,
    /// The only server, without other agents.
    Alone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Automatic,
    /// Prefers the addresses in the order of [`ADDRESSES`].
    Template,
    Literal,
    BehindNat,
}

struct Setup {
    role: Role,
    rule: Rule,
    config: Config,
}

/// Each event but the restart toggles a property of the address or interface with this index.
#[derive(Clone, Copy, Debug)]
enum Event {
    Address(usize),
    Deprecation(usize),
    Link(usize),
    Carrier(usize),
    Nat(usize),
    Restart,
}

#[derive(Clone, Debug)]
struct Machine {
    has_address: [bool; 3],
    is_deprecated: [bool; 3],
    is_up: [bool; 2],
    has_carrier: [bool; 2],
    /// Whether the interface only opens connections.
    is_behind_nat: [bool; 2],
    /// Whether [`FIRST`] is reachable in any case.
    is_routed: bool,
}

#[derive(Clone, Debug)]
struct World {
    machine: Machine,
    /// `None` if its start has failed. It then tries again after each event.
    agent: Option<AddressState>,
    data_dir: AddressHistory,
    /// The agent's address on `eth0` as of its start.
    original: IpAddr,
    /// The addresses that have been in DNS.
    used: BTreeSet<IpAddr>,
    reports_loss: bool,
}

type Verdict = Result<(), &'static str>;

impl Setup {
    fn new(role: Role, rule: Rule) -> Self {
        let config = load_config(&match rule {
            Rule::Automatic => String::new(),
            Rule::Template => ANY_ADDRESS.to_owned(),
            Rule::Literal => format!("advertise_addr = \"{FIRST}\""),
            Rule::BehindNat => format!("advertise_addr = \"{PUBLIC}\""),
        });
        Self { role, rule, config }
    }

    fn is_only_voter(&self) -> bool {
        matches!(self.role, Role::LoneServer | Role::Alone)
    }
}

impl Machine {
    /// Returns the addresses of the interfaces that are up, each with its interface's index.
    fn addresses(&self) -> impl Iterator<Item = (LocalAddress<'static>, usize)> {
        let present = (0..3).filter(|it| self.has_address[*it] && self.is_up[ADDRESSES[*it].1]);
        present.map(|index| {
            let (ip, link) = ADDRESSES[index];
            let lifetime = if self.is_deprecated[index] {
                AddressLifetime::Deprecated
            } else {
                AddressLifetime::Stable
            };
            let interface = ["eth0", "eth1"][link];
            (LocalAddress { interface, ip, has_carrier: self.has_carrier[link], lifetime }, link)
        })
    }

    fn connected(&self) -> impl Iterator<Item = (LocalAddress<'static>, usize)> {
        self.addresses().filter(|(it, _)| it.has_carrier)
    }

    /// Returns the stable addresses with a carrier on `eth0`.
    fn good_addresses(&self) -> Vec<IpAddr> {
        let good = self
            .connected()
            .filter(|(it, link)| *link == 0 && it.lifetime == AddressLifetime::Stable);
        good.map(|(it, _)| it.ip).collect()
    }

    fn is_reachable_at(&self, ip: IpAddr) -> bool {
        (self.is_routed && ip == FIRST)
            || self.connected().any(|(it, link)| it.ip == ip && !self.is_behind_nat[link])
    }

    /// Returns the interfaces, and the source address of the route to the servers.
    fn observe(&self, setup: &Setup) -> (NetworkInterfaces, Vec<IpAddr>) {
        let source =
            self.addresses().min_by_key(|(_, link)| *link).filter(|_| !setup.is_only_voter());
        (self.addresses().map(|(it, _)| it).collect(), Vec::from_iter(source.map(|(it, _)| it.ip)))
    }

    fn run_probe(&self, probe: AddressProbe, role: Role, results: &mut ProbeResults) {
        match probe {
            AddressProbe::Listen(ip) => results.listens.push((ip, Ok(()))),
            AddressProbe::Connect(ip) => {
                results.connects.push((ip, self.connected().any(|(it, _)| it.ip == ip)));
            }
            AddressProbe::Callback(ip) => {
                let outcome = match role {
                    _ if role == Role::Alone || self.connected().next().is_none() => {
                        CallbackOutcome::Unanswered
                    }
                    _ if self.is_reachable_at(ip) => CallbackOutcome::Reached,
                    _ => CallbackOutcome::Unreached,
                };
                results.callbacks.push((ip, outcome));
            }
        }
    }
}

impl World {
    fn new(setup: &Setup) -> Self {
        let machine = Machine {
            has_address: [true, true, false],
            is_deprecated: [false; 3],
            is_up: [true; 2],
            has_carrier: [true; 2],
            is_behind_nat: [false; 2],
            is_routed: false,
        };
        let data_dir = AddressHistory { origin: None, latest: Some(FIRST) };
        let mut world = Self {
            machine,
            agent: None,
            data_dir,
            original: FIRST,
            used: BTreeSet::new(),
            reports_loss: false,
        };
        world.apply(Event::Restart, setup).unwrap();
        world
    }

    /// Returns the address that is in DNS.
    fn advertised(&self) -> Option<IpAddr> {
        self.agent.as_ref().filter(|it| !it.is_withdrawn()).map(|it| it.advertised)
    }

    fn apply(&mut self, event: Event, setup: &Setup) -> Verdict {
        let before = self.advertised();
        let machine = &mut self.machine;
        match event {
            Event::Address(index) => machine.has_address[index] ^= true,
            Event::Deprecation(index) => machine.is_deprecated[index] ^= true,
            Event::Link(index) => machine.is_up[index] ^= true,
            Event::Carrier(index) => machine.has_carrier[index] ^= true,
            Event::Nat(index) => machine.is_behind_nat[index] ^= true,
            Event::Restart => self.agent = None,
        }
        if self.agent.is_none() {
            self.agent = self.start(setup);
            self.check_change(before, true, setup)?;
            let origin = self.agent.as_ref().and_then(AddressState::origin);
            self.original = origin.map_or(self.original, |it| it.address);
        }
        self.decide(setup)
    }

    fn start(&self, setup: &Setup) -> Option<AddressState> {
        let (interfaces, sources) = &self.machine.observe(setup);
        let mut config = setup.config.clone();
        if setup.rule == Rule::Template {
            config.advertise_addr = Some(config.render_advertised_address(interfaces)?);
        }
        let choice = AddressChoice { config: &config, interfaces, sources };
        let (ip, _) = choice.choose_at_start(&self.data_dir).ok()?;
        Some(AddressState::new(ip, choice, self.data_dir.clone()))
    }

    /// The clock stays at [`NOW`] and the timers age instead, so that equal states compare equal.
    fn wait(&mut self, pauses: &[Duration], setup: &Setup) -> Verdict {
        for pause in pauses {
            let Some(agent) = self.agent.as_mut().filter(|it| !it.is_settled()) else { break };
            if let Status::Superseded { test_at: deadline } | Status::Doubtful { until: deadline } =
                &mut agent.status
            {
                *deadline = deadline.saturating_sub(*pause);
            }
            self.decide(setup)?;
        }
        Ok(())
    }

    /// Decides as the monitor does, which continues at once after an action.
    fn decide(&mut self, setup: &Setup) -> Verdict {
        let before = self.advertised();
        let (interfaces, sources) = &self.machine.observe(setup);
        let Some(agent) = &mut self.agent else { return Ok(()) };
        let choice = AddressChoice { config: &setup.config, interfaces, sources };
        let is_only_voter = setup.is_only_voter();
        let has_peers = setup.role != Role::Alone;
        let mut results = ProbeResults::default();
        let action = loop {
            let host =
                Observation { choice, is_only_voter, has_peers, now: NOW, results: &results };
            match agent.decide(host) {
                Decision::Act(action) => break action,
                Decision::Probe(probe) => self.machine.run_probe(probe, setup.role, &mut results),
            }
        };
        self.data_dir = agent.history(choice).unwrap_or_else(|| self.data_dir.clone());
        self.reports_loss = matches!(action, Action::Fail(_));
        let is_move = matches!(action, Action::Move(_));
        if is_move
            && self.machine.good_addresses().contains(&self.original)
            && self.advertised() != Some(self.original)
        {
            return Err("it moved although its original address was good");
        }
        self.check_change(before, action == Action::Resume && is_only_voter, setup)?;
        if is_move || action == Action::Resume { self.decide(setup) } else { Ok(()) }
    }

    /// Checks the address that a start or an action has just put into DNS.
    fn check_change(&mut self, before: Option<IpAddr>, is_start: bool, setup: &Setup) -> Verdict {
        let Some(ip) = self.advertised().filter(|it| Some(*it) != before) else { return Ok(()) };
        let is_new = self.used.insert(ip);
        let changes_interface = ip == SECOND || (before == Some(SECOND) && !is_start);
        // The only server has to start with some address.
        let needs_callback =
            setup.role == Role::Member || (setup.role == Role::LoneServer && !is_start);
        if is_new && changes_interface && needs_callback && !self.machine.is_reachable_at(ip) {
            Err("it changed to an interface that no other agent reaches")
        } else if before == Some(self.original)
            && self.machine.good_addresses().contains(&self.original)
        {
            Err("it moved although its original address was good")
        } else {
            Ok(())
        }
    }

    fn check_final_state(mut self, setup: &Setup) -> Verdict {
        self.wait(SETTLED, setup)?;
        let advertised = self.advertised();
        let machine = self.machine.clone();
        if setup.rule == Rule::BehindNat {
            return if advertised == Some(PUBLIC) {
                Ok(())
            } else {
                Err("it left a foreign address")
            };
        }
        let is_lost = |ip| match machine.addresses().find(|(it, _)| it.ip == ip) {
            None => !(setup.is_only_voter() && self.reports_loss),
            Some((own, _)) => {
                !own.has_carrier && !setup.is_only_voter() && machine.connected().next().is_some()
            }
        };
        if advertised.is_some_and(is_lost) {
            return Err("it advertises a lost address");
        }
        let mut good = machine.good_addresses();
        good.retain(|ip| setup.rule != Rule::Literal || *ip == FIRST);
        if !good.is_empty()
            && !machine.is_behind_nat[0]
            && advertised.is_none_or(|ip| !good.contains(&ip))
        {
            return Err("it is not at a usable address of the original interface");
        }
        let own = self.agent.as_ref().map(|it| it.advertised);
        if advertised.is_none()
            && machine
                .connected()
                .any(|(it, link)| Some(it.ip) == own && link == 0 && !machine.is_behind_nat[0])
        {
            return Err("it failed at an address that works");
        }
        self.decide(setup)?;
        self.wait(SETTLED, setup)?;
        if self.advertised() == advertised { Ok(()) } else { Err("it moves again") }
    }
}

const FIRST: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
const SECOND: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 1));
const PUBLIC: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// The addresses with the indexes of their interfaces. The last one is absent at first.
const ADDRESSES: [(IpAddr, usize); 3] =
    [(FIRST, 0), (SECOND, 1), (IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2)), 0)];

const EVENTS: [Event; 12] = [
    Event::Address(0),
    Event::Address(1),
    Event::Address(2),
    Event::Deprecation(0),
    Event::Deprecation(2),
    Event::Link(0),
    Event::Link(1),
    Event::Carrier(0),
    Event::Carrier(1),
    Event::Nat(0),
    Event::Nat(1),
    Event::Restart,
];

const NOW: Duration = Duration::ZERO;
const SHORT_PAUSE: &[Duration] = &[Duration::from_secs(2)];
const SETTLED: &[Duration] = &[Duration::MAX; 3];
