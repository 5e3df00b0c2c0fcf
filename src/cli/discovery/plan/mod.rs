//! Implements `lictor plan`, which shows how DNS would change if nodes reloaded other service files.
//! The previews of a reload print the same lines.

mod render;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use lictor_base::model::marker::UNKNOWN_PLAN_NODE_SUFFIX;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::plan::{NodeFiles, PlanReport, PlanRequest};
use lictor_config::{ConfigFormat, ConfigLoadError, ConfigSources};

use crate::agent::validate::parse_config_format;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::OutputFormat;

/// Flags of `lictor plan`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Accepts this node although the catalog does not have it yet; repeatable
    #[arg(long, value_name = "NODE")]
    new: Vec<String>,
    /// `json` or `hcl`, for files without such an extension
    #[arg(long, value_name = "FORMAT")]
    config_format: Option<String>,
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// A file or directory of a node, by default of the agent's own
    #[arg(value_name = "[NODE=]PATH")]
    paths: Vec<OsString>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let format = flags.config_format.as_deref().map(parse_config_format).transpose()?;
    let paths = group_paths_by_node(&flags.paths)?;
    let new_nodes = flags.new.iter().map(|name| parse_node(name)).collect::<Result<Vec<_>, _>>()?;
    if let Some(node) = new_nodes.iter().find(|it| !paths.contains_key(&Some((*it).clone()))) {
        return Err(CliError::with_hint(
            format!("-new names the node `{node}`, but no argument does"),
            format!("add its files as {node}=PATH"),
        ));
    }
    let mut nodes = load_nodes(paths, format, output)?;
    for files in &mut nodes {
        files.is_new = files.node.as_ref().is_some_and(|node| new_nodes.contains(node));
    }
    let client = AgentClient::new(&flags.client, output)?;
    let report = fetch_plan(&client, nodes).map_err(|error| match error {
        CliError::Message(text) if text.ends_with(UNKNOWN_PLAN_NODE_SUFFIX) => CliError::with_hint(
            text,
            "check its name with `lictor catalog nodes`, or pass `-new NODE`",
        ),
        error => error,
    })?;
    match flags.format {
        OutputFormat::Json => output.print_json(&serde_json::json!(report))?,
        OutputFormat::Pretty => print_report(&report, output)?,
    }
    let is_harmful = !report.lost_services.is_empty() || report.count_held_primaries() > 0;
    if is_harmful { Err(CliError::Silent(EXIT_HARMFUL)) } else { Ok(()) }
}

/// Prints the changes to DNS that the agent's own `files` would cause, or the reason why they are
/// unknown.
pub(crate) fn print_preview(
    client: &AgentClient,
    files: Option<NodeFiles>,
    output: &mut Output,
) -> Result<(), CliError> {
    let files = files.ok_or_else(|| CliError::message(TOO_OLD_MESSAGE));
    match files.and_then(|files| fetch_plan(client, vec![files])) {
        Ok(report) if report.changes.is_empty() => print_notes(&report, output),
        Ok(report) => return print_report(&report, output),
        Err(error) => {
            output.print_diagnostic(&format!("note: the effect on DNS is unknown: {error}"));
        }
    }
    Ok(())
}

/// The key `None` is the node of the contacted agent.
type PathsByNode = BTreeMap<Option<NodeName>, Vec<PathBuf>>;

fn group_paths_by_node(arguments: &[OsString]) -> Result<PathsByNode, CliError> {
    if arguments.is_empty() {
        return Err(CliError::with_hint(
            "Must specify at least one file or directory",
            "write NODE=PATH for each node, or only a path for the agent's own node",
        ));
    }
    let mut paths = PathsByNode::new();
    for argument in arguments.iter().map(Path::new) {
        if argument.as_os_str().is_empty() {
            return Err(CliError::message("an argument is empty; is a shell variable unset?"));
        }
        let parts = argument.to_str().and_then(|it| it.split_once('='));
        let (node, path) = match parts.filter(|(node, _)| !node.contains('/') && !argument.exists())
        {
            Some((node, "")) => return Err(CliError::Message(format!("`{node}=` has no path"))),
            Some((node, path)) => (Some(parse_node(node)?), Path::new(path)),
            None => (None, argument),
        };
        paths.entry(node).or_default().push(path.to_owned());
    }
    Ok(paths)
}

fn parse_node(text: &str) -> Result<NodeName, CliError> {
    NodeName::new(text).map_err(|error| CliError::Message(format!("invalid node name: {error}")))
}

/// Loads the files of all nodes. A file that several nodes share is reported once.
fn load_nodes(
    paths: PathsByNode,
    format: Option<ConfigFormat>,
    output: &mut Output,
) -> Result<Vec<NodeFiles>, CliError> {
    let mut nodes = Vec::new();
    let mut errors = BTreeMap::new();
    let mut warnings = std::collections::BTreeSet::new();
    for (node, paths) in paths {
        let sources = ConfigSources { paths, format, has_format_flag: true, ..Default::default() };
        match lictor_config::load_for_plan(&sources) {
            Ok((files, own_warnings)) => {
                nodes.push(NodeFiles { node, ..files });
                warnings.extend(own_warnings);
            }
            Err(error) => errors.extend(error.errors.into_iter().map(|it| (it.to_string(), it))),
        }
    }
    for warning in warnings {
        output.print_diagnostic(&format!("warning: {warning}"));
    }
    if errors.is_empty() {
        Ok(nodes)
    } else {
        Err(ConfigLoadError { errors: errors.into_values().collect() }.into())
    }
}

fn fetch_plan(client: &AgentClient, nodes: Vec<NodeFiles>) -> Result<PlanReport, CliError> {
    let body = serde_json::to_vec(&PlanRequest { nodes });
    let body = body.map_err(|error| CliError::Message(error.to_string()))?;
    let request =
        ApiRequest { is_read: true, ..ApiRequest::put("Error planning", "/v1/catalog/plan", body) };
    client.fetch_json(&request).map_err(|error| match error {
        CliError::HttpStatus { code: 400, body, .. } => CliError::Message(body),
        CliError::HttpStatus { code: 404, .. } => CliError::message(TOO_OLD_MESSAGE),
        error => error,
    })
}

fn print_report(report: &PlanReport, output: &mut Output) -> Result<(), CliError> {
    output.print_lines(&render::render_report(report))?;
    print_notes(report, output);
    Ok(())
}

fn print_notes(report: &PlanReport, output: &mut Output) {
    for note in &report.notes {
        output.print_diagnostic(&format!("note: {note}"));
    }
}

const TOO_OLD_MESSAGE: &str = "the agent or a server is too old to plan";

/// The exit code if a service would leave DNS, or a primary would be held.
const EXIT_HARMFUL: u8 = 2;
