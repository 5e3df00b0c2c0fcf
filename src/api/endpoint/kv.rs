//! Handles `/v1/kv/*`, the key/value store and its locks.

use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use lictor_base::model::http::{PREFIX_DENIED_HEADER, WHOLE_PREFIX_DENIED};
use lictor_base::model::kv::KvPair;
use lictor_base::model::name::{KvKey, KvPrefix};
use lictor_base::model::number::Revision;
use lictor_base::model::report::audit::AuditKind;
use lictor_state::acl::NamedResource;
use lictor_state::catalog::command::{KvDelete, KvDeleteTree, KvLock, KvSet};
use lictor_state::catalog::folders::WalkStep;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, View};

use crate::Api;
use crate::endpoint::deletions::TreeDeletion;
use crate::endpoint::session::parse_lock_session_id;
use crate::error::ApiError;
use crate::json::kv::{KvPairJson, LossyKey};
use crate::read::blocking::read_view;
use crate::read::list::{BlockingQuery, ListRead, TopicScope};
use crate::read::scan::SharedCall;
use crate::relay::cache::{REPEATABLE_HEADER, REPEATABLE_PARAM, REPEATABLE_PREFIX_PARAM};
use crate::request::audit::{AuditedAction, AuditedTarget};
use crate::request::body::read_kv_value;
use crate::request::call::{ApiCall, ReadOptions};
use crate::request::guard::PermissionExt as _;
use crate::request::inputs::ReadInputs;
use crate::request::params::parse_number;
use crate::response::chunked::{self, ChunkedList};
use crate::response::{JsonBody, json, json_with_headers, not_found_response};
use crate::router::{self, Routes};

pub(crate) fn routes() -> Routes {
    let set = AuditedAction::proposed(AuditKind::Key, "set key").with_target(AuditedTarget::Key);
    let delete = AuditedAction::proposed(AuditKind::Key, "delete key")
        .with_target(AuditedTarget::DeletedKeys);
    let methods = router::get(get_kv).put(put_kv).audit(set).delete(delete_kv).audit(delete);
    Routes::default().route("/v1/kv/", methods)
}

/// Returns one entry, all entries under a prefix (`?recurse`), or only their keys (`?keys`).
async fn get_kv(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let path = call.path_suffix_bytes()?;
    if call.params.has("keys") {
        return list_keys(&api, &call.into(), &path).await;
    }
    if call.params.has("recurse") {
        return get_kv_tree(&api, &call.into(), &path).await;
    }
    let key = parse_key(&path)?;
    call.acl.can_read_key(&path).or_deny("key:read", &path)?;
    let options = call.parse_read_options(&api.options)?;
    let topics = vec![Topic::Key(key)];
    let (view, index) = read_view(&api, options, topics, |view| view.key_revision(&path)).await?;
    let mut headers = index.index_and_leader_headers(&call);
    let entry = view.kv_pair(&path);
    headers.extend(repeatable_header(&call, entry.into_iter()));
    let Some(entry) = entry else { return Ok(not_found_response(headers)) };
    if call.params.has("raw") {
        return Ok(
            (headers, nosniff_plain_text_headers(), Bytes::clone(&entry.value)).into_response()
        );
    }
    json_with_headers(call.pretty, headers, &[KvPairJson::new(entry)])
}

async fn get_kv_tree(api: &Api, call: &SharedCall, prefix: &[u8]) -> Result<Response, ApiError> {
    let options = call.parse_read_options(&api.options)?;
    call.acl.can_list_keys(prefix).or_deny("key:list", prefix)?;
    let query = BlockingQuery {
        topics: vec![Topic::KeyPrefix(KvPrefix::new(prefix))],
        revision_of: |view: &View| view.kv_prefix_revision(prefix),
        scope: TopicScope::Full,
    };
    // A query with the full scope never compares bodies.
    let read = ListRead::new(api, call, &query, &|_| Ok(Vec::new()));
    let (tree, headers) =
        read_prefix(&read, call, prefix, options, |view, _| KvTree::collect(view, call, prefix))
            .await?;
    let entries = match tree {
        KvTree::Buffered(body) if body.is_empty_list => return Ok(not_found_response(headers)),
        KvTree::Buffered(body) => return Ok(body.into_response(headers)),
        KvTree::Streamed(entries) => entries,
    };
    let body = chunked::stream_json_list(call.pretty, entries, |pretty, e| {
        chunked::serialize_as_one_element_list(pretty, KvPairJson::new(e))
    });
    let json = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    Ok((Extension(ChunkedList), headers, json, body).into_response())
}

/// Waits as `options` require, and returns the result of `collect` with the response's headers.
async fn read_prefix<T: Clone + Send + Sync + 'static>(
    read: &ListRead<'_>,
    call: &SharedCall,
    prefix: &[u8],
    options: ReadOptions,
    collect: impl Fn(&View, bool) -> Result<T, ApiError> + Sync,
) -> Result<(T, HeaderMap), ApiError> {
    let collect = |view: &View, is_large| {
        let visible = view.kv_pairs_with_prefix(prefix).filter(|it| call.can_see_key(&it.key));
        Ok((collect(view, is_large)?, repeatable_header(call, visible)))
    };
    let ((result, repeatable), index) = read.collect(options, collect).await?;
    let mut headers = call.index_and_leader_headers(&index);
    headers.extend(repeatable);
    if !call.acl.can_read_all_with_prefix(NamedResource::Key, prefix) {
        let can_read_some = call.acl.can_read_any_with_prefix(NamedResource::Key, prefix);
        let extent = if can_read_some { "true" } else { WHOLE_PREFIX_DENIED };
        headers.insert(PREFIX_DENIED_HEADER, HeaderValue::from_static(extent));
    }
    Ok((result, headers))
}

/// Tells a client agent that has asked whether it may repeat a response during an outage.
fn repeatable_header<'a>(
    call: &ReadInputs,
    mut entries: impl Iterator<Item = &'a Arc<KvPair>>,
) -> Option<(HeaderName, HeaderValue)> {
    let mut prefixes: Vec<_> = call.params.all_values(REPEATABLE_PREFIX_PARAM).collect();
    prefixes.extend(call.params.has(REPEATABLE_PARAM).then_some(""));
    let is_repeatable = |pair: &Arc<KvPair>| {
        !pair.is_used_for_locking()
            && prefixes.iter().any(|it| pair.key.as_bytes().starts_with(it.as_bytes()))
    };
    (!prefixes.is_empty() && entries.all(is_repeatable))
        .then(|| (HeaderName::from_static(REPEATABLE_HEADER), HeaderValue::from_static("true")))
}

/// The result of a recursive read.
#[derive(Clone)]
enum KvTree {
    Buffered(JsonBody),
    Streamed(Arc<[Arc<KvPair>]>),
}

impl KvTree {
    fn collect(view: &View, call: &ReadInputs, prefix: &[u8]) -> Result<Self, ApiError> {
        let entries = view.kv_pairs_with_prefix(prefix).filter(|e| call.can_see_key(&e.key));
        let entries: Vec<&Arc<KvPair>> = entries.collect();
        let bytes: usize = entries.iter().map(|e| e.key.as_bytes().len() + e.value.len()).sum();
        if BUFFERED_TREE_BYTES_MAX <= bytes || BUFFERED_TREE_ENTRIES_MAX <= entries.len() {
            return Ok(Self::Streamed(entries.into_iter().map(Arc::clone).collect()));
        }
        let entries: Vec<_> = entries.into_iter().map(|e| KvPairJson::new(e)).collect();
        Ok(Self::Buffered(JsonBody::new(call.serialize_body(&entries)?, false)))
    }
}

async fn list_keys(api: &Api, call: &SharedCall, prefix: &[u8]) -> Result<Response, ApiError> {
    let options = call.parse_read_options(&api.options)?;
    call.acl.can_list_keys(prefix).or_deny("key:list", prefix)?;
    // Also accept `seperator`, a misspelling that old clients send and Consul accepts.
    let separator = call
        .params
        .non_empty_value("separator")
        .or_else(|| call.params.non_empty_value("seperator"));
    let read_topics = BlockingQuery {
        topics: vec![Topic::KeyPrefix(KvPrefix::new(prefix))],
        revision_of: |view: &View| view.kv_prefix_revision(prefix),
        // Only keys are listed, so a changed value does not affect the response.
        scope: TopicScope::Partial,
    };
    let build_body =
        |view: &View| call.serialize_body(&collect_visible_keys(view, call, prefix, separator));
    let source = |view: &View| view.kv_prefix_revision(prefix).0;
    let read = ListRead::new(api, call, &read_topics, &build_body).with_source(&source);
    let render = |view: &View, is_large| read.render_view(view, is_large);
    let (body, headers) = read_prefix(&read, call, prefix, options, render).await?;
    // A prefix without matches is a 404, but listing an empty store is not.
    if body.is_empty_list && !prefix.is_empty() {
        return Ok(not_found_response(headers));
    }
    Ok(body.into_response(headers))
}

/// Returns the keys under `prefix` that the caller may read, each truncated after the first
/// separator following the prefix.
fn collect_visible_keys<'v>(
    view: &'v View,
    call: &ReadInputs,
    prefix: &'v [u8],
    separator: Option<&str>,
) -> Vec<LossyKey<'v>> {
    let mut keys: Vec<LossyKey<'_>> = Vec::new();
    view.walk_keys(prefix, |key| {
        if !call.can_see_key(key) {
            return WalkStep::Next;
        }
        let folder =
            separator.and_then(|it| truncate_at_separator(key.as_bytes(), prefix.len(), it));
        keys.push(LossyKey(folder.unwrap_or(key.as_bytes())));
        folder.map_or(WalkStep::Next, |folder| WalkStep::SkipPrefix(folder.len()))
    });
    keys
}

/// Truncates a key just after the first separator that follows the prefix, if there is one.
fn truncate_at_separator<'a>(
    key: &'a [u8],
    prefix_bytes: usize,
    separator: &str,
) -> Option<&'a [u8]> {
    let mut windows = key.get(prefix_bytes..)?.windows(separator.len());
    let at = windows.position(|window| window == separator.as_bytes())?;
    key.get(..prefix_bytes + at + separator.len())
}

/// Sets a key's value, optionally with a CAS check or while acquiring or releasing a lock.
async fn put_kv(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    let key = parse_key(&call.path_suffix_bytes()?)?;
    call.require_local_datacenter(&api.options)?;
    reject_conflicting_params(&call, &["cas", "acquire", "release"])?;
    let flags = parse_u64_param(&call, "flags")?.unwrap_or(0);
    let cas = parse_u64_param(&call, "cas")?.map(Revision);
    let value = read_kv_value(body, api.options.kv_value_bytes_max).await?;
    let command = if let Some(session) = call.params.first_value("acquire") {
        Command::KvAcquire(KvLock { key, value, flags, session: parse_lock_session_id(session)? })
    } else if let Some(text) = call.params.first_value("release") {
        match parse_lock_session_id(text) {
            Ok(session) => Command::KvRelease(KvLock { key, value, flags, session }),
            Err(error) if text.is_empty() => return Err(error),
            // A malformed session ID cannot be the lock's holder, so the release fails. Like
            // Consul, respond with `false` instead of an error, because lock libraries expect that.
            Err(_) => {
                call.acl.can_write_key(&key).or_deny("key:write", &key)?;
                return json(call.pretty, &false);
            }
        }
    } else {
        Command::KvSet(KvSet { key, value, flags, cas })
    };
    propose_kv_write(&api, &call, command).await
}

/// Deletes a key, or all keys under a prefix (`?recurse`).
async fn delete_kv(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let path = call.path_suffix_bytes()?;
    if call.params.is_enabled("recurse") {
        reject_conflicting_params(&call, &["recurse", "cas"])?;
        let prefix = KvPrefix::new(path);
        let deletion = TreeDeletion::prepare(&api, &call, &prefix);
        let response =
            propose_kv_write(&api, &call, Command::KvDeleteTree(KvDeleteTree { prefix })).await?;
        if let Some(deletion) = deletion {
            deletion.log(&api, &call);
        }
        return Ok(response);
    }
    let key = parse_key(&path)?;
    let cas = parse_u64_param(&call, "cas")?.map(Revision);
    propose_kv_write(&api, &call, Command::KvDelete(KvDelete { key, cas })).await
}

async fn propose_kv_write(
    api: &Api,
    call: &ApiCall,
    command: Command,
) -> Result<Response, ApiError> {
    json(call.pretty, &api.propose(call, command).await?)
}

pub(super) fn parse_key(path: &[u8]) -> Result<KvKey, ApiError> {
    if path.is_empty() {
        return Err(ApiError::invalid("Missing key name"));
    }
    KvKey::new(path).map_err(|error| ApiError::Invalid(format!("Invalid key name: {error}")))
}

pub(super) fn parse_u64_param(call: &ApiCall, name: &str) -> Result<Option<u64>, ApiError> {
    call.params.first_value(name).map(parse_number).transpose()
}

fn reject_conflicting_params(call: &ApiCall, names: &[&str]) -> Result<(), ApiError> {
    if 1 < names.iter().filter(|name| call.params.has(name)).count() {
        return Err(ApiError::Invalid(format!(
            "Conflicting flags: {}",
            call.all_params().to_query_string()
        )));
    }
    Ok(())
}

/// Returns headers that prevent a browser from interpreting a raw value as a web page.
fn nosniff_plain_text_headers() -> [(HeaderName, HeaderValue); 3] {
    [
        (header::CONTENT_TYPE, HeaderValue::from_static("text/plain")),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox")),
    ]
}

/// A recursive read is streamed instead of buffered if its keys and values total at least this many
/// bytes.
const BUFFERED_TREE_BYTES_MAX: usize = 256 * 1024;

/// A recursive read is streamed instead of buffered if it has at least this many entries.
const BUFFERED_TREE_ENTRIES_MAX: usize = 1024;
