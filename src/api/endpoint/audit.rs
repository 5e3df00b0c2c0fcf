//! Handles `/v1/audit`, which merges the audit logs of the servers. Consul has no such endpoint.

use axum::response::Response;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::audit::AuditQuery;
use lictor_state::acl::stored::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET};

use crate::Api;
use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::request::params::parse_service_name;
use crate::response::json_response_without_index;
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    Routes::default().route("/v1/audit", get(list_records))
}

async fn list_records(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_acl().or_deny("acl:read", "")?;
    call.require_local_datacenter(&api.options)?;
    if let Some(text) = call.params.non_empty_value("accessor") {
        reject_secret(&api, text.trim()).await?;
    }
    let query = parse_query(&api, &call)?;
    // Admit the request before it causes work on every server.
    api.read_pool.run_alone(call.read_caller(), || ()).await?;
    let (mut report, is_filtered) =
        api.services.backend.collect_audit_records(query, &call.principal).await;
    call.record_if_hidden_by_acl(!is_filtered);
    let respond = || {
        call.acl.hide_audited_origins(&mut report);
        json_response_without_index(&call, &report)
    };
    api.read_pool.resume(call.peer, respond).await
}

fn parse_query(api: &Api, call: &ApiCall) -> Result<AuditQuery, ApiError> {
    let param = |name| call.params.non_empty_value(name);
    let now = api.services.backend.now();
    let kinds = call.params.all_values("kind").flat_map(|it| it.split(',')).map(|kind| {
        kind.parse().map_err(|hint| ApiError::Invalid(format!("Invalid kind: {hint}")))
    });
    Ok(AuditQuery {
        from: call.params.parse_since()?.to_time(now),
        until: call.params.parse_time("until")?.map(|it| it.to_time(now)),
        accessor: param("accessor").map(|it| parse_accessor(it.trim())).transpose()?,
        key_prefix: call.params.first_value("key").map(str::to_owned),
        service: param("service").map(parse_service_name).transpose()?,
        kinds: kinds.collect::<Result<_, _>>()?,
    })
}

/// An empty result would suggest that a leaked token has done nothing.
async fn reject_secret(api: &Api, text: &str) -> Result<(), ApiError> {
    let tokens = &api.services.tokens;
    let principal = Principal::from_secret(Some(text));
    if let Some(lookup) = tokens.fetch_token(&principal) {
        // An unknown token has no accessor ID.
        let _ = lookup.await;
    }
    match tokens.token_accessor(&principal) {
        Some(id) if !id.eq_str(text) && text != ANONYMOUS_SECRET => Err(ApiError::Invalid(
            format!("Invalid accessor: this is the secret of the token with the accessor ID {id}"),
        )),
        Some(_) | None => Ok(()),
    }
}

fn parse_accessor(text: &str) -> Result<String, ApiError> {
    if text.eq_ignore_ascii_case("anonymous") {
        return Ok(ANONYMOUS_ACCESSOR.to_owned());
    }
    if !text.chars().all(|it| it.is_ascii_hexdigit() || it == '-') {
        return Err(ApiError::invalid("Invalid accessor: use an accessor ID, or its beginning"));
    }
    Ok(text.to_ascii_lowercase())
}
