//! Decides where the agent is advertised, without I/O.
//!
//! | the advertised address | the agent |
//! |---|---|
//! | was never on this host, or returns within [`SETTLING_TIME`] | does nothing |
//! | is gone, or has no carrier while a server responds but cannot reach it | moves, or withdraws |
//! | is deprecated, or has replaced one on the original interface | moves if it can, and else stays |
//!
//! The original interface comes first. A new address on another interface than the current one needs
//! a callback from another agent.
//!
//! The agent withdraws by itself, because a server cannot distinguish a lost address from a blocked
//! gossip port.

use std::net::IpAddr;
use std::time::Duration;

use lictor_base::platform::interfaces::AddressLifetime;
use lictor_cluster::gossip::CallbackOutcome;
use lictor_config::{AddressRule, LocalAddress};

use crate::address::choice::{AddressChoice, AddressHistory, Origin};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AddressState {
    advertised: IpAddr,
    /// `None` while the address is not one of this host's, as behind NAT.
    origin: Option<Origin>,
    /// The addresses on the original interface that the agent has had to leave, the first one first.
    earlier: Vec<IpAddr>,
    status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Sound,
    /// The address has no carrier, but another agent has reached it, as on a bridge without ports.
    Routed,
    /// The address works, but a better one exists, which the agent tests at this time.
    Superseded {
        test_at: Duration,
    },
    /// The address is gone or has no carrier. The agent waits for its return until this time.
    Doubtful {
        until: Duration,
    },
    /// The address has no carrier, and no server responds. The whole network may be down.
    Unplugged,
    /// The address is lost, but the only voter cannot withdraw.
    Stranded,
    Withdrawn,
    /// The agent has started with a doubtful choice, and stays withdrawn until a callback succeeds.
    Unverified,
}

/// The input of a decision.
#[derive(Clone, Copy)]
pub(super) struct Observation<'a> {
    pub(super) choice: AddressChoice<'a>,
    pub(super) is_only_voter: bool,
    /// Whether the agent knows or seeks an agent on another machine.
    pub(super) has_peers: bool,
    /// The time since any fixed instant.
    pub(super) now: Duration,
    pub(super) results: &'a ProbeResults,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Act(Action),
    /// The decision depends on the result of this probe.
    Probe(AddressProbe),
}

/// What the results of the probes so far say about an address.
enum Finding {
    Usable,
    Unusable(Obstacle),
    Unknown(AddressProbe),
}

/// A request for the caller. It adds the result to [`ProbeResults`], and asks for the decision again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressProbe {
    /// Moves the sockets, if they are bound to a specific address.
    Listen(IpAddr),
    /// Connects to another agent from this address.
    Connect(IpAddr),
    /// Asks other agents to connect to this address.
    Callback(IpAddr),
}

/// The results for one decision.
#[derive(Default)]
pub(super) struct ProbeResults {
    pub(super) listens: Vec<(IpAddr, Result<(), String>)>,
    pub(super) connects: Vec<(IpAddr, bool)>,
    pub(super) callbacks: Vec<(IpAddr, CallbackOutcome)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Stay,
    /// Ends a withdrawal, at the same address.
    Resume,
    Move(IpAddr),
    /// Reports the loss, and withdraws if [`AddressState::is_withdrawn`].
    Fail(Obstacle),
}

/// The reason why an agent does not move away from a lost address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Literal,
    Disabled,
    NoReplacement,
    /// No other agent responds to this replacement.
    Isolated(IpAddr),
    /// Another agent responds, but cannot reach this replacement.
    Unreached(IpAddr),
    /// The sockets cannot move, for this reason.
    Unbound(String),
}

impl AddressState {
    /// Returns the state of an agent that starts with the address `advertised`.
    pub(super) fn new(
        advertised: IpAddr,
        choice: AddressChoice<'_>,
        history: AddressHistory,
    ) -> Self {
        let AddressHistory { origin, latest } = history;
        let mut state = Self { advertised, origin, earlier: Vec::new(), status: Status::Sound };
        let own = choice.interfaces.find(advertised);
        if let Some(origin) = &state.origin {
            let is_new = advertised != origin.address && latest != Some(advertised);
            // The interfaces may have swapped their names.
            let is_contested = || {
                let default = choice.choose_at_start(&AddressHistory::default());
                default.is_ok_and(|(ip, _)| ip != advertised)
            };
            state.status = match own {
                Some(own) if is_new && (!origin.includes(&own) || is_contested()) => {
                    Status::Unverified
                }
                Some(own) if own.has_carrier => Status::Sound,
                Some(_) | None => Status::Withdrawn,
            };
        }
        state.update_origin(own);
        state
    }

    pub(super) fn decide(&mut self, host: Observation<'_>) -> Decision {
        let own = host.choice.interfaces.find(self.advertised);
        self.update_origin(own);
        let Some(origin) = self.origin.clone() else { return Decision::Act(Action::Stay) };
        let has_carrier = own.is_some_and(|it| it.has_carrier);
        let doubtful = Status::Doubtful { until: host.now + SETTLING_TIME };
        match (self.status, own) {
            (Status::Withdrawn | Status::Unverified, _) if host.is_only_voter => {
                self.stay(if own.is_some() { Status::Sound } else { doubtful })
            }
            (Status::Withdrawn, _) if has_carrier => self.stay(Status::Sound),
            (Status::Withdrawn | Status::Unverified, _) => self.replace(host, &origin),
            (_, Some(own)) if has_carrier || host.is_only_voter => self.improve(host, &origin, own),
            (Status::Routed, Some(_)) => Decision::Act(Action::Stay),
            (Status::Doubtful { until }, _) if host.now < until => Decision::Act(Action::Stay),
            (Status::Doubtful { .. } | Status::Unplugged | Status::Stranded, _) => {
                self.replace(host, &origin)
            }
            (Status::Sound | Status::Routed | Status::Superseded { .. }, _) => self.stay(doubtful),
        }
    }

    pub(super) fn origin(&self) -> Option<&Origin> {
        self.origin.as_ref()
    }

    /// Returns what the next start should know, or `None` if the previous record still applies.
    pub(super) fn history(&self, choice: AddressChoice<'_>) -> Option<AddressHistory> {
        if self.origin.is_none() {
            return Some(AddressHistory::default());
        }
        let own = choice.interfaces.find(self.advertised)?;
        (self.is_working() && choice.is_worth_remembering(&own))
            .then(|| AddressHistory { origin: self.origin.clone(), latest: Some(own.ip) })
    }

    /// Returns the first address that the agent has left since its start, unless it has returned.
    pub(super) fn first_address(&self) -> Option<IpAddr> {
        self.earlier.first().copied()
    }

    /// An agent that awaits its first callback has lost the address of its previous run.
    pub(crate) fn lost_address(&self) -> IpAddr {
        let origin = self.origin.as_ref().filter(|_| self.status == Status::Unverified);
        origin.map_or(self.advertised, |it| it.address)
    }

    /// Returns whether the other agents must get no sign of life.
    pub(crate) fn is_withdrawn(&self) -> bool {
        matches!(self.status, Status::Withdrawn | Status::Unverified)
    }

    pub(super) fn is_working(&self) -> bool {
        matches!(self.status, Status::Sound | Status::Routed | Status::Superseded { .. })
    }

    /// Returns whether only a change of the interfaces can lead to another action.
    pub(super) fn is_settled(&self) -> bool {
        matches!(self.status, Status::Sound | Status::Routed)
    }

    /// The origin follows its address to another interface, and its interface to another address.
    fn update_origin(&mut self, own: Option<LocalAddress<'_>>) {
        if let Some(own) = own.filter(|_| self.status != Status::Unverified)
            && self.origin.as_ref().is_none_or(|it| it.includes(&own))
        {
            self.origin = Some(Origin { address: own.ip, interface: own.interface.to_owned() });
        }
    }

    /// Leaves an address that still works, if a better one has settled.
    fn improve(
        &mut self,
        host: Observation<'_>,
        origin: &Origin,
        own: LocalAddress<'_>,
    ) -> Decision {
        let Some(better) = self.find_better(host.choice, origin, own) else {
            return self.stay(Status::Sound);
        };
        let settled_at = host.now + SETTLING_TIME;
        let Status::Superseded { test_at } = self.status else {
            return self.stay(Status::Superseded { test_at: settled_at });
        };
        if host.now < test_at {
            return Decision::Act(Action::Stay);
        }
        // The full test moves the sockets although the old address is in use, so connect first.
        match host.test_connection(better) {
            Finding::Usable => {}
            Finding::Unusable(_) => return self.stay(Status::Superseded { test_at: settled_at }),
            Finding::Unknown(probe) => return Decision::Probe(probe),
        }
        let is_same = |it: LocalAddress<'_>| it.interface == own.interface;
        let is_familiar =
            host.choice.interfaces.find(better).is_some_and(is_same) || self.is_known(better);
        match self.test(host, better, is_familiar) {
            Finding::Usable => self.move_to(better),
            Finding::Unusable(_) => {
                self.stay(Status::Superseded { test_at: settled_at + RETRY_DELAY })
            }
            Finding::Unknown(probe) => Decision::Probe(probe),
        }
    }

    fn find_better(
        &self,
        choice: AddressChoice<'_>,
        origin: &Origin,
        own: LocalAddress<'_>,
    ) -> Option<IpAddr> {
        let is_deprecated = own.lifetime == AddressLifetime::Deprecated;
        let needs_any = is_deprecated || !origin.includes(&own);
        if !needs_any && self.earlier.is_empty() {
            return None;
        }
        let mut stable = choice.replacements(self.advertised);
        stable.retain(|it| {
            it.lifetime == AddressLifetime::Stable && (needs_any || self.earlier.contains(&it.ip))
        });
        self.select(choice, &stable, |it| origin.includes(it)).or_else(|| {
            self.select(choice, &stable, |it| is_deprecated && it.interface == own.interface)
        })
    }

    /// Tries the original interface, then whether the address works after all, then other interfaces.
    fn replace(&mut self, host: Observation<'_>, origin: &Origin) -> Decision {
        let replacements = host.choice.replacements(self.advertised);
        let mut obstacle = None;
        if let Some(ip) = self.select(host.choice, &replacements, |it| origin.includes(it)) {
            match self.test(host, ip, self.advertised == origin.address || self.is_known(ip)) {
                Finding::Usable => return self.move_to(ip),
                Finding::Unusable(reason) => obstacle = Some(reason),
                Finding::Unknown(probe) => return Decision::Probe(probe),
            }
        }
        let own = host.choice.interfaces.find(self.advertised);
        let is_in_doubt = matches!(self.status, Status::Doubtful { .. } | Status::Unplugged);
        // A callback to an address that has just gone would only delay the withdrawal.
        if own.is_some() || !is_in_doubt {
            match (host.test_callback(self.advertised), self.status) {
                (Finding::Usable, _) => return self.confirm(own),
                (Finding::Unknown(probe), _) => return Decision::Probe(probe),
                (Finding::Unusable(Obstacle::Isolated(_)), _) if is_in_doubt => {
                    return self.stay(Status::Unplugged);
                }
                (Finding::Unusable(_), Status::Unplugged) => {
                    return self
                        .stay(Status::Doubtful { until: host.now + SETTLING_TIME + PORT_DELAY });
                }
                (Finding::Unusable(reason), Status::Unverified) => {
                    obstacle = obstacle.or(Some(reason));
                }
                (Finding::Unusable(_), _) => {}
            }
        }
        if let Some(ip) = self.select(host.choice, &replacements, |it| !origin.includes(it)) {
            match self.test(host, ip, false) {
                Finding::Usable => return self.move_to(ip),
                Finding::Unusable(reason) => obstacle = obstacle.or(Some(reason)),
                Finding::Unknown(probe) => return Decision::Probe(probe),
            }
        }
        if !self.is_withdrawn() {
            self.status = if host.is_only_voter { Status::Stranded } else { Status::Withdrawn };
        }
        Decision::Act(Action::Fail(obstacle.unwrap_or(match host.choice.config.address_rule() {
            AddressRule::Literal(_) => Obstacle::Literal,
            _ if !host.choice.config.settings.follow_address_changes => Obstacle::Disabled,
            AddressRule::Automatic | AddressRule::Template(_) => Obstacle::NoReplacement,
        })))
    }

    /// Tests an address for a move. A familiar one is on the current interface, or has worked before.
    fn test(&self, host: Observation<'_>, ip: IpAddr, is_familiar: bool) -> Finding {
        // After a start, the agent may not have found its peers yet.
        if !is_familiar && (host.has_peers || self.status == Status::Unverified) {
            return host.test_callback(ip);
        }
        // Listen first. If all servers have new addresses, each waits until it reaches another.
        match host.test_listening(ip) {
            Finding::Usable => host.test_connection(ip),
            other => other,
        }
    }

    fn select(
        &self,
        choice: AddressChoice<'_>,
        addresses: &[LocalAddress<'_>],
        is_eligible: impl Fn(&LocalAddress<'_>) -> bool,
    ) -> Option<IpAddr> {
        choice
            .select(addresses.iter().copied().filter(is_eligible).collect(), self.known_addresses())
    }

    fn known_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.earlier.iter().copied().chain(self.origin.iter().map(|it| it.address))
    }

    fn is_known(&self, ip: IpAddr) -> bool {
        self.known_addresses().any(|it| it == ip)
    }

    /// Records that another agent has reached the advertised address.
    fn confirm(&mut self, own: Option<LocalAddress<'_>>) -> Decision {
        if own.is_none() {
            self.origin = None;
            self.earlier.clear();
        }
        let lacks_carrier = own.is_some_and(|it| !it.has_carrier);
        self.stay(if lacks_carrier { Status::Routed } else { Status::Sound })
    }

    fn stay(&mut self, status: Status) -> Decision {
        let action = if self.is_withdrawn() { Action::Resume } else { Action::Stay };
        self.status = status;
        Decision::Act(action)
    }

    fn move_to(&mut self, ip: IpAddr) -> Decision {
        let left = std::mem::replace(&mut self.advertised, ip);
        if let Some(position) = self.earlier.iter().position(|it| *it == ip) {
            self.earlier.truncate(position);
        } else if self.origin.as_ref().is_some_and(|it| it.address == left) {
            self.earlier.truncate(EARLIER_ADDRESSES_MAX - 1);
            self.earlier.push(left);
        }
        self.status = Status::Sound;
        Decision::Act(Action::Move(ip))
    }
}

impl Observation<'_> {
    fn test_listening(&self, ip: IpAddr) -> Finding {
        match find_result(&self.results.listens, ip) {
            None => Finding::Unknown(AddressProbe::Listen(ip)),
            Some(Ok(())) => Finding::Usable,
            Some(Err(error)) => Finding::Unusable(Obstacle::Unbound(error)),
        }
    }

    /// Tests whether `ip` reaches the cluster, unless it need not.
    fn test_connection(&self, ip: IpAddr) -> Finding {
        if self.is_only_voter || !self.has_peers {
            return Finding::Usable;
        }
        match find_result(&self.results.connects, ip) {
            None => Finding::Unknown(AddressProbe::Connect(ip)),
            Some(true) => Finding::Usable,
            Some(false) => Finding::Unusable(Obstacle::Isolated(ip)),
        }
    }

    /// Tests whether another agent reaches this one at `ip`.
    fn test_callback(&self, ip: IpAddr) -> Finding {
        match self.test_listening(ip) {
            Finding::Usable => {}
            other => return other,
        }
        match find_result(&self.results.callbacks, ip) {
            None => Finding::Unknown(AddressProbe::Callback(ip)),
            Some(CallbackOutcome::Reached) => Finding::Usable,
            Some(CallbackOutcome::Unreached) => Finding::Unusable(Obstacle::Unreached(ip)),
            Some(CallbackOutcome::Unanswered) => Finding::Unusable(Obstacle::Isolated(ip)),
        }
    }
}

fn find_result<T: Clone>(results: &[(IpAddr, T)], ip: IpAddr) -> Option<T> {
    results.iter().find(|(probed, _)| *probed == ip).map(|(_, result)| result.clone())
}

/// A DHCP client or a network manager may remove an address and add it again.
pub(crate) const SETTLING_TIME: Duration = Duration::from_secs(5);

/// The ports of a switch return one after another, so an agent allows its own this much more time.
const PORT_DELAY: Duration = Duration::from_secs(10);

/// The pause after a better address has failed its test.
const RETRY_DELAY: Duration = Duration::from_secs(60);

pub(super) const EARLIER_ADDRESSES_MAX: usize = 8;

#[cfg(test)]
mod tests;
