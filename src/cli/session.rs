//! The session that holds the keys of a command: created, renewed, destroyed.

use std::time::Duration;

use lictor_base::model::session::SessionBehavior;
use serde_json::json;

use crate::cli::api::IdResponse;
use crate::cli::client::{AgentClient, Request, decode};
use crate::cli::fault::Fault;

/// A session that is ours.
pub(super) struct OwnSession<'a> {
    client: &'a AgentClient,
    pub(super) id: String,
}

impl<'a> OwnSession<'a> {
    /// Creates it. An error begins with `doing`.
    pub(super) async fn create(
        client: &'a AgentClient,
        doing: &str,
        name: &str,
        behavior: SessionBehavior,
    ) -> Result<Self, Fault> {
        let (ttl, behavior) = (format!("{}s", TTL.as_secs()), behavior.as_str());
        let body = json!({ "Name": name, "TTL": ttl, "Behavior": behavior }).to_string();
        let request = Request::put(doing, "/v1/session/create", body.into_bytes());
        let answer = client.exchange(&request).await?.whole(doing)?;
        let created: IdResponse = decode(doing, &answer)?;
        Ok(Self { client, id: created.id })
    }

    /// Renews it, and returns when it is gone, or may be since nobody answers.
    pub(super) async fn keep_until_it_expires(&self) {
        loop {
            tokio::time::sleep(TTL / 2).await;
            if tokio::time::timeout(TTL / 2, self.renew()).await != Ok(Renewed::Yes) {
                return;
            }
        }
    }

    /// Asks until there is an answer.
    async fn renew(&self) -> Renewed {
        let path = format!("/v1/session/renew/{}", self.id);
        let request = Request::put("", path, vec![]);
        loop {
            match self.client.exchange(&request).await.map(|answer| answer.code) {
                Ok(200) => return Renewed::Yes,
                Ok(404) => return Renewed::Gone,
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Destroys it. Where that fails it expires.
    pub(super) async fn destroy(&self) {
        let path = format!("/v1/session/destroy/{}", self.id);
        let _ = self.client.exchange(&Request::put("", path, vec![])).await;
    }
}

/// What came of a renewal.
#[derive(PartialEq, Eq)]
enum Renewed {
    Yes,
    /// There is no such session.
    Gone,
}

/// How long it lives without being renewed.
const TTL: Duration = Duration::from_secs(15);

/// Between two tries.
const PAUSE: Duration = Duration::from_secs(1);
