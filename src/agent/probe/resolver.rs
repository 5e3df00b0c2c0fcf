//! Host → addresses, on threads of their own.
//!
//! The system's look-up blocks, for as long as its servers are silent. On the runtime's pool hundreds of
//! them would stand before the log's writes; here they stand only before other checks by name. An address
//! that is written as one, and `localhost`, needs no look-up.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::thread;

use lictor_base::model::limits::LOOKUPS_RUNNING_MAX;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::{Semaphore, oneshot};

/// Whoever knows the addresses of hosts; may block. Tests bring one that never answers.
pub(super) trait BlockingResolver: Send + Sync + 'static {
    /// The addresses of a host, the best first; their ports mean nothing.
    fn lookup(&self, host: &str) -> io::Result<Vec<SocketAddr>>;
}

/// The system: its files, its servers, its order.
struct SystemResolver;

impl BlockingResolver for SystemResolver {
    fn lookup(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        (host, 0).to_socket_addrs().map(Iterator::collect)
    }
}

/// Finds addresses for all probes; clones share their threads.
#[derive(Clone)]
pub(super) struct ProbeResolver {
    inner: Arc<dyn BlockingResolver>,
    /// One for each thread that may run.
    thread_permits: Arc<Semaphore>,
}

impl ProbeResolver {
    pub(super) fn new(inner: impl BlockingResolver) -> Self {
        Self {
            inner: Arc::new(inner),
            thread_permits: Arc::new(Semaphore::new(LOOKUPS_RUNNING_MAX)),
        }
    }

    /// The addresses of `host:port`, at least one.
    pub(super) async fn resolve_address(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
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

    /// The addresses of a host, without a port.
    async fn resolve_host(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![(ip, 0).into()]);
        }
        // RFC 6761 §6.3: these are never asked about.
        let lower = host.trim_end_matches('.').to_ascii_lowercase();
        if lower == "localhost" || lower.ends_with(".localhost") {
            return Ok(vec![(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()]);
        }
        // Whoever waits here and times out takes its place in the line with it.
        let permit =
            Arc::clone(&self.thread_permits).acquire_owned().await.map_err(io::Error::other)?;
        let (sender, receiver) = oneshot::channel();
        let (inner, host) = (Arc::clone(&self.inner), host.to_owned());
        thread::Builder::new().name("look-up".to_owned()).spawn(move || {
            let addresses = inner.lookup(&host);
            drop(permit);
            // Nobody listens any more where the probe timed out.
            let _ = sender.send(addresses);
        })?;
        receiver.await.map_err(io::Error::other)?
    }
}

impl Default for ProbeResolver {
    fn default() -> Self {
        Self::new(SystemResolver)
    }
}

impl fmt::Debug for ProbeResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AddressLookup").finish_non_exhaustive()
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

/// `host:port` → its two parts; an IPv6 address may have its brackets or not. `:8080` means this machine, as in Go.
pub(super) fn split_host_port(address: &str) -> io::Result<(&str, u16)> {
    let invalid = |message| io::Error::new(io::ErrorKind::InvalidInput, message);
    let (host, port) = address
        .rsplit_once(':')
        .ok_or_else(|| invalid("missing port in address, write `host:port`"))?;
    let port = port.parse().map_err(|_| invalid("the port is no number from 0 to 65535"))?;
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Ok((if bare.is_empty() { DEFAULT_HOST } else { bare }, port))
}

/// The host of an address or URL that states none.
pub(super) const DEFAULT_HOST: &str = "localhost";
