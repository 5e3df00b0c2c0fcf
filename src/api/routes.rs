//! Combines the routes of all endpoint modules.

use std::sync::Arc;

use crate::endpoint::acl::VerifierCache;
use crate::endpoint::deletions::DeletionLog;
use crate::endpoint::{
    acl, agent, audit, catalog, consumers, coordinate, dns, event, external, failover, health,
    history, kv, kv_history, maintenance, mesh, metrics, operator, plan, query, session, snapshot,
    status, txn, ui,
};
use crate::read::pool::ReadPool;
use crate::relay::cache::ResponseCache;
use crate::router::{Router, Routes};
use crate::{Api, ApiInner, ApiOptions, ApiServices};

#[must_use]
pub fn router(options: ApiOptions, services: ApiServices) -> Router {
    let api = Api(Arc::new(ApiInner {
        cache: ResponseCache::new(services.consumers.clone()),
        options,
        services,
        snapshot_limiter: snapshot::SnapshotLimiter::default(),
        deletions: DeletionLog::default(),
        verifiers: VerifierCache::default(),
        read_pool: ReadPool::for_this_machine(),
    }));
    let routes = Routes::default()
        .merge(status::routes())
        .merge(dns::routes())
        .merge(catalog::routes())
        .merge(maintenance::routes())
        .merge(failover::routes())
        .merge(plan::routes())
        .merge(external::routes())
        .merge(consumers::routes())
        .merge(history::routes())
        .merge(kv_history::routes())
        .merge(health::routes())
        .merge(coordinate::routes())
        .merge(event::routes())
        .merge(kv::routes())
        .merge(session::routes())
        .merge(txn::routes())
        .merge(query::routes())
        .merge(agent::routes())
        .merge(metrics::routes())
        .merge(acl::routes())
        .merge(audit::routes())
        .merge(ui::routes())
        .merge(mesh::routes())
        .merge(snapshot::routes())
        .merge(operator::routes());
    Router::new(api, routes)
}
