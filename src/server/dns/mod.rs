//! Runs the DNS server: the listeners, the responder that they share, and the upstream lookups.

pub(crate) mod handler;

pub(crate) mod responder;

mod pending;

pub(crate) mod overlay;

mod token;

pub(crate) mod explain;

mod caller;

mod fetch;

mod datacenters;

mod servers;

pub(crate) mod prefetch;

mod query_metrics;

pub(crate) mod udp;

mod stream;

mod zone_files;

mod zone_state;

mod zone_writes;

mod notify_schedule;

mod primary;

mod transfer_limiter;

pub(crate) mod secondaries;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::name::NodeName;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::spawn_blocking;
use lictor_cluster::remote::CatalogCache;
use lictor_config::Config;
use lictor_dns::forward::{ForwardError, Forwarder, ForwarderHost, PreparedRoutes};
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::net::TcpListener;
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::catalog_access::CatalogAccess;
use crate::cluster::datacenters::DatacenterRouter;
use crate::dns::handler::DnsHandler;
use crate::dns::responder::DnsResponder;
use crate::dns::stream::StreamServer;
#[doc(hidden)]
pub use crate::dns::stream::serve_single_connection;
pub(crate) use crate::dns::stream::{DnsStreamService, EncryptedListener, QuicListener};
use crate::dns::udp::{UdpSockets, UdpThreads};
pub(crate) use crate::dns::zone_files::ZoneFiles;
use crate::process::open_files::OpenFileBudget;
use crate::sockets::SocketHandover;
use crate::{ServerError, clock};

/// A running DNS server.
#[must_use = "listeners answer until `stop`"]
pub(crate) struct DnsServer {
    pub(crate) handler: DnsHandler,
    forwarder: Arc<Forwarder>,
    /// The zones loaded from zone files, each with the path of its file.
    pub(crate) zone_files: ZoneFiles,
    /// Schedules the checks of `wait_until_renewal_is_due`.
    signature_checks: Interval,
    udp: Vec<UdpThreads>,
    stream: StreamServer,
    handover: Option<SocketHandover>,
    problems: ProblemList,
}

/// The catalog that DNS queries are answered from.
#[derive(Clone)]
pub(crate) enum DnsCatalog {
    /// A server's full catalog, with an optional router to other datacenters and an optional
    /// proposer for dynamic updates.
    Local(ViewReader, Option<DatacenterRouter>, Option<Arc<dyn Proposer>>),
    /// A client agent's partial cache of the catalog. Missing data is fetched from the servers.
    Cached(CatalogCache),
}

impl From<&ViewReader> for DnsCatalog {
    fn from(reader: &ViewReader) -> Self {
        Self::Local(reader.clone(), None, None)
    }
}

impl From<&CatalogCache> for DnsCatalog {
    fn from(cache: &CatalogCache) -> Self {
        Self::Cached(cache.clone())
    }
}

/// DNS sockets that are bound but not yet being served.
#[derive(Default)]
pub(crate) struct DnsSockets {
    pub(crate) udp: Vec<UdpSockets>,
    pub(crate) tcp: Vec<TcpListener>,
    pub(crate) encrypted: Vec<EncryptedListener>,
}

impl DnsServer {
    /// Starts serving DNS on `sockets`.
    /// # Errors
    /// Returns an error if a recursor's address is one of these sockets, or if a thread cannot be
    /// spawned.
    pub(crate) async fn start(
        sockets: DnsSockets,
        config: &Config,
        node: &NodeName,
        catalog: &CatalogAccess,
        files: &OpenFileBudget,
        rng: &mut fastrand::Rng,
    ) -> Result<Self, ServerError> {
        let primary = &config.dns_primary;
        if !config.server && (!primary.keys.is_empty() || !primary.secondaries.is_empty()) {
            tracing::warn!("`dns_keys` and `dns_secondaries` only take effect on servers");
        }
        let handover = SocketHandover::from_sockets(&sockets);
        let host = ForwarderHost {
            listeners: sockets.udp.iter().map(|sockets| sockets.address).collect(),
            in_flight_max: files.forwarded_queries,
            seed: rng.u64(..),
            problems: catalog.problems.clone(),
        };
        let forwarder = Arc::new(Forwarder::new(&config.forward, host).await?);
        let zone_files = ZoneFiles::load(config, clock::now()).await;
        let problems = catalog.problems.clone();
        problems.set(ProblemSource::Zones, zone_files.problems());
        let dns = zone_files.to_dns_config(config, node);
        let zones = zone_files.zones();
        let diagnostics = &catalog.diagnostics;
        let is_superseded = catalog.backend.raft().is_some_and(|it| it.superseded_by().is_some());
        let tokens = Arc::clone(&catalog.resolver);
        let catalog = catalog.dns_catalog();
        let mut responder =
            DnsResponder::new(catalog, tokens, dns, zones, Arc::clone(&forwarder), rng);
        responder.consumers.clone_from(&diagnostics.consumers);
        responder.auditor = diagnostics.auditor();
        responder.set_duplicate_cluster(is_superseded);
        let handler = DnsHandler::new(responder, rng);
        let stream = stream::start_listeners(
            sockets.tcp,
            sockets.encrypted,
            &handler,
            files.dns_connections,
        );
        let mut udp = Vec::new();
        for sockets in sockets.udp {
            let address: SocketAddr = sockets.address;
            let threads = sockets.start(&handler);
            let error = |source| ServerError::Bind { purpose: "DNS over UDP", address, source };
            udp.push(threads.map_err(error)?);
        }
        let mut signature_checks = interval(SIGNATURE_CHECK_INTERVAL);
        signature_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            handler,
            forwarder,
            zone_files,
            signature_checks,
            udp,
            stream,
            handover,
            problems,
        })
    }

    /// Returns the service that answers DNS-over-HTTPS queries on the HTTPS port.
    pub(crate) fn dns_over_https_service(&self) -> Arc<DnsStreamService> {
        Arc::clone(&self.stream.service)
    }

    /// Prepares the forwarder's part of a new configuration, for [`Self::reload`].
    /// # Errors
    /// Returns an error if a recursor, or a server of a forwarded zone, is this agent itself.
    pub(crate) async fn prepare_routes(
        &self,
        config: &Config,
    ) -> Result<PreparedRoutes, ForwardError> {
        self.forwarder.prepare(&config.forward).await
    }

    /// Applies a new DNS configuration and reloads the zone files.
    pub(crate) async fn reload(
        &mut self,
        config: &Config,
        routes: PreparedRoutes,
        node: &NodeName,
    ) {
        let zone_files = self.zone_files.reload(config, clock::now()).await;
        self.forwarder.reconfigure(routes);
        let dns = zone_files.to_dns_config(config, node);
        self.handler.responder.replace_settings_and_zones(dns, zone_files.zones());
        self.replace_zone_files(zone_files).await;
    }

    /// Waits until signatures need renewal, and updates their gauge meanwhile. It polls the wall
    /// clock, because a timer misses clock steps and the time in suspend. This method is cancel
    /// safe.
    pub(crate) async fn wait_until_renewal_is_due(&mut self) {
        loop {
            self.signature_checks.tick().await;
            let now = clock::now();
            if let Some(remaining) = self.zone_files.remaining_validity(now) {
                metrics::gauge!("lictor.dns.signature.expiry").set(remaining.as_secs_f64().floor());
            }
            if self.zone_files.needs_renewal(now) {
                return;
            }
            if self.zone_files.remaining_validity(now).is_none() {
                // No zone is signed. Only a reload changes that, and it cancels this call.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Renews the signatures that are due and serves the result, which notifies the secondaries.
    pub(crate) async fn renew_signatures(&mut self) {
        let now = clock::now();
        let zone_files = self.zone_files.renew_signatures(now).await;
        if zone_files.needs_renewal(now) {
            self.signature_checks.reset_after(RENEWAL_RETRY_DELAY);
        }
        self.handler.responder.zones.rebuild(Some(zone_files.zones()));
        self.replace_zone_files(zone_files).await;
    }

    /// Stores zone files that are already being served. Freeing the previous version of a large
    /// zone is slow, so a blocking thread does it.
    async fn replace_zone_files(&mut self, zone_files: ZoneFiles) {
        self.problems.set(ProblemSource::Zones, zone_files.problems());
        let previous = std::mem::replace(&mut self.zone_files, zone_files);
        // The only possible error is a panic, which has already been logged.
        let _ = spawn_blocking(move || drop(previous)).await;
    }

    /// Stops accepting queries and waits for in-flight answers.
    pub(crate) async fn stop(self) {
        if let Some(handover) = self.handover {
            handover.store_in_systemd();
        }
        self.stream.stop().await;
        for threads in self.udp {
            threads.stop();
        }
        self.forwarder.stop().await;
    }
}

/// Short, so that all servers have the new serial at about the time of the leader's NOTIFY.
const SIGNATURE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

const RENEWAL_RETRY_DELAY: Duration = Duration::from_secs(600);
