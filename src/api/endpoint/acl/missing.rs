//! Handles `/v1/acl/missing`, which lists the ACL rules that tokens must be granted so that their
//! requests still succeed once the default policy is `deny`.
//!
//! Consul has no such endpoint.

use axum::response::Response;
use lictor_base::model::limits::MISSING_RULES_MAX;
use lictor_state::acl::{AccessLevel, MissingRule};
use lictor_state::catalog::View;
use lictor_state::cluster::ReadConsistency;
use serde_json::{Value, json};

use crate::endpoint::acl::require_acl_read;
use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::{Api, ApiOptions, ApiServices, response};

pub(super) async fn list_missing_rules(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_read(&api, &call)?;
    let ApiServices { backend, proposer: propose, reader, .. } = &api.services;
    propose.read_barrier(ReadConsistency::Lease).await?;
    let (missing, unreachable) = backend.collect_missing_acl_rules(call.principal.clone()).await;
    let view = reader.load();
    let by_token = missing.chunk_by(|a, b| a.accessor == b.accessor);
    let report = json!({
        "Enabled": api.options.logs_missing_rules,
        "Truncated": MISSING_RULES_MAX <= missing.len(),
        "Unanswered": unreachable,
        "Tokens": by_token.filter_map(|rules| still_missing_rules_json(&api.options, &view, rules)).collect::<Vec<_>>(),
    });
    response::json(call.pretty, &report)
}

/// Builds one token's report entry: those of the recorded `missing` ACL rules that the token still
/// lacks. Returns `None` if they have all been granted since, or if the token was deleted.
fn still_missing_rules_json(
    options: &ApiOptions,
    view: &View,
    missing: &[MissingRule],
) -> Option<Value> {
    let accessor = &missing.first()?.accessor;
    let token = view.acl_token(accessor);
    let grants = token.as_ref().map(|token| view.grants_for_token(token));
    let is_still_missing = |MissingRule { rule, .. }: &&MissingRule| match &grants {
        // An explicit `deny` is intentional, so it does not count as a missing rule.
        Some(grants) => grants.find_deciding_rule(&options.datacenter, &rule.subject).is_none_or(
            |(granted, _)| AccessLevel::Deny < granted.access && granted.access < rule.access,
        ),
        None => options.primary_datacenter.is_some(),
    };
    let rules: Vec<Value> = missing
        .iter()
        .filter(is_still_missing)
        .map(|it| json!({ "Rule": it.rule.to_string(), "Count": it.count }))
        .collect();
    let description = token.as_ref().map_or("", |token| &token.description);
    (!rules.is_empty())
        .then(|| json!({ "AccessorID": accessor, "Description": description, "Rules": rules }))
}
