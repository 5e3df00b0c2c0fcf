//! Resolves the host names of servers, and the interfaces of link-local addresses, with the system
//! resolver.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::model::config::forward::Recursor;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// Maps the host name and port of a recursor to its resolved addresses. A list is empty if the name
/// has never resolved.
pub(in crate::forward) type HostAddresses = BTreeMap<(String, u16), Vec<SocketAddr>>;

/// Resolves all recursors that are configured by host name. If a lookup fails, the addresses in
/// `previous` are kept.
pub(in crate::forward) async fn resolve_host_names<'a>(
    recursors: impl Iterator<Item = &'a Recursor>,
    previous: &HostAddresses,
) -> HostAddresses {
    let names: BTreeSet<_> = host_names(recursors).collect();
    let lookups = names.into_iter().map(async |name| {
        let addresses = match resolve_host(&name).await {
            Ok(addresses) => addresses,
            Err(error) => {
                if !previous.contains_key(&name) {
                    let text = "cannot resolve the recursor's name yet; retrying";
                    tracing::warn!(recursor = %name.0, %error, "{text}");
                }
                previous.get(&name).cloned().unwrap_or_default()
            }
        };
        (name, addresses)
    });
    join_all(lookups).await.into_iter().collect()
}

pub(in crate::forward) fn host_names<'a>(
    recursors: impl Iterator<Item = &'a Recursor>,
) -> impl Iterator<Item = (String, u16)> {
    recursors.filter_map(|recursor| match recursor {
        Recursor::Host(host, port) => Some((host.clone(), *port)),
        Recursor::Address(_) | Recursor::System => None,
    })
}

async fn resolve_host((host, port): &(String, u16)) -> io::Result<Vec<SocketAddr>> {
    let found = timeout(LOOKUP_TIMEOUT, lookup_host((host.as_str(), *port))).await;
    let mut addresses: Vec<_> = found.map_err(|_| io::ErrorKind::TimedOut)??.collect();
    // Sort the addresses, so that a lookup that returns the same addresses in a different order
    // does not count as a change.
    addresses.sort_unstable();
    Ok(addresses)
}

/// Timeout for resolving a recursor's host name, which delays the agent's startup or a reload.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
