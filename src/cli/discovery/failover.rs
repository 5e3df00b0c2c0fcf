//! Implements `lictor failover`, which reports on the services that use `failback = false`, and
//! releases their holds.

use clap::{Args, Subcommand};
use lictor_base::model::failover::{FailoverReport, FailoverRole, ReportedInstance};
use lictor_base::model::limits::RERUN_WAIT_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::GoDuration;

use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::listing::ListingFlags;
use crate::output::Output;
use crate::output::table::{render_with_header, row};

/// Subcommands of `lictor failover`.
#[derive(Subcommand)]
pub(crate) enum FailoverCommand {
    /// Confirms that the right primary serves after a restore or a recovery
    #[command(
        after_help = "lictor failover confirm -name pg\nlictor failover confirm -name pg -token-file management.token"
    )]
    Confirm(ConfirmFlags),
    /// Lists the role of each instance
    #[command(after_help = "lictor failover list\nlictor failover list -format json")]
    List(ListingFlags),
    /// Ends the hold of an old primary, so that it resolves by its priority again
    #[command(
        after_help = "lictor failover release -node db1 -service pg\nlictor failover release -node db1 -service pg -token-file deploy.token"
    )]
    Release(InstanceFlags),
    /// Exits with 0 if a standby has replaced an instance, with 2 if not, and with 1 after an error
    #[command(
        after_help = "lictor failover replaced -node db1 -service pg\nlictor failover replaced -node db1 -service pg -by db2"
    )]
    Replaced(ReplacedFlags),
}

/// Flags of `lictor failover confirm`.
#[derive(Args)]
pub(crate) struct ConfirmFlags {
    /// Name of the service
    #[arg(long, value_name = "SERVICE")]
    name: Option<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

/// Flags that select an old primary.
#[derive(Args)]
pub(crate) struct InstanceFlags {
    /// Node of the old primary
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Service ID of the old primary
    #[arg(long, value_name = "ID")]
    service: Option<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

impl InstanceFlags {
    fn node_and_id(&self) -> Result<(&str, &str), CliError> {
        let instance = self.node.as_deref().zip(self.service.as_deref());
        instance.ok_or_else(|| CliError::message("-node and -service are required"))
    }
}

/// Flags of `lictor failover replaced`.
#[derive(Args)]
pub(crate) struct ReplacedFlags {
    /// Also requires that this node alone has taken over
    #[arg(long, value_name = "NODE", value_parser = NodeName::new)]
    by: Option<NodeName>,
    #[command(flatten)]
    instance: InstanceFlags,
}

pub(crate) fn run(command: &FailoverCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        FailoverCommand::Confirm(flags) => confirm(flags, output),
        FailoverCommand::List(flags) => list(flags, output),
        FailoverCommand::Release(flags) => release(flags, output),
        FailoverCommand::Replaced(flags) => test_replaced(flags, output),
    }
}

fn confirm(flags: &ConfirmFlags, output: &mut Output) -> Result<(), CliError> {
    let name = flags.name.as_ref().ok_or_else(|| CliError::message("-name is required"))?;
    let client = AgentClient::new(&flags.client, output)?;
    let request =
        ApiRequest::put("Error confirming the primary", format!("{PATH}/confirm"), Vec::new());
    let is_known = client.fetch_json(&request.with_param("name", Some(name.clone())));
    if is_known? {
        output.print_line(&format!("Confirmed the primary of {name:?}"))
    } else {
        Err(with_list_hint(format!("No service named {name:?} uses `failback = false`")))
    }
}

fn list(flags: &ListingFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.open_client_rejecting_args(output)?;
    let reports = fetch_reports(&client, &ApiRequest::get(LIST_CONTEXT, PATH))?;
    flags.print(&reports, output, |reports| {
        let rows = reports.iter().flat_map(|report| {
            let unused = report
                .instances
                .is_empty()
                .then(|| row(&[&report.service_name, "-", "-", "-", "-"]));
            unused.into_iter().chain(report.instances.iter().map(|it| {
                let priority = it.priority.map_or("-".to_owned(), |it| it.0.to_string());
                row(&[
                    &report.service_name,
                    it.node.as_str(),
                    it.service_id.as_str(),
                    &priority,
                    it.role.as_str(),
                ])
            }))
        });
        render_with_header(&["Service", "Node", "Instance", "Priority", "Role"], rows)
    })?;
    for report in &reports {
        warn_if_unconfirmed(report, output);
    }
    client.warn_if_acl_filtered(output);
    Ok(())
}

fn release(flags: &InstanceFlags, output: &mut Output) -> Result<(), CliError> {
    let (node, id) = flags.node_and_id()?;
    let client = AgentClient::new(&flags.client, output)?;
    let request =
        ApiRequest::put("Error releasing the hold", format!("{PATH}/release"), Vec::new())
            .with_param("node", Some(node.to_owned()))
            .with_param("service", Some(id.to_owned()))
            .with_param("rerun-wait", Some(GoDuration(RERUN_WAIT_MAX).to_string()));
    let subject = format!("instance {id:?} on node {node:?}");
    let was_held = client.fetch_json::<bool>(&request);
    if !was_held? {
        return Err(CliError::with_hint(
            format!("The {subject} has no hold"),
            "`lictor failover list` shows the role of each instance",
        ));
    }
    let effect = describe_release(&client, node, id).map(|it| format!("; {it}"));
    output.print_line(&format!("Released the hold of {subject}{}", effect.unwrap_or_default()))
}

fn test_replaced(flags: &ReplacedFlags, output: &mut Output) -> Result<(), CliError> {
    let (node, id) = flags.instance.node_and_id()?;
    let client = AgentClient::new(&flags.instance.client, output)?;
    let reports = fetch_reports(
        &client,
        &ApiRequest::get(LIST_CONTEXT, PATH).with_param("consistent", None),
    )?;
    let subject = format!("Instance {id:?} on node {node:?}");
    let Some((report, instance)) = find_instance(&reports, node, id) else {
        client.warn_if_acl_filtered(output);
        return Err(with_list_hint(format!(
            "{subject} is unknown, or its service does not use `failback = false`"
        )));
    };
    warn_if_unconfirmed(report, output);
    let answer = describe_answer(report);
    if instance.role != FailoverRole::Held {
        output.print_line(&format!("{subject} has not been replaced; {answer}"))?;
        return Err(CliError::Silent(NOT_REPLACED));
    }
    if let Some(by) = flags.by.as_ref().filter(|by| report.successor.as_ref() != Some(by)) {
        output.print_line(&format!(
            "{subject} has been replaced, but not by node {:?}; {answer}",
            by.as_str()
        ))?;
        return Err(CliError::Silent(NOT_REPLACED));
    }
    output.print_line(&format!("{subject} has been replaced; {answer}"))
}

/// Describes the effect on DNS after the hold of an instance has ended.
fn describe_release(client: &AgentClient, node: &str, id: &str) -> Option<String> {
    let reports: Vec<FailoverReport> =
        client.try_fetch_json(&ApiRequest::get(LIST_CONTEXT, PATH))?;
    let Some((report, instance)) = find_instance(&reports, node, id) else {
        return Some(
            "the instance will resolve by its priority when it registers again".to_owned(),
        );
    };
    let is_next = report.with_role(FailoverRole::Serving).all(|it| instance.priority < it.priority);
    let next = if is_next { ", and will move to this instance once it is healthy" } else { "" };
    Some(format!("{}{next}", describe_answer(report)))
}

/// Prefers a registered instance, because another service may have reused the ID of a held one.
fn find_instance<'a>(
    reports: &'a [FailoverReport],
    node: &str,
    id: &str,
) -> Option<(&'a FailoverReport, &'a ReportedInstance)> {
    let found = reports
        .iter()
        .filter_map(|report| Some((report, report.instances.iter().find(|it| it.is(node, id))?)));
    found.max_by_key(|(_, instance)| instance.priority.is_some())
}

fn describe_answer(report: &FailoverReport) -> String {
    let describe = |it: &ReportedInstance| {
        format!("{:?} on node {:?}", it.service_id.as_str(), it.node.as_str())
    };
    let serving: Vec<_> = report.with_role(FailoverRole::Serving).map(describe).collect();
    if serving.is_empty() {
        "the service does not resolve".to_owned()
    } else {
        format!("the service resolves to {}", serving.join(", "))
    }
}

fn warn_if_unconfirmed(report: &FailoverReport, output: &mut Output) {
    if report.unconfirmed {
        let name = &report.service_name;
        output.print_diagnostic(&format!(
            "note: the primary of {name:?} is unconfirmed after a restore or recovery"
        ));
    }
}

fn fetch_reports(
    client: &AgentClient,
    request: &ApiRequest<'_>,
) -> Result<Vec<FailoverReport>, CliError> {
    client.fetch_json(request)
}

fn with_list_hint(message: String) -> CliError {
    CliError::with_hint(message, "`lictor failover list` shows the services that do")
}

const PATH: &str = "/v1/catalog/failover";

const LIST_CONTEXT: &str = "Error listing failovers";

const NOT_REPLACED: u8 = 2;
