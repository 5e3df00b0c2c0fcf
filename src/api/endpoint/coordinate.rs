//! Handles `/v1/coordinate/*`, which reads and updates the network coordinates that nodes have
//! measured.

use axum::body::Body;
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::name::NodeName;
use lictor_state::catalog::coordinates::NodeCoordinates;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, View};

use crate::Api;
use crate::error::ApiError;
use crate::json::coordinate::{self, DatacenterCoordinatesJson, NodeCoordinateJson};
use crate::read::blocking::read_view;
use crate::read::list::{BlockingQuery, TopicScope, respond_json_without_consistency};
use crate::read::scan::SharedCall;
use crate::relay::forward_to_datacenter;
use crate::request::body::read_json_body_bytes;
use crate::request::call::{ApiCall, require_local_datacenter};
use crate::request::inputs::ReadInputs;
use crate::response::{empty_ok_response, json, json_with_headers, not_found_response};
use crate::router::{Routes, get, put};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/coordinate/datacenters", get(list_wan_coordinates))
        .route("/v1/coordinate/nodes", get(list_node_coordinates))
        .route("/v1/coordinate/node/", get(get_node_coordinates))
        .route("/v1/coordinate/update", put(update_coordinate))
}

/// Lists the WAN coordinates of the servers in all datacenters. A server without measurements is
/// placed at the origin.
async fn list_wan_coordinates(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let areas = api.datacenters();
    let origin = Coordinate::origin();
    let items = areas.iter().map(|area| {
        let datacenter = area.datacenter.folded();
        let servers = area.servers.iter().map(|(name, coordinate)| {
            // Member names in the WAN pool have the form `NODE.DATACENTER`.
            let node =
                name.as_str().strip_suffix(datacenter).and_then(|name| name.strip_suffix('.'));
            let node = node.unwrap_or(name.as_str());
            NodeCoordinateJson::new(node, "", coordinate.as_ref().unwrap_or(&origin))
        });
        DatacenterCoordinatesJson { datacenter, area_id: "wan", coordinates: servers.collect() }
    });
    json(call.pretty, &items.collect::<Vec<_>>())
}

async fn list_node_coordinates(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let revision_of = |view: &View| view.table_revisions().coordinates;
    let query =
        BlockingQuery { topics: vec![Topic::Coordinates], revision_of, scope: TopicScope::Full };
    respond_json_without_consistency(&api, &call, query, |view| {
        let coordinates =
            view.nodes_with_coordinates().filter(|(entry, _)| call.can_see_node(&entry.node.name));
        let items = coordinates.flat_map(|(entry, coordinates)| {
            coordinates_in_requested_segment(&call, entry.node.name.as_str(), coordinates)
        });
        call.serialize_body(&items.collect::<Vec<_>>())
    })
    .await
}

async fn get_node_coordinates(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let text = call.path_suffix()?;
    let options = call.parse_read_options(&api.options)?;
    let Ok(name) = NodeName::new(&text) else { return Ok(not_found_response(HeaderMap::new())) };
    let topics = vec![Topic::NodeCoordinates(name.clone())];
    let revision_of = |view: &View| view.node_coordinates_revision(name.folded());
    let (view, index) = read_view(&api, options, topics, revision_of).await?;
    let entry = view.node(name.folded()).filter(|entry| call.can_see_node(&entry.node.name));
    let coordinates = entry.zip(view.node_coordinates(name.folded()));
    let items: Vec<_> = coordinates
        .into_iter()
        .flat_map(|(entry, coordinates)| {
            coordinates_in_requested_segment(&call, entry.node.name.as_str(), coordinates)
        })
        .collect();
    if items.is_empty() {
        return Ok(not_found_response(index.index_and_leader_headers(&call)));
    }
    json_with_headers(call.pretty, index.index_and_leader_headers(&call), &items)
}

async fn update_coordinate(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let body = read_json_body_bytes(body).await?;
    let (datacenter, update) = coordinate::parse_coordinate_update(&body)?;
    if require_local_datacenter(&datacenter, &api.options).is_err() {
        return forward_to_datacenter(&api, &call, &datacenter, Method::PUT, body).await;
    }
    let command = Command::UpdateCoordinate(Box::new(update));
    api.propose(&call, command).await?;
    Ok(empty_ok_response())
}

/// Returns a node's coordinates in the segment given by `?segment`, or in all segments.
fn coordinates_in_requested_segment<'a>(
    call: &'a ReadInputs,
    node: &'a str,
    coordinates: &'a NodeCoordinates,
) -> impl Iterator<Item = NodeCoordinateJson<'a>> {
    let wanted = call.params.first_value("segment");
    let segments = coordinates.segments.iter();
    let segments = segments.filter(move |(segment, _)| wanted.is_none_or(|w| w == *segment));
    segments.map(move |(segment, coordinate)| NodeCoordinateJson::new(node, segment, coordinate))
}
