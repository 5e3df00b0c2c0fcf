//! Implements `lictor rtt`, which estimates the round-trip time between two nodes from their
//! network coordinates.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use lictor_base::model::cluster::coordinate::{Coordinate, CoordinateValues};

use crate::api::agent::{AgentConfig, AgentSelf};
use crate::api::coordinate::{CoordinateDatacenterMap, CoordinateEntry, NetworkCoordinate};
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor rtt`.
#[derive(Args)]
pub(crate) struct Flags {
    /// One or two nodes; the second defaults to the agent's node; with `-wan`, as `NODE.DATACENTER`
    nodes: Vec<String>,
    /// Uses the WAN coordinates of servers, to measure between datacenters
    #[arg(long)]
    wan: bool,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

/// A node's coordinates, keyed by network segment.
type SegmentCoordinates = BTreeMap<String, Coordinate>;

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let (source, target) = match flags.nodes.as_slice() {
        [source] => (source, None),
        [source, target] => (source, Some(target)),
        _ => return Err(CliError::message("One or two node names must be specified")),
    };
    let is_qualified =
        |name: &&String| name.rsplit_once('.').is_some_and(|(node, _)| !node.is_empty());
    if flags.wan && ![Some(source), target].iter().flatten().all(is_qualified) {
        let message = "Node names must be specified as <node name>.<datacenter> with -wan";
        return Err(CliError::message(message));
    }
    let client = AgentClient::new(&flags.client, output)?;
    let target = match target {
        Some(target) => target.clone(),
        None => fetch_agent_name(&client, flags.wan)?,
    };
    let (coordinates, kind) = if flags.wan {
        (fetch_wan_coordinates(&client)?, "WAN")
    } else {
        (fetch_lan_coordinates(&client)?, "LAN")
    };
    let find = |name: &str| {
        let missing =
            || CliError::Message(format!("Could not find a coordinate for node {name:?}"));
        coordinates.get(&name.to_lowercase()).ok_or_else(missing)
    };
    let Some(rtt) = estimate_rtt(find(source)?, find(&target)?) else {
        let message = format!("{source} and {target} have no network segment in common");
        return Err(CliError::Message(message));
    };
    let rtt_ms = rtt.as_secs_f64() * 1_000.0;
    output.print_line(&format!(
        "Estimated {source} <-> {target} rtt: {rtt_ms:.3} ms (using {kind} coordinates)"
    ))
}

/// Fetches the agent's node name, as `NODE.DATACENTER` if `is_wan` is set.
fn fetch_agent_name(client: &AgentClient, is_wan: bool) -> Result<String, CliError> {
    let context = "Unable to look up agent info";
    let agent: AgentSelf = client.fetch_json(&ApiRequest::get(context, "/v1/agent/self"))?;
    let AgentConfig { datacenter, node_name } = agent.config;
    if node_name.is_empty() || datacenter.is_empty() {
        let reason = "missing field `Config.NodeName` or `Config.Datacenter`".to_owned();
        return Err(CliError::InvalidResponse { context: context.to_owned(), reason });
    }
    Ok(if is_wan { format!("{node_name}.{datacenter}") } else { node_name })
}

/// Fetches the coordinates of the datacenter's nodes, keyed by lowercase name.
fn fetch_lan_coordinates(
    client: &AgentClient,
) -> Result<BTreeMap<String, SegmentCoordinates>, CliError> {
    let request = ApiRequest::get("Error getting coordinates", "/v1/coordinate/nodes");
    let nodes: Vec<CoordinateEntry> = client.fetch_json(&request)?;
    group_by_node(nodes.into_iter().map(|node| (node.node.to_lowercase(), node)))
}

/// Fetches the coordinates of the servers of all datacenters, keyed by lowercase `NODE.DATACENTER`.
fn fetch_wan_coordinates(
    client: &AgentClient,
) -> Result<BTreeMap<String, SegmentCoordinates>, CliError> {
    let request = ApiRequest::get("Error getting coordinates", "/v1/coordinate/datacenters");
    let areas: Vec<CoordinateDatacenterMap> = client.fetch_json(&request)?;
    let areas = areas.into_iter().filter(|area| area.area_id == "wan");
    group_by_node(areas.flat_map(|area| {
        let datacenter = area.datacenter;
        let nodes = area.coordinates.unwrap_or_default().into_iter();
        nodes.map(move |node| (format!("{}.{datacenter}", node.node).to_lowercase(), node))
    }))
}

fn group_by_node(
    nodes: impl Iterator<Item = (String, CoordinateEntry)>,
) -> Result<BTreeMap<String, SegmentCoordinates>, CliError> {
    let mut coordinates: BTreeMap<String, SegmentCoordinates> = BTreeMap::new();
    for (name, node) in nodes {
        let NetworkCoordinate { vec, error, adjustment, height } = node.coord;
        let values = CoordinateValues { vec, error, adjustment, height };
        let coordinate = Coordinate::new(&values).map_err(|fault| CliError::InvalidResponse {
            context: "Error getting coordinates".to_owned(),
            reason: format!("{}: {fault}", node.node),
        })?;
        coordinates.entry(name).or_default().insert(node.segment, coordinate);
    }
    Ok(coordinates)
}

/// Estimates the round-trip time in the first network segment that both nodes share.
fn estimate_rtt(source: &SegmentCoordinates, target: &SegmentCoordinates) -> Option<Duration> {
    source.iter().find_map(|(segment, at)| Some(at.estimate_rtt(target.get(segment)?)))
}
