//! Creates, renews and destroys the session that holds a CLI command's keys.

use std::time::Duration;

use lictor_base::model::session::SessionBehavior;
use serde_json::json;

use crate::api::IdResponse;
use crate::client::{AgentClient, ApiRequest, decode_json};
use crate::error::CliError;

/// A session owned by this command.
pub(crate) struct CliSession<'a> {
    client: &'a AgentClient,
    pub(crate) id: String,
}

impl<'a> CliSession<'a> {
    /// Creates a session. `context` is the prefix of error messages.
    pub(crate) async fn create(
        client: &'a AgentClient,
        context: &str,
        name: &str,
        behavior: SessionBehavior,
    ) -> Result<Self, CliError> {
        let ttl = format!("{}s", TTL.as_secs());
        let behavior = behavior.as_str();
        let body = json!({ "Name": name, "TTL": ttl, "Behavior": behavior }).to_string();
        let request = ApiRequest::put(context, "/v1/session/create", body.into_bytes());
        let response = client.send(&request).await?.into_body(context)?;
        let created: IdResponse = decode_json(context, &response)?;
        Ok(Self { client, id: created.id })
    }

    /// Renews the session periodically. Returns when it no longer exists, or may have expired
    /// because a renewal timed out.
    pub(crate) async fn renew_until_expired(&self) {
        loop {
            tokio::time::sleep(TTL / 2).await;
            if tokio::time::timeout(TTL / 2, self.renew()).await != Ok(RenewOutcome::Renewed) {
                return;
            }
        }
    }

    /// Renews the session, retrying until the agent responds with 200 or 404.
    async fn renew(&self) -> RenewOutcome {
        let path = format!("/v1/session/renew/{}", self.id);
        let request = ApiRequest::put("", path, vec![]);
        loop {
            match self.client.send(&request).await.map(|response| response.status) {
                Ok(200) => return RenewOutcome::Renewed,
                Ok(404) => return RenewOutcome::NotFound,
                _ => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Destroys the session. Errors are ignored, because the session then expires by itself.
    pub(crate) async fn destroy(&self) {
        let path = format!("/v1/session/destroy/{}", self.id);
        let _ = self.client.send(&ApiRequest::put("", path, vec![])).await;
    }
}

#[derive(PartialEq, Eq)]
enum RenewOutcome {
    Renewed,
    NotFound,
}

/// Time after which the session expires unless it is renewed.
const TTL: Duration = Duration::from_secs(15);

/// Delay before retrying a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(1);
