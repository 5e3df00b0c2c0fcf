//! Describes a lost address and its remedy to the operator.

use std::net::IpAddr;

use lictor_agent::LocalView;
use lictor_base::model::cluster::member::{Member, MemberTags};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use lictor_base::platform::interfaces::AddressLifetime;
use lictor_config::{Config, HttpAddress, NetworkInterfaces};

use crate::address::decision::{AddressState, Obstacle};

/// The only voter cannot fail, so DNS keeps returning its lost address.
pub(super) fn describe_failure(
    obstacle: &Obstacle,
    state: &AddressState,
    interfaces: &NetworkInterfaces,
) -> AgentProblem {
    let reason = match obstacle {
        Obstacle::Literal => "the configuration names that address".to_owned(),
        Obstacle::Disabled => "`follow_address_changes` is off".to_owned(),
        Obstacle::NoReplacement => "the agent finds no single usable replacement".to_owned(),
        Obstacle::Isolated(other) => format!("the cluster is not reachable from {other}"),
        Obstacle::Unreached(other) => format!("no other agent reaches this one at {other}"),
        Obstacle::Unbound(error) => format!("the agent {error}"),
    };
    // A client agent cannot authorize `join` without a server.
    let remedy = if let Obstacle::Isolated(other) = obstacle {
        &format!(
            "restore that address; if the servers have new ones too, run `lictor join {other}` on \
             another machine that is a server, and update `retry_join`"
        )
    } else {
        "restore that address, or restart the agent with a new `advertise_addr` or `bind_addr`"
    };
    let cause = format!("{}, and {reason}", describe_loss(state.lost_address(), interfaces));
    let new = if state.is_withdrawn() { AgentProblem::warning } else { AgentProblem::critical };
    new(SUBJECT, &cause, remedy).caused_by(Condition::AddressLost)
}

/// Describes the problem of a member whose own report cannot be fetched, because of that problem.
pub(crate) fn describe_lost_member(member: &Member) -> AgentProblem {
    let lost = member.tags.as_map().get(MemberTags::ADDRESS_LOST).and_then(|it| it.parse().ok());
    let cause = describe_loss(lost.unwrap_or(member.address), &NetworkInterfaces::default());
    let next_step = "restore that address, or see the agent's log for why it has not moved";
    AgentProblem::warning(SUBJECT, &cause, next_step).caused_by(Condition::AddressLost)
}

pub(super) fn describe_move(
    old: IpAddr,
    new: IpAddr,
    interfaces: &NetworkInterfaces,
    is_server: bool,
) -> String {
    let advice =
        if is_server { "; update `retry_join` on the agents that list the old one" } else { "" };
    format!("{}, so the agent now advertises {new}{advice}", describe_loss(old, interfaces))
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

/// Says why the agent cannot stay at `address`.
pub(super) fn describe_loss(address: IpAddr, interfaces: &NetworkInterfaces) -> String {
    let loss = format!("the machine has lost its advertised address {address}");
    match interfaces.find(address) {
        None => loss,
        Some(own) if !own.has_carrier => format!("{loss} ({} has no carrier)", own.interface),
        Some(own) if own.lifetime == AddressLifetime::Deprecated => {
            format!("the advertised address {address} is deprecated")
        }
        Some(_) => format!("the address {address} was only a substitute"),
    }
}

const SUBJECT: &str = "advertised address";
