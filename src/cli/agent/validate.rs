//! Implements `lictor validate`, which checks configuration and zone files and prints every error
//! with its location.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use lictor_base::model::config::forward::ForwardConfig;
use lictor_config::{
    ConfigFormat, ConfigLoadError, ConfigOutline, ConfigSources, LoadedZones, SigningConfig,
    ValidatedConfig,
};
use lictor_dns::responder::primary::ZoneImport;

use crate::ServerCommands;
use crate::agent::reload;
use crate::client::{AgentClient, ClientFlags};
use crate::error::CliError;
use crate::output::Output;
use crate::security::tls;

/// Flags of `lictor validate`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Prints nothing if all files are valid
    #[arg(long)]
    quiet: bool,
    /// Also shows what would change if the running agent used these files instead of its own
    #[arg(long)]
    diff: bool,
    /// `json` or `hcl`, for files without such an extension
    #[arg(long, value_name = "FORMAT")]
    config_format: Option<String>,
    /// A configuration file, as for `agent`
    #[arg(long, value_name = "FILE")]
    config_file: Vec<PathBuf>,
    /// A configuration directory, as for `agent`
    #[arg(long, value_name = "DIR")]
    config_dir: Vec<PathBuf>,
    /// A directory of zone files, as for `agent`
    #[arg(long, value_name = "DIR")]
    zones_dir: Option<PathBuf>,
    /// Configuration files and directories
    #[arg(value_name = "FILE_OR_DIR")]
    paths: Vec<PathBuf>,
    /// Connection flags for `-diff`.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(
    flags: &Flags,
    server: &dyn ServerCommands,
    output: &mut Output,
) -> Result<(), CliError> {
    let paths = flags.config_file.iter().chain(&flags.config_dir).chain(&flags.paths);
    let sources = ConfigSources {
        paths: paths.cloned().collect(),
        format: flags.config_format.as_deref().map(parse_config_format).transpose()?,
        ..ConfigSources::default()
    };
    let mut errors = Vec::new();
    let mut diagnostics = Vec::new();
    let mut zones_dir = flags.zones_dir.clone();
    let mut outline = ConfigOutline::default();
    let mut dynamic_zones = BTreeSet::new();
    let mut forward = ForwardConfig::default();
    let mut signing = SigningConfig::default();
    if !sources.paths.is_empty() {
        match lictor_config::validate(&sources) {
            Ok(ValidatedConfig { loaded, startup_blockers: notes }) => {
                let warnings = loaded.warnings.iter().chain(&loaded.permission_warnings);
                diagnostics.extend(warnings.map(|text| format!("warning: {text}")));
                diagnostics.extend(
                    notes.iter().map(|text| {
                        format!("note: these files alone cannot start an agent: {text}")
                    }),
                );
                // Script checks defined while scripts are disabled are only a warning here, because
                // an agent flag may enable scripts.
                diagnostics
                    .extend(loaded.disabled_checks.iter().map(|error| format!("warning: {error}")));
                let certificates = tls::certificate_expiry_warnings(&loaded.config)
                    .map_err(tls::tls_to_cli_error)?;
                diagnostics.extend(certificates.iter().map(|text| format!("warning: {text}")));
                diagnostics.extend(server.describe_next_start(&loaded.config));
                zones_dir = zones_dir.or(loaded.config.settings.zones_dir);
                outline = loaded.outline;
                dynamic_zones = loaded.config.dns_primary.zones;
                forward = loaded.config.forward;
                signing = loaded.config.dns_signing;
            }
            Err(error) => errors.extend(error.errors),
        }
    } else if zones_dir.is_none() {
        return Err(CliError::message("Must specify at least one config file or directory"));
    }
    let mut loaded = zones_dir.as_deref().map_or_default(lictor_config::load_zones);
    loaded.warn_about_forwarded_zones(&forward);
    let signed = signing.check_zones(&mut loaded);
    if flags.diff {
        outline.add_zones(loaded.zones.iter().map(|(_, zone)| zone), &signed);
    }
    errors.extend(loaded.errors().cloned());
    diagnostics.extend(loaded.warnings.iter().map(|warning| format!("warning: {warning}")));
    diagnostics.extend(describe_zone_file_imports(&loaded, &dynamic_zones));
    if !flags.quiet {
        for remark in diagnostics {
            output.print_diagnostic(&remark);
        }
    }
    if !errors.is_empty() {
        return Err(CliError::Config(ConfigLoadError { errors }));
    }
    if flags.diff {
        let mut running: ConfigOutline = AgentClient::new(&flags.client, output)?
            .fetch_json(&reload::config_summary_request())?;
        running.retain_settings_or_zones(!sources.paths.is_empty(), zones_dir.is_some());
        reload::print_config_changes(&running, &outline, output)?;
    }
    if flags.quiet { Ok(()) } else { output.print_text("Configuration is valid!") }
}

/// Returns a message for each zone file whose zone is also listed in `dns_zones`: a note that a
/// server imports the file into the catalog once, or a warning if it cannot be imported.
fn describe_zone_file_imports(
    loaded: &LoadedZones,
    dynamic_zones: &BTreeSet<String>,
) -> Vec<String> {
    let files = loaded.zones.iter().filter_map(|(path, zone)| {
        let path = path.display();
        let apex = dynamic_zones.get(&zone.folded_apex())?;
        Some(match ZoneImport::new(zone) {
            Ok(_) => format!(
                "note: {path}: `{apex}` is in `dns_zones`, so a server imports this file once\n  \
                 the file is ignored if the catalog already has the zone, and at client agents"
            ),
            Err(error) => format!(
                "warning: {path}: `{apex}` is in `dns_zones`, but this file cannot be imported: {error}\n  \
                 servers answer from the file and refuse updates, unless the catalog already has the zone"
            ),
        })
    });
    files.collect()
}

/// Parses the value of `-config-format`.
pub(crate) fn parse_config_format(name: &str) -> Result<ConfigFormat, CliError> {
    match name {
        "json" => Ok(ConfigFormat::Json),
        "hcl" => Ok(ConfigFormat::Hcl),
        _ => Err(CliError::message("-config-format must be either 'hcl' or 'json'")),
    }
}
