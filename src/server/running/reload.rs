//! Reloads the configuration of a running agent, or summarizes the configuration without applying
//! it.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use lictor_agent::LocalView;
use lictor_api::OutlineSource;
use lictor_base::supervise::catch_panic_async;
use lictor_base::tls::AgentTls;
use lictor_config::{
    Config, ConfigLoadError, ConfigOutline, ConfigSources, HttpConfig, LoadedConfig,
};
use serde_json::Value;

use crate::server::running::RunningAgent;
use crate::server::{certificates, debug_config, settings};

impl RunningAgent {
    /// Reloads the configuration. A panic becomes an error, so that a file that triggers a bug
    /// cannot crash the agent.
    pub(super) async fn reload_catching_panics(&mut self) -> Result<(), String> {
        let reloaded = catch_panic_async(self.reload()).await;
        reloaded.unwrap_or_else(|panic| Err(format!("the reload panicked: {panic}")))
    }

    /// Reloads the configuration, applying either all changes or none.
    async fn reload(&mut self) -> Result<(), String> {
        let (loaded, tls) = load_config_and_certificates(&self.sources)?;
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }
        let files = settings::configured_services_and_checks(&loaded.config);
        self.dns.reload_forwarder(&loaded.config).await.map_err(|error| error.to_string())?;
        let before = self.agent.local();
        self.agent.reload(files).await.map_err(|error| error.to_string())?;
        self.dns.reload(&loaded.config, &self.identity.node).await;
        self.tls.reload_from(&tls);
        self.watches.apply_watch_definitions(&loaded.config.watches);
        certificates::warn_about_expiring_certificates(&self.tls);
        self.log_level.set_level(loaded.config.log.level);
        self.rules.store(Arc::new(settings::build_http_rules(&loaded.config)));
        self.http_limiter.set_per_client_max(loaded.config.limits.http_max_conns_per_client);
        let needs_restart = changed_settings_needing_restart(&self.config, &loaded.config);
        let mut settings = changed_setting_names(&self.config, &loaded.config);
        settings.retain(|key| !needs_restart.contains(key));
        for key in &needs_restart {
            tracing::warn!("`{key}` changed, which takes effect at the next start");
        }
        self.debug_config.store(Arc::new(debug_config::to_json(&loaded.config, &self.identity)));
        self.config = loaded.config;
        self.outline.update_after_reload(loaded.outline);
        log_reload(&before, &self.agent.local(), &settings);
        if self.config.tls.settings_per_protocol().any(|files| files.cert_file.is_some()) {
            tracing::info!("certificates reloaded: new connections will use them");
        }
        Ok(())
    }

    /// Summarizes either the running configuration or the configuration files on disk, without
    /// secrets and without applying anything. Runs on a blocking thread, because processing large
    /// DNS zones takes seconds.
    pub(super) async fn outline(&self, source: OutlineSource) -> Result<ConfigOutline, String> {
        let (sources, mut outline, files) =
            (self.sources.clone(), self.outline.clone(), self.dns.zone_files.clone());
        let work = move || match source {
            OutlineSource::Running => {
                files.add_to_outline(&mut outline);
                Ok(outline)
            }
            OutlineSource::Files => summarize_config_files(&sources),
        };
        tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
    }
}

/// Loads the configuration files and the certificates that they reference, and checks the keys of
/// signed zones.
fn load_config_and_certificates(
    sources: &ConfigSources,
) -> Result<(LoadedConfig, AgentTls), String> {
    let loaded = lictor_config::load(sources).and_then(LoadedConfig::reject_disabled_script_checks);
    let loaded = loaded.map_err(|error| error.to_string())?;
    loaded.config.dns_signing.check_keys().map_err(|error| error.to_string())?;
    let tls = AgentTls::new(&loaded.config.tls, settings::server_cert_names(&loaded.config));
    Ok((loaded, tls.map_err(|error| error.to_string())?))
}

fn summarize_config_files(sources: &ConfigSources) -> Result<ConfigOutline, String> {
    let (LoadedConfig { config, mut outline, .. }, _) = load_config_and_certificates(sources)?;
    let mut loaded =
        config.settings.zones_dir.as_deref().map(lictor_config::load_zones).unwrap_or_default();
    let signed = config.dns_signing.check_zones(&mut loaded);
    if loaded.errors().next().is_some() {
        return Err(ConfigLoadError { errors: loaded.errors().cloned().collect() }.to_string());
    }
    outline.add_zones(loaded.zones.iter().map(|(_, zone)| zone), &signed);
    Ok(outline)
}

/// Logs a summary of a reload. The individual service changes have already been logged.
fn log_reload(before: &LocalView, after: &LocalView, settings: &[String]) {
    let (mut added, mut changed, mut removed) = (0, 0, 0);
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

/// Returns the changed settings that a reload cannot apply, by their names in `/v1/agent/self`.
pub(super) fn changed_settings_needing_restart(before: &Config, after: &Config) -> Vec<String> {
    let mut fixed = after.clone();
    // Reset all reloadable settings to their old values. Any remaining difference needs a restart.
    fixed.services.clone_from(&before.services);
    fixed.checks.clone_from(&before.checks);
    fixed.dns.clone_from(&before.dns);
    fixed.dns_access.clone_from(&before.dns_access);
    fixed.forward.clone_from(&before.forward);
    fixed.settings.copy_reloadable(&before.settings);
    fixed.domain.clone_from(&before.domain);
    fixed.tls.clone_from(&before.tls);
    fixed.alt_domain.clone_from(&before.alt_domain);
    fixed.log.level = before.log.level;
    let head_bytes_max = fixed.http.header_bytes_max;
    fixed.http = HttpConfig { header_bytes_max: head_bytes_max, ..before.http.clone() };
    fixed.limits.http_max_conns_per_client = before.limits.http_max_conns_per_client;
    fixed.leave_on_terminate = before.leave_on_terminate;
    fixed.skip_leave_on_interrupt = before.skip_leave_on_interrupt;
    changed_setting_names(before, &fixed)
}

/// Returns the changed settings, by their names in `/v1/agent/self`.
fn changed_setting_names(before: &Config, after: &Config) -> Vec<String> {
    // The JSON hides the encryption key, so compare it separately.
    let key = (before.encryption != after.encryption).then(|| "EncryptKey".to_owned());
    let (Value::Object(before), Value::Object(after)) = (before.debug_json(), after.debug_json())
    else {
        return Vec::new();
    };
    let others = after.keys().filter(|key| before.get(*key) != after.get(*key)).cloned();
    // The JSON omits an unset locality.
    let is_removed = before.contains_key("Locality") && !after.contains_key("Locality");
    key.into_iter().chain(others).chain(is_removed.then(|| "Locality".to_owned())).collect()
}
