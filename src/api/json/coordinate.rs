//! Network coordinates: `/v1/coordinate/*` and `Coord` of `/v1/agent/self`.

use lictor_base::model::coordinate::{COORDINATE_DIMENSIONS, Coordinate, CoordinateValues};
use lictor_base::model::limits::NAME_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_state::catalog::command::CoordinateUpdate;
use serde::Serialize;

use crate::error::ApiError;
use crate::json::GoNumber;
use crate::json::object::{JsonObject, parse_json};

/// A coordinate; lengths are in seconds.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CoordinateJson {
    vec: [GoNumber; COORDINATE_DIMENSIONS],
    /// How unsure it is.
    error: GoNumber,
    adjustment: GoNumber,
    /// Distance to the network.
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

/// Where a node is in one network segment.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeCoordinateJson<'a> {
    node: &'a str,
    /// The segment; empty for the one that all are in.
    segment: &'a str,
    coord: CoordinateJson,
}

impl<'a> NodeCoordinateJson<'a> {
    /// Shows where a node is.
    pub(crate) fn new(node: &'a str, segment: &'a str, coordinate: &Coordinate) -> Self {
        Self { node, segment, coord: CoordinateJson::new(coordinate) }
    }
}

/// Where the servers of a datacenter are.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DatacenterCoordinatesJson<'a> {
    pub datacenter: &'a str,
    /// Which gossip measured it.
    #[serde(rename = "AreaID")]
    pub area_id: &'a str,
    pub coordinates: Vec<NodeCoordinateJson<'a>>,
}

/// Reads `PUT /v1/coordinate/update`: the datacenter that it names, and what is to be noted.
///
/// # Errors
/// [`ApiError`], where it is no JSON, says something of the wrong type, or no coordinate that others compare with.
pub(crate) fn parse_coordinate_update(body: &[u8]) -> Result<(String, CoordinateUpdate), ApiError> {
    let value = parse_json(body)?;
    let root = JsonObject::from_value(&value, "CoordinateUpdateRequest")?;
    let root = root.allow_only(&["Datacenter", "Node", "Segment", "Coord", "Token"])?;
    let datacenter = root.get_str("Datacenter")?.to_owned();
    let (node, segment) = (root.get_str("Node")?, root.get_str("Segment")?);
    let coordinate = match root.get_object("Coord", "Coordinate")? {
        Some(object) => object.allow_only(&["Vec", "Error", "Adjustment", "Height"])?,
        None => return Err(ApiError::Invalid("Must provide coordinate".to_owned())),
    };
    let vec = coordinate.get_f64_list("Vec")?;
    let (error, adjustment) = (coordinate.get_f64("Error")?, coordinate.get_f64("Adjustment")?);
    let height = coordinate.get_f64("Height")?;
    if node.is_empty() {
        return Err(ApiError::Invalid("Must provide node".to_owned()));
    }
    let node = NodeName::new(node).map_err(|fault| ApiError::Invalid(format!("Node: {fault}")))?;
    if NAME_BYTES_MAX < segment.len() || segment.chars().any(char::is_control) {
        let message = format!(
            "Segment: a name of a segment has at most {NAME_BYTES_MAX} bytes and no control characters"
        );
        return Err(ApiError::Invalid(message));
    }
    let vec =
        vec.try_into().map_err(|_| ApiError::Refused("incompatible coordinate".to_owned()))?;
    let values = CoordinateValues { vec, error, adjustment, height };
    let coordinate =
        Coordinate::new(&values).map_err(|fault| ApiError::Refused(fault.to_string()))?;
    Ok((datacenter, CoordinateUpdate { node, segment: segment.to_owned(), coordinate }))
}
