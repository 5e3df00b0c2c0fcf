//! Coordinates ⇄ the items that carry them in answers to probes.

use lictor_base::model::coordinate::{COORDINATE_DIMENSIONS, Coordinate, CoordinateValues};
use serde::{Deserialize, Serialize};

use crate::gossip::wire::datagram::DATAGRAM_BYTES_MAX;

/// A [`Coordinate`] as it travels. Numbers of four bytes are exact to nanoseconds.
///
/// It has neither the field `n` of news nor the field `e` of user events: agents that know only those leave it out.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::gossip) struct WireCoordinate {
    #[serde(rename = "v")]
    vec: [f32; COORDINATE_DIMENSIONS],
    #[serde(rename = "r")]
    error: f32,
    #[serde(rename = "j")]
    adjustment: f32,
    #[serde(rename = "h")]
    height: f32,
}

impl WireCoordinate {
    #[expect(clippy::cast_possible_truncation, reason = "nobody measures as exactly")]
    pub(in crate::gossip) fn new(coordinate: &Coordinate) -> Self {
        let CoordinateValues { vec, error, adjustment, height } = coordinate.values();
        Self {
            vec: vec.map(|component| component as f32),
            error: error as f32,
            adjustment: adjustment as f32,
            height: height as f32,
        }
    }

    /// The coordinate; nothing where a number is not finite.
    pub(in crate::gossip) fn to_coordinate(&self) -> Option<Coordinate> {
        let values = CoordinateValues {
            vec: self.vec.map(f64::from),
            error: f64::from(self.error),
            adjustment: f64::from(self.adjustment),
            height: f64::from(self.height),
        };
        Coordinate::new(&values).ok()
    }

    /// Adds it to a datagram, if there is room.
    pub(in crate::gossip) fn append_to(&self, datagram: &mut Vec<u8>) {
        // Nothing in it can fail to be written to memory.
        let item = rmp_serde::to_vec_named(self).unwrap_or_default();
        let Ok(length) = u16::try_from(item.len()) else { return };
        if datagram.len() + 2 + item.len() <= DATAGRAM_BYTES_MAX {
            datagram.extend(length.to_be_bytes());
            datagram.extend(item);
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, rmp_serde::decode::Error> {
        rmp_serde::from_slice(bytes)
    }
}
