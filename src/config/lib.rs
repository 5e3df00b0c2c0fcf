//! Loads the agent's configuration, service and check definitions, and zone files.
//!
//! ```text
//! bytes ─ sources, json, hcl ─► ConfigValue ─ schema ─► canonical ConfigValue ─ merge ─┐
//!                                                                                      │
//!           Config, ServiceDefinition, CheckDefinition ◄─ build, service, check ───────┘
//! ```
//!
//! Invariants:
//! - Every value retains its source location (file, line and column), even after merging.
//! - The errors of all sources are reported together. A document with a syntax error yields a
//!   single error.
//! - Files are limited to [`CONFIG_FILE_BYTES_MAX`] bytes and [`DOCUMENT_DEPTH_MAX`] levels of
//!   nesting. Only regular files are opened, so reading never blocks on a pipe or device.
//! - Definitions in HTTP bodies use the same code with `InputOrigin::ApiClient`, and fail with
//!   Consul's error messages.
//! - Address templates are evaluated on the host that reads the files, whether it starts an agent
//!   or only validates them.
//! - An enrolled agent's identity file adds settings to the merged document (`identity`).
//! - `zones` locates zone files and their includes; the `zone` module parses them.
//!
//! Not supported by design: HCL interpolation, nested directories, and environment variables other
//! than [`JOIN_TOKEN_ENV_VAR`] (the CLI converts those to [`FlagSetting`]s).
//!
//! [`CONFIG_FILE_BYTES_MAX`]: lictor_base::model::limits::CONFIG_FILE_BYTES_MAX
//! [`DOCUMENT_DEPTH_MAX`]: lictor_base::model::limits::DOCUMENT_DEPTH_MAX

mod error;

mod syntax;

mod schema;

mod settings;

mod sources;

mod accepted;

mod flags;

mod read;

mod definition;

mod watch;

mod dns;

mod config;

mod debug;

mod network;

mod web_ui;

mod log;

mod telemetry;

mod containers;

mod kubernetes;

mod security;

mod acl;

mod build;

mod named_paths;

mod outline;

pub use self::accepted::ConfigFiles;
pub use self::accepted::fallback::{Fallback, ToleratedError, load_at_startup};
pub use self::acl::rules::{parse_acl_rules, parse_legacy_acl_rules};
pub use self::acl::templates::parse_templated_policies;
pub use self::acl::translation::translate_acl_rules;
pub use self::acl::{AclConfig, AgentTokens, DownPolicy};
pub use self::config::{Config, ListenerAddresses, ListenerPorts, RequestLimits};
pub use self::definition::body::{BodyDecodeError, check_from_json, service_from_json};
pub use self::definition::consul_dir::{describe_skipped_consul_files, read_consul_dir};
pub use self::definition::mesh::{MeshError, parse_service_mesh_config};
pub use self::definition::probe::probe_to_json;
pub use self::dns::signing::{SignedZones, SigningConfig};
pub use self::dns::zone_cache::{ZoneCache, load_zone};
pub use self::dns::zones::{LoadedZones, RejectedZone, load_zones, reload_zones};
pub use self::error::{ConfigError, ConfigLoadError, SourceLocation};
pub use self::kubernetes::KubernetesConfig;
pub use self::log::{LogLevel, LogPath, LogRotation, LogSettings, SyslogFacility};
pub use self::network::http::{HttpAddress, HttpConfig, UnixSocketPermissions};
pub use self::network::join::{JoinSettings, SeedAddress};
pub use self::network::join_provider::{AwsAddressType, AwsCredentials, AwsProvider, JoinProvider};
pub use self::network::own_addresses::{AddressRule, AddressTemplates};
pub use self::network::template::{LocalAddress, NetworkInterfaces};
pub use self::outline::{ConfigChange, ConfigOutline, ReloadCount, ReloadOutcome, ReloadRules};
pub use self::schema::keys::is_supported_key;
pub use self::security::encryption::GossipEncryption;
pub use self::security::enrolment::{
    EnrolmentSettings, JOIN_TOKEN_ENV_VAR, JoinTokenSource, read_credentials,
};
pub use self::security::inline_secrets::{is_secret_fragment, is_secret_setting};
pub use self::security::loopback::LOOPBACK_REMEDY;
pub use self::settings::Settings;
pub use self::sources::{ConfigFormat, ConfigSources, FlagSetting};
pub use self::syntax::unicode::replace_invalid_unicode;
pub use self::telemetry::StatsdSettings;
pub use self::web_ui::UiSettings;

use lictor_base::model::cluster::enrolment::AgentCredentials;
use lictor_base::model::report::plan::NodeFiles;
use lictor_base::util::redact::redact;
use lictor_state::catalog::archive::AclRuleParser;

use self::accepted::fallback::Substitutes;
use self::read::Diagnostics;
use self::schema::InputOrigin;
use self::security::enrolment::LoadPurpose;
use self::sources::MergedSources;

/// Parsers for the ACL rules in a snapshot.
pub const RULE_PARSER: AclRuleParser =
    AclRuleParser { policy: parse_acl_rules, legacy: parse_legacy_acl_rules };

/// A configuration with the warnings produced while loading it.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    pub config: Config,
    pub outline: ConfigOutline,
    /// One line per warning, such as a key without effect, a skipped file or a value raised to its
    /// minimum.
    pub warnings: Vec<String>,
    /// One line per world-readable file that contains secrets.
    pub permission_warnings: Vec<String>,
    /// Errors for script checks that are defined although scripts are disabled. They prevent the
    /// agent from starting.
    pub disabled_checks: Vec<ConfigError>,
    pub files: ConfigFiles,
    /// The errors despite which the agent starts. Only [`load_at_startup`] tolerates any.
    pub tolerated: Vec<ToleratedError>,
    /// The merged sources, while the agent has yet to enrol.
    unenrolled: Option<MergedSources>,
}

impl LoadedConfig {
    /// Completes the configuration of an agent that has just enrolled.
    ///
    /// # Errors
    /// Returns a [`ConfigLoadError`] with the settings that contradict `identity`.
    pub fn with_identity(mut self, identity: &AgentCredentials) -> Result<Self, ConfigLoadError> {
        let Some(merged) = self.unenrolled.take() else { return Ok(self) };
        let diagnostics = Diagnostics::new(InputOrigin::Operator);
        let mut analysis = analyze(diagnostics, merged, false, LoadPurpose::Enrolled(identity));
        // The first analysis has tolerated the same definitions, or else there are none.
        analysis.skipped_definitions.clear();
        analysis.tolerated = self.tolerated;
        analysis.into_agent_config()
    }

    /// Returns the services and checks for a plan that may concern another host.
    #[must_use]
    pub fn to_node_files(&self) -> NodeFiles {
        to_node_files(&self.config)
    }

    /// Rejects the configuration if it defines script checks while scripts are disabled.
    ///
    /// # Errors
    /// Returns a [`ConfigLoadError`] that lists every such check.
    pub fn reject_disabled_script_checks(self) -> Result<Self, ConfigLoadError> {
        if self.disabled_checks.is_empty() {
            Ok(self)
        } else {
            Err(ConfigLoadError { errors: self.disabled_checks })
        }
    }
}

/// A valid configuration that may be incomplete, such as a single file that only defines a service.
#[derive(Clone, Debug)]
pub struct ValidatedConfig {
    pub loaded: LoadedConfig,
    /// Reasons why an agent could not start with only this configuration. Each has one or two
    /// lines.
    pub startup_blockers: Vec<String>,
}

/// Loads an agent's configuration from all of its sources.
///
/// # Errors
/// Returns a [`ConfigLoadError`] with every error found: unreadable or malformed files, unknown
/// keys, invalid or conflicting values, and missing required settings.
pub fn load(sources: &ConfigSources) -> Result<LoadedConfig, ConfigLoadError> {
    load_with_diagnostics(Diagnostics::new(InputOrigin::Operator), sources)
}

fn load_with_diagnostics(
    diagnostics: Diagnostics,
    sources: &ConfigSources,
) -> Result<LoadedConfig, ConfigLoadError> {
    load_and_collect_errors(diagnostics, sources, LoadPurpose::Agent).into_agent_config()
}

/// Validates the sources as an agent would at startup.
///
/// Sources without a `data_dir` are treated as a fragment that flags and other files will complete.
///
/// # Errors
/// Fails in the same cases as [`load`], except that the identity file may be unreadable.
pub fn validate(sources: &ConfigSources) -> Result<ValidatedConfig, ConfigLoadError> {
    let mut analysis = load_and_collect_errors(
        Diagnostics::new(InputOrigin::Operator),
        sources,
        LoadPurpose::Validation,
    );
    let is_full_config = analysis.config.data_dir.is_some();
    let mut diagnostics = Vec::new();
    if is_full_config {
        analysis.errors.append(&mut analysis.missing);
    } else if analysis.is_server_set {
        diagnostics.extend(analysis.missing.iter().map(ToString::to_string));
    }
    Ok(ValidatedConfig { loaded: analysis.into_result()?, startup_blockers: diagnostics })
}

/// Loads sources of which only the service definitions are needed.
///
/// # Errors
/// Fails like [`load`], except that settings required to start an agent may be missing.
pub fn load_services(sources: &ConfigSources) -> Result<LoadedConfig, ConfigLoadError> {
    load_and_collect_errors(Diagnostics::new(InputOrigin::Operator), sources, LoadPurpose::Services)
        .into_result()
}

/// Loads the services and checks of any node, with the warnings about them. It validates the keys and
/// types of other settings, but not their values, which may depend on that node's host.
///
/// # Errors
/// Fails for an unreadable or malformed file, and for an invalid service, check or watch.
pub fn load_for_plan(sources: &ConfigSources) -> Result<(NodeFiles, Vec<String>), ConfigLoadError> {
    let merged = sources::read_and_merge(sources, &Substitutes::new());
    let mut diagnostics = Diagnostics::new(InputOrigin::Operator);
    diagnostics.is_for_other_host = true;
    let mut config = Config::new(false);
    build::definitions::read_services_and_checks(&mut diagnostics, &merged.root, &mut config);
    watch::read_watches(&mut diagnostics, &merged.root);
    let mut errors = merged.errors;
    errors.extend(diagnostics.errors.into_iter().map(|problem| problem.error));
    errors.extend(diagnostics.skipped_definitions);
    let mut warnings =
        [merged.warnings, merged.files.warn_about_empty_files(), diagnostics.warnings].concat();
    redact_messages(&mut errors, &mut warnings);
    if errors.is_empty() {
        Ok((to_node_files(&config), warnings))
    } else {
        Err(ConfigLoadError { errors })
    }
}

fn to_node_files(config: &Config) -> NodeFiles {
    let mut files = NodeFiles::new(&config.services, &config.checks);
    for service in &mut files.services {
        service.has_address_template = config.address_templates.has_service(&service.id);
    }
    files
}

fn redact_messages(errors: &mut [ConfigError], warnings: &mut [String]) {
    for text in errors.iter_mut().map(|error| &mut error.message).chain(warnings) {
        *text = redact(text).into_owned();
    }
}

/// The parsed configuration together with all of its errors and warnings.
struct ConfigAnalysis {
    config: Config,
    outline: ConfigOutline,
    /// Whether any source sets `server`.
    is_server_set: bool,
    /// Errors that adding further files or flags cannot fix, unlike those in `missing`.
    errors: Vec<ConfigError>,
    /// Errors for settings that an agent requires but no source sets.
    missing: Vec<ConfigError>,
    /// Errors for script checks that are defined although scripts are disabled.
    disabled_checks: Vec<ConfigError>,
    /// Errors for checks and watches that `config` omits.
    skipped_definitions: Vec<ConfigError>,
    tolerated: Vec<ToleratedError>,
    files: ConfigFiles,
    warnings: Vec<String>,
    /// Warnings about world-readable files that contain secrets.
    permission_warnings: Vec<String>,
    unenrolled: Option<MergedSources>,
}

fn load_and_collect_errors(
    diagnostics: Diagnostics,
    sources: &ConfigSources,
    purpose: LoadPurpose<'_>,
) -> ConfigAnalysis {
    analyze(
        diagnostics,
        sources::read_and_merge(sources, &Substitutes::new()),
        sources.dev,
        purpose,
    )
}

fn analyze(
    mut diagnostics: Diagnostics,
    mut merged: MergedSources,
    dev: bool,
    purpose: LoadPurpose<'_>,
) -> ConfigAnalysis {
    diagnostics.is_for_agent = matches!(purpose, LoadPurpose::Agent | LoadPurpose::Enrolled(_));
    let original = security::enrolment::is_requested(&merged.root).then(|| merged.clone());
    let enrolment =
        security::enrolment::apply_enrolment(&mut diagnostics, &mut merged.root, dev, purpose);
    let unenrolled = if enrolment.is_enrolled { None } else { original };
    let mut config = build::build_config(&mut diagnostics, dev, &merged.root, enrolment);
    config.is_cluster_on_loopback = config.should_keep_cluster_on_loopback();
    if !config.server {
        security::auto_encrypt::report_auto_config(&mut diagnostics, &merged.root, purpose);
        // Otherwise, the files may belong to an agent with the flag `-server`.
        if diagnostics.is_for_agent || merged.root.get("server").is_some() {
            build::roles::warn_of_server_settings(&mut diagnostics, &merged.root);
        }
    }
    let exposure_warnings = config.unprotected_listener_warnings();
    let permission_warnings = merged
        .permission_warnings
        .into_iter()
        .chain(config.world_readable_key_warnings())
        .collect();
    let mut errors = merged.errors;
    let is_complete = errors.is_empty();
    // If a file or flag failed to load, drop the errors that have no source location. They are
    // about missing keys, which that source may have set.
    let is_certain = |error: &ConfigError| is_complete || error.location.is_some();
    errors.extend(diagnostics.errors.into_iter().map(|problem| problem.error).filter(is_certain));
    let mut warnings = [merged.warnings, diagnostics.warnings, exposure_warnings].concat();
    redact_messages(&mut errors, &mut warnings);
    redact_messages(&mut diagnostics.skipped_definitions, &mut []);
    ConfigAnalysis {
        config,
        outline: merged.outline,
        is_server_set: merged.root.get("server").is_some(),
        errors,
        missing: diagnostics.missing.into_iter().filter(is_certain).collect(),
        disabled_checks: diagnostics.disabled_checks,
        skipped_definitions: diagnostics.skipped_definitions,
        tolerated: Vec::new(),
        files: merged.files,
        warnings,
        permission_warnings,
        unenrolled,
    }
}

impl ConfigAnalysis {
    fn tolerate_skipped_definitions(&mut self) {
        let errors = self.skipped_definitions.drain(..);
        self.tolerated.extend(
            errors.map(|error| ToleratedError { error, fallback: Fallback::SkipsDefinition }),
        );
    }

    /// Also fails if a setting that an agent requires is missing.
    fn into_agent_config(mut self) -> Result<LoadedConfig, ConfigLoadError> {
        self.errors.append(&mut self.missing);
        self.into_result()
    }

    fn into_result(self) -> Result<LoadedConfig, ConfigLoadError> {
        let Self {
            config,
            outline,
            mut errors,
            disabled_checks,
            skipped_definitions,
            tolerated,
            files,
            warnings,
            permission_warnings,
            unenrolled,
            ..
        } = self;
        errors.extend(skipped_definitions);
        if !errors.is_empty() {
            return Err(ConfigLoadError { errors });
        }
        Ok(LoadedConfig {
            config,
            outline,
            warnings,
            permission_warnings,
            disabled_checks,
            files,
            tolerated,
            unenrolled,
        })
    }
}

#[cfg(test)]
mod tests;
