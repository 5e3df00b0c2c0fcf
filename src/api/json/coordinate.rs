//! Serializes and parses network coordinates, for `/v1/coordinate/*` and the `Coord` field of
//! `/v1/agent/self`.

use lictor_base::model::cluster::coordinate::{
    COORDINATE_DIMENSIONS, Coordinate, CoordinateValues,
};
use lictor_base::model::limits::NAME_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_state::catalog::command::CoordinateUpdate;
use serde::Serialize;

use crate::error::ApiError;
use crate::json::GoNumber;
use crate::json::object::{JsonObject, parse_json};

/// A network coordinate. Distances are in seconds.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CoordinateJson {
    vec: [GoNumber; COORDINATE_DIMENSIONS],
    /// The estimated error of the coordinate.
    error: GoNumber,
    adjustment: GoNumber,
    /// The Vivaldi height: the latency of the node's access link, which is added to its distance
    /// from every other node.
    height: GoNumber,
}

impl CoordinateJson {
    pub(crate) fn new(coordinate: &Coordinate) -> Self {
        let CoordinateValues { vec, error, adjustment, height } = coordinate.values();
        Self {
            vec: vec.map(GoNumber),
            error: GoNumber(error),
            adjustment: GoNumber(adjustment),
            height: GoNumber(height),
        }
    }
}

/// A node's coordinate in one network segment.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeCoordinateJson<'a> {
    node: &'a str,
    /// The name of the network segment; empty for the default segment.
    segment: &'a str,
    coord: CoordinateJson,
}

impl<'a> NodeCoordinateJson<'a> {
    pub(crate) fn new(node: &'a str, segment: &'a str, coordinate: &Coordinate) -> Self {
        Self { node, segment, coord: CoordinateJson::new(coordinate) }
    }
}

/// The WAN coordinates of one datacenter's servers.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DatacenterCoordinatesJson<'a> {
    pub datacenter: &'a str,
    /// The gossip pool in which the coordinates were measured.
    #[serde(rename = "AreaID")]
    pub area_id: &'a str,
    pub coordinates: Vec<NodeCoordinateJson<'a>>,
}

/// Parses the body of `PUT /v1/coordinate/update` into the target datacenter and the update.
/// # Errors
/// Returns an [`ApiError`] if the body is not JSON, a field has the wrong type, or the coordinate
/// is invalid or incompatible.
pub(crate) fn parse_coordinate_update(body: &[u8]) -> Result<(String, CoordinateUpdate), ApiError> {
    let value = parse_json(body)?;
    let root = JsonObject::from_value(&value, "CoordinateUpdateRequest")?;
    let root = root.reject_unknown_fields(&["Datacenter", "Node", "Segment", "Coord", "Token"])?;
    let datacenter = root.get_str("Datacenter")?.to_owned();
    let node = root.get_str("Node")?;
    let segment = root.get_str("Segment")?;
    let coordinate = match root.get_object("Coord", "Coordinate")? {
        Some(object) => object.reject_unknown_fields(&["Vec", "Error", "Adjustment", "Height"])?,
        None => return Err(ApiError::invalid("Must provide coordinate")),
    };
    let vec = coordinate.get_f64_list("Vec")?;
    let error = coordinate.get_f64("Error")?;
    let adjustment = coordinate.get_f64("Adjustment")?;
    let height = coordinate.get_f64("Height")?;
    if node.is_empty() {
        return Err(ApiError::invalid("Must provide node"));
    }
    let node = NodeName::new(node).map_err(|fault| ApiError::Invalid(format!("Node: {fault}")))?;
    if NAME_BYTES_MAX < segment.len() || segment.chars().any(char::is_control) {
        let message = format!(
            "Segment: a segment name must have at most {NAME_BYTES_MAX} bytes and no control characters"
        );
        return Err(ApiError::Invalid(message));
    }
    let vec = vec.try_into().map_err(|_| ApiError::refused("incompatible coordinate"))?;
    let values = CoordinateValues { vec, error, adjustment, height };
    let coordinate =
        Coordinate::new(&values).map_err(|fault| ApiError::Refused(fault.to_string()))?;
    Ok((datacenter, CoordinateUpdate { node, segment: segment.to_owned(), coordinate }))
}
