//! Resolves the hostnames of check targets on dedicated threads.
//!
//! The system resolver blocks while its DNS servers are unresponsive. On Tokio's blocking pool,
//! hundreds of such lookups would delay the disk writes that share that pool. On dedicated threads
//! they delay only the checks of the same host name, which share one lookup. IP addresses and
//! `localhost` need no lookup.

use std::cell::Cell;
use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, OnceLock};
use std::thread;

use lictor_base::model::external::ProbeNetworks;
use lictor_base::model::limits::LOOKUPS_RUNNING_MAX;
use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::SetOnce;

/// A hostname resolver that may block. Tests substitute one that stalls.
pub(super) trait BlockingResolver: Send + Sync + 'static {
    /// Returns the addresses of `host` in order of preference. Their ports are meaningless.
    fn lookup(&self, host: &str) -> io::Result<Vec<SocketAddr>>;
}

/// Resolves hostnames with the operating system's resolver.
struct SystemResolver;

impl BlockingResolver for SystemResolver {
    fn lookup(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        (host, 0).to_socket_addrs().map(Iterator::collect)
    }
}

/// An async hostname resolver for probes. Clones share one limit on lookup threads.
#[derive(Clone)]
pub(super) struct ProbeResolver {
    inner: Arc<dyn BlockingResolver>,
    /// The lookups that occupy a thread, by lowercase host name.
    running: Arc<Mutex<HashMap<String, SharedLookup>>>,
    running_max: usize,
    /// Set for one run of an external check. Every connection, also after a redirect, gets its
    /// addresses from here.
    pub(super) guard: Option<Arc<TargetGuard>>,
}

type SharedLookup = Arc<SetOnce<io::Result<Vec<SocketAddr>>>>;

tokio::task_local! {
    /// Whether a lookup of the current probe could not get a thread.
    static IS_POSTPONED: Cell<bool>;
}

/// Runs a probe. Returns `None` if one of its lookups could not start, which is no evidence about
/// the target.
pub(super) async fn run_unless_postponed<T>(probe: impl Future<Output = Option<T>>) -> Option<T> {
    let run = async {
        let result = probe.await;
        if IS_POSTPONED.with(Cell::get) { None } else { result }
    };
    IS_POSTPONED.scope(Cell::new(false), run).await
}

pub(super) struct TargetGuard {
    pub(super) networks: ProbeNetworks,
    /// The first target that had no allowed address.
    pub(super) refused: OnceLock<String>,
}

impl ProbeResolver {
    pub(super) fn new(inner: impl BlockingResolver, running_max: usize) -> Self {
        Self { inner: Arc::new(inner), running: Arc::default(), running_max, guard: None }
    }

    /// Resolves `host:port` to a non-empty list of socket addresses.
    pub(super) async fn resolve_address(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let mut addresses = self.resolve_unguarded(address).await?;
        if let Some(guard) = &self.guard {
            addresses.retain(|it| guard.networks.allows(it.ip()));
            if addresses.is_empty() {
                _ = guard.refused.set(address.to_owned());
                return Err(io::ErrorKind::PermissionDenied.into());
            }
        }
        Ok(addresses)
    }

    async fn resolve_unguarded(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = address.parse() {
            return Ok(vec![address]);
        }
        let (host, port) = split_host_port(address)?;
        let mut addresses = self.resolve_host(host).await?;
        for address in &mut addresses {
            address.set_port(port);
        }
        if addresses.is_empty() {
            return Err(io::Error::other("the host has no address"));
        }
        Ok(addresses)
    }

    /// Resolves a hostname or IP address. The ports in the result are meaningless.
    async fn resolve_host(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![(ip, 0).into()]);
        }
        // RFC 6761 §6.3: `localhost` names resolve to loopback without a DNS query.
        let lower = host.trim_end_matches('.').to_ascii_lowercase();
        if lower == "localhost" || lower.ends_with(".localhost") {
            return Ok(vec![(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()]);
        }
        let lookup = self.join_or_start_lookup(host.to_ascii_lowercase()).inspect_err(|_| {
            // The container engine's client also resolves names outside a probe.
            let _ = IS_POSTPONED.try_with(|it| it.set(true));
        })?;
        lookup
            .wait()
            .await
            .as_ref()
            .cloned()
            .map_err(|it| io::Error::new(it.kind(), it.to_string()))
    }

    fn join_or_start_lookup(&self, host: String) -> io::Result<SharedLookup> {
        let mut running = self.running.lock();
        if let Some(lookup) = running.get(&host) {
            return Ok(Arc::clone(lookup));
        }
        if self.running_max <= running.len() {
            return Err(io::Error::other("too many host name lookups are running"));
        }
        let resolver = self.clone();
        let name = host.clone();
        thread::Builder::new().name("look-up".to_owned()).spawn(move || {
            let addresses = resolver.inner.lookup(&name);
            if let Some(lookup) = resolver.running.lock().remove(&name) {
                let _ = lookup.set(addresses);
            }
        })?;
        Ok(Arc::clone(running.entry(host).or_default()))
    }
}

impl Default for ProbeResolver {
    fn default() -> Self {
        // A stuck lookup holds a socket for each name server, also after its probe has timed out.
        let files =
            getrlimit(Resource::RLIMIT_NOFILE).ok().and_then(|it| usize::try_from(it.0).ok());
        Self::new(SystemResolver, (files.unwrap_or(usize::MAX) / 32).clamp(32, LOOKUPS_RUNNING_MAX))
    }
}

impl fmt::Debug for ProbeResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProbeResolver").finish_non_exhaustive()
    }
}

impl Resolve for ProbeResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.clone();
        Box::pin(async move {
            let addresses = resolver.resolve_host(name.as_str()).await?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// Splits `host:port`. Brackets around an IPv6 address are optional. As in Go, an empty host
/// (`:8080`) means localhost.
pub(super) fn split_host_port(address: &str) -> io::Result<(&str, u16)> {
    let invalid = |message| io::Error::new(io::ErrorKind::InvalidInput, message);
    let (host, port) = address
        .rsplit_once(':')
        .ok_or_else(|| invalid("missing port in address, write `host:port`"))?;
    let port = port.parse().map_err(|_| invalid("the port must be a number from 0 to 65535"))?;
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Ok((if bare.is_empty() { DEFAULT_HOST } else { bare }, port))
}

/// The host that is used if an address or URL has an empty host.
pub(super) const DEFAULT_HOST: &str = "localhost";
