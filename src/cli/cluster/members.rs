//! Implements `lictor members`, which prints the cluster's members as a table.

use clap::Args;
use lictor_base::util::pattern::Pattern;

use crate::api::agent::AgentMember;
use crate::client::ApiRequest;
use crate::error::CliError;
use crate::listing::ListingFlags;
use crate::output::Output;
use crate::output::color::Palette;
use crate::output::table::{render_with_state_column, row};

/// Flags of `lictor members`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Shows every tag of a member
    #[arg(long)]
    detailed: bool,
    /// Only members whose status matches this regular expression
    #[arg(long, value_name = "REGEX", default_value = ".*")]
    status: String,
    /// Only members that match this filter expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Only members of this network segment
    #[arg(long, hide = true)]
    segment: Option<String>,
    /// Lists the servers of all datacenters
    #[arg(long)]
    wan: bool,
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

/// Prints the members. Exits with 2 if none matches, as scripts written for Consul expect.
pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let status = Pattern::new(&flags.status, STATUS_PATTERN_BYTES_MAX)
        .map_err(|error| CliError::Message(format!("Failed to compile status regexp: {error}")))?;
    let client = flags.listing.open_client(output)?;
    let segment = flags.segment.clone().unwrap_or_else(|| "_all".to_owned());
    let mut request = ApiRequest::get("Error retrieving members", "/v1/agent/members")
        .with_param("segment", Some(segment));
    if flags.wan {
        request = request.with_param("wan", Some("1".to_owned()));
    }
    if flags.filter.is_some() {
        request = request.with_param("filter", flags.filter.clone());
    }
    let mut members: Vec<AgentMember> = client.fetch_json(&request)?;
    client.warn_if_acl_filtered(output);
    members.retain(|member| status.is_match(member.status()));
    members.sort_by(|one, other| one.name.cmp(&other.name));
    if members.is_empty() {
        return Err(CliError::Silent(2));
    }
    let render = if flags.detailed { render_detailed } else { render_member_table };
    flags.listing.print_colored(&members, output, |members, palette| render(members, palette))
}

fn render_member_table(members: &[AgentMember], palette: Palette) -> String {
    let heading =
        ["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Segment", "Lictor"];
    let rows = members.iter().map(|member| {
        // The `build` tag has the form `CONSUL_VERSION:lictor-VERSION`. The `Build` column shows
        // only the Consul version, because scripts read it.
        let (build, revision) =
            member.tag("build").split_once(':').unwrap_or((member.tag("build"), ""));
        let version = revision.strip_prefix("lictor-").unwrap_or_default();
        let (kind, segment) = match (member.tag("role"), member.tag("segment")) {
            ("consul", _) => ("server", "<all>"),
            ("node", "") => ("client", "<default>"),
            ("node", segment) => ("client", segment),
            _ => ("unknown", ""),
        };
        let address = member.address();
        let protocol = member.tag("vsn");
        let datacenter = member.tag("dc");
        row(&[
            &member.name,
            &address,
            member.status(),
            kind,
            build,
            protocol,
            datacenter,
            segment,
            version,
        ])
    });
    render_table(&heading, rows, palette)
}

fn render_detailed(members: &[AgentMember], palette: Palette) -> String {
    let rows = members.iter().map(|member| {
        let mut tags = member.tags.clone();
        if member.tag("role") == "consul" {
            // Servers are in every segment.
            tags.insert("segment".to_owned(), "<all>".to_owned());
        }
        let tags: Vec<String> = tags.iter().map(|(key, tag)| format!("{key}={tag}")).collect();
        row(&[&member.name, &member.address(), member.status(), &tags.join(",")])
    });
    render_table(&["Node", "Address", "Status", "Tags"], rows, palette)
}

/// Renders a table whose third column is the member's status.
fn render_table(
    heading: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
    palette: Palette,
) -> String {
    let rows: Vec<_> = std::iter::once(row(heading)).chain(rows).collect();
    render_with_state_column(&rows, 2, palette)
}

/// Memory limit for the compiled regular expression of `-status`.
const STATUS_PATTERN_BYTES_MAX: usize = 10 * 1024 * 1024;
