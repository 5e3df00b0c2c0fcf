//! Handles `/v1/operator/usage`, which reports the size of the catalog.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::http::Method;
use axum::response::Response;
use futures_util::future::join_all;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use serde::Deserialize;

use crate::Api;
use crate::error::ApiError;
use crate::json::operator::{UsageCountsJson, UsageJson};
use crate::read::blocking::read_view;
use crate::read::scan::Scan;
use crate::relay::forward_to_datacenter;
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;

/// Counts nodes, services and instances. With `?global`, adds the counts of the other datacenters.
pub(crate) async fn get_usage(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_operator().or_deny("operator:read", "")?;
    let options = call.parse_read_options(&api.options)?;
    let topics = vec![Topic::Nodes, Topic::Services];
    let revision = |view: &View| view.table_revisions().nodes.max(view.table_revisions().services);
    let (view, index) = read_view(&api, options, topics, revision).await?;
    let datacenter = api.options.datacenter.folded().to_owned();
    let scan = Scan::new(&api, &call, &[Topic::Services]);
    let counts = scan.run_alone(|| Ok(UsageCountsJson::new(&view))).await?;
    let mut usage = BTreeMap::from([(datacenter, counts)]);
    // Do not retain this version of the catalog while other datacenters respond.
    drop(view);
    if call.params.has("global") {
        let mut queries = Vec::new();
        for remote in api.datacenters() {
            if remote.datacenter != api.options.datacenter {
                queries.push(query_remote_usage(
                    &api,
                    &call,
                    remote.datacenter.folded().to_owned(),
                ));
            }
        }
        let responses = join_all(queries).await;
        usage.extend(responses.into_iter().flatten());
    }
    index.json_response(&call, &UsageJson::new(usage, &index))
}

/// Returns the name and counts of another datacenter. As in Consul, a datacenter that is
/// unreachable or rejects the caller's token is logged and omitted.
async fn query_remote_usage(
    api: &Api,
    call: &ApiCall,
    datacenter: String,
) -> Option<(String, UsageCountsJson)> {
    match fetch_remote_usage(api, call, &datacenter).await {
        Ok(mut response) => response.usage.remove_entry(&datacenter),
        Err(error) => {
            tracing::warn!(datacenter, %error, "failed to query the usage of another datacenter");
            None
        }
    }
}

async fn fetch_remote_usage(
    api: &Api,
    call: &ApiCall,
    datacenter: &str,
) -> Result<RemoteUsage, ApiError> {
    let response = forward_to_datacenter(api, call, datacenter, Method::GET, Bytes::new()).await?;
    let status = response.status();
    if !status.is_success() {
        return Err(ApiError::Refused(format!("the response has the status {status}")));
    }
    let body = read_json_body_bytes(response.into_body()).await?;
    serde_json::from_slice(&body).map_err(|error| ApiError::Refused(error.to_string()))
}

/// The counts in another datacenter's response.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteUsage {
    usage: BTreeMap<String, UsageCountsJson>,
}
