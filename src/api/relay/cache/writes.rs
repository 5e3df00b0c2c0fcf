//! Removes the cached reads of the keys that a client writes through this agent.

use std::sync::Arc;

use axum::body::{Body, HttpBody as _, to_bytes};
use axum::http::{Method, Request, header};
use axum::response::Response;
use lictor_base::model::config::watch::KV_ROUTE;
use lictor_base::model::marker::NO_LEADER;
use lictor_state::catalog::operation::TxnOperation;

use crate::Api;
use crate::error::ApiError;
use crate::json::transaction::parse_txn_ops;
use crate::relay::{Relay, RelayError, relay_request};
use crate::request::body::read_transaction_body;
use crate::request::params::{QueryParams, decode_percent_bytes};
use crate::request::rate::RateClass;

pub(crate) fn can_change_cached_keys(api: &Api, route: &str, method: &Method) -> bool {
    !method.is_safe()
        && [KV_ROUTE, TXN_ROUTE, "/v1/snapshot"].contains(&route)
        && !(api.services.rules.load().kv_fallback_prefixes.is_empty()
            && api.cache.keys.lock().is_empty())
}

/// Relays a write, and removes the affected entries unless the write has certainly failed.
pub(crate) async fn relay_key_write(
    api: Api,
    relay: Arc<dyn Relay>,
    mut request: Request<()>,
    mut body: Body,
    rate: RateClass,
) -> Result<Response, ApiError> {
    let uri = request.uri();
    let bytes_max = api.options.txn_bytes_max;
    let paths = if let Some(path) = uri.path().strip_prefix(KV_ROUTE) {
        let is_prefix = QueryParams::parse(uri.query().unwrap_or_default())?.has("recurse");
        decode_percent_bytes(path, "path").ok().map(|path| vec![(path, is_prefix)])
    } else if uri.path() == TXN_ROUTE
        && body.size_hint().exact().is_some_and(|it| it <= bytes_max as u64)
    {
        let bytes = read_transaction_body(body, bytes_max).await?;
        let operations = parse_txn_ops(&bytes, &api.options, &api.services.reader.load()).ok();
        body = bytes.into();
        operations.map(|all| {
            all.iter().filter_map(|it| written_path(it.operation.as_ref().ok()?)).collect()
        })
    } else {
        None
    };
    let mut write = PendingWrite { api, paths: paths.unwrap_or_else(|| vec![(Vec::new(), true)]) };
    // The response must be readable here.
    request.headers_mut().remove(header::ACCEPT_ENCODING);
    let (has_failed, result) = match relay_request(relay, request, body, rate).await {
        Ok(response)
            if response.body().size_hint().exact().is_some_and(|it| it <= REFUSAL_BYTES_MAX) =>
        {
            let (head, body) = response.into_parts();
            let text = to_bytes(body, usize::MAX).await.map_err(|_| RelayError::ConnectionLost)?;
            let is_refusal = ["false", NO_LEADER].map(str::as_bytes).contains(&text.trim_ascii());
            (
                is_refusal || head.status.is_client_error(),
                Ok(Response::from_parts(head, text.into())),
            )
        }
        Ok(response) => (response.status().is_client_error(), Ok(response)),
        Err(error) => (!matches!(error, ApiError::Relay(RelayError::ConnectionLost)), Err(error)),
    };
    if has_failed {
        write.paths.clear();
    }
    result
}

/// Removes the entries when it is dropped, because a write goes on if its client disconnects.
struct PendingWrite {
    api: Api,
    paths: Vec<WrittenPath>,
}

/// A key, and whether it is the prefix of a recursive delete.
type WrittenPath = (Vec<u8>, bool);

impl Drop for PendingWrite {
    fn drop(&mut self) {
        self.api.cache.keys.lock().remove_matching(|read| {
            self.paths.iter().any(|(path, is_prefix)| {
                *path == read.kv_path
                    || (read.is_prefix && path.starts_with(&read.kv_path))
                    || (*is_prefix && read.kv_path.starts_with(path))
            })
        });
    }
}

fn written_path(operation: &TxnOperation) -> Option<WrittenPath> {
    let key = match operation {
        TxnOperation::KvSet(it) => &it.key,
        TxnOperation::KvAcquire(it) | TxnOperation::KvRelease(it) => &it.key,
        TxnOperation::KvDelete(it) => &it.key,
        TxnOperation::KvDeleteTree(it) => return Some((it.prefix.as_bytes().to_vec(), true)),
        _ => return None,
    };
    Some((key.as_bytes().to_vec(), false))
}

const TXN_ROUTE: &str = "/v1/txn";

const REFUSAL_BYTES_MAX: u64 = 32;
