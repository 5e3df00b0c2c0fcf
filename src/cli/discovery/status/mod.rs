//! Implements `lictor status`, which summarizes the leader, nodes and services, with the most
//! urgent problems first.
//!
//! A server computes the summary. Only `-all`, `-format json`, and a server that cannot compute it
//! make the command download the catalog. All reads are stale, so that they work without a leader.

use clap::Args;
use lictor_base::model::failover::{FailoverReport, FailoverRole};
use lictor_base::model::report::overview::Overview;
use lictor_base::model::report::severity::{DUPLICATE_CLUSTER_NOTICE, ProblemKind};
use lictor_base::model::time::PastTime;

use crate::api::agent::AgentSelf;
use crate::arguments::too_many_args_error;
use crate::client::{AgentClient, ClientFlags};
use crate::discovery::consumers;
use crate::discovery::notices::{fetch_notices, print_notices};
use crate::discovery::status::fetch::{
    FAIL_OPEN_PATH, explain_unknown_service, fetch_details, fetch_flapping_checks,
    fetch_if_available, fetch_local_instances, fetch_summary, get,
};
use crate::discovery::status::problems::CheckResult;
use crate::discovery::status::report::{StatusData, StatusReport};
use crate::discovery::status::service::{render_headline, render_instances};
use crate::error::CliError;
use crate::output::color::Palette;
use crate::output::table::OutputFormat;
use crate::output::{Output, terminal};
use crate::period;

mod fetch;

mod notices;

mod report;

mod render;

mod problems;

mod service;

mod recent_changes;

mod history;

/// Flags of `lictor status`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Shows every service and every failing instance, without truncation
    #[arg(long)]
    all: bool,
    /// Shows the changes since this time instead of the current state: a duration before now, such
    /// as `8h` or `7d`, a date, or an RFC 3339 time
    #[arg(long, value_name = "TIME", value_parser = period::parse_since)]
    since: Option<PastTime>,
    /// Prints a summary line first, and exits with 0, 1 or 2 like a Nagios plugin
    #[arg(long)]
    check: bool,
    /// Ends the alarm for a service that was removed on purpose but is still requested
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["since", "check", "operands"])]
    dismiss: Option<String>,
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Lists the instances of this service or, with `-since`, its history
    #[arg(value_name = "SERVICE")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    if 1 < flags.operands.len() {
        return Err(too_many_args_error("0 or 1", flags.operands.len()));
    }
    if let Some(name) = &flags.dismiss {
        return history::dismiss(&open_client(flags, output)?, name, output);
    }
    if let Some(since) = flags.since {
        if flags.check {
            return Err(CliError::message("-since cannot be combined with -check"));
        }
        let span = since.to_period(period::now());
        let client = open_client(flags, output)?;
        return match flags.operands.first() {
            Some(name) => history::print_service_history(&client, name, span, flags, output),
            None => recent_changes::run(&client, span, flags, output),
        };
    }
    match print_status(flags, output) {
        Ok(result) if flags.check && result.exit_code != 0 => {
            Err(CliError::Silent(result.exit_code))
        }
        Ok(_) => Ok(()),
        Err(error) if flags.check => {
            let result = CheckResult::critical(error.to_string());
            output.print_line(&result.summary_line())?;
            Err(CliError::Silent(result.exit_code))
        }
        Err(error) => Err(error),
    }
}

/// Uses stale reads: they are the only ones that work without a leader, when this command is needed
/// most.
fn open_client(flags: &Flags, output: &mut Output) -> Result<AgentClient, CliError> {
    AgentClient::new(&ClientFlags { stale: true, ..flags.client.clone() }, output)
}

/// Prints the status of the cluster or of one service.
fn print_status(flags: &Flags, output: &mut Output) -> Result<CheckResult, CliError> {
    let client = open_client(flags, output)?;
    let agent: AgentSelf = fetch_if_available(&client, "/v1/agent/self")?;
    let result = match flags.operands.first() {
        Some(name) => print_service(&client, &agent, name, flags, output),
        None => print_cluster(&client, &agent, flags, output),
    };
    if result.is_err() && flags.format == OutputFormat::Pretty && !flags.check {
        // The notices may explain why the catalog is unavailable.
        for (_, notice) in agent.notices() {
            output.print_text(&format!("Notice     {notice}"))?;
        }
    }
    result
}

fn print_cluster(
    client: &AgentClient,
    agent: &AgentSelf,
    flags: &Flags,
    output: &mut Output,
) -> Result<CheckResult, CliError> {
    let (mut summary, details) = fetch_cluster(client, agent, flags)?;
    let mut notices = summary.notices.clone();
    notices::add_notices(&mut summary, agent);
    client.warn_if_acl_filtered(output);
    let result = CheckResult::from_summary(&summary);
    match details {
        Some(report) if flags.format == OutputFormat::Json => {
            notices.extend(agent.notices().map(|(_, notice)| notice.clone()));
            let Overview { problems, unchecked, .. } = summary;
            output.print_json(&serde_json::json!(StatusReport {
                notices,
                problems,
                unchecked,
                ..report
            }))?;
        }
        _ => {
            if flags.check {
                output.print_line(&result.summary_line())?;
            }
            let report = (summary, if flags.all { details } else { None });
            output.render_and_print_colored(&report, |(summary, details), palette| {
                render::render_report(summary, details.as_ref(), terminal::width(), palette)
            })?;
            let down =
                report.0.problems.iter().filter(|it| it.kind == ProblemKind::Down && !flags.check);
            consumers::print_summary(client, down.map(|it| it.service.as_str()), output)?;
        }
    }
    Ok(result)
}

/// Returns the summary, and the details if the output lists them or the summary depends on them.
fn fetch_cluster(
    client: &AgentClient,
    agent: &AgentSelf,
    flags: &Flags,
) -> Result<(Overview, Option<StatusReport>), CliError> {
    let lists_all = flags.all || flags.format == OutputFormat::Json;
    let summary = fetch_summary(client, if lists_all { usize::MAX } else { PROBLEMS_PER_KIND })?;
    let (summary, details) = match summary {
        Some(summary) if !lists_all => (summary, None),
        _ => {
            let mut data = fetch_details(client, agent, None)?;
            if summary.is_none() {
                data.other_problems = fetch_flapping_checks(client);
            }
            let mut report = build_report(data, flags);
            report.summary.unchecked.push(UNCHECKED_AGENTS.to_owned());
            (summary.unwrap_or_else(|| std::mem::take(&mut report.summary)), Some(report))
        }
    };
    let failing_open = match &details {
        Some(report) => report.failing_open.clone(),
        None => fetch_if_available(client, FAIL_OPEN_PATH)?,
    };
    Ok((Overview { failing_open, ..summary }, details))
}

fn print_service(
    client: &AgentClient,
    agent: &AgentSelf,
    name: &str,
    flags: &Flags,
    output: &mut Output,
) -> Result<CheckResult, CliError> {
    // The agent's own instances come first, so that the catalog is at least as recent.
    let local = fetch_local_instances(client, name)?;
    let mut data = fetch_details(client, agent, Some(name))?;
    data.mark_unstored_moves(&local, flags.client.datacenter.as_deref());
    let mut report = build_report(data, flags);
    client.warn_if_acl_filtered(output);
    let folded = name.to_lowercase();
    let Some(service) = report.services.iter_mut().find(|it| it.service.to_lowercase() == folded)
    else {
        // A notice may say that the service's first instance has not reached the catalog.
        print_notices(&fetch_notices(client, name), output);
        return Err(explain_unknown_service(client, name)?);
    };
    service.count_starts();
    service.notices = fetch_notices(client, name);
    // A held instance need not be registered. Consul lacks this route.
    let request = get("/v1/catalog/failover").with_param("name", Some(folded));
    let failovers: Vec<FailoverReport> = client.fetch_json(&request).unwrap_or_default();
    let instances = failovers.iter().flat_map(|it| &it.instances);
    instances.filter(|it| it.role == FailoverRole::Held).for_each(|it| service.add_hold(it));
    let result = if agent.notices().any(|(key, _)| key == DUPLICATE_CLUSTER_NOTICE) {
        // A duplicate cluster does not know the service's other instances.
        CheckResult::critical("cluster duplicate".to_owned())
    } else if service.awaits_first_instance() {
        CheckResult::critical(render_headline(service, Palette::Plain))
    } else {
        CheckResult::from_service_state(service.state, render_headline(service, Palette::Plain))
    };
    if flags.format == OutputFormat::Json {
        output.print_json(&serde_json::json!(service))?;
        return Ok(result);
    }
    if flags.check {
        output.print_line(&result.summary_line())?;
    }
    output.render_and_print_colored(service, |service, palette| {
        let width = if flags.all { None } else { terminal::width() };
        let table = render_instances(service, width, palette);
        if flags.check {
            table
        } else {
            format!("{}\n\n{table}", render_headline(service, palette))
        }
    })?;
    print_notices(&service.notices, output);
    consumers::print_summary(client, (!flags.check).then_some(name), output)?;
    Ok(result)
}

fn build_report(data: StatusData, flags: &Flags) -> StatusReport {
    let report = StatusReport::from_data(data);
    if flags.format == OutputFormat::Pretty { report.with_summarized_checks() } else { report }
}

/// More than fit on the screen.
const PROBLEMS_PER_KIND: usize = 20;

const UNCHECKED_AGENTS: &str =
    "the other agents, because the server does not collect their problems";

/// Prefix of error messages.
const ERROR_CONTEXT: &str = "Error querying agent";

#[cfg(test)]
mod tests;
