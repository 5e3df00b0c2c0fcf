//! Reloads the configuration of a running agent, or summarizes the configuration without applying
//! it.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use lictor_agent::LocalView;
use lictor_api::{OutlineSource, ReloadReport};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::plan::NodeFiles;
use lictor_base::problems::ProblemSource;
use lictor_base::supervise::{catch_panic_async, spawn_blocking};
use lictor_base::tls::AgentTls;
use lictor_config::{
    Config, ConfigChange, ConfigLoadError, ConfigOutline, ConfigSources, LoadedConfig,
    ReloadOutcome, ReloadRules,
};

use crate::address::{AddressMove, match_templates};
use crate::dns::ZoneFiles;
use crate::process::notify;
use crate::running::RunningAgent;
use crate::start::settings;
use crate::{accepted_files, certificates, clock, debug_config};

impl RunningAgent {
    /// Reloads the configuration. A panic becomes an error, so that a file that triggers a bug
    /// cannot crash the agent.
    pub(super) async fn reload_catching_panics(
        &mut self,
        report: ReloadReport,
    ) -> Result<ReloadOutcome, String> {
        let reloaded = catch_panic_async(self.reload_and_report(report)).await;
        reloaded.unwrap_or_else(|panic| Err(format!("the reload panicked: {panic}")))
    }

    /// Reports a reload's result to systemd, to `lictor status`, and to the sender of a SIGHUP.
    pub(super) fn publish_reload_result(&self, result: &Result<ReloadOutcome, String>) {
        notify::send_reloaded(result);
        let problem = result.as_ref().err().map(|error| {
            let cause = format!("the configuration was not reloaded: {error}");
            AgentProblem::warning("configuration", &cause, "correct it and run `lictor reload`")
        });
        self.problems.set(ProblemSource::Reload, problem);
        let mut count = self.reload_count.lock();
        count.finished = count.started;
        count.rejected = result.is_err() || !self.dns.zone_files.rejections().is_empty();
    }

    /// Reloads the configuration and returns the changes, if requested. They are computed as in a
    /// dry run, but from the zones that are actually in use afterwards. Rejected zones come last.
    async fn reload_and_report(&mut self, report: ReloadReport) -> Result<ReloadOutcome, String> {
        let before = (report == ReloadReport::Changes).then(|| self.outline.clone());
        let old_zones = self.dns.zone_files.clone();
        let mut after = self.reload().await?;
        let new_zones = self.dns.zone_files.clone();
        let warnings = [&after.warnings[..], &new_zones.warnings].concat();
        let Some(mut before) = before else {
            return Ok(ReloadOutcome { changes: Vec::new(), warnings });
        };
        let diff = move || {
            old_zones.add_to_outline(&mut before, &new_zones);
            new_zones.add_to_outline(&mut after, &old_zones);
            let mut changes = before.diff(&after);
            changes.extend(new_zones.rejections());
            ReloadOutcome { changes, warnings }
        };
        spawn_blocking(diff).await.map_err(|error| error.to_string())
    }

    /// Reloads the configuration, applying either all changes or none. Returns the summary of the
    /// files, without zones.
    async fn reload(&mut self) -> Result<ConfigOutline, String> {
        let (mut loaded, tls) =
            load_config_and_certificates(&self.sources, &self.config, &self.defining_files)?;
        match_templates(&mut loaded.config, self.identity.advertised);
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }
        let files = settings::configured_services_and_checks(&loaded.config, &self.tokens.store);
        let routes =
            self.dns.prepare_routes(&loaded.config).await.map_err(|error| error.to_string())?;
        let before = self.agent.local();
        self.agent.reload(files).await.map_err(|error| error.to_string())?;
        self.tokens.reload(loaded.config.acl.tokens.clone()).await;
        self.metrics.reload_filters(&loaded.config.metric_names);
        self.cluster.reload(&loaded.config);
        self.dns.reload(&loaded.config, routes, &self.identity.node).await;
        self.tls.reload_from(&tls);
        self.watches.apply_watch_definitions(&loaded.config.watches);
        certificates::report_expiring_certificates(&self.tls, &self.problems);
        self.log_level.set_level(loaded.config.log.level);
        self.rules.store(Arc::new(settings::build_http_rules(&loaded.config)));
        self.http_limiter.set_per_client_max(loaded.config.limits.http_max_conns_per_client);
        let changes = self.outline.diff(&loaded.outline);
        for key in setting_keys(&changes, true) {
            tracing::warn!("`{key}` changed, which takes effect at the next start");
        }
        self.publish_config_notices(&changes);
        self.debug_config.store(Arc::new(debug_config::to_json(&loaded.config, &self.identity)));
        self.config = loaded.config;
        self.defining_files =
            accepted_files::record(loaded.files, &self.config, &self.sources).await;
        accepted_files::report(&[], &self.problems);
        self.outline.update_after_reload(loaded.outline.clone());
        log_reload(&before, &self.agent.local(), &setting_keys(&changes, false));
        if self.config.tls.settings_per_protocol().any(|files| files.cert_file.is_some()) {
            tracing::info!("certificates reloaded: new connections will use them");
        }
        Ok(loaded.outline)
    }

    /// Updates the parts of the configuration that depend on the host's addresses.
    pub(super) async fn apply_address_move(&mut self, moved: AddressMove) {
        let AddressMove { address, node, interfaces, notice } = moved;
        self.identity.advertised = address;
        self.config.render_node_addresses(&interfaces);
        self.config.render_service_addresses(&interfaces);
        self.debug_config.store(Arc::new(debug_config::to_json(&self.config, &self.identity)));
        self.set_config_notice("changed_address", notice);
        let services = self.config.services.clone();
        if let Err(error) = self.agent.move_node(node, services).await {
            tracing::error!(%error, "cannot register this node's new address");
        }
    }

    /// Publishes which parts of the configuration files have no effect.
    pub(crate) fn publish_config_notices(&self, changes: &[ConfigChange]) {
        let files = self.sources.find_ignored_files();
        let files: Vec<_> =
            files.iter().take(IGNORED_FILES_LISTED_MAX).map(|it| it.to_string_lossy()).collect();
        let notices = [
            (
                "pending_restart",
                "These changes wait for a restart",
                setting_keys(changes, true).join(", "),
            ),
            (
                "ignored_files",
                "Only `.json` and `.hcl` files are read, so the agent ignores",
                files.join(", "),
            ),
        ];
        for (key, text, list) in notices {
            self.set_config_notice(key, (!list.is_empty()).then(|| format!("{text}: {list}")));
        }
    }

    fn set_config_notice(&self, key: &'static str, text: Option<String>) {
        let mut notices = self.config_notices.load().to_vec();
        notices.retain(|(other, _)| *other != key);
        notices.extend(text.map(|text| (key, text)));
        self.config_notices.store(Arc::new(notices));
    }

    /// Summarizes either the running configuration or the configuration files on disk, without
    /// secrets and without applying anything. Runs on a blocking thread, because processing large
    /// DNS zones takes seconds.
    pub(super) async fn outline(&self, source: OutlineSource) -> Result<ConfigOutline, String> {
        let defining_files = self.defining_files.clone();
        if matches!(source, OutlineSource::Running) {
            let allows_scripts = self.config.allows_scripts_in_files();
            let mut outline = self.outline.clone();
            outline.reload_rules = Some(ReloadRules { allows_scripts, defining_files });
            let zones = self.dns.zone_files.clone();
            let add_zones = move || {
                zones.add_to_outline(&mut outline, &ZoneFiles::default());
                outline
            };
            return spawn_blocking(add_zones).await.map_err(|error| error.to_string());
        }
        let sources = self.sources.clone();
        let running = self.config.clone();
        let summarize = move || summarize_config_files(&sources, &running, &defining_files);
        let (mut config, mut outline) =
            spawn_blocking(summarize).await.map_err(|error| error.to_string())??;
        self.dns.prepare_routes(&config).await.map_err(|error| error.to_string())?;
        match_templates(&mut config, self.identity.advertised);
        outline.definitions = Some(NodeFiles::new(&config.services, &config.checks));
        Ok(outline)
    }
}

/// Loads the configuration files and the certificates that they reference, and checks the keys of
/// signed zones.
fn load_config_and_certificates(
    sources: &ConfigSources,
    running: &Config,
    defining_files: &[String],
) -> Result<(LoadedConfig, AgentTls), String> {
    let loaded = lictor_config::load(sources).and_then(LoadedConfig::reject_disabled_script_checks);
    let mut loaded = loaded.map_err(|error| error.to_string())?;
    let errors = loaded.files.find_emptied_files(|name| defining_files.iter().any(|it| it == name));
    if !errors.is_empty() {
        return Err(ConfigLoadError { errors }.to_string());
    }
    if running.enrolment.is_enrolled && !loaded.config.enrolment.is_enrolled {
        return Err("the identity file is missing from the data directory".to_owned());
    }
    retain_startup_settings(&mut loaded.config, running);
    if !running.allows_scripts_in_files() {
        loaded.config.reject_scripts_until_restart().map_err(|error| error.to_string())?;
    }
    loaded.config.dns_signing.check_keys().map_err(|error| error.to_string())?;
    let tls = AgentTls::new(&loaded.config.tls, settings::server_cert_names(&loaded.config));
    let tls = tls.map_err(|error| error.to_string())?;
    let expiring = tls.expiry_problems(clock::now()).iter().map(ToString::to_string).collect();
    loaded.outline.warnings =
        [loaded.warnings.clone(), loaded.permission_warnings.clone(), expiring].concat();
    Ok((loaded, tls))
}

/// Restores the settings that need a restart but are also read by reloadable components, so that a
/// reload does not apply them to DNS or TLS alone.
fn retain_startup_settings(next: &mut Config, running: &Config) {
    next.datacenter.clone_from(&running.datacenter);
    next.server = running.server;
    next.locality.clone_from(&running.locality);
    Arc::make_mut(&mut next.dns.selection).locality.clone_from(&running.locality);
    next.settings.translate_wan_addrs = running.settings.translate_wan_addrs;
    next.settings.enable_script_checks = running.settings.enable_script_checks;
    next.settings.enable_local_script_checks = running.settings.enable_local_script_checks;
    // The other TLS settings were validated for the new origin of certificates, so they also wait.
    if std::mem::discriminant(&next.tls.issuance) != std::mem::discriminant(&running.tls.issuance) {
        next.tls.clone_from(&running.tls);
    }
    next.tls.issuance.clone_from(&running.tls.issuance);
    // The listeners for encrypted DNS stay open after their ports are removed from the files.
    if next.tls.dns.is_none() {
        next.tls.dns.clone_from(&running.tls.dns);
    }
}

fn summarize_config_files(
    sources: &ConfigSources,
    running: &Config,
    defining_files: &[String],
) -> Result<(Config, ConfigOutline), String> {
    let (LoadedConfig { config, mut outline, .. }, _) =
        load_config_and_certificates(sources, running, defining_files)?;
    let mut loaded = config.settings.zones_dir.as_deref().map_or_default(lictor_config::load_zones);
    loaded.warn_about_forwarded_zones(&config.forward);
    let signed = config.dns_signing.check_zones(&mut loaded);
    if loaded.errors().next().is_some() {
        return Err(ConfigLoadError { errors: loaded.errors().cloned().collect() }.to_string());
    }
    outline.warnings.extend(loaded.warnings.iter().map(ToString::to_string));
    outline.add_zones(loaded.zones.iter().map(|(_, zone)| &**zone), &signed);
    Ok((config, outline))
}

/// Returns the keys of the changed settings that need a restart, or of those that do not.
fn setting_keys(changes: &[ConfigChange], needs_restart: bool) -> Vec<&str> {
    let selected = changes.iter().filter(|change| change.needs_restart == needs_restart);
    selected.filter_map(ConfigChange::setting_key).collect()
}

/// Logs a summary of a reload. The individual service changes have already been logged.
fn log_reload(before: &LocalView, after: &LocalView, settings: &[&str]) {
    let mut added = 0;
    let mut changed = 0;
    let mut removed = 0;
    for difference in before.services.diff(&after.services) {
        match difference {
            DiffItem::Add(..) => added += 1,
            DiffItem::Update { .. } => changed += 1,
            DiffItem::Remove(..) => removed += 1,
        }
    }
    let settings = Some(settings.join(",")).filter(|settings| !settings.is_empty());
    tracing::info!(
        services_added = added,
        services_changed = changed,
        services_removed = removed,
        settings,
        "configuration reloaded"
    );
}

const IGNORED_FILES_LISTED_MAX: usize = 10;
