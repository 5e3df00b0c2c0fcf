//! Describes a lost address and its remedy to the operator.

use std::net::IpAddr;

use lictor_agent::LocalView;
use lictor_base::model::cluster::member::Member;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_config::{Config, HttpAddress};

/// The reason why an agent does not move away from a lost address.
pub(super) enum Obstacle {
    Literal,
    Disabled,
    NoReplacement,
    /// The other agents do not respond to this replacement.
    Unreachable(IpAddr),
    /// The sockets cannot move, for this reason.
    Unbound(String),
}

impl Obstacle {
    /// The only voter cannot fail, so DNS keeps returning its lost address.
    pub(super) fn describe(&self, lost: IpAddr, is_only_voter: bool) -> AgentProblem {
        let reason = match self {
            Self::Literal => "the configuration names that address".to_owned(),
            Self::Disabled => "`follow_address_changes` is off".to_owned(),
            Self::NoReplacement => "the agent finds no single usable replacement".to_owned(),
            Self::Unreachable(other) => format!("the cluster is not reachable from {other}"),
            Self::Unbound(error) => format!("the agent {error}"),
        };
        let new = if is_only_voter { AgentProblem::critical } else { AgentProblem::warning };
        new(AgentProblem::LOST_ADDRESS, &format!("{}, and {reason}", describe_loss(lost)), REMEDY)
    }
}

/// Describes the problem of a member whose own report cannot be fetched, because of that problem.
pub(crate) fn describe_lost_member(member: &Member) -> AgentProblem {
    let cause =
        format!("{} (its log says why the agent has not moved)", describe_loss(member.address));
    AgentProblem::warning(AgentProblem::LOST_ADDRESS, &cause, REMEDY)
}

pub(super) fn describe_move(lost: IpAddr, current: IpAddr, is_server: bool) -> String {
    let advice =
        if is_server { "; update `retry_join` on the agents that list the old one" } else { "" };
    format!("{}, so the agent now advertises {current}{advice}", describe_loss(lost))
}

/// Describes the listeners and the instances that have stayed at the `lost` addresses.
pub(super) fn describe_leftovers(
    config: &Config,
    local: &LocalView,
    lost: &[IpAddr],
) -> Vec<AgentProblem> {
    let has_listener = |ip: &&IpAddr| {
        (config.ports.dns.is_some() && config.dns_addrs().contains(ip))
            || (config.ports.https.is_some() && config.https_addrs().contains(ip))
            || (config.ports.http.is_some() && config.http_addrs().contains(&HttpAddress::Ip(**ip)))
    };
    let listeners = lost.iter().find(has_listener).map(|ip| {
        let cause = format!("DNS or HTTP still listens on the lost address {ip}");
        AgentProblem::warning("listeners", &cause, "check `client_addr`, and restart the agent")
    });
    let instances = local.services.iter().filter_map(|(id, service)| {
        let ip = service.definition.address.as_ref()?.ip().filter(|it| lost.contains(it))?;
        let cause = format!("the instance {id} is still registered with the lost address {ip}");
        let next_step = "register it with the new address, or without one";
        let problem = AgentProblem::warning(&format!("instance {id}"), &cause, next_step);
        Some(problem.about_service(service.definition.name.as_str()))
    });
    listeners.into_iter().chain(instances).collect()
}

pub(super) fn describe_loss(address: IpAddr) -> String {
    format!("the machine has lost its advertised address {address}")
}

const REMEDY: &str =
    "restore that address, or restart the agent with a new `advertise_addr` or `bind_addr`";
