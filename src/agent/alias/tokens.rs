//! Tracks the permissions of the tokens with which alias checks are evaluated.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::stream::{self, AbortHandle, BoxStream, SelectAll};
use futures_util::{Stream, StreamExt as _};
use lictor_base::model::principal::Principal;
use lictor_state::acl::{TokenError, TokenResolution, TokenResolver, TokenWatch};
use lictor_state::publish::ViewReader;

/// Watches each token that an alias check uses.
pub(crate) struct AliasTokens {
    resolver: Arc<dyn TokenResolver>,
    reader: ViewReader,
    watches: BTreeMap<String, (TokenWatch, AbortHandle)>,
    changes: SelectAll<BoxStream<'static, (String, TokenResolution)>>,
    /// The latest resolution of each token, by secret. The empty secret is the agent's default token.
    permissions: BTreeMap<String, TokenResolution>,
}

impl AliasTokens {
    pub(crate) fn new(resolver: Arc<dyn TokenResolver>, reader: ViewReader) -> Self {
        let (watches, changes, permissions) = Default::default();
        Self { resolver, reader, watches, changes, permissions }
    }

    pub(super) fn watch(&mut self, secret: &str) {
        self.watches.entry(secret.to_owned()).or_insert_with(|| {
            let token = TokenWatch::new(&self.resolver, Principal::from_secret(Some(secret)));
            let (changes, abort) =
                stream::abortable(stream_changes(token.clone(), self.reader.clone()));
            let secret = secret.to_owned();
            self.changes.push(changes.map(move |change| (secret.clone(), change)).boxed());
            (token, abort)
        });
    }

    pub(super) fn forget(&mut self, secret: &str) {
        self.permissions.remove(secret);
        if let Some((_, abort)) = self.watches.remove(secret) {
            abort.abort();
        }
    }

    /// Returns the permissions of a watched token, unless it has yet to be fetched. Call it after
    /// loading the `View`, so that the permissions are at least as recent.
    pub(crate) fn resolve(&self, secret: &str) -> Option<TokenResolution> {
        match self.watches.get(secret)?.0.resolve_locally() {
            Some(resolution) => Some(defer_until_ready(resolution, &self.reader)),
            None => self.permissions.get(secret).cloned(),
        }
    }

    /// Waits until a token has been fetched or has changed, and returns its secret. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> String {
        let Some((secret, resolution)) = self.changes.next().await else {
            return std::future::pending().await;
        };
        self.permissions.insert(secret.clone(), resolution);
        secret
    }
}

/// Yields the token's first resolution, and then each one that differs from the previous one.
fn stream_changes(token: TokenWatch, reader: ViewReader) -> impl Stream<Item = TokenResolution> {
    stream::unfold((token, reader, None), |(token, reader, before)| async move {
        let is_new =
            |now: &TokenResolution| match (&before, defer_until_ready(now.clone(), &reader)) {
                (Some(Ok(before)), Ok(now)) => !now.has_same_rules(before),
                (Some(Err(before)), Err(now)) => now != *before,
                _ => true,
            };
        let now = defer_until_ready(token.wait_until(is_new).await, &reader);
        Some((now.clone(), (token, reader, Some(now))))
    })
}

/// Reports an unknown token as unavailable while this server has no catalog to look it up in.
fn defer_until_ready(resolution: TokenResolution, reader: &ViewReader) -> TokenResolution {
    resolution.map_err(|error| if reader.load().is_ready() { error } else { TokenError::Denied })
}
