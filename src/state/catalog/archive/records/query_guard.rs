//! Prevents a reader of a snapshot from answering a query for a peer's service with the local
//! service of the same name.
//!
//! Consul 1.8.7 ignores `Peer`, `SamenessGroup`, `Namespace` and `Partition`. A
//! query with one of them is saved with a guard: a `NodeMeta` filter that no node matches.

use std::sync::Arc;

use lictor_base::model::prepared_query::PreparedQuery;

use crate::catalog::state::Catalog;

/// Returns the query as it is saved.
pub(super) fn add_guard(query: &PreparedQuery) -> PreparedQuery {
    let mut saved = query.clone();
    if query.service.unsupported_scope().is_some() {
        saved.service.node_meta.insert(GUARD_KEY.to_owned(), "true".to_owned());
    }
    saved
}

/// Removes the guards from a loaded catalog. A query that lost its peer in an older version keeps
/// its guard.
pub(super) fn remove_guards(catalog: &mut Catalog) {
    let guarded = catalog.prepared_queries().filter(|it| it.service.unsupported_scope().is_some());
    let guarded: Vec<PreparedQuery> = guarded.map(|query| PreparedQuery::clone(query)).collect();
    for mut query in guarded {
        query.service.node_meta.remove(GUARD_KEY);
        catalog.put_prepared_query(&Arc::new(query));
    }
}

const GUARD_KEY: &str = "lictor-not-local";
