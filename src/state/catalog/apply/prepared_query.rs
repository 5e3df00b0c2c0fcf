//! Applies the commands that create, update and delete prepared queries.

use std::sync::Arc;

use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::{PreparedQuery, PreparedQueryId};
use lictor_base::model::session::SessionId;

use crate::catalog::command::PreparedQueryDelete;
use crate::catalog::reply::{Changes, Rejection, Reply, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Stores a new prepared query. An existing ID means that the command was submitted twice, which is
/// not an error.
pub(super) fn create(
    catalog: &mut Catalog,
    revision: Revision,
    query: &PreparedQuery,
    changes: &mut Changes,
) -> Reply {
    if let Err(reject) = validate_query(catalog, query) {
        return Reply::Rejected(reject);
    }
    upsert_query(catalog, revision, query, changes);
    Reply::Done(revision)
}

/// Replaces an existing query. Rejects an unknown ID.
pub(super) fn update(
    catalog: &mut Catalog,
    revision: Revision,
    query: &PreparedQuery,
    changes: &mut Changes,
) -> Reply {
    if catalog.prepared_query(&query.id).is_none() {
        return Reply::Rejected(Rejection::PreparedQueryUnknown(query.id.clone()));
    }
    create(catalog, revision, query, changes)
}

pub(super) fn delete(
    catalog: &mut Catalog,
    revision: Revision,
    delete: &PreparedQueryDelete,
    changes: &mut Changes,
) -> Reply {
    if catalog.prepared_query(&delete.id).is_none() {
        return Reply::Rejected(Rejection::PreparedQueryUnknown(delete.id.clone()));
    }
    catalog.remove_prepared_query(&delete.id);
    record_query_change(catalog, revision, &delete.id, changes);
    Reply::Done(revision)
}

/// Deletes the queries that are bound to a session.
pub(super) fn delete_queries_of_session(
    catalog: &mut Catalog,
    revision: Revision,
    session: SessionId,
    changes: &mut Changes,
) {
    for id in catalog.prepared_queries_for_session(session) {
        catalog.remove_prepared_query(&id);
        record_query_change(catalog, revision, &id, changes);
    }
}

/// Checks that the session that the query is bound to exists, and that the query's name is neither
/// the name nor the ID of another query. Clients execute a query by either, so a clash would be
/// ambiguous.
fn validate_query(catalog: &Catalog, query: &PreparedQuery) -> Result<(), Rejection> {
    let name = query.folded_name();
    let is_another = |other: Option<&PreparedQueryId>| other.is_some_and(|id| *id != query.id);
    if is_another(catalog.prepared_names.get(&name)) {
        return Err(Rejection::PreparedNameTaken(query.name.clone()));
    }
    if query.is_template() && is_another(catalog.prepared_templates.get(&name)) {
        return Err(Rejection::PreparedTemplateTaken);
    }
    let name_as_id = PreparedQueryId::new(&query.name).ok();
    if name_as_id.is_some_and(|id| catalog.prepared_queries.contains_key(&id)) {
        return Err(Rejection::PreparedNameIsId(query.name.clone()));
    }
    match query.session.filter(|session| catalog.session(*session).is_none()) {
        Some(session) => Err(Rejection::SessionUnknown(session)),
        None => Ok(()),
    }
}

fn upsert_query(
    catalog: &mut Catalog,
    revision: Revision,
    query: &PreparedQuery,
    changes: &mut Changes,
) {
    let before = catalog.prepared_query(&query.id);
    let create_revision = before.map_or(revision, |before| before.create_revision);
    let modify_revision = before.map_or(revision, |before| before.modify_revision);
    let candidate = PreparedQuery { create_revision, modify_revision, ..query.clone() };
    // An unchanged query keeps its revision and wakes no watchers.
    if before.is_some_and(|before| **before == candidate) {
        return;
    }
    catalog.put_prepared_query(&Arc::new(PreparedQuery { modify_revision: revision, ..candidate }));
    record_query_change(catalog, revision, &query.id, changes);
}

fn record_query_change(
    catalog: &mut Catalog,
    revision: Revision,
    id: &PreparedQueryId,
    changes: &mut Changes,
) {
    catalog.tables.prepared_queries = revision;
    changes.rows.insert(RowKey::PreparedQuery(id.clone()));
    changes.topics.insert(Topic::PreparedQueries);
    changes.topics.insert(Topic::PreparedQuery(id.clone()));
}
