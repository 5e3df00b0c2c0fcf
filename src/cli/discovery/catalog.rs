//! Implements `lictor catalog`, which lists datacenters, nodes and services.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};

use crate::api::catalog::{CatalogNode, NodeServices};
use crate::client::{AgentClient, ApiRequest, endpoint};
use crate::discovery::consumers;
use crate::error::CliError;
use crate::listing::{ListResult, ListingFlags};
use crate::output::Output;
use crate::output::table::{self, render_with_header, row};

/// Subcommands of `lictor catalog`.
#[derive(Subcommand)]
pub(crate) enum CatalogCommand {
    /// Lists the clients that look up a service, or without one, names that do not exist
    #[command(after_help = "lictor catalog consumers web\nlictor catalog consumers")]
    Consumers(consumers::Flags),
    /// Lists the known datacenters
    #[command(after_help = "lictor catalog datacenters\nlictor catalog datacenters -format json")]
    Datacenters(DatacenterFlags),
    /// Lists nodes
    #[command(
        after_help = "lictor catalog nodes -service web\nlictor catalog nodes -detailed -node-meta rack=a"
    )]
    Nodes(NodeFlags),
    /// Lists services
    #[command(after_help = "lictor catalog services -tags\nlictor catalog services -node n1")]
    Services(ServiceFlags),
}

/// Flags of `lictor catalog datacenters`.
#[derive(Args)]
pub(crate) struct DatacenterFlags {
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

/// Flags of `lictor catalog nodes`.
#[derive(Args)]
pub(crate) struct NodeFlags {
    /// Shows full IDs, tagged addresses and metadata
    #[arg(long)]
    detailed: bool,
    /// Only nodes that match this filter expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Sorts by round trip time from this node
    #[arg(long, value_name = "NODE")]
    near: Option<String>,
    /// Only nodes with this metadata; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = validate_key_value_arg)]
    node_meta: Vec<String>,
    /// Only nodes that run this service
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

/// Flags of `lictor catalog services`.
#[derive(Args)]
pub(crate) struct ServiceFlags {
    /// Only services on this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Only services on nodes with this metadata; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = validate_key_value_arg)]
    node_meta: Vec<String>,
    /// Shows the tags of each service
    #[arg(long)]
    tags: bool,
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

pub(crate) fn run(command: &CatalogCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        CatalogCommand::Consumers(flags) => consumers::run(flags, output),
        CatalogCommand::Datacenters(flags) => list_datacenters(flags, output),
        CatalogCommand::Nodes(flags) => list_nodes(flags, output),
        CatalogCommand::Services(flags) => list_services(flags, output),
    }
}

fn list_datacenters(flags: &DatacenterFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client_rejecting_args(output)?;
    let request = ApiRequest::get("Error listing datacenters", "/v1/catalog/datacenters");
    let names: Vec<String> = client.fetch_json(&request)?;
    flags.listing.print(&names, output, |names| {
        table::render_rows(&names.iter().map(|name| row(&[name])).collect::<Vec<_>>())
    })
}

fn list_nodes(flags: &NodeFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client_rejecting_args(output)?;
    let path = match &flags.service {
        Some(service) => format!("/v1/catalog/service/{}", endpoint::percent_encode(service)),
        None => "/v1/catalog/nodes".to_owned(),
    };
    let mut request =
        with_node_meta_filters(ApiRequest::get("Error listing nodes", path), &flags.node_meta);
    if flags.near.is_some() {
        request = request.with_param("near", flags.near.clone());
    }
    if flags.filter.is_some() {
        request = request.with_param("filter", flags.filter.clone());
    }
    let mut nodes: Vec<CatalogNode> = client.fetch_json(&request)?;
    // List a node only once, even if it runs several instances of the service.
    let mut seen = std::collections::BTreeSet::new();
    nodes.retain(|node| seen.insert(node.name.clone()));
    let pretty = if flags.detailed { format_nodes_detailed } else { format_nodes };
    let found = ListResult { label: "nodes", list: &nodes, is_empty: nodes.is_empty() };
    flags.listing.print_list(&found, output, |nodes| pretty(nodes))
}

fn list_services(flags: &ServiceFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client_rejecting_args(output)?;
    let services = match &flags.node {
        Some(node) => fetch_node_services(&client, node, &flags.node_meta)?,
        None => {
            let request = ApiRequest::get("Error listing services", "/v1/catalog/services");
            client.fetch_json(&with_node_meta_filters(request, &flags.node_meta))?
        }
    };
    let found = ListResult { label: "services", list: &services, is_empty: services.is_empty() };
    let pretty = if flags.tags { format_services_with_tags } else { format_service_names };
    flags.listing.print_list(&found, output, pretty)
}

fn format_service_names(services: &BTreeMap<String, Vec<String>>) -> String {
    table::render_rows(&services.keys().map(|name| row(&[name])).collect::<Vec<_>>())
}

fn format_services_with_tags(services: &BTreeMap<String, Vec<String>>) -> String {
    let rows = services.iter().map(|(name, tags)| {
        let mut tags = tags.clone();
        tags.sort();
        row(&[name, &tags.join(",")])
    });
    table::render_rows(&rows.collect::<Vec<_>>())
}

/// Returns the tags of each service on a node, keyed by service name. The map is empty for an
/// unknown node.
fn fetch_node_services(
    client: &AgentClient,
    node: &str,
    node_meta: &[String],
) -> Result<BTreeMap<String, Vec<String>>, CliError> {
    let path = format!("/v1/catalog/node/{}", endpoint::percent_encode(node));
    let request =
        with_node_meta_filters(ApiRequest::get("Error listing services for node", path), node_meta);
    let found: Option<NodeServices> = client.fetch_json(&request)?;
    let services = found.and_then(|found| found.services).unwrap_or_default();
    let mut names: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for service in services.into_values() {
        let tags = names.entry(service.service).or_default();
        tags.extend(service.tags.unwrap_or_default());
        tags.sort();
        tags.dedup();
    }
    Ok(names)
}

fn format_nodes(nodes: &[CatalogNode]) -> String {
    let rows = nodes.iter().map(|node| {
        let id: String = node.id.chars().take(8).collect();
        row(&[&node.name, &id, &node.address, &node.datacenter])
    });
    render_with_header(&["Node", "ID", "Address", "DC"], rows)
}

fn format_nodes_detailed(nodes: &[CatalogNode]) -> String {
    let rows = nodes.iter().map(|node| {
        let addresses = format_key_value_pairs(node.tagged_addresses.as_ref());
        let meta = format_key_value_pairs(node.meta.as_ref());
        row(&[&node.name, &node.id, &node.address, &node.datacenter, &addresses, &meta])
    });
    render_with_header(&["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"], rows)
}

fn format_key_value_pairs(map: Option<&BTreeMap<String, String>>) -> String {
    let pairs = map.into_iter().flatten().map(|(key, value)| format!("{key}={value}"));
    pairs.collect::<Vec<_>>().join(", ")
}

fn with_node_meta_filters<'a>(mut request: ApiRequest<'a>, node_meta: &[String]) -> ApiRequest<'a> {
    for pair in node_meta {
        // The flag has the form `key=value`, but the API expects `key:value`.
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        request = request.with_param("node-meta", Some(format!("{key}:{value}")));
    }
    request
}

/// Validates that an argument has the form `key=value`.
pub(crate) fn validate_key_value_arg(text: &str) -> Result<String, String> {
    if text.contains('=') {
        return Ok(text.to_owned());
    }
    Err(format!("Missing \"=\" value in argument: {text}"))
}
