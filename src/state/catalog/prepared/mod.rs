//! Stores prepared queries and resolves them to service instances, for both HTTP and DNS.
//!
//! `resolve_prepared_query` looks up a query by ID or name, `matching_instances` applies its
//! filter, and `sort_by_proximity` orders the result.
//!
//! Invariants
//! - The stored state never depends on whether this version can compile a template, so replicas of
//!   different versions agree. An unsupported template fails when it is executed, not when it is
//!   applied. [`validate_template`] runs before a query is proposed.
//! - This module uses no randomness. The caller shuffles the results.
//!
//! The limits are the `QUERY_…` constants in [`lictor_base::model::limits`]. Regular expressions
//! match in linear time.

use std::sync::Arc;

use lictor_base::model::limits::NAME_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::prepared_query::{PreparedQuery, PreparedQueryId};
use lictor_base::model::session::SessionId;

use crate::catalog::state::{Catalog, Instance};

mod interpolation;

mod parser;

mod template;

mod filter;

pub use self::filter::InstanceFilter;
pub use self::template::TemplateError;

use self::template::CompiledTemplate;

/// A prepared query with its compiled filter or template.
#[derive(Clone, Debug)]
pub(in crate::catalog) struct CompiledQuery {
    pub(in crate::catalog) query: Arc<PreparedQuery>,
    form: QueryForm,
}

/// The compiled form of a prepared query.
#[derive(Clone, Debug)]
enum QueryForm {
    Plain(Arc<InstanceFilter>),
    /// A prepared query template, which is rendered for each requested name. It holds an error if
    /// it came from a snapshot or from another version, and this version cannot compile it.
    Template(Box<Result<CompiledTemplate, TemplateError>>),
}

/// A prepared query that is ready to execute: looked up by ID or name and, if it is a template,
/// rendered for that name.
#[derive(Clone, Debug)]
pub struct ResolvedQuery {
    /// The stored query, or the rendered query for a template.
    pub query: Arc<PreparedQuery>,
    /// Selects the instances that match the query.
    pub filter: Arc<InstanceFilter>,
    pub origin: QueryOrigin,
}

impl ResolvedQuery {
    /// Wraps a prepared query that another datacenter forwarded here for failover, because it had
    /// no matching instances of its own.
    #[must_use]
    pub fn from_remote_datacenter(mut query: PreparedQuery) -> Self {
        // As in Consul, the failover datacenter replaces the peer.
        query.service.peer.clear();
        let filter = Arc::new(InstanceFilter::new(&query.service));
        // The other datacenter has already rendered any template, so it is unknown how many names
        // map to this query. `Unbounded` is the safe assumption.
        Self { query: Arc::new(query), filter, origin: QueryOrigin::Unbounded }
    }
}

/// Indicates how many different requested names can resolve to a query's result. DNS does not cache
/// the answer if there is no limit, since arbitrary names could then fill the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryOrigin {
    /// A stored query that is not a template.
    Stored,
    /// A template that puts the rest of the requested name (`name.suffix`) into the service name. A
    /// requested name finds instances only if that service exists, so the number of such names is
    /// limited.
    Bounded,
    /// A template that may return the same instances for any number of requested names, for example
    /// because its service name is fixed.
    Unbounded,
}

/// Checks that a query's template compiles and renders. Queries without a template always pass.
///
/// # Errors
/// Returns [`TemplateError`] if the template is invalid.
pub fn validate_template(query: &PreparedQuery) -> Result<(), TemplateError> {
    if query.is_template() { CompiledTemplate::compile(query).map(|_| ()) } else { Ok(()) }
}

impl CompiledQuery {
    pub(in crate::catalog) fn new(query: Arc<PreparedQuery>) -> Self {
        let form = if query.is_template() {
            QueryForm::Template(Box::new(CompiledTemplate::compile(&query)))
        } else {
            QueryForm::Plain(Arc::new(InstanceFilter::new(&query.service)))
        };
        Self { query, form }
    }

    fn template_error(&self) -> Option<&TemplateError> {
        let QueryForm::Template(template) = &self.form else { return None };
        (**template).as_ref().err()
    }

    /// Returns why the query cannot find local instances, whatever the catalog contains.
    fn unusable_reason(&self) -> Option<String> {
        if let Some(error) = self.template_error() {
            return Some(format!("cannot run: {error}"));
        }
        let scope = self.query.service.unsupported_scope()?;
        Some(format!("finds no local instance, because it names a {scope}"))
    }

    /// Resolves the query for `name`, rendering its template if it has one.
    fn resolve(&self, name: &str) -> Result<ResolvedQuery, TemplateError> {
        let query = Arc::clone(&self.query);
        let template = match &self.form {
            QueryForm::Plain(filter) => {
                return Ok(ResolvedQuery {
                    query,
                    filter: Arc::clone(filter),
                    origin: QueryOrigin::Stored,
                });
            }
            QueryForm::Template(template) => (**template).as_ref().map_err(Clone::clone)?,
        };
        let service = template.render(&query, name)?;
        let name_suffix =
            interpolation::strip_template_name_prefix(name, &query.name).to_lowercase();
        let is_bounded = service.service.to_lowercase().contains(&name_suffix);
        let filter = Arc::new(InstanceFilter::new(&service));
        let query = Arc::new(PreparedQuery { service, ..(*query).clone() });
        let origin = if is_bounded { QueryOrigin::Bounded } else { QueryOrigin::Unbounded };
        Ok(ResolvedQuery { query, filter, origin })
    }
}

impl Catalog {
    /// Returns all prepared queries, ordered by ID.
    pub fn prepared_queries(&self) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.prepared_queries.values().map(|prepared| &prepared.query)
    }

    /// Returns the stored queries whose template this version cannot compile.
    pub fn invalid_templates(&self) -> impl Iterator<Item = (&PreparedQuery, &TemplateError)> {
        self.prepared_queries.values().filter_map(|it| Some((&*it.query, it.template_error()?)))
    }

    /// Returns a one-line warning for each query that this version stores but cannot run. The API
    /// rejects an invalid template, but a snapshot may contain one.
    #[must_use]
    pub fn describe_unusable_queries(&self) -> Vec<String> {
        let warnings = self.prepared_queries.values().filter_map(|prepared| {
            let PreparedQuery { id, name, .. } = &*prepared.query;
            let reason = prepared.unusable_reason()?;
            Some(format!("Warning: the prepared query `{name}` ({id}) {reason}"))
        });
        warnings.map(|line| line.replace(char::is_control, " ")).collect()
    }

    /// Returns a stored query without rendering its template.
    #[must_use]
    pub fn prepared_query(&self, id: &PreparedQueryId) -> Option<&Arc<PreparedQuery>> {
        self.prepared_queries.get(id).map(|prepared| &prepared.query)
    }

    /// Resolves a query by ID, then by exact name, then by the template with the longest matching
    /// prefix.
    ///
    /// # Errors
    /// Returns [`TemplateError`] if a template cannot be rendered or is requested by ID.
    pub fn resolve_prepared_query(
        &self,
        id_or_name: &str,
    ) -> Result<Option<ResolvedQuery>, TemplateError> {
        if id_or_name.is_empty() || NAME_BYTES_MAX < id_or_name.len() {
            return Ok(None);
        }
        let id = PreparedQueryId::new(id_or_name).ok();
        if let Some(prepared) = id.and_then(|id| self.prepared_queries.get(&id)) {
            let is_template = prepared.query.is_template();
            let found = || prepared.resolve(id_or_name).map(Some);
            return if is_template { Err(TemplateError::ById) } else { found() };
        }
        let folded = id_or_name.to_lowercase();
        let id = self
            .prepared_names
            .get(&folded)
            .or_else(|| self.find_template_by_longest_prefix(&folded));
        let Some(prepared) = id.and_then(|id| self.prepared_queries.get(id)) else {
            return Ok(None);
        };
        prepared.resolve(id_or_name).map(Some)
    }

    /// Returns the ID of the prepared query template whose name is the longest prefix of the
    /// lowercase name `folded`.
    fn find_template_by_longest_prefix(&self, folded: &str) -> Option<&PreparedQueryId> {
        let mut candidate = folded.to_owned();
        loop {
            let (prefix, id) = self.prepared_templates.get_prev(&candidate)?;
            if folded.starts_with(prefix.as_str()) {
                return Some(id);
            }
            // The closest preceding template name is not a prefix of `folded`. Any template that
            // matches must be a prefix of both strings, so search again from the part that they
            // share.
            let common = prefix.chars().zip(folded.chars()).take_while(|(a, b)| a == b);
            candidate.truncate(common.map(|(ch, _)| ch.len_utf8()).sum());
        }
    }

    /// Returns whether any prepared query has a name below the lowercase DNS name `folded`, as
    /// `db.eu` is below `eu`.
    #[must_use]
    pub fn has_prepared_query_below_name(&self, folded: &str) -> bool {
        let below = reverse_labels(folded) + ".";
        self.prepared_dotted.get_next(&below).is_some_and(|next| next.starts_with(&below))
    }

    /// Returns the instances that pass `filter`, in catalog order.
    #[must_use]
    pub fn matching_instances(&self, filter: &InstanceFilter) -> Vec<&Arc<Instance>> {
        let service = self.service(&filter.service);
        let instances = service.into_iter().flat_map(|service| service.instances.values());
        instances.filter(|instance| filter.exclusion(instance).is_none()).collect()
    }

    /// Sorts instances by estimated round-trip time from `near`, with those on `near` itself first.
    /// Instances at an unknown distance keep their relative order.
    pub fn sort_by_proximity(&self, instances: &mut [&Arc<Instance>], near: &NodeName) {
        if let Some(near) = self.rtt_sorter_from_node(near.folded()) {
            near.sort(instances, |instance| &instance.node.name);
        }
        instances.sort_by_key(|instance| instance.node.name != *near);
    }

    pub(in crate::catalog) fn put_prepared_query(&mut self, query: &Arc<PreparedQuery>) {
        self.remove_prepared_query(&query.id);
        let id = query.id.clone();
        let name = query.folded_name();
        if query.is_template() {
            self.prepared_templates.insert(name.clone(), id.clone());
        }
        if !name.is_empty() {
            if name.contains('.') {
                self.prepared_dotted.insert(reverse_labels(&name));
            }
            self.prepared_names.insert(name, id.clone());
        }
        if let Some(session) = query.session {
            self.prepared_sessions.insert((session, id.clone()));
        }
        self.prepared_queries.insert(id, Arc::new(CompiledQuery::new(Arc::clone(query))));
    }

    /// Returns the IDs of the prepared queries bound to a session.
    pub(in crate::catalog) fn prepared_queries_for_session(
        &self,
        session: SessionId,
    ) -> Vec<PreparedQueryId> {
        let Ok(lower_bound) = PreparedQueryId::new(ID_LOWER_BOUND) else {
            unreachable!("the nil UUID is valid")
        };
        let bound = self.prepared_sessions.range((session, lower_bound)..);
        bound.take_while(|(found, _)| *found == session).map(|(_, id)| id.clone()).collect()
    }

    pub(in crate::catalog) fn remove_prepared_query(&mut self, id: &PreparedQueryId) {
        let Some(prepared) = self.prepared_queries.remove(id) else { return };
        let name = prepared.query.folded_name();
        if prepared.query.is_template() {
            self.prepared_templates.remove(&name);
        }
        if let Some(session) = prepared.query.session {
            self.prepared_sessions.remove(&(session, id.clone()));
        }
        self.prepared_dotted.remove(&reverse_labels(&name));
        self.prepared_names.remove(&name);
    }

    pub(in crate::catalog) fn check_prepared_query_invariants(&self, violations: &mut Vec<String>) {
        let mut named = 0;
        let mut templates = 0;
        let mut dotted = 0;
        let mut bound = 0;
        for (id, prepared) in &self.prepared_queries {
            let query = &prepared.query;
            let name = prepared.query.folded_name();
            if query.id != *id {
                violations.push(format!("prepared query {id} is stored as {}", query.id));
            }
            let is_found = name.is_empty() || self.prepared_names.get(&name) == Some(id);
            if !is_found {
                violations.push(format!("prepared query {id} is not indexed by its name"));
            }
            if query.is_template() && self.prepared_templates.get(&name) != Some(id) {
                violations.push(format!("template {id} is not indexed by its prefix"));
            }
            if name.contains('.') && !self.prepared_dotted.contains(&reverse_labels(&name)) {
                violations
                    .push(format!("prepared query {id} is missing from the index of dotted names"));
            }
            let session = query.session;
            if session.is_some_and(|session| !self.sessions.contains_key(&session)) {
                violations.push(format!("prepared query {id} outlives its session"));
            }
            let is_bound = |session| self.prepared_sessions.contains(&(session, id.clone()));
            if session.is_some_and(|session| !is_bound(session)) {
                violations.push(format!("prepared query {id} is not indexed by its session"));
            }
            bound += usize::from(session.is_some());
            named += usize::from(!name.is_empty());
            templates += usize::from(query.is_template());
            dotted += usize::from(name.contains('.'));
        }
        let found = [
            self.prepared_names.len(),
            self.prepared_templates.len(),
            self.prepared_dotted.len(),
            self.prepared_sessions.len(),
        ];
        if found != [named, templates, dotted, bound] {
            violations.push("the prepared query indexes contain stale entries".to_owned());
        }
    }
}

/// Reverses the labels of a dotted name, so that the subdomains of a name sort next to each other.
fn reverse_labels(name: &str) -> String {
    name.rsplit('.').collect::<Vec<&str>>().join(".")
}

/// The lowest possible prepared query ID, used as the start of a range scan.
const ID_LOWER_BOUND: &str = "00000000-0000-0000-0000-000000000000";

#[cfg(test)]
mod tests;
