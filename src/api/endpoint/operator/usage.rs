//! Handles `/v1/operator/usage`, which reports the size of the catalog.

use std::collections::BTreeMap;

use axum::response::Response;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;

use crate::Api;
use crate::error::ApiError;
use crate::json::operator::{UsageCountsJson, UsageJson};
use crate::read::blocking::read_view;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;

/// Counts nodes, services and instances.
pub(crate) async fn get_usage(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_operator().or_deny("operator:read", "")?;
    let options = call.parse_read_options(&api.options)?;
    let topics = vec![Topic::Nodes, Topic::Services];
    let revision = |view: &View| view.table_revisions().nodes.max(view.table_revisions().services);
    let (view, index) = read_view(&api, options, topics, revision).await?;
    let datacenter = api.options.datacenter.folded().to_owned();
    let usage = BTreeMap::from([(datacenter, UsageCountsJson::new(&view))]);
    index.json_response(&call, &UsageJson::new(usage, &index))
}
