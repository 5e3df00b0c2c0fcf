//! Selects the servers for a name: those of the longest forwarded zone, or else the recursors.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::model::config::forward::{ForwardConfig, Recursor, RecursorStrategy};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::forward::form::QueryForm;
use crate::forward::health::RouteFindings;
use crate::forward::quota::{Quota, SharedLimit};
use crate::forward::upstreams::Upstreams;
use crate::responder::upstream::UpstreamQuery;
use crate::zone::{ApexIndex, parse_zone_name};

/// The current servers of a route. They are replaced on a reload, and when their addresses change.
pub(in crate::forward) type RouteServers = Arc<ArcSwap<Upstreams>>;

/// All routes of one configuration.
pub(in crate::forward) struct RouteTable {
    /// The route of the names outside all forwarded zones. It may have no servers.
    pub(in crate::forward) recursors: RouteServers,
    pub(in crate::forward) zones: Vec<RouteServers>,
    /// Maps an apex to its index in `zones`.
    index: ApexIndex,
}

/// The names of a forwarded zone, or all other names. A route lasts as long as it is configured.
pub(in crate::forward) struct Route {
    /// `None` for the route of the recursors.
    pub(in crate::forward) apex: Option<Name>,
    /// Wakes the route's prober. It is notified if a query failed, if the servers were reconfigured,
    /// or if one of them sent this agent a query that is already being forwarded, which suggests a
    /// forwarding loop.
    pub(in crate::forward) probe_trigger: Notify,
    pub(in crate::forward) fetches: Arc<Quota>,
    pub(in crate::forward) waiting_clients: Arc<Quota>,
    /// What the agent currently reports. The lock also orders the updates, so that an outdated one
    /// cannot be the last.
    pub(in crate::forward) findings: Mutex<RouteFindings>,
    /// Cancelled when the route is removed or the forwarder stops.
    pub(in crate::forward) stop: CancellationToken,
}

/// The limits that the routes share.
pub(in crate::forward) struct RouteLimits {
    pub(in crate::forward) fetches: Arc<SharedLimit>,
    pub(in crate::forward) waiting_clients: Arc<SharedLimit>,
}

/// The part of a [`ForwardConfig`] that applies to one route.
#[derive(Clone)]
pub(in crate::forward) struct RouteConfig {
    pub(in crate::forward) servers: Vec<Recursor>,
    pub(in crate::forward) strategy: RecursorStrategy,
    pub(in crate::forward) timeout: Duration,
    /// The best protected form that the configuration allows.
    pub(in crate::forward) full_form: QueryForm,
}

impl RouteTable {
    pub(in crate::forward) fn new(recursors: RouteServers, mut zones: Vec<RouteServers>) -> Self {
        let mut index = ApexIndex::default();
        zones
            .retain(|it| it.load().route.apex.as_ref().is_some_and(|apex| index.insert_apex(apex)));
        Self { recursors, zones, index }
    }

    /// Returns the route of a query. As in the responder, a DS query belongs to the parent zone if
    /// that is configured too (RFC 4035 §3.1.4.1).
    pub(in crate::forward) fn select(&self, query: &UpstreamQuery) -> &RouteServers {
        if self.zones.is_empty() {
            return &self.recursors;
        }
        let labels = query.name.iter().len();
        let find = |labels_max| self.index.find_enclosing_apex_position(&query.name, labels_max);
        let parent =
            if query.qtype == RecordType::DS { find(labels.saturating_sub(1)) } else { None };
        parent.or_else(|| find(labels)).and_then(|at| self.zones.get(at)).unwrap_or(&self.recursors)
    }

    /// Returns the servers of `route`, or `None` if it is not in this table.
    pub(in crate::forward) fn find(&self, route: &Route) -> Option<&RouteServers> {
        let servers = route.apex.as_ref().map_or(Some(&self.recursors), |it| self.find_zone(it))?;
        std::ptr::eq(&raw const *servers.load().route, route).then_some(servers)
    }

    pub(in crate::forward) fn find_zone(&self, apex: &Name) -> Option<&RouteServers> {
        self.zones.get(self.index.position(apex)?)
    }

    pub(in crate::forward) fn iter(&self) -> impl Iterator<Item = &RouteServers> {
        std::iter::once(&self.recursors).chain(&self.zones)
    }
}

impl Route {
    pub(in crate::forward) fn new(
        apex: Option<Name>,
        limits: &RouteLimits,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            apex,
            probe_trigger: Notify::new(),
            fetches: limits.fetches.new_quota(),
            waiting_clients: limits.waiting_clients.new_quota(),
            findings: Mutex::default(),
            stop: stop.child_token(),
        })
    }
}

impl RouteConfig {
    pub(in crate::forward) fn for_recursors(config: &ForwardConfig) -> Self {
        Self::new(config, &config.recursors)
    }

    /// Returns the apex and the settings of each forwarded zone.
    pub(in crate::forward) fn for_zones(
        config: &ForwardConfig,
    ) -> impl Iterator<Item = (Name, Self)> {
        let zones = config.zones.iter();
        zones.filter_map(|(apex, servers)| {
            Some((parse_zone_name(apex)?, Self::new(config, servers)))
        })
    }

    fn new(config: &ForwardConfig, servers: &[Recursor]) -> Self {
        Self {
            servers: servers.to_vec(),
            strategy: config.strategy,
            timeout: config.timeout,
            full_form: if config.randomizes_case { QueryForm::Full } else { QueryForm::Lowercase },
        }
    }
}
