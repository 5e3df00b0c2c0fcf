//! Handles `/v1/dns/fail-open`, which lists the services whose DNS answers include failing
//! instances. Consul has no such endpoint.

use axum::response::Response;
use lictor_base::model::config::dns::FailOpenReport;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::selection::{FailOpenCounts, InstanceCriteria, NameFilters, Selection};
use lictor_state::catalog::state::ServiceEntry;

use crate::Api;
use crate::error::ApiError;
use crate::read::scan::Scan;
use crate::relay::forward_dns_api_request;
use crate::request::call::ApiCall;
use crate::response::json;

/// Lists the readable services that fail open under the settings of the agent that was asked. Like
/// DNS, it reads the local catalog, so it also works without a leader.
pub(super) async fn list_services_failing_open(
    api: Api,
    call: ApiCall,
) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let settings = api.services.backend.dns_settings();
    let policy = call.selection_policy(&settings);
    if let Some(servers) = &api.services.relay
        && !policy.fail_open.is_empty()
    {
        return forward_dns_api_request(&api, &call, servers).await;
    }
    let acl = &Authorizer::allow_all();
    let only_passing = call.is_only_passing(&settings);
    let criteria = InstanceCriteria { acl, tag: None, port_name: None, only_passing, policy };
    let respond = || {
        let view = api.services.reader.load();
        let services = view.services().filter(|service| {
            policy.fail_open.lookup(service.name.folded()).is_some()
                && call.acl.can_read_service(&service.name)
        });
        let reports = services.flat_map(|service| names_failing_open(service, criteria));
        json(call.pretty, &reports.collect::<Vec<_>>())
    };
    Scan::new(&api, &call, &[Topic::Services]).run_alone(respond).await
}

/// Reports the service if it fails open as a whole, and otherwise each tag and named port that does.
fn names_failing_open(
    service: &ServiceEntry,
    criteria: InstanceCriteria<'_>,
) -> Vec<FailOpenReport> {
    let mut reports = Vec::new();
    if service.instances.values().all(|instance| criteria.exclusion(instance).is_none()) {
        return reports;
    }
    // The unfiltered name sorts first, and a tag before its combinations with ports.
    for (NameFilters { tag, port_name }, instances) in service.instances_by_name() {
        let is_covered = reports.last().is_some_and(|last: &FailOpenReport| {
            last.port_name.is_none() && last.tag.as_deref().is_none_or(|it| Some(it) == tag)
        });
        let selection = Selection::among(&service.name, instances.into_iter(), criteria);
        if let Some(FailOpenCounts { healthy, instances }) = selection.failing_open
            && !is_covered
        {
            let service = service.name.as_str().to_owned();
            let tag = tag.map(str::to_owned);
            reports.push(FailOpenReport { service, tag, port_name, healthy, instances });
        }
    }
    reports
}
