//! The session that holds the keys of a command: created, renewed, destroyed.

use std::time::Duration;

use lictor_base::model::session::SessionBehavior;
use serde_json::json;

use crate::cli::api::IdResponse;
use crate::cli::client::{AgentClient, ApiRequest, decode_json};
use crate::cli::error::CliError;

/// A session that is ours.
pub(super) struct CliSession<'a> {
    client: &'a AgentClient,
    pub(super) id: String,
}

impl<'a> CliSession<'a> {
    /// Creates it. An error begins with `doing`.
    pub(super) async fn create(
        client: &'a AgentClient,
        context: &str,
        name: &str,
        behavior: SessionBehavior,
    ) -> Result<Self, CliError> {
        let (ttl, behavior) = (format!("{}s", TTL.as_secs()), behavior.as_str());
        let body = json!({ "Name": name, "TTL": ttl, "Behavior": behavior }).to_string();
        let request = ApiRequest::put(context, "/v1/session/create", body.into_bytes());
        let response = client.send(&request).await?.into_body(context)?;
        let created: IdResponse = decode_json(context, &response)?;
        Ok(Self { client, id: created.id })
    }

    /// Renews it, and returns when it is gone, or may be since nobody answers.
    pub(super) async fn renew_until_expired(&self) {
        loop {
            tokio::time::sleep(TTL / 2).await;
            if tokio::time::timeout(TTL / 2, self.renew()).await != Ok(RenewOutcome::Renewed) {
                return;
            }
        }
    }

    /// Asks until there is an answer.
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

    /// Destroys it. Where that fails it expires.
    pub(super) async fn destroy(&self) {
        let path = format!("/v1/session/destroy/{}", self.id);
        let _ = self.client.send(&ApiRequest::put("", path, vec![])).await;
    }
}

/// What came of a renewal.
#[derive(PartialEq, Eq)]
enum RenewOutcome {
    Renewed,
    /// There is no such session.
    NotFound,
}

/// How long it lives without being renewed.
const TTL: Duration = Duration::from_secs(15);

/// Between two tries.
const RETRY_DELAY: Duration = Duration::from_secs(1);
