//! Files → Definitions, Config and StaticZones, with file:line:column in every error.
//!
//! ```text
//!   bytes ─ sources ─► json / lexer, hcl ─► Value ─ schema × keys ─► canonical Value ─ merge ─► one Value
//!                                                                                                 │
//!                        Config, ServiceDefinition, CheckDefinition ◄─ build, service, check ─────┘
//! ```
//! Invariants
//! - Every piece of a document knows where it was written, also after the merge.
//! - All faults of all sources are reported together; a document that no parser understands is one fault.
//! - Nothing is read beyond [`CONFIG_FILE_BYTES_MAX`] bytes, nested beyond [`DOCUMENT_DEPTH_MAX`] levels, or
//!   waited for: only regular files are opened.
//! - The HTTP bodies of definitions go the same way with [`schema::InputOrigin::Client`], and are told what is
//!   wrong in Consul's words.
//! - Templates of addresses mean what they mean on the machine that reads the files, be it to start an agent or
//!   to validate them.
//! - Zone files are read by `zone`; `zones` finds them and those that they include.
//!
//! Deliberately absent: HCL's interpolation; folders in folders; environment variables, which the command
//! line turns into [`FlagSetting`]s.
//!
//! [`CONFIG_FILE_BYTES_MAX`]: lictor_base::model::limits::CONFIG_FILE_BYTES_MAX
//! [`DOCUMENT_DEPTH_MAX`]: lictor_base::model::limits::DOCUMENT_DEPTH_MAX

mod error;

mod value;

mod unicode;

mod json;

mod lexer;

mod hcl;

mod duplicates;

mod schema;

mod settings;

mod keys;

mod stanza_keys;

mod sources;

mod flags;

mod read;

mod check;

mod probe;

mod mesh;

mod service;

mod watch;

mod dns_primary;

mod body;

mod config;

mod debug;

mod template;

mod network;

mod http;

mod web_ui;

mod join;

mod log;

mod encryption;

mod exposure;

mod telemetry;

mod tls;

mod acl;

mod acl_rules;

mod acl_translation;

mod build;

mod zones;

mod outline;

mod consul_dir;

pub use self::acl::{AclConfig, AgentTokens, DownPolicy};
pub use self::acl_rules::{parse_acl_rules, parse_legacy_acl_rules};
pub use self::acl_translation::translate_acl_rules;
pub use self::body::{BodyDecodeError, check_from_json, service_from_json};
pub use self::config::{Config, ListenerAddresses, ListenerPorts, RequestLimits};
pub use self::consul_dir::read_consul_dir;
pub use self::encryption::GossipEncryption;
pub use self::error::{ConfigError, ConfigLoadError, SourceLocation};
pub use self::http::{HttpAddress, HttpConfig, UnixSocketPermissions};
pub use self::join::{JoinSettings, SeedAddress};
pub use self::keys::is_supported_key;
pub use self::log::{LogLevel, LogPath, LogRotation, LogSettings, SyslogFacility};
pub use self::mesh::{MeshError, parse_mesh};
pub use self::network::private_ips;
pub use self::outline::{ConfigChange, ConfigOutline};
pub use self::probe::probe_to_json;
pub use self::settings::Settings;
pub use self::sources::{ConfigFormat, ConfigSources, FlagSetting};
pub use self::telemetry::StatsdSettings;
pub use self::unicode::repair_unicode;
pub use self::web_ui::UiSettings;
pub use self::zones::{LoadedZones, RejectedZone, load_zone, load_zones};

use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::redact::redact;
use lictor_state::catalog::archive::AclRuleParser;

use self::read::Diagnostics;
use self::schema::InputOrigin;

/// Reads the rules in a snapshot.
pub const RULE_PARSER: AclRuleParser =
    AclRuleParser { policy: parse_acl_rules, legacy: parse_legacy_acl_rules };

/// A configuration and what should be said about it.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    pub config: Config,
    pub outline: ConfigOutline,
    /// A line each: keys without effect, files that were skipped, values that were raised.
    pub warnings: Vec<String>,
    /// A line for each file with secrets that everybody on this machine may read.
    pub permission_warnings: Vec<String>,
    /// Checks that run programs, where no setting lets them: an agent does not start with them.
    pub disabled_checks: Vec<ConfigError>,
}

impl LoadedConfig {
    /// The same for an agent that starts with it.
    ///
    /// # Errors
    /// [`ConfigLoadError`] with every check that may not run.
    pub fn reject_disabled_checks(self) -> Result<Self, ConfigLoadError> {
        if self.disabled_checks.is_empty() {
            Ok(self)
        } else {
            Err(ConfigLoadError { errors: self.disabled_checks })
        }
    }
}

/// A configuration that may be a part of one.
#[derive(Clone, Debug)]
pub struct ValidatedConfig {
    pub loaded: LoadedConfig,
    /// Why an agent does not start with it, although nothing in it is wrong. Texts of one or two lines.
    pub startup_blockers: Vec<String>,
}

/// Reads all sources of an agent.
///
/// # Errors
/// [`ConfigLoadError`] with every fault that was found: files that cannot be read or understood, keys that are not known,
/// values of the wrong type, impossible values, values that exclude each other, and what an agent needs and nobody states.
pub fn load(sources: &ConfigSources) -> Result<LoadedConfig, ConfigLoadError> {
    load_with_diagnostics(Diagnostics::new(InputOrigin::Operator), sources)
}

fn load_with_diagnostics(
    diagnostics: Diagnostics,
    sources: &ConfigSources,
) -> Result<LoadedConfig, ConfigLoadError> {
    let mut analysis = analyze(diagnostics, sources);
    analysis.errors.append(&mut analysis.missing);
    analysis.into_result()
}

/// Reads sources as an agent would that starts with them. Without a `data_dir` they are taken for a part, to which flags
/// and other files add what is missing.
///
/// # Errors
/// As [`load`].
pub fn validate(sources: &ConfigSources) -> Result<ValidatedConfig, ConfigLoadError> {
    let mut analysis = analyze(Diagnostics::new(InputOrigin::Operator), sources);
    let is_full_config = analysis.config.data_dir.is_some();
    let mut diagnostics = Vec::new();
    if is_full_config {
        analysis.errors.append(&mut analysis.missing);
    } else if analysis.is_server_set {
        diagnostics.extend(analysis.missing.iter().map(ToString::to_string));
    }
    Ok(ValidatedConfig { loaded: analysis.into_result()?, startup_blockers: diagnostics })
}

/// Reads the services that sources state, whatever else they hold.
///
/// # Errors
/// As [`load`], but for what only an agent needs.
pub fn load_services(sources: &ConfigSources) -> Result<Vec<ServiceDefinition>, ConfigLoadError> {
    analyze(Diagnostics::new(InputOrigin::Operator), sources)
        .into_result()
        .map(|loaded| loaded.config.services)
}

/// All that was found in sources.
struct ConfigAnalysis {
    config: Config,
    outline: ConfigOutline,
    /// Whether they state `server`.
    is_server_set: bool,
    /// What is wrong in any case.
    errors: Vec<ConfigError>,
    /// What an agent needs and nobody states.
    missing: Vec<ConfigError>,
    /// Checks that run programs, where no setting lets them.
    disabled_checks: Vec<ConfigError>,
    /// What should be said.
    warnings: Vec<String>,
    /// Files with secrets that everybody on this machine may read.
    permission_warnings: Vec<String>,
}

fn analyze(mut diagnostics: Diagnostics, sources: &ConfigSources) -> ConfigAnalysis {
    let merged = sources::read_and_merge(sources);
    let config = build::build_config(&mut diagnostics, sources.dev, &merged.root);
    let exposure_warnings = config.exposure_warnings();
    let permission_warnings =
        merged.permission_warnings.into_iter().chain(config.readable_key_warnings()).collect();
    let mut errors = merged.errors;
    let is_complete = errors.is_empty();
    // What nobody stated may stand in a source that could not be read.
    let is_certain = |error: &ConfigError| is_complete || error.location.is_some();
    errors.extend(diagnostics.errors.into_iter().map(|problem| problem.error).filter(is_certain));
    let mut warnings = [merged.warnings, diagnostics.warnings, exposure_warnings].concat();
    for text in errors.iter_mut().map(|error| &mut error.message).chain(&mut warnings) {
        *text = redact(text).into_owned();
    }
    ConfigAnalysis {
        config,
        outline: merged.outline,
        is_server_set: merged.root.get("server").is_some(),
        errors,
        missing: diagnostics.missing.into_iter().filter(is_certain).collect(),
        disabled_checks: diagnostics.disabled_checks,
        warnings,
        permission_warnings,
    }
}

impl ConfigAnalysis {
    fn into_result(self) -> Result<LoadedConfig, ConfigLoadError> {
        let Self {
            config, outline, errors, disabled_checks, warnings, permission_warnings, ..
        } = self;
        if !errors.is_empty() {
            return Err(ConfigLoadError { errors });
        }
        Ok(LoadedConfig { config, outline, warnings, permission_warnings, disabled_checks })
    }
}

#[cfg(test)]
mod tests;
