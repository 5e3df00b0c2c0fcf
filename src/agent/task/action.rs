//! Handles requests to the agent task. A changed definition is first persisted, then applied, then
//! published.

use std::time::Duration;

use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, NameError, ServiceId};
use lictor_base::model::report::recent_changes::{Author, ChangeSource};
use lictor_state::acl::Authorizer;

use crate::containers::{displaces_container, reject_if_container_owns};
use crate::local::{self, CheckChange, ExistingChecks};
use crate::probe::truncate_output;
use crate::sync::task::Generation;
use crate::task::authorize::LocalAuthorizer;
use crate::task::results::PublishTo;
use crate::task::{AgentAction, AgentTask, STATES_WRITE_DELAY, report_orphaned_checks};
use crate::{AgentError, DefinitionSource, LocalView, maintenance, store};

impl AgentTask {
    /// Executes an action. If the caller should wait for a catalog sync, returns the generation
    /// (sequence number) of the local view that contains the change.
    pub(super) async fn handle_action(
        &mut self,
        action: AgentAction,
        acl: &Authorizer,
        caller: Author,
    ) -> Result<Option<Generation>, AgentError> {
        LocalAuthorizer { acl, node: &self.options.node, local: &self.local }.authorize(&action)?;
        // Fast path: TTL updates are by far the most frequent request, and change no definition.
        if let AgentAction::UpdateTtl { id, status, output } = action {
            return self.update_ttl(&id, status, output);
        }
        if let AgentAction::RunChecks(ids) = action {
            for id in &ids {
                self.tracker.run_now(id, self.clock.now());
            }
            return Ok(None);
        }
        if let AgentAction::AdoptTags(adopted) = action {
            // Tags overridden in the catalog are not persisted locally. After a restart, the sync
            // task finds them in the catalog again.
            let before = self.local.clone();
            local::apply_catalog_tag_overrides(&mut self.local, &adopted);
            let now = self.clock.now();
            self.log.log_definition_changes(&before, &self.local, ChangeSource::Catalog, now);
            return Ok(self.publish_local_view(PublishTo::Catalog));
        }
        reject_if_container_owns(&self.local, &action)?;
        let (author, container_token) = match &action {
            AgentAction::Reload(files) => {
                (ChangeSource::File.into(), Some(files.container_token.clone()))
            }
            AgentAction::Move(node_info, _) => {
                self.containers.set_node_address(&node_info.address);
                (ChangeSource::File.into(), None)
            }
            _ => (caller, None),
        };
        let renewed = match &action {
            AgentAction::RegisterService(service, _) => {
                self.local.checks_of(Some(&service.id)).map(|it| it.definition.id.clone()).collect()
            }
            AgentAction::RegisterCheck(check) => vec![check.id.clone()],
            _ => Vec::new(),
        };
        let after = self.view_with_action_applied(action)?;
        // A container's problem can be an ID that this change releases or takes over.
        let affects_containers = container_token.is_some()
            || self.has_container_problems
            || displaces_container(&self.local, &after);
        self.persist_and_publish_view(after, author).await?;
        for id in &renewed {
            self.tracker.renew_registration(id, self.clock.now());
        }
        if let Some(token) = container_token {
            self.container_token = token;
        }
        if affects_containers && self.containers.has_services() {
            self.refresh_containers().await;
        }
        Ok(Some(*self.generation.borrow()))
    }

    /// Deregisters a service whose check has been critical for too long.
    pub(super) async fn deregister_critical_service(
        &mut self,
        id: &ServiceId,
    ) -> Result<Option<Generation>, AgentError> {
        let after = self.view_with_action_applied(AgentAction::DeregisterService(id.clone()))?;
        self.persist_and_publish_view(after, ChangeSource::Reaper.into()).await
    }

    /// Returns a copy of the current view with `action` applied.
    fn view_with_action_applied(&self, action: AgentAction) -> Result<LocalView, AgentError> {
        let script_policy = self.options.script_policy;
        let mut after = self.local.clone();
        match action {
            AgentAction::RegisterService(definition, existing_checks) => {
                local::upsert_service(
                    &mut after,
                    *definition,
                    DefinitionSource::Http,
                    existing_checks,
                    script_policy,
                )?;
            }
            AgentAction::DeregisterService(id) => local::remove_service(&mut after, &id)?,
            AgentAction::RegisterCheck(definition) => {
                local::upsert_check(
                    &mut after,
                    *definition,
                    DefinitionSource::Http,
                    script_policy,
                )?;
            }
            AgentAction::DeregisterCheck(id) => local::remove_check(&mut after, &id)?,
            AgentAction::UpdateTtl { .. }
            | AgentAction::AdoptTags(_)
            | AgentAction::RunChecks(_) => {}
            AgentAction::ServiceMaintenance(id, reason) => {
                self.apply_service_maintenance(&mut after, &id, reason)?;
            }
            AgentAction::NodeMaintenance(reason) => {
                let id = maintenance::node_maintenance_check_id()
                    .map_err(|error| id_too_long_error(&error))?;
                let check = reason.map(|reason| maintenance::build_node_maintenance_check(&reason));
                self.set_or_remove_maintenance_check(&mut after, &id, check)?;
            }
            AgentAction::SetServiceToken(secret) => after.service_token = secret,
            AgentAction::Move(node_info, services) => {
                after.moved_node_info = Some(node_info);
                for service in services {
                    // Unlike a reload, this brings back nothing that has been deregistered.
                    let service = ServiceDefinition { checks: Vec::new(), ..service };
                    let origin = DefinitionSource::File;
                    if after.services.get(&service.id).is_some_and(|it| it.origin == origin) {
                        local::upsert_service(
                            &mut after,
                            service,
                            origin,
                            ExistingChecks::Keep,
                            script_policy,
                        )?;
                    }
                }
            }
            AgentAction::Reload(files) => {
                let orphans = local::apply_file_definitions(&mut after, *files, script_policy)?;
                report_orphaned_checks(&orphans, &self.options.problems);
            }
        }
        Ok(after)
    }

    /// Persists the view `after`, makes it the current view, and publishes it.
    pub(super) async fn persist_and_publish_view(
        &mut self,
        mut after: LocalView,
        author: Author,
    ) -> Result<Option<Generation>, AgentError> {
        if after == self.local {
            // The action changed nothing. Still return the current view's sequence number, so that
            // the caller waits for an earlier identical change that may not be in the catalog yet.
            return Ok(Some(*self.generation.borrow()));
        }
        let undo = self.store.file_numbers();
        let writes = self.store.plan_writes(&self.local, &after)?;
        if let Err(error) = store::apply_writes(writes).await {
            self.store.restore_file_numbers(undo);
            return Err(error);
        }
        let now = self.clock.now();
        self.log.log_definition_changes(&self.local, &after, author.source, now);
        after.record_author(&self.local, &author, now);
        let before = std::mem::replace(&mut self.local, after);
        self.tracker.reconcile_with_local_view(&self.local, now);
        self.start_changed_checks(&before);
        self.refresh_alias_checks();
        Ok(self.publish_local_view(PublishTo::Catalog))
    }

    fn update_ttl(
        &mut self,
        id: &CheckId,
        status: HealthStatus,
        output: String,
    ) -> Result<Option<Generation>, AgentError> {
        let check = self.local.checks.get(id);
        let check = check.ok_or_else(|| AgentError::UnknownCheck(id.to_string()))?;
        let ttl = check.definition.probe.ttl();
        let ttl = ttl.ok_or_else(|| AgentError::NotTtl(id.to_string()))?;
        let output = truncate_output(output, self.output_bytes_max(&check.definition));
        let mut life = check.life;
        life.is_booting = false;
        local::set_lifecycle(&mut self.local, id, life);
        self.tracker.renew_ttl(id, self.clock.now());
        // Persist the check's new expiry time even if its status is unchanged, so that the
        // remaining TTL survives a crash. The write is delayed, so that many TTL updates need only
        // one.
        self.schedule_persisting_state(
            id,
            (ttl / 4).clamp(STATES_WRITE_DELAY, TTL_WRITE_DELAY_MAX),
        );
        let change = self.apply_and_log_result(id, status, output);
        if change == CheckChange::Status {
            self.schedule_persisting_state(id, TTL_STATUS_WRITE_DELAY);
        }
        let generation = self.publish_view_after_check_change(change);
        // The caller waits for the catalog only if the status changed.
        Ok(if change == CheckChange::Status { generation } else { None })
    }

    fn apply_service_maintenance(
        &self,
        after: &mut LocalView,
        id: &ServiceId,
        reason: Option<String>,
    ) -> Result<(), AgentError> {
        if !after.services.contains_key(id) {
            return Err(AgentError::UnknownService(id.to_string()));
        }
        let check_id = maintenance::service_maintenance_check_id(id)
            .map_err(|error| id_too_long_error(&error))?;
        let check = reason.map(|reason| maintenance::build_service_maintenance_check(id, &reason));
        self.set_or_remove_maintenance_check(after, &check_id, check)
    }

    /// Inserts the maintenance check, or removes the check `id` if `check` is `None`.
    fn set_or_remove_maintenance_check(
        &self,
        after: &mut LocalView,
        id: &CheckId,
        check: Option<Result<CheckDefinition, NameError>>,
    ) -> Result<(), AgentError> {
        match check {
            Some(check) => {
                let check = check.map_err(|error| id_too_long_error(&error))?;
                local::upsert_check(
                    after,
                    check,
                    DefinitionSource::Http,
                    self.options.script_policy,
                )
            }
            None => {
                after.take_check(id);
                Ok(())
            }
        }
    }
}

/// Builds the error for a service ID that exceeds the length limit once the maintenance check's
/// prefix is added.
fn id_too_long_error(error: &NameError) -> AgentError {
    AgentError::Storage(format!("cannot create the maintenance check: {error}"))
}

/// Maximum delay before the new expiry time of an updated TTL check is persisted.
const TTL_WRITE_DELAY_MAX: Duration = Duration::from_secs(60);

/// No probe corrects the status of a TTL check after a crash, so the old one would last for its TTL.
const TTL_STATUS_WRITE_DELAY: Duration = Duration::from_millis(50);
