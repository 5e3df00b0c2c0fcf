//! Recursors that are stated by name → where the system says that they are.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::model::forward_config::Recursor;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// The addresses of each host and port; none where they were never found.
pub(in crate::forward) type HostAddresses = BTreeMap<(String, u16), Vec<SocketAddr>>;

/// Looks all names up that are stated. One that cannot be found now stays where it was.
pub(in crate::forward) async fn resolve_hosts(
    recursors: &[Recursor],
    previous: &HostAddresses,
) -> HostAddresses {
    let named = recursors.iter().filter_map(|recursor| match recursor {
        Recursor::Host(host, port) => Some((host.clone(), *port)),
        Recursor::Address(_) | Recursor::System => None,
    });
    let lookups = named.map(async |name| {
        let addresses = match resolve_host(&name).await {
            Ok(addresses) => addresses,
            Err(error) => {
                if !previous.contains_key(&name) {
                    let text = "the recursor's name cannot be looked up yet; it is tried again";
                    tracing::warn!(recursor = %name.0, %error, "{text}");
                }
                previous.get(&name).cloned().unwrap_or_default()
            }
        };
        (name, addresses)
    });
    join_all(lookups).await.into_iter().collect()
}

async fn resolve_host((host, port): &(String, u16)) -> io::Result<Vec<SocketAddr>> {
    let found = timeout(LOOKUP_TIMEOUT, lookup_host((host.as_str(), *port))).await;
    let mut addresses: Vec<_> = found.map_err(|_| io::ErrorKind::TimedOut)??.collect();
    // DNS turns them round at each answer.
    addresses.sort_unstable();
    Ok(addresses)
}

/// How long a look-up may hold up the start of the agent, or a reload.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
