//! Builds the forwarder's routes from a configuration, and keeps their addresses current.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hickory_proto::rr::Name;
use lictor_base::model::config::forward::{ForwardConfig, Recursor};
use lictor_base::supervise::TaskSupervisor;
use tokio::time::sleep;
use tokio_util::future::FutureExt as _;

use crate::forward::error::ForwardError;
use crate::forward::forwarder::{ForwarderInner, ForwarderOptions};
use crate::forward::hosts::{self, HostAddresses};
use crate::forward::prober;
use crate::forward::routes::{Route, RouteConfig, RouteServers, RouteTable};
use crate::forward::system::{self, RecursorAddresses};
use crate::forward::upstreams::Upstreams;

/// A valid configuration with the addresses of its servers, which is not in effect yet.
pub struct PreparedRoutes {
    pub(super) recursors: (RouteConfig, RecursorAddresses),
    pub(super) zones: Vec<(Name, RouteConfig, RecursorAddresses)>,
}

impl PreparedRoutes {
    /// # Errors
    /// Returns [`ForwardError::OwnListener`] if a server is one of `listeners`.
    pub(super) fn new(
        config: &ForwardConfig,
        hosts: HostAddresses,
        listeners: &[SocketAddr],
        options: &ForwarderOptions,
    ) -> Result<Self, ForwardError> {
        let context = system::read_context(config.servers(), hosts, listeners, options);
        let recursors = RouteConfig::for_recursors(config);
        let addresses = RecursorAddresses::new(&recursors.servers, &context)?;
        let zones = RouteConfig::for_zones(config).map(|(apex, config)| {
            let addresses = RecursorAddresses::new(&config.servers, &context)?;
            Ok((apex, config, addresses))
        });
        Ok(Self { recursors: (recursors, addresses), zones: zones.collect::<Result<_, _>>()? })
    }
}

impl ForwarderInner {
    /// Replaces the forwarded zones, and updates the findings of all routes. A zone that remains
    /// keeps its prober and the health of its servers.
    pub(super) fn replace_zones(
        self: &Arc<Self>,
        zones: Vec<(Name, RouteConfig, RecursorAddresses)>,
    ) {
        let previous = self.routes.load_full();
        let zones =
            zones.into_iter().map(|(apex, config, addresses)| match previous.find_zone(&apex) {
                Some(servers) => {
                    self.replace_servers(servers, config, addresses);
                    Arc::clone(servers)
                }
                None => self.new_zone(apex, config, addresses),
            });
        let next = Arc::new(RouteTable::new(Arc::clone(&previous.recursors), zones.collect()));
        self.routes.store(Arc::clone(&next));
        for servers in &previous.zones {
            let route = &servers.load().route;
            if next.find(route).is_none() {
                route.stop.cancel();
                self.update_findings(route);
            }
        }
        for servers in next.iter() {
            let route = &servers.load().route;
            self.update_findings(route);
            if previous.find(route).is_none() {
                self.start_prober(servers);
            }
        }
    }

    fn new_zone(
        &self,
        apex: Name,
        config: RouteConfig,
        addresses: RecursorAddresses,
    ) -> RouteServers {
        let route = Route::new(Some(apex), &self.limits, &self.stop);
        let cache = self.routes.load().recursors.load().cache.for_new_route(self.clock.now());
        Arc::new(ArcSwap::from_pointee(Upstreams::new(route, config, addresses, Arc::new(cache))))
    }

    pub(super) fn replace_servers(
        self: &Arc<Self>,
        servers: &RouteServers,
        config: RouteConfig,
        addresses: RecursorAddresses,
    ) {
        let now = self.clock.now();
        let previous = servers.load_full();
        let is_probe_urgent =
            previous.addresses() != addresses.all || previous.is_any_server_unhealthy(now);
        let cache = previous.expired_cache_for(&addresses.all, now);
        servers.store(Arc::new(previous.successor(config, addresses, cache)));
        if is_probe_urgent {
            // The prober may be pausing.
            self.spawn(prober::probe_route(Arc::clone(self), Arc::clone(servers)));
        }
        previous.route.probe_trigger.notify_one();
    }

    pub(super) fn start_prober(self: &Arc<Self>, servers: &RouteServers) {
        let stop = servers.load().route.stop.clone();
        let mut component = TaskSupervisor::new("recursor loop detection", &stop);
        let shared = Arc::clone(self);
        let servers = Arc::clone(servers);
        let prober = async move {
            let run = || prober::run_prober(Arc::clone(&shared), Arc::clone(&servers));
            while component.run_and_back_off_on_panic(run()).await {}
        };
        self.tasks.spawn(prober.with_cancellation_token_owned(stop));
    }

    /// Waits until the system's name servers differ from those in use. Never returns unless `system`
    /// is configured. Without recursors, it keeps the notice about them current instead.
    pub(in crate::forward) async fn wait_for_system_change(&self, servers: &RouteServers) {
        while self.may_need_recursors(&servers.load()) {
            sleep(SYSTEM_POLL_INTERVAL).await;
            self.update_findings(&servers.load().route);
        }
        while servers.load().config.servers.contains(&Recursor::System) {
            sleep(SYSTEM_POLL_INTERVAL).await;
            if system::read_system_resolvers(&self.options) != servers.load().resolved.system {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Updates the addresses of the servers that are configured by host name or as `system`.
    pub(in crate::forward) async fn refresh_addresses(&self, servers: &RouteServers) {
        let upstreams = servers.load_full();
        let configured = &upstreams.config.servers;
        if configured.iter().all(|it| matches!(it, Recursor::Address(_))) {
            return;
        }
        let hosts = hosts::resolve_host_names(configured.iter(), &upstreams.resolved.hosts).await;
        let context =
            system::read_context(configured.iter(), hosts, &self.listeners, &self.options);
        let Ok(addresses) = RecursorAddresses::new(configured, &context) else { return };
        let mut cache = Arc::clone(&upstreams.cache);
        if addresses.system != upstreams.resolved.system {
            cache = upstreams.expired_cache_for(&addresses.all, self.clock.now());
            tracing::info!(recursors = ?addresses.all, "the system's name servers changed");
        } else if addresses.hosts == upstreams.resolved.hosts {
            return;
        }
        cache.record_recursor_recovery(self.clock.now());
        let next = upstreams.successor(upstreams.config.clone(), addresses, cache);
        // Swap only if `upstreams` is unchanged. Otherwise the forwarder was reconfigured during
        // the host name lookups, and the new configuration must be kept.
        servers.compare_and_swap(&upstreams, Arc::new(next));
        self.update_findings(&upstreams.route);
    }
}

/// How often the system's name servers are read while `system` is configured.
const SYSTEM_POLL_INTERVAL: Duration = Duration::from_secs(2);
