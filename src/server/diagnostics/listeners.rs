//! Reports the services that listen only on loopback, while DNS gives out another address of this host.
//!
//! A port without any listener is not reported, because NAT may pass it to a container. An address
//! of another host is not reported either.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use lictor_agent::LocalView;
use lictor_base::model::address::Address;
use lictor_base::model::limits::PROBLEMS_REPORTED_MAX;
use lictor_base::model::report::agent_problem::ServiceNotice;
use lictor_base::platform::listeners::list_listeners;
use lictor_base::problems::ProblemSource;
use lictor_base::supervise::spawn_blocking;
use lictor_dns::forward::is_resolved_stub;
use tokio::time::{sleep, timeout};

use crate::address::interfaces::{HostInterfaces as _, SystemInterfaces};
use crate::api_backend::RunningAgentHandle;

pub(crate) async fn report_loopback_listeners(handle: Arc<RunningAgentHandle>) {
    let mut watcher = handle.agent.watch_local_view();
    loop {
        sleep(STARTUP_DELAY).await;
        let local = handle.agent.local();
        let node_ip = handle.members.members().first().map(|own| own.address);
        let services = local.services.clone();
        let notices = spawn_blocking(move || find_notices(&local, node_ip)).await;
        handle.problems.own.set_notices(ProblemSource::Listeners, notices.unwrap_or_default());
        let changed = async {
            while handle.agent.local().services.ptr_eq(&services) {
                watcher.changed().await;
            }
        };
        let interval = if services.is_empty() { Duration::MAX } else { POLL_INTERVAL };
        let _ = timeout(interval, changed).await;
    }
}

fn find_notices(local: &LocalView, node_ip: Option<IpAddr>) -> Vec<ServiceNotice> {
    let mut listeners = None;
    let mut refusals = BTreeMap::new();
    let notices = local.services.values().filter_map(|service| {
        let service = &service.definition;
        let ip =
            service.address.as_ref().map_or(node_ip, Address::ip).filter(|it| !it.is_loopback())?;
        let listeners = listeners.get_or_insert_with(group_listeners_by_port);
        let mut ports = [service.port].into_iter().chain(service.ports.iter().map(|it| it.port));
        let text = ports.find_map(|port| {
            let published = SocketAddr::new(ip, port);
            let bound = SocketAddr::new(find_loopback_only(listeners.get(&port)?, ip)?, port);
            refusals.entry(published).or_insert_with(|| is_refused_locally(published)).then(|| {
                format!(
                    "the program listens on {bound}, but DNS gives out {published}; unless NAT \
                     redirects that port, make it listen there"
                )
            })
        })?;
        let instance = Some(service.id.clone());
        Some(ServiceNotice {
            service: service.name.clone(),
            instance,
            text,
            is_unsynced: false,
            is_denied: false,
        })
    });
    notices.take(PROBLEMS_REPORTED_MAX).collect()
}

/// Omits systemd-resolved, which often shares port 53 with a container's DNS server.
fn group_listeners_by_port() -> BTreeMap<u16, Vec<IpAddr>> {
    let mut ports: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for listener in list_listeners().into_iter().filter(|it| !is_resolved_stub(it.ip())) {
        ports.entry(listener.port()).or_default().push(listener.ip());
    }
    ports
}

/// Returns a loopback address among the `bound` ones, unless one of those covers `published`.
fn find_loopback_only(bound: &[IpAddr], published: IpAddr) -> Option<IpAddr> {
    let is_covered = bound.iter().any(|ip| ip.is_unspecified() || *ip == published);
    if is_covered { None } else { bound.iter().copied().filter(IpAddr::is_loopback).min() }
}

/// Returns whether the address belongs to this host, and no NAT rule redirects local connections.
fn is_refused_locally(address: SocketAddr) -> bool {
    SystemInterfaces.read().is_some_and(|it| it.has(address.ip()))
        && TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// A program may register before it listens. This also limits the rate of the scans.
const STARTUP_DELAY: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_secs(14);

const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
