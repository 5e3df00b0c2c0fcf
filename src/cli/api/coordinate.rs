//! Defines the responses of `/v1/coordinate/*`.

use lictor_base::model::cluster::coordinate::COORDINATE_DIMENSIONS;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CoordinateEntry {
    pub(crate) node: String,
    #[serde(default)]
    pub(crate) segment: String,
    pub(crate) coord: NetworkCoordinate,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NetworkCoordinate {
    pub(crate) vec: [f64; COORDINATE_DIMENSIONS],
    pub(crate) error: f64,
    pub(crate) adjustment: f64,
    pub(crate) height: f64,
}

/// The coordinates of a datacenter's servers in one gossip pool.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CoordinateDatacenterMap {
    pub(crate) datacenter: String,
    #[serde(rename = "AreaID")]
    pub(crate) area_id: String,
    pub(crate) coordinates: Option<Vec<CoordinateEntry>>,
}
