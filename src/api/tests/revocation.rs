//! Tests that waiting and streaming requests follow changes of their token.

use std::sync::Arc;

use axum::body::to_bytes;
use futures_util::poll;
use lictor_base::model::principal::Principal;
use lictor_state::acl::{
    Authorizer, DefaultPolicy, RuleSet, TokenChangeFuture, TokenError, TokenResolver,
};
use tokio::sync::watch;

use crate::fixture::{TestApi, test_api_with_acls};

/// Allows everything for the secret `root`, and applies the channel's default policy to any other.
/// `None` means that the token is deleted.
struct ChangingToken(watch::Sender<Option<DefaultPolicy>>);

impl TokenResolver for ChangingToken {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        if principal.secret() == Some("root") {
            return Ok(Authorizer::allow_all());
        }
        let policy = self.0.borrow().ok_or(TokenError::Unknown)?;
        Ok(Authorizer::from_rules(RuleSet::new(policy)))
    }

    fn watch_token(&self, _: &Principal) -> Option<TokenChangeFuture> {
        let mut changes = self.0.subscribe();
        Some(Box::pin(async move { changes.changed().await.unwrap() }))
    }
}

pub(super) fn start() -> (TestApi, watch::Sender<Option<DefaultPolicy>>) {
    let token = watch::Sender::new(Some(DefaultPolicy::Allow));
    (test_api_with_acls(false, Some(1), Arc::new(ChangingToken(token.clone())), &["n1"]), token)
}

#[tokio::test(start_paused = true)]
async fn blocking_query_returns_only_if_its_permissions_change() {
    for (change, statuses) in [(None, [403; 4]), (Some(DefaultPolicy::Deny), [403, 403, 200, 403])]
    {
        let (server, token) = start();
        server.request(r#"PUT /v1/agent/service/register {"Name":"web"}"#).await;
        let service = server.request("GET /v1/agent/service/web").await;
        let hash = service.headers()["x-consul-contenthash"].to_str().unwrap();
        let lines = [
            "GET /v1/kv/a?index=1",
            "GET /v1/kv/a?%69ndex=1",
            "GET /v1/event/list?index=1",
            &format!("GET /v1/agent/service/web?hash={hash}"),
        ];
        for (line, status) in lines.into_iter().zip(statuses) {
            let mut waiting = Box::pin(server.request(line));
            for _ in 0..2 {
                token.send_replace(Some(DefaultPolicy::Allow));
                assert!(poll!(&mut waiting).is_pending(), "{line}");
            }
            token.send_replace(change);
            let started = tokio::time::Instant::now();
            assert_eq!(waiting.await.status(), status, "{line}");
            assert!(started.elapsed().is_zero(), "{line}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_query_hides_a_write_that_follows_the_deletion() {
    let (server, token) = start();
    server.request("PUT /v1/kv/a?token=root before").await;
    let mut waiting = Box::pin(server.request("GET /v1/kv/a?index=1"));
    assert!(poll!(&mut waiting).is_pending());
    token.send_replace(None);
    server.request("PUT /v1/kv/a?token=root after").await;
    assert_eq!(waiting.await.status(), 403);
}

#[tokio::test]
async fn metrics_stream_fails_only_if_its_permission_is_lost() {
    for policy in [Some(DefaultPolicy::Allow), Some(DefaultPolicy::Deny), None] {
        let (server, token) = start();
        let stream = server.request("GET /v1/agent/metrics/stream").await;
        token.send_replace(policy);
        let body = to_bytes(stream.into_body(), 1 << 20).await;
        assert_eq!(body.is_ok(), policy == Some(DefaultPolicy::Allow), "{policy:?}");
    }
}
