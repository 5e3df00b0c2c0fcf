//! `/v1/acl/missing`: the rules that tokens need before the default can be `deny`. Consul has no such endpoint.

use axum::response::Response;
use lictor_base::model::limits::MISSING_RULES_MAX;
use lictor_state::acl::{AccessLevel, MissingRule};
use lictor_state::catalog::View;
use lictor_state::cluster::ReadConsistency;
use serde_json::{Value, json};

use crate::endpoint::acl::permit_read;
use crate::fault::Fault;
use crate::request::call::Call;
use crate::{Api, ApiOptions, Services, answer};

pub(super) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    permit_read(&api, &call)?;
    let Services { program, propose, reader, .. } = &api.services;
    propose.read_barrier(ReadConsistency::Lease).await?;
    let (missed, silent) = program.missing_rules(call.principal.clone()).await;
    let view = reader.load();
    let by_token = missed.chunk_by(|one, other| one.accessor == other.accessor);
    let shown = json!({
        "Enabled": api.options.logs_missing_rules,
        "Truncated": MISSING_RULES_MAX <= missed.len(),
        "Unanswered": silent,
        "Tokens": by_token.filter_map(|rules| token(&api.options, &view, rules)).collect::<Vec<_>>(),
    });
    answer::json(call.pretty, &shown)
}

/// The rules that one token still lacks; nothing where it was given them all, or was deleted.
fn token(options: &ApiOptions, view: &View, missed: &[MissingRule]) -> Option<Value> {
    let accessor = &missed.first()?.accessor;
    let token = view.acl_token(accessor);
    let grants = token.as_ref().map(|token| view.grants_for_token(token));
    let is_lacking = |MissingRule { rule, .. }: &&MissingRule| match &grants {
        // Whoever wrote `deny` has decided.
        Some(grants) => {
            grants.deciding_rule(&options.datacenter, &rule.subject).is_none_or(|(given, _)| {
                AccessLevel::Deny < given.access && given.access < rule.access
            })
        }
        None => options.primary_datacenter.is_some(),
    };
    let rules: Vec<Value> = missed
        .iter()
        .filter(is_lacking)
        .map(|it| json!({ "Rule": it.rule.to_string(), "Count": it.count }))
        .collect();
    let description = token.as_ref().map_or("", |token| &token.description);
    (!rules.is_empty())
        .then(|| json!({ "AccessorID": accessor, "Description": description, "Rules": rules }))
}
