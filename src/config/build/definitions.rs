//! Reads the services and checks of the merged document, and validates them against each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::name::{CheckId, ServiceId};

use crate::config::Config;
use crate::definition::check::{self, CheckContext};
use crate::definition::service;
use crate::error::{ConfigError, SourceLocation};
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

pub(crate) fn read_services_and_checks(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &mut Config,
) {
    let mut service_locations: BTreeMap<ServiceId, SourceLocation> = BTreeMap::new();
    let mut check_locations: BTreeMap<CheckId, SourceLocation> = BTreeMap::new();
    for item in read::get_list(root, "services") {
        let Some(definition) = service::read_service(diagnostics, item) else { continue };
        let previous = service_locations.insert(definition.id.clone(), item.location.clone());
        let kind = format!("service `{}`", definition.id);
        report_if_defined_twice(diagnostics, &kind, previous.as_ref(), &item.location);
        for check in &definition.checks {
            let previous = check_locations.insert(check.id.clone(), item.location.clone());
            // Skip a duplicate check ID within the same service definition, because `read_service`
            // has already reported it.
            let previous = previous.filter(|location| *location != item.location);
            report_if_defined_twice(
                diagnostics,
                &format!("check `{}`", check.id),
                previous.as_ref(),
                &item.location,
            );
            report_if_script_disabled(diagnostics, config, check, &item.location);
        }
        config.address_templates.record_service(&definition.id, item);
        config.services.push(definition);
    }
    let service_files: BTreeSet<_> = service_locations.values().map(|it| &it.source).collect();
    let ids_by_name: BTreeMap<_, _> =
        config.services.iter().rev().map(|it| (it.name.clone(), it.id.clone())).collect();
    for item in read::get_list(root, "checks") {
        let Some(definition) = check::read_check(diagnostics, item, &CheckContext::Standalone)
        else {
            continue;
        };
        let previous = check_locations.insert(definition.id.clone(), item.location.clone());
        report_if_defined_twice(
            diagnostics,
            &format!("check `{}`", definition.id),
            previous.as_ref(),
            &item.location,
        );
        report_if_script_disabled(diagnostics, config, &definition, &item.location);
        if let Some(id) = &definition.service_id
            && !service_locations.contains_key(id.folded())
        {
            let location = read::key_location(item, "service_id");
            if let Some(intended) = ids_by_name.get(id.folded()) {
                let text = format!(
                    "check `{}` refers to `{id}`, which is the name of a service, but not its ID",
                    definition.id
                );
                let hint =
                    format!("set `service_id` to the ID of an instance, such as `{intended}`");
                diagnostics
                    .skipped_definitions
                    .push(ConfigError::at(location, text).with_hint(hint));
                continue;
            }
            // A check for a service that no file defines is only a warning, because the service may
            // have been registered over HTTP and persisted.
            let text = format!(
                "check `{}` refers to service `{id}`, which no file defines",
                definition.id
            );
            diagnostics.warn(location, text);
        }
        let is_near_service = service_files.contains(&item.location.source)
            || service_locations.contains_key(definition.id.folded());
        if item.get("service_id").is_none() && is_near_service {
            let text = format!(
                "check `{}` is outside the service, so it checks the node, and its failure removes \
                 all services from DNS; move it into the service, or set `service_id` (`\"\"` for \
                 the node)",
                definition.id
            );
            diagnostics.warn(&item.location, text);
        }
        config.checks.push(definition);
    }
    attach_checks_to_services(&mut config.services, &mut config.checks);
}

/// Adds an error to `diagnostics.disabled_checks` if the check runs a script while scripts are
/// disabled. The configuration file is still valid, since an agent flag may enable scripts.
fn report_if_script_disabled(
    diagnostics: &mut Diagnostics,
    config: &Config,
    check: &CheckDefinition,
    location: &SourceLocation,
) {
    if config.allows_scripts_in_files() || !check.probe.runs_user_program() {
        return;
    }
    let of_service = check.service_id.as_ref().map_or_default(|id| format!(" of service `{id}`"));
    let text = format!(
        "check `{}`{of_service} runs a program, and scripts are disabled on this agent",
        check.id
    );
    let hint =
        "set `enable_local_script_checks` to true to allow script checks in configuration files";
    diagnostics.disabled_checks.push(ConfigError::at(location, text).with_hint(hint));
}

impl Config {
    #[must_use]
    pub fn allows_scripts_in_files(&self) -> bool {
        self.settings.enable_script_checks || self.settings.enable_local_script_checks
    }

    /// Rejects script checks, for a running agent that has started with scripts disabled.
    ///
    /// # Errors
    /// Names the first check that runs a program.
    pub fn reject_scripts_until_restart(&self) -> Result<(), ConfigError> {
        let mut checks = self.services.iter().flat_map(|it| &it.checks).chain(&self.checks);
        match checks.find(|check| check.probe.runs_user_program()) {
            Some(check) => Err(ConfigError::without_location(format!(
                "check `{}` runs a program, and enabling script checks needs a restart",
                check.id
            ))),
            None => Ok(()),
        }
    }
}

/// Reports that a service or check ID is defined twice, if `previous` has the location of an
/// earlier definition.
fn report_if_defined_twice(
    diagnostics: &mut Diagnostics,
    kind: &str,
    previous: Option<&SourceLocation>,
    location: &SourceLocation,
) {
    if let Some(previous) = previous {
        let text = format!("{kind} is defined twice, first at {previous}");
        let error = ConfigError::at(location, text).with_hint("give each definition a unique `id`");
        let other_source = Some(Arc::clone(&previous.source));
        diagnostics.report(ConfigError { other_source, ..error }, "");
    }
}

/// Moves each check with a `service_id` into its service, so that both are registered and removed
/// together.
fn attach_checks_to_services(
    services: &mut [ServiceDefinition],
    checks: &mut Vec<CheckDefinition>,
) {
    let mut by_id: BTreeMap<ServiceId, Vec<CheckDefinition>> = BTreeMap::new();
    let mut rest = Vec::with_capacity(checks.len());
    for check in checks.drain(..) {
        match check.service_id.clone() {
            Some(id) => by_id.entry(id).or_default().push(check),
            None => rest.push(check),
        }
    }
    for service in services {
        service.checks.extend(by_id.remove(&service.id).unwrap_or_default());
    }
    rest.extend(by_id.into_values().flatten());
    *checks = rest;
}
