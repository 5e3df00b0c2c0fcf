//! Applies a change of the caller's token to a request that is waiting or streaming.

use std::pin::Pin;

use axum::http::Method;
use axum::http::request::Parts;
use futures_util::{Stream, StreamExt as _, stream};
use lictor_base::model::principal::Principal;
use lictor_state::acl::{Authorizer, Denial, TokenResolution, TokenWatch};

use crate::Api;
use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::guard::deny_unless;
use crate::request::params::QueryParams;
use crate::request::principal::path_ignores_invalid_token;

/// Returns whether a request may block, and a change of its token can affect the response.
pub(crate) fn is_blocking_query_with_acls(api: &Api, head: &Parts) -> bool {
    let can_block = |params: QueryParams| {
        ["index", "hash"].iter().any(|name| params.non_empty_value(name).is_some())
    };
    api.services.tokens.is_acl_enabled()
        && head.method == Method::GET
        && head.uri.query().is_some_and(|query| QueryParams::parse(query).is_ok_and(can_block))
        && !path_ignores_invalid_token(head.uri.path())
}

/// Awaits `response`, which is built with the permissions `acl`. Returns `None` as soon as the
/// token has other permissions.
pub(crate) async fn unless_permissions_change<T>(
    token: &TokenWatch,
    acl: &Authorizer,
    response: impl Future<Output = T>,
) -> Option<T> {
    let is_changed = |now: &TokenResolution| !now.as_ref().is_ok_and(|now| now.has_same_rules(acl));
    let response = tokio::select! {
        biased;
        response = response => response,
        _ = token.wait_until(is_changed) => return None,
    };
    (!is_changed(&token.resolve().await)).then_some(response)
}

/// Waits until the agent's default token is replaced after this call. A server watches the token
/// of a forwarded query, but only the forwarding agent knows which token that should be.
pub(crate) fn watch_default_token(api: &Api) -> impl Future<Output = ()> + use<> {
    let api = api.clone();
    let before = api.services.tokens.token_secret_for_principal(&Principal::Anonymous);
    async move {
        let tokens = &api.services.tokens;
        while let Some(change) = tokens.watch_agent_tokens() {
            if tokens.token_secret_for_principal(&Principal::Anonymous) != before {
                return;
            }
            change.await;
        }
        std::future::pending::<()>().await;
    }
}

/// Pairs each item with the caller's current permissions. As soon as those fail `is_allowed`, ends
/// the stream with an error, so that the client does not take the response for complete.
pub(crate) fn while_allowed<S: Stream<Item: Send> + Send + 'static>(
    api: &Api,
    call: &ApiCall,
    is_allowed: fn(&Api, &Authorizer) -> bool,
    items: S,
) -> impl Stream<Item = Result<(S::Item, Authorizer), ApiError>> + Send + use<S> {
    let token = TokenWatch::new(&api.services.tokens, call.principal.clone());
    let state = (api.clone(), token, Box::pin(items));
    stream::try_unfold(state, move |(api, token, mut items): (_, _, Pin<Box<S>>)| async move {
        let is_denied =
            |now: &TokenResolution| !now.as_ref().is_ok_and(|acl| is_allowed(&api, acl));
        let item = tokio::select! {
            biased;
            item = items.next() => item,
            _ = token.wait_until(is_denied) => return Err(Denial::Undisclosed.into()),
        };
        let Some(item) = item else { return Ok(None) };
        let acl = token.resolve().await?;
        deny_unless(is_allowed(&api, &acl))?;
        Ok(Some(((item, acl), (api, token, items))))
    })
}

pub(crate) fn can_read_agent(api: &Api, acl: &Authorizer) -> bool {
    acl.can_read_agent(&api.options.node)
}
