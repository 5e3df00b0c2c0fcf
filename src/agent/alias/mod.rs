//! Evaluates alias checks, which mirror the health of another service or node.
//!
//! Nested aliases are resolved to the underlying checks, and each check is visited once. A cycle
//! (two aliases that point at each other, or an alias check that is attached to the service it
//! mirrors) therefore cannot stay critical forever, as it does in Consul 1.8.
//!
//! Each alias, nested or not, reads its target with its own token. If that token lacks a
//! permission, the alias is critical. An alias without a token mirrors the status in any case, but
//! quotes only the checks that the agent's default token can read.

mod index;
mod nodes;
mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::maintenance_check_ids;
use lictor_base::model::definition::Probe;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::ALIASED_NODES_MAX;
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName};
use lictor_base::util::redact::redact_urls;
use lictor_state::acl::{Authorizer, TokenError};
use lictor_state::catalog::View;

pub(crate) use crate::alias::index::AliasIndex;
pub(crate) use crate::alias::nodes::AliasedNodes;
pub(crate) use crate::alias::tokens::AliasTokens;
use crate::lifecycle::Phase;
use crate::{LocalCheck, LocalView};

/// The status and output of an alias check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AliasState {
    /// The worst status among the aliased checks.
    pub(crate) status: HealthStatus,
    pub(crate) output: String,
    /// `None` if the alias only keeps its previous status, because that of its target is unknown.
    stage: Option<Stage>,
    mirrors_maintenance: bool,
}

/// How conclusive the status of a check is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// The check is critical, and has not run yet.
    Starting,
    /// The check has failed a run, but its target still has time to start.
    Retrying,
    Settled,
}

impl Stage {
    fn new(awaits_first_result: bool, is_retrying: bool) -> Self {
        match (awaits_first_result, is_retrying) {
            (true, false) => Self::Starting,
            (true, true) => Self::Retrying,
            (false, _) => Self::Settled,
        }
    }
}

/// Re-evaluates the `affected` alias checks, and returns whether any changed. `node` is the local
/// node's name.
pub(crate) fn reevaluate_alias_checks(
    local: &mut LocalView,
    (index, affected): (&AliasIndex, &BTreeSet<CheckId>),
    view: &View,
    node: &NodeName,
    tokens: &AliasTokens,
) -> bool {
    let resolver = AliasResolver { local, index, view, node, tokens };
    let evaluate = |id: &CheckId| (id.clone(), resolver.evaluate(id));
    let states: Vec<(CheckId, AliasState)> = affected.iter().map(evaluate).collect();
    let mut is_changed = false;
    for (id, state) in states {
        let Some(check) = local.checks.get_mut(&id) else { continue };
        let mut life = check.life;
        if let Some(stage) = state.stage {
            life.phase = if stage == Stage::Settled { Phase::Settled } else { Phase::Starting };
            life.has_run = stage == Stage::Retrying;
            life.mirrors_maintenance = state.mirrors_maintenance;
        }
        if check.life != life || check.status != state.status || check.output != state.output {
            let check = Arc::make_mut(check);
            check.set_status(state.status);
            check.output = state.output;
            check.life = life;
            is_changed = true;
        }
    }
    is_changed
}

/// Returns the secret of an alias check's token or else of its service's, which may be empty.
fn token_secret<'a>(local: &'a LocalView, check: &'a LocalCheck) -> &'a str {
    let definition = &check.definition;
    match definition.service_id.as_ref().and_then(|id| local.services.get(id)) {
        Some(service) if definition.token.is_empty() => local.token_of(service),
        _ => &definition.token,
    }
}

/// Follows alias checks to the underlying checks.
struct AliasResolver<'a> {
    local: &'a LocalView,
    index: &'a AliasIndex,
    /// The catalog, which supplies the checks of other nodes that an alias check mirrors.
    view: &'a View,
    node: &'a NodeName,
    tokens: &'a AliasTokens,
}

/// A check that an alias mirrors.
#[derive(Clone, Copy)]
struct MirroredCheck<'a> {
    /// `None` for a check of another node.
    local: Option<&'a LocalCheck>,
    is_service_check: bool,
    status: HealthStatus,
    stage: Stage,
    is_maintenance: bool,
    name: &'a str,
    output: &'a str,
    /// Whether the alias must not reveal the name and output.
    is_hidden: bool,
}

/// The reason why an alias check has no checks to mirror.
enum AliasError {
    /// The alias is critical, with this output.
    Critical(String),
    /// The aliased node is not in the view yet. The alias keeps its status and output.
    NodeUnavailable,
    /// The token has not been fetched, or cannot be. The alias keeps its status.
    TokenUnavailable,
}

impl<'a> MirroredCheck<'a> {
    fn from_local(check: &'a LocalCheck) -> Self {
        Self {
            local: Some(check),
            is_service_check: check.definition.service_id.is_some(),
            status: check.status,
            stage: Stage::new(check.awaits_first_result(), check.is_retrying()),
            is_maintenance: check.definition.probe == Probe::Maintenance,
            name: &check.definition.name,
            output: &check.output,
            is_hidden: false,
        }
    }

    fn is_local_node_maintenance(&self) -> bool {
        self.is_maintenance && !self.is_service_check && self.local.is_some()
    }
}

impl<'a> AliasResolver<'a> {
    /// Computes the status and output of the alias check `root`.
    fn evaluate(&self, root: &CheckId) -> AliasState {
        let mut visited = BTreeSet::new();
        let mut targets = Vec::new();
        let mut pending =
            Vec::from_iter(self.local.checks.get(root).map(|it| MirroredCheck::from_local(it)));
        // Each check is expanded at most once, so the loop terminates even if aliases form a cycle.
        while let Some(mirrored) = pending.pop() {
            let Some(check) = mirrored.local else { continue };
            if !visited.insert(&check.definition.id) {
                continue;
            }
            let Some((node, service)) = check.definition.probe.alias_target() else {
                targets.push(mirrored);
                continue;
            };
            let found = self.find_mirrored_checks(check, node, service);
            let stage = matches!(found, Err(AliasError::Critical(_))).then_some(Stage::Settled);
            let (status, output) = match found {
                Ok(found) => {
                    for mut next in found {
                        next.is_hidden |= mirrored.is_hidden;
                        let list = if next.local.is_some() { &mut pending } else { &mut targets };
                        list.push(next);
                    }
                    continue;
                }
                Err(AliasError::Critical(_)) if mirrored.is_hidden => {
                    (HealthStatus::Critical, HIDDEN_OUTPUT.to_owned())
                }
                Err(AliasError::Critical(output)) => (HealthStatus::Critical, output),
                Err(_) if check.definition.id != *root => {
                    targets.push(mirrored);
                    continue;
                }
                Err(AliasError::NodeUnavailable) => (check.status, check.output.clone()),
                Err(AliasError::TokenUnavailable) => (check.status, UNRESOLVED_OUTPUT.to_owned()),
            };
            return AliasState { status, output, stage, mirrors_maintenance: false };
        }
        let is_in_maintenance = targets.iter().any(|target| self.is_in_maintenance(target));
        // The maintenance of this node already excludes its primaries from DNS.
        targets.retain(|target| !(target.is_local_node_maintenance() && self.guards_primary(root)));
        let count = targets.len();
        targets.retain(|target| target.local.is_none_or(|check| !check.life.is_pending()));
        let mut state = combine_into_worst_status(&targets);
        state.mirrors_maintenance = is_in_maintenance
            && state.status == HealthStatus::Critical
            && self.guards_primary(root);
        // While a mirrored check awaits its result, the others can only make the alias worse.
        match self.local.checks.get(root) {
            Some(alias) if targets.len() < count && state.status < alias.status => AliasState {
                status: alias.status,
                output: alias.output.clone(),
                stage: None,
                mirrors_maintenance: false,
            },
            Some(_) | None => state,
        }
    }

    /// The local checks do not include those of cluster maintenance.
    fn is_in_maintenance(&self, target: &MirroredCheck<'_>) -> bool {
        let owner = target.local.map(|check| check.definition.service_id.as_ref());
        let ids = owner.into_iter().flat_map(maintenance_check_ids);
        let mut stored = ids.filter_map(|id| self.local.cluster_maintenance.get(&*id));
        target.is_maintenance
            || (target.status == HealthStatus::Critical
                && stored.any(|it| it.cause() == CheckCause::Maintenance))
    }

    fn guards_primary(&self, alias: &CheckId) -> bool {
        let guards = &self.index.guards;
        self.local.checks.get(alias).is_some_and(|it| guards.contains(&it.definition.service_id))
    }

    /// Returns the checks of `node` and `service`, as far as the token of `alias` permits.
    fn find_mirrored_checks(
        &self,
        alias: &LocalCheck,
        node: Option<&NodeName>,
        service: Option<&ServiceId>,
    ) -> Result<Vec<MirroredCheck<'a>>, AliasError> {
        let secret = token_secret(self.local, alias);
        let has_token = !secret.is_empty();
        let acl = match self.tokens.resolve(secret) {
            Some(Ok(acl)) => acl,
            _ if !has_token => Authorizer::deny_all(),
            Some(Err(TokenError::Unknown)) => {
                return Err(AliasError::Critical(UNKNOWN_TOKEN_OUTPUT.to_owned()));
            }
            Some(Err(TokenError::Denied)) | None => return Err(AliasError::TokenUnavailable),
        };
        let node = node.unwrap_or(self.node);
        // As in the API, reading a service of the local agent needs no permission for the node.
        let needs_node = node != self.node || service.is_none();
        let can_read_node = acl.can_read_node(node);
        let is_node_denied = needs_node && !can_read_node;
        if is_node_denied && has_token {
            return Err(AliasError::Critical(format!(
                "Permission denied: the check's token lacks permission 'node:read' on \"{node}\""
            )));
        }
        let (service_name, mut checks) = match self.read_node(node, service) {
            Err(AliasError::Critical(_)) if is_node_denied => {
                return Err(AliasError::Critical(HIDDEN_OUTPUT.to_owned()));
            }
            result => result?,
        };
        let can_read_service = service_name.is_some_and(|name| acl.can_read_service(name));
        if let Some(id) = service
            && (service_name.is_none() || (has_token && !can_read_service))
        {
            // A token gets one output for both causes, so that it cannot probe for IDs.
            let missing = format!("Service {id} could not be found on node {node}");
            return Err(AliasError::Critical(match (has_token, acl.allows_all()) {
                (true, false) => {
                    format!("{missing}, or the check's token lacks permission 'service:read' on it")
                }
                (false, _) if is_node_denied => HIDDEN_OUTPUT.to_owned(),
                _ => missing,
            }));
        }
        for check in &mut checks {
            let can_read = if check.is_service_check { can_read_service } else { can_read_node };
            check.is_hidden = is_node_denied || !can_read;
        }
        checks.retain(|check| !(has_token && check.is_hidden));
        Ok(checks)
    }

    /// Returns the name of `service` if it exists, and the checks of the node and of that service.
    fn read_node(
        &self,
        node: &NodeName,
        service: Option<&ServiceId>,
    ) -> Result<(Option<&'a ServiceName>, Vec<MirroredCheck<'a>>), AliasError> {
        if node == self.node {
            let owners = std::iter::once(None).chain(service.map(Some));
            let checks = owners.flat_map(|owner| self.local.checks_of(owner));
            let service = service.and_then(|id| self.local.services.get(id));
            return Ok((
                service.map(|service| &service.definition.name),
                checks.map(|check| MirroredCheck::from_local(check)).collect(),
            ));
        }
        // A client agent lacks some or all checks of a node until its subscription is answered.
        if !self.view.can_answer_for_node(node.folded()) {
            if !self.index.is_excess_node(node) {
                return Err(AliasError::NodeUnavailable);
            }
            return Err(AliasError::Critical(format!(
                "Node {node} is not watched: a client agent can mirror at most {ALIASED_NODES_MAX} nodes"
            )));
        }
        let Some(entry) = self.view.node(node.folded()) else {
            return Err(AliasError::Critical(format!("Node {node} could not be found")));
        };
        let checks = self.view.checks_for_instance(entry, service).into_iter();
        let checks = checks.map(|check| MirroredCheck {
            local: None,
            is_service_check: check.service.is_some(),
            status: check.status,
            stage: Stage::new(check.has_result == Some(false), check.retrying_since.is_some()),
            is_maintenance: check.counts_as_maintenance() && !check.cause().is_failover(),
            name: &check.name,
            output: &check.output,
            is_hidden: false,
        });
        Ok((service.and_then(|id| entry.services.get(id)).map(|it| &it.name), checks.collect()))
    }
}

/// Returns the worst status among `targets`, with the output that Consul would report.
fn combine_into_worst_status(targets: &[MirroredCheck<'_>]) -> AliasState {
    let Some(worst) = targets.iter().max_by_key(|check| (check.status, !check.is_hidden)) else {
        return AliasState {
            status: HealthStatus::Passing,
            output: "No checks found.".to_owned(),
            stage: Some(Stage::Settled),
            mirrors_maintenance: false,
        };
    };
    let MirroredCheck { status, name, output, is_hidden, .. } = *worst;
    let output = match status {
        HealthStatus::Passing => "All checks passing.".to_owned(),
        HealthStatus::Warning | HealthStatus::Critical if is_hidden => HIDDEN_OUTPUT.to_owned(),
        HealthStatus::Warning | HealthStatus::Critical => {
            // The alias's owner may lack the write access that the target's credentials need.
            format!("Aliased check {name:?} failing: {}", redact_urls(output))
        }
    };
    let critical = targets.iter().filter(|check| check.status == HealthStatus::Critical);
    let stage = critical.map(|check| check.stage).max().or(Some(Stage::Settled));
    AliasState { status, output, stage, mirrors_maintenance: false }
}

const HIDDEN_OUTPUT: &str =
    "Aliased check failing. Details are hidden: the agent's default token cannot read them";

const UNKNOWN_TOKEN_OUTPUT: &str = "ACL not found: the check's token does not exist or has expired";

const UNRESOLVED_OUTPUT: &str = "Keeping the last status until a server resolves the check's token";

#[cfg(test)]
mod tests;
