//! Defines the responses of `/v1/coordinate/*`.

use lictor_base::model::coordinate::COORDINATE_DIMENSIONS;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct CoordinateEntry {
    pub(in crate::cli) node: String,
    #[serde(default)]
    pub(in crate::cli) segment: String,
    pub(in crate::cli) coord: NetworkCoordinate,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct NetworkCoordinate {
    pub(in crate::cli) vec: [f64; COORDINATE_DIMENSIONS],
    pub(in crate::cli) error: f64,
    pub(in crate::cli) adjustment: f64,
    pub(in crate::cli) height: f64,
}

/// The coordinates of a datacenter's servers in one gossip pool.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct CoordinateDatacenterMap {
    pub(in crate::cli) datacenter: String,
    #[serde(rename = "AreaID")]
    pub(in crate::cli) area_id: String,
    pub(in crate::cli) coordinates: Option<Vec<CoordinateEntry>>,
}
