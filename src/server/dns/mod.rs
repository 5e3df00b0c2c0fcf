//! Runs the DNS server: the listeners, the responder that they share, and the upstream lookups.

pub(in crate::server) mod responder;

mod token;

mod explain;

mod caller;

mod fetch;

mod datacenters;

mod servers;

mod prefetch;

mod query_metrics;

pub(in crate::server) mod udp;

mod stream;

mod zone_files;

mod zone_state;

mod zone_import;

mod notify_schedule;

mod primary;

mod transfer_limiter;

mod secondaries;

use std::net::SocketAddr;
use std::sync::Arc;

use lictor_base::model::name::NodeName;
use lictor_cluster::remote::CatalogCache;
use lictor_config::Config;
use lictor_dns::forward::{self, Forwarder};
use lictor_state::acl::TokenResolver;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::net::TcpListener;

use crate::server::ServerError;
use crate::server::cluster::datacenters::DatacenterRouter;
use crate::server::dns::responder::DnsResponder;
use crate::server::dns::stream::StreamServer;
#[doc(hidden)]
pub use crate::server::dns::stream::serve_single_connection;
pub(in crate::server) use crate::server::dns::stream::{
    DnsStreamService, EncryptedListener, QuicListener,
};
use crate::server::dns::udp::{UdpSockets, UdpThreads};
use crate::server::dns::zone_files::ZoneFiles;
use crate::server::open_files::OpenFileBudget;
use crate::server::sockets::SocketHandover;

/// A running DNS server.
#[must_use = "listeners answer until `stop`"]
pub(in crate::server) struct DnsServer {
    pub(in crate::server) responder: Arc<DnsResponder>,
    forwarder: Arc<Forwarder>,
    /// The zones loaded from zone files, each with the path of its file.
    pub(in crate::server) zone_files: ZoneFiles,
    udp: Vec<UdpThreads>,
    stream: StreamServer,
    handover: Option<SocketHandover>,
}

/// The catalog that DNS queries are answered from.
#[derive(Clone)]
pub(in crate::server) enum DnsCatalog {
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
pub(in crate::server) struct DnsSockets {
    pub(in crate::server) udp: Vec<UdpSockets>,
    pub(in crate::server) tcp: Vec<TcpListener>,
    pub(in crate::server) encrypted: Vec<EncryptedListener>,
}

impl DnsServer {
    /// Starts serving DNS on `sockets`.
    /// # Errors
    /// Returns an error if a recursor's address is one of these sockets, or if a thread cannot be
    /// spawned.
    pub(in crate::server) async fn start(
        sockets: DnsSockets,
        config: &Config,
        node: &NodeName,
        catalog: impl Into<DnsCatalog>,
        tokens: &Arc<dyn TokenResolver>,
        files: &OpenFileBudget,
        rng: &mut fastrand::Rng,
    ) -> Result<Self, ServerError> {
        let primary = &config.dns_primary;
        if !config.server && (!primary.keys.is_empty() || !primary.secondaries.is_empty()) {
            tracing::warn!("`dns_keys` and `dns_secondaries` only take effect on servers");
        }
        let handover = SocketHandover::from_sockets(&sockets);
        let listeners = sockets.udp.iter().map(|sockets| sockets.address).collect();
        let (questions_max, seed) = (files.forwarded_queries, rng.u64(..));
        let forwarder = Forwarder::new(&config.forward, listeners, questions_max, seed).await?;
        let forwarder = Arc::new(forwarder);
        let zone_files = ZoneFiles::default().reload(config.settings.zones_dir.clone()).await;
        let (dns, zones) = (config.to_dns_config(node), zone_files.zones());
        let tokens = Arc::clone(tokens);
        let responder = Arc::new(DnsResponder::new(
            catalog.into(),
            tokens,
            dns,
            zones,
            Arc::clone(&forwarder),
            rng,
        ));
        let stream = stream::start_listeners(
            sockets.tcp,
            sockets.encrypted,
            &responder,
            files.dns_connections,
        );
        let mut udp = Vec::new();
        for sockets in sockets.udp {
            let address: SocketAddr = sockets.address;
            let threads = sockets.start(&responder);
            let error = |source| ServerError::Bind { purpose: "DNS over UDP", address, source };
            udp.push(threads.map_err(error)?);
        }
        Ok(Self { responder, forwarder, zone_files, udp, stream, handover })
    }

    /// Returns the service that answers DNS-over-HTTPS queries on the HTTPS port.
    pub(in crate::server) fn dns_over_https_service(&self) -> Arc<DnsStreamService> {
        Arc::clone(&self.stream.service)
    }

    /// Applies a new configuration to the forwarder.
    /// # Errors
    /// Returns an error, and changes nothing, if a recursor is this agent itself.
    pub(in crate::server) async fn reload_forwarder(
        &self,
        config: &Config,
    ) -> Result<(), forward::ForwardError> {
        self.forwarder.reconfigure(&config.forward).await
    }

    /// Applies a new DNS configuration and reloads the zone files.
    pub(in crate::server) async fn reload(&mut self, config: &Config, node: &NodeName) {
        let zone_files = std::mem::take(&mut self.zone_files);
        self.zone_files = zone_files.reload(config.settings.zones_dir.clone()).await;
        self.responder
            .replace_settings_and_zones(config.to_dns_config(node), self.zone_files.zones());
    }

    /// Stops accepting queries and waits for in-flight answers.
    pub(in crate::server) async fn stop(self) {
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
