//! `/v1/operator/usage`: how much there is.

use std::collections::BTreeMap;

use axum::response::Response;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;

use crate::Api;
use crate::fault::Fault;
use crate::json::operator::{CountsJson, UsageJson};
use crate::read::blocking::read;
use crate::request::call::Call;
use crate::request::guard::Permission as _;

/// Counts nodes, services and instances.
pub(crate) async fn usage(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_operator().or_lack("operator:read", "")?;
    let options = call.read_options(&api.options)?;
    let topics = vec![Topic::Nodes, Topic::Services];
    let revision = |view: &View| view.tables().nodes.max(view.tables().services);
    let (view, index) = read(&api, options, topics, revision).await?;
    let datacenter = api.options.datacenter.folded().to_owned();
    let usage = BTreeMap::from([(datacenter, CountsJson::new(&view))]);
    index.answer(&call, &UsageJson::new(usage, &index))
}
