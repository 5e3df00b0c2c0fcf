//! Implements `lictor validate`, which checks configuration and zone files and prints every error
//! with its location.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use lictor_config::{
    ConfigFormat, ConfigLoadError, ConfigOutline, ConfigSources, LoadedZones, SignedZones,
    ValidatedConfig,
};
use lictor_dns::responder::primary::ZoneImport;

use crate::ServerCommands;
use crate::agent::reload;
use crate::client::{AgentClient, ClientFlags};
use crate::discovery::plan;
use crate::error::CliError;
use crate::output::Output;
use crate::security::tls;

/// Flags of `lictor validate`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Prints nothing if all files are valid
    #[arg(long)]
    quiet: bool,
    /// Also fails if there is a warning
    #[arg(long)]
    strict: bool,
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
        has_format_flag: true,
        ..ConfigSources::default()
    };
    if sources.paths.is_empty() && flags.zones_dir.is_none() {
        return Err(CliError::message("Must specify at least one config file or directory"));
    }
    let validated = (!sources.paths.is_empty()).then(|| lictor_config::validate(&sources));
    let (validated, mut errors) = match validated.transpose() {
        Ok(validated) => (validated, Vec::new()),
        Err(error) => (None, error.errors),
    };
    let mut diagnostics = match &validated {
        Some(validated) => describe_files(validated, server)?,
        None => Vec::new(),
    };
    let loaded = validated.map(|it| it.loaded);
    let config = loaded.as_ref().map(|it| &it.config);
    let zones_dir = flags.zones_dir.as_deref().or_else(|| config?.settings.zones_dir.as_deref());
    let mut zones = zones_dir.map_or_default(lictor_config::load_zones);
    let mut signed = SignedZones::default();
    if let Some(config) = config {
        zones.warn_about_forwarded_zones(&config.forward);
        signed = config.dns_signing.check_zones(&mut zones);
    }
    errors.extend(zones.errors().cloned());
    diagnostics.extend(zones.warnings.iter().map(|warning| format!("warning: {warning}")));
    diagnostics.extend(
        config.map_or_default(|it| describe_zone_file_imports(&zones, &it.dns_primary.zones)),
    );
    let fails_on_warnings =
        flags.strict && diagnostics.iter().any(|it| it.starts_with("warning: "));
    if !flags.quiet || fails_on_warnings {
        for remark in diagnostics {
            output.print_diagnostic(&remark);
        }
    }
    if !errors.is_empty() {
        return Err(CliError::Config(ConfigLoadError { errors }));
    }
    if fails_on_warnings {
        return Err(CliError::message("The files have warnings, which -strict does not allow"));
    }
    if flags.diff {
        let mut outline = loaded.as_ref().map_or_default(|it| it.outline.clone());
        outline.add_zones(zones.zones.iter().map(|(_, zone)| &**zone), &signed);
        let client = AgentClient::new(&flags.client, output)?;
        let mut running: ConfigOutline = client.fetch_json(&reload::config_summary_request())?;
        running.retain_settings_or_zones(loaded.is_some(), zones_dir.is_some());
        let errors = loaded.as_ref().map_or_default(|it| running.find_rejections(it));
        if !errors.is_empty() {
            output.print_diagnostic("The running agent would reject these files:");
            return Err(CliError::Config(ConfigLoadError { errors }));
        }
        reload::print_config_changes(&running, &outline, output)?;
        if let Some(loaded) = &loaded {
            plan::print_preview(&client, Some(loaded.to_node_files()), output)?;
        }
    }
    if flags.quiet { Ok(()) } else { output.print_text("Configuration is valid!") }
}

/// Returns the warnings and notes about valid configuration files.
fn describe_files(
    ValidatedConfig { loaded, startup_blockers }: &ValidatedConfig,
    server: &dyn ServerCommands,
) -> Result<Vec<String>, CliError> {
    let to_warning = |text: &String| format!("warning: {text}");
    let empty_files = loaded.files.warn_about_empty_files();
    let warnings = loaded.warnings.iter().chain(&empty_files).chain(&loaded.permission_warnings);
    let mut lines: Vec<_> = warnings.map(to_warning).collect();
    let to_note = |text| format!("note: these files alone cannot start an agent: {text}");
    lines.extend(startup_blockers.iter().map(to_note));
    // Script checks defined while scripts are disabled are only a warning here, because an agent flag
    // may enable scripts.
    lines.extend(loaded.disabled_checks.iter().map(|error| format!("warning: {error}")));
    let certificates =
        tls::certificate_expiry_warnings(&loaded.config).map_err(tls::tls_to_cli_error)?;
    lines.extend(certificates.iter().map(to_warning));
    lines.extend(server.describe_next_start(&loaded.config));
    Ok(lines)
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
