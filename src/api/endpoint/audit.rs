//! Handles `/v1/audit`, which merges the audit logs of the servers. Consul has no such endpoint.

use axum::response::Response;
use lictor_base::model::report::audit::{AuditQuery, AuditTime};
use lictor_base::model::time::{Now, parse_duration};
use lictor_state::acl::stored::{ANONYMOUS_ACCESSOR, SecretHash};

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
    let query = parse_query(&api, &call)?;
    // Admit the request before it causes work on every server.
    api.read_pool.run_alone(call.read_caller(), || ()).await?;
    let (report, is_filtered) =
        api.services.backend.collect_audit_records(query, &call.principal).await;
    call.record_if_hidden_by_acl(!is_filtered);
    api.read_pool.resume(call.peer, || json_response_without_index(&call, &report)).await
}

fn parse_query(api: &Api, call: &ApiCall) -> Result<AuditQuery, ApiError> {
    let (param, now) = (|name| call.params.non_empty_value(name), api.services.backend.now());
    let kinds = call.params.all_values("kind").flat_map(|it| it.split(',')).map(|kind| {
        kind.parse().map_err(|hint| ApiError::Invalid(format!("Invalid kind: {hint}")))
    });
    Ok(AuditQuery {
        from: parse_time("since", param("since").unwrap_or("24h"), now)?,
        until: param("until").map(|it| parse_time("until", it, now)).transpose()?,
        accessor: param("accessor").map(|it| parse_accessor(api, it.trim())).transpose()?,
        key_prefix: call.params.first_value("key").map(str::to_owned),
        service: param("service").map(parse_service_name).transpose()?,
        kinds: kinds.collect::<Result<_, _>>()?,
    })
}

fn parse_time(name: &str, text: &str, now: Now) -> Result<Now, ApiError> {
    let time = AuditTime::try_from(text.trim().to_owned()).map(|it| it.0);
    time.or_else(|_| parse_duration(text).map(|ago| now.before(ago))).map_err(|_| {
        let examples = "a duration such as `8h`, or a time such as `2026-11-23T16:00:00Z`";
        ApiError::Invalid(format!("Invalid {name}: use {examples}"))
    })
}

/// Refuses what can match no record, because an empty result would suggest that a leaked token has
/// done nothing.
fn parse_accessor(api: &Api, text: &str) -> Result<String, ApiError> {
    if text.eq_ignore_ascii_case("anonymous") {
        return Ok(ANONYMOUS_ACCESSOR.to_owned());
    }
    let token = api.services.reader.load().acl_token_by_secret(SecretHash::from_secret(text));
    if let Some(accessor) = token.map(|it| it.accessor.clone()).filter(|it| !it.eq_str(text)) {
        let message = format!("this is the secret of the token with the accessor ID {accessor}");
        return Err(ApiError::Invalid(format!("Invalid accessor: {message}")));
    }
    if !text.chars().all(|it| it.is_ascii_hexdigit() || it == '-') {
        return Err(ApiError::invalid("Invalid accessor: use an accessor ID, or its beginning"));
    }
    Ok(text.to_ascii_lowercase())
}
