//! Handles `/v1/kv-history/*`, which reads and forgets the old values of keys. Consul has no such
//! endpoint.

use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lictor_base::model::name::{KvKey, KvPrefix};
use lictor_base::model::number::Revision;
use lictor_base::model::report::audit::AuditKind;
use lictor_base::model::report::key_history::{KeyHistoryQuery, KeyHistoryReport, KeyScope};
use lictor_state::acl::NamedResource;
use lictor_state::acl::stored::ANONYMOUS_SECRET;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::KvForget;

use crate::Api;
use crate::endpoint::kv::{parse_key, parse_u64_param};
use crate::error::ApiError;
use crate::request::audit::{AuditedAction, AuditedTarget};
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::{json, json_response_without_index};
use crate::router::{Routes, get};

pub(crate) const HISTORY_ROUTE: &str = "/v1/kv-history/";

pub(crate) fn routes() -> Routes {
    let forget = AuditedAction::proposed(AuditKind::Key, "forget old values")
        .with_target(AuditedTarget::Key);
    Routes::default().route(HISTORY_ROUTE, get(get_history).delete(forget_values).audit(forget))
}

async fn get_history(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let query = parse_query(&api, &call)?;
    let scope = query.scope();
    match &scope {
        KeyScope::Key(key) => call.acl.can_read_key(key).or_deny("key:read", key)?,
        KeyScope::Prefix(prefix) => call.acl.can_list_keys(prefix).or_deny("key:list", prefix)?,
    }
    // Admit the request before it causes work on every server.
    api.read_pool.run_alone(call.read_caller(), || ()).await?;
    let mut report = api.services.backend.query_key_history(query, &call.principal).await?;
    // An anonymous caller must not learn that hidden keys exist, so it learns only that they could.
    if let (KeyHistoryReport::Undo(page), KeyScope::Prefix(prefix)) = (&mut report, &scope)
        && call.token_sent_by_client().is_none_or(|secret| secret == ANONYMOUS_SECRET)
    {
        page.has_hidden_keys =
            !call.acl.can_read_all_with_prefix(NamedResource::Key, prefix.as_bytes());
    }
    let respond = || match &report {
        KeyHistoryReport::Versions(versions) => json_response_without_index(&call, versions),
        KeyHistoryReport::Undo(page) => json_response_without_index(&call, page),
        KeyHistoryReport::Deleted(page) => json_response_without_index(&call, page),
    };
    api.read_pool.resume(call.peer, respond).await
}

async fn forget_values(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let command = Command::KvForget(KvForget { scope: parse_scope(&call)? });
    json(call.pretty, &api.propose(&call, command).await?)
}

fn parse_query(api: &Api, call: &ApiCall) -> Result<KeyHistoryQuery, ApiError> {
    let after = call.params.non_empty_value("after").map(parse_cursor).transpose()?;
    if call.params.is_enabled("deleted") {
        return Ok(KeyHistoryQuery::Deleted {
            prefix: KvPrefix::new(call.path_suffix_bytes()?),
            after,
        });
    }
    let now = api.services.backend.now();
    match (call.params.parse_time("since")?.map(|it| it.to_time(now)), parse_scope(call)?) {
        (Some(since), _) if since > now => Err(ApiError::Invalid(format!(
            "Invalid since: that time is in the future; the server's time is {}",
            now.to_rfc3339_with_millis()
        ))),
        (Some(since), scope) => Ok(KeyHistoryQuery::Undo { scope, since, after }),
        (None, KeyScope::Key(key)) => Ok(KeyHistoryQuery::Versions {
            key,
            index: parse_u64_param(call, "version")?.map(Revision),
        }),
        (None, KeyScope::Prefix(_)) => Err(ApiError::invalid("The parameter recurse needs since")),
    }
}

fn parse_scope(call: &ApiCall) -> Result<KeyScope, ApiError> {
    let path = call.path_suffix_bytes()?;
    if call.params.is_enabled("recurse") {
        Ok(KeyScope::Prefix(KvPrefix::new(path)))
    } else {
        parse_key(&path).map(KeyScope::Key)
    }
}

fn parse_cursor(text: &str) -> Result<KvKey, ApiError> {
    let key = URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| KvKey::new(bytes).ok());
    key.ok_or_else(|| ApiError::invalid("Invalid after: use the field Next of the previous page"))
}
