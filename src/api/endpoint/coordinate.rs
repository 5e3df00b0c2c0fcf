//! `/v1/coordinate/*`: where nodes are in the network, as they measured it.

use axum::body::Body;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use lictor_base::model::coordinate::Coordinate;
use lictor_base::model::name::NodeName;
use lictor_state::catalog::coordinates::NodeCoordinates;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, View};

use crate::Api;
use crate::answer::{empty, json, json_with, not_found};
use crate::fault::Fault;
use crate::json::coordinate::{self, AreaJson, NodeCoordinateJson};
use crate::read::blocking::read;
use crate::relay::send_on;
use crate::request::body::read_json;
use crate::request::call::{Call, check_datacenter};
use crate::request::guard::Permission as _;
use crate::router::{Routes, get, put};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/coordinate/datacenters", get(datacenters))
        .route("/v1/coordinate/nodes", get(nodes))
        .route("/v1/coordinate/node/", get(node))
        .route("/v1/coordinate/update", put(update))
}

/// Where the servers of all datacenters are. One that has measured nothing yet is at the origin.
async fn datacenters(api: Api, call: Call) -> Result<Response, Fault> {
    let (areas, origin) = (api.datacenters(), Coordinate::origin());
    let shown = areas.iter().map(|area| {
        let datacenter = area.datacenter.folded();
        let servers = area.servers.iter().map(|(name, at)| {
            // Its pool calls it `NODE.DATACENTER`.
            let node =
                name.as_str().strip_suffix(datacenter).and_then(|name| name.strip_suffix('.'));
            let node = node.unwrap_or(name.as_str());
            NodeCoordinateJson::new(node, "", at.as_ref().unwrap_or(&origin))
        });
        AreaJson { datacenter, area_id: "wan", coordinates: servers.collect() }
    });
    json(call.pretty, &shown.collect::<Vec<_>>())
}

/// Where all nodes are.
async fn nodes(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.read_options(&api.options)?;
    let topics = vec![Topic::Coordinates];
    let (view, index) = read(&api, options, topics, |view| view.tables().coordinates).await?;
    let known = view.coordinates().filter(|(entry, _)| call.shows_node(&entry.node.name));
    let shown: Vec<_> =
        known.flat_map(|(entry, known)| shown(&call, entry.node.name.as_str(), known)).collect();
    json_with(call.pretty, StatusCode::OK, index.headers(&call), &shown)
}

/// Where one node is.
async fn node(api: Api, call: Call) -> Result<Response, Fault> {
    let text = call.rest()?;
    let options = call.read_options(&api.options)?;
    let Ok(name) = NodeName::new(&text) else { return Ok(not_found(HeaderMap::new())) };
    let topics = vec![Topic::NodeCoordinates(name.clone())];
    let revision_of = |view: &View| view.node_coordinates_revision(name.folded());
    let (view, index) = read(&api, options, topics, revision_of).await?;
    let entry = view.node(name.folded()).filter(|entry| call.shows_node(&entry.node.name));
    let known = entry.zip(view.node_coordinates(name.folded()));
    let shown: Vec<_> = known
        .into_iter()
        .flat_map(|(entry, known)| shown(&call, entry.node.name.as_str(), known))
        .collect();
    if shown.is_empty() {
        return Ok(not_found(index.headers(&call)));
    }
    json_with(call.pretty, StatusCode::OK, index.headers(&call), &shown)
}

/// Says where a node is.
async fn update(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    call.check_datacenter(&api.options)?;
    let body = read_json(body).await?;
    let (datacenter, update) = coordinate::update(&body)?;
    if check_datacenter(&datacenter, &api.options).is_err() {
        return send_on(&api, &call, &datacenter, Method::PUT, body).await;
    }
    call.acl.can_write_node(&update.node).or_lack("node:write", update.node.as_str())?;
    let command = Command::UpdateCoordinate(Box::new(update));
    api.propose(&call, command).await?;
    Ok(empty())
}

/// A node's coordinates in the segment that `?segment` names, or in all of them.
fn shown<'a>(
    call: &'a Call,
    node: &'a str,
    known: &'a NodeCoordinates,
) -> impl Iterator<Item = NodeCoordinateJson<'a>> {
    let wanted = call.params.first("segment");
    let segments = known.segments.iter();
    let segments = segments.filter(move |(segment, _)| wanted.is_none_or(|w| w == *segment));
    segments.map(move |(segment, at)| NodeCoordinateJson::new(node, segment, at))
}
