//! Sends a script's operator requests to the HTTP API of the servers, one at a time.

use std::time::Duration;

use serde_json::json;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use crate::sim::hosts::HostId;
use crate::sim::process::HttpResponse;
use crate::sim::servers::SimServers;
use crate::sim::simulation::current_leader;
use crate::sim::site::OPERATOR_TOKEN;

#[derive(Clone, Copy, Debug)]
pub(super) enum OperatorRequest {
    ForceLeave(HostId),
    Prune(HostId),
    RotateKey,
    Import,
    /// Deletes the node from the catalog, with its services.
    Deregister(HostId),
    SaveSnapshot,
    /// Restores the latest saved snapshot, if there is one.
    RestoreSnapshot,
}

/// Sends each request to the leader, with retries, until the channel is closed.
pub(super) async fn send_operator_requests(
    servers: SimServers,
    mut requests: UnboundedReceiver<OperatorRequest>,
) {
    let mut snapshot = Vec::new();
    while let Some(request) = requests.recv().await {
        let (line, body) = match request {
            OperatorRequest::ForceLeave(host) => {
                (format!("PUT /v1/agent/force-leave/{host}"), Vec::new())
            }
            OperatorRequest::Prune(host) => {
                (format!("PUT /v1/agent/force-leave/{host}?prune"), Vec::new())
            }
            OperatorRequest::Deregister(host) => {
                let body = json!({"Node": host.to_string()}).to_string();
                ("PUT /v1/catalog/deregister".to_owned(), body.into_bytes())
            }
            OperatorRequest::SaveSnapshot => ("GET /v1/snapshot".to_owned(), Vec::new()),
            OperatorRequest::RestoreSnapshot if snapshot.is_empty() => continue,
            OperatorRequest::RestoreSnapshot => ("PUT /v1/snapshot".to_owned(), snapshot.clone()),
            OperatorRequest::Import => {
                import_keys(&servers).await;
                continue;
            }
            OperatorRequest::RotateKey => {
                rotate_gossip_key(&servers).await;
                continue;
            }
        };
        if let Some(response) = send_to_leader(&servers, &line, &body).await
            && matches!(request, OperatorRequest::SaveSnapshot)
        {
            snapshot = response.body;
        }
    }
}

async fn import_keys(servers: &SimServers) {
    let value = vec![b'x'; IMPORT_VALUE_BYTES];
    for number in 0..IMPORT_KEYS {
        send_to_leader(servers, &format!("PUT /v1/kv/import/{number}"), &value).await;
    }
}

/// Follows the manual's procedure, and stops at the first request that fails.
pub(super) async fn rotate_gossip_key(servers: &SimServers) -> Option<()> {
    let pools = send_to_leader(servers, "GET /v1/operator/keyring", &[]).await?.json();
    let old = pools[0]["PrimaryKeys"].as_object()?.keys().next()?.as_str();
    for (method, key) in [("POST", NEW_GOSSIP_KEY), ("PUT", NEW_GOSSIP_KEY), ("DELETE", old)] {
        let line = format!("{method} /v1/operator/keyring");
        let body = json!({"Key": key});
        send_to_leader(servers, &line, body.to_string().as_bytes()).await?;
    }
    Some(())
}

/// Returns `None` if no attempt succeeds.
pub(super) async fn send_to_leader(
    servers: &SimServers,
    line: &str,
    body: &[u8],
) -> Option<HttpResponse> {
    for _ in 0..ATTEMPTS_MAX {
        if let Some(leader) = current_leader(servers).and_then(|it| servers.server(it))
            && let Some(response) = leader.send_as(OPERATOR_TOKEN, line, body).await
            && response.status == 200
        {
            return Some(response);
        }
        sleep(RETRY_INTERVAL).await;
    }
    None
}

/// The key that `rotate-key` installs.
pub(super) const NEW_GOSSIP_KEY: &str = "ZmVkY2JhOTg3NjU0MzIxMA==";

const IMPORT_KEYS: usize = 40;

const IMPORT_VALUE_BYTES: usize = 100_000;

const ATTEMPTS_MAX: u32 = 10;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
