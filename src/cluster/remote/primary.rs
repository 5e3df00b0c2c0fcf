//! Lets a server of a secondary datacenter forward its agents' ACL token subscriptions to the
//! primary datacenter.
//!
//! An agent stores the responses in a separate `CatalogCache`, so that the revisions of the two
//! datacenters are never compared.

use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::limits::{CATCH_UP_TIMEOUT, SUBSCRIPTION_WAIT_MAX};
use lictor_state::cluster::{RpcError, RpcMethod, RpcTransport};
use tokio::time::timeout;

use crate::remote::ServerRoute;
use crate::remote::message::SubscribeResponse;

impl ServerRoute {
    /// Forwards an [`RpcMethod::SubscribePrimary`] call to a server of the primary datacenter.
    ///
    /// # Errors
    /// Returns an error if no server is known or the call fails.
    pub async fn forward_subscription_to_primary_dc(
        &self,
        transport: &dyn RpcTransport,
        body: Bytes,
    ) -> Result<Bytes, RpcError> {
        let no_server = |_| {
            RpcError::Refused("no server of the primary datacenter is known to be alive".to_owned())
        };
        let server = timeout(ROUTE_TIMEOUT, self.wait_for_server()).await.map_err(no_server)?;
        // Use a timeout long enough for any subscription call. The client agent that made the
        // request enforces its own timeout.
        let call_timeout = SUBSCRIPTION_WAIT_MAX + CATCH_UP_TIMEOUT + ROUTE_TIMEOUT;
        let response = self
            .call_and_track_reachability(
                transport,
                server,
                RpcMethod::SubscribeCrossDc,
                body,
                call_timeout,
            )
            .await?;
        // The agent cannot choose another server of that datacenter itself.
        if SubscribeResponse::decode(&response).is_ok_and(|it| it.is_behind) {
            self.fail_over(server);
        }
        Ok(response)
    }
}

/// How long a request waits for a server of the primary datacenter to become known.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);
