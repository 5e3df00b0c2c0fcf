//! Predicts how DNS would change if nodes reloaded other service files.
//!
//! [`simulation`] applies the commands that their agents would propose to a private copy of the catalog,
//! so maintenance and failovers follow the real rules. [`names`] then compares what DNS selects from both
//! catalogs. New checks are assumed to pass, and existing ones to keep their status.

mod names;

mod simulation;

use std::collections::BTreeMap;

use lictor_base::model::marker::UNKNOWN_PLAN_NODE_SUFFIX;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::report::plan::{NodeFiles, PlanReport};
use lictor_base::model::time::Now;

use crate::acl::Authorizer;
use crate::catalog::Catalog;
use crate::catalog::selection::InstanceCriteria;

/// The inputs of a plan, apart from the files.
#[derive(Clone, Copy)]
pub struct Planner<'a> {
    pub catalog: &'a Catalog,
    /// The rules of DNS, with the caller's permissions and without a tag or a port.
    pub criteria: InstanceCriteria<'a>,
    pub domain: &'a str,
    pub now: Now,
}

/// The reason why no plan can be made.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("the token may not read a named node, or one of its services")]
    Hidden,
    #[error("node `{0}` {UNKNOWN_PLAN_NODE_SUFFIX}")]
    UnknownNode(NodeName),
    #[error("node `{0}` runs no agent, so it has no service files")]
    NoAgent(NodeName),
    #[error(
        "node `{0}` is too old to judge: the catalog does not say which of its instances come from \
         files until its agent and all servers are upgraded"
    )]
    TooOld(NodeName),
    #[error("service `{0}` is invalid: {1}")]
    InvalidService(ServiceId, String),
}

impl Planner<'_> {
    /// Judges the files of all `nodes` together.
    ///
    /// # Errors
    /// Returns an error if a node is hidden, unknown or too old, or if a definition is invalid.
    pub fn plan(&self, nodes: &BTreeMap<NodeName, NodeFiles>) -> Result<PlanReport, PlanError> {
        for (node, files) in nodes {
            self.validate_node(node, files, self.criteria.acl)?;
        }
        let outcome = simulation::simulate(self, nodes)?;
        Ok(names::compare(self, &outcome))
    }

    fn validate_node(
        &self,
        node: &NodeName,
        files: &NodeFiles,
        acl: &Authorizer,
    ) -> Result<(), PlanError> {
        let entry = self.catalog.node(node.folded());
        let stored = || entry.into_iter().flat_map(|it| it.services.values());
        let stored = || stored().filter(|it| !it.is_leader_managed());
        let mut names = stored().map(|it| &it.name).chain(files.services.iter().map(|it| &it.name));
        if !acl.can_read_node(node) || !names.all(|name| acl.can_read_service(name)) {
            return Err(PlanError::Hidden);
        }
        match entry {
            None if !files.is_new => Err(PlanError::UnknownNode(node.clone())),
            Some(entry) if entry.serf_health().is_none() && !files.is_new => {
                Err(PlanError::NoAgent(node.clone()))
            }
            Some(entry)
                if entry.serf_health().is_some()
                    && stored().any(|it| it.is_from_file.is_none()) =>
            {
                Err(PlanError::TooOld(node.clone()))
            }
            Some(_) | None => Ok(()),
        }
    }
}
