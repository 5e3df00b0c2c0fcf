//! Implements `lictor catalog consumers`, and shows consumers in other commands.

use clap::Args;
use lictor_base::model::report::consumers::{ConsumerReport, LookupProtocol, ReportedConsumer};
use lictor_base::util::list::abbreviate_list;

use crate::client::{AgentClient, ApiRequest};
use crate::error::CliError;
use crate::listing::ListingFlags;
use crate::output::Output;
use crate::output::table::{render_rows, row};

/// Flags of `lictor catalog consumers`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Name of the service
    #[arg(value_name = "SERVICE")]
    service: Option<String>,
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client_rejecting_args(output)?;
    let report = client.fetch_json(&build_request(flags.service.as_deref()));
    let report: ConsumerReport = report?;
    flags.listing.print(&report, output, |report| {
        let table = match (report.consumers.as_slice(), &flags.service) {
            ([], Some(_)) => {
                "No lookup was seen. Clients may still have a connection or a cached address."
                    .to_owned()
            }
            ([], None) => "No lookup of an unknown name was seen.".to_owned(),
            (consumers, service) => render_table(consumers, service.is_none()),
        };
        let observed = format_seconds(report.observed_seconds);
        format!("{table}\nObserved for {observed}. {}", report.notes.join(" "))
    })
}

/// Prints a line such as `Consumers of web: app1, lb1` for each of `services` that has any.
pub(crate) fn print_summary<'a>(
    client: &AgentClient,
    services: impl IntoIterator<Item = &'a str>,
    output: &mut Output,
) -> Result<(), CliError> {
    let services: Vec<_> = services.into_iter().take(SUMMARY_SERVICES_MAX).collect();
    if services.is_empty() {
        return Ok(());
    }
    let report: ConsumerReport =
        client.try_fetch_json(&build_request(services)).unwrap_or_default();
    for consumers in report.consumers.chunk_by(|a, b| a.service == b.service) {
        let mut recent: Vec<_> = consumers.iter().collect();
        recent.sort_by_key(|it| it.seconds_ago);
        let describe = |it: &&ReportedConsumer| {
            let name = it.node.as_deref().or(it.address.as_deref()).unwrap_or_default();
            format!("{name} ({})", format_last_seen(it))
        };
        let names = abbreviate_list(recent.iter().map(describe), SUMMARY_CONSUMERS_MAX);
        let service = consumers.first().map_or("", |it| &it.service);
        output.print_line(&format!("Consumers of {service}: {names}"))?;
    }
    Ok(())
}

fn build_request<'a>(services: impl IntoIterator<Item = &'a str>) -> ApiRequest<'static> {
    let request = ApiRequest::get("Error listing consumers", "/v1/catalog/consumers");
    services
        .into_iter()
        .fold(request, |request, name| request.with_param("service", Some(name.to_owned())))
}

fn render_table(consumers: &[ReportedConsumer], has_names: bool) -> String {
    let rows = consumers.iter().map(|it| {
        let [node, address] = [&it.node, &it.address].map(|it| it.as_deref().unwrap_or("-"));
        let via = match it.via {
            LookupProtocol::Dns => "DNS",
            LookupProtocol::Http => "HTTP",
        };
        row(&[&it.service, node, address, via, &format_last_seen(it)])
    });
    let rows =
        std::iter::once(row(&["Unknown name", "Node", "Address", "Via", "Last seen"])).chain(rows);
    render_rows(&rows.map(|mut cells| cells.split_off(usize::from(!has_names))).collect::<Vec<_>>())
}

fn format_last_seen(consumer: &ReportedConsumer) -> String {
    if consumer.watching {
        "watching".to_owned()
    } else {
        format!("{} ago", format_seconds(consumer.seconds_ago))
    }
}

fn format_seconds(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

const SUMMARY_SERVICES_MAX: usize = 20;

const SUMMARY_CONSUMERS_MAX: usize = 5;
