//! At a server: questions of agents about tokens that this datacenter does not have → the primary datacenter.
//!
//! An agent holds what that says in a [`CatalogCache`](crate::remote::CatalogCache) of its own, so that revisions of two
//! datacenters never meet.

use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::limits::{CATCH_UP_TIMEOUT, SUBSCRIPTION_WAIT_MAX};
use lictor_state::cluster::{RpcError, RpcMethod, RpcTransport};
use tokio::time::timeout;

use crate::remote::ServerRoute;

impl ServerRoute {
    /// Has one of these servers answer a [`RpcMethod::SubscribePrimary`] of another datacenter.
    ///
    /// # Errors
    /// What the call failed for, or a refusal where no server is known.
    pub async fn forward_subscription(
        &self,
        transport: &dyn RpcTransport,
        body: Bytes,
    ) -> Result<Bytes, RpcError> {
        let no_server = |_| {
            RpcError::Refused("no server of the primary datacenter is known to be alive".to_owned())
        };
        let server = timeout(ROUTE_TIMEOUT, self.wait_for_server()).await.map_err(no_server)?;
        // Whoever asked gives up earlier, if he has to.
        let call_timeout = SUBSCRIPTION_WAIT_MAX + CATCH_UP_TIMEOUT + ROUTE_TIMEOUT;
        self.call(transport, server, RpcMethod::SubscribeCrossDc, body, call_timeout).await
    }
}

/// How long a question waits for a server that could answer it.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);
