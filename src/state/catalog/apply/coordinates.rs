//! Applies updates to the network coordinates of nodes.

use std::sync::Arc;

use lictor_base::model::limits::COORDINATE_SEGMENTS_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;

use crate::catalog::command::CoordinateUpdate;
use crate::catalog::reply::{Changes, Rejection, Reply, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Sets a node's coordinate. Ignores an unknown node, which may have been deregistered while the
/// update was in flight.
pub(super) fn update_coordinate(
    catalog: &mut Catalog,
    revision: Revision,
    update: &CoordinateUpdate,
    changes: &mut Changes,
) -> Reply {
    let Some(entry) = catalog.nodes.get(&update.node) else { return Reply::Done(revision) };
    let node = entry.node.name.clone();
    let mut coordinates =
        catalog.coordinates.get(&node).map_or_default(|coordinates| (**coordinates).clone());
    let before = coordinates.segments.get(&update.segment);
    if before == Some(&update.coordinate) {
        return Reply::Done(revision);
    }
    if before.is_none() && COORDINATE_SEGMENTS_MAX <= coordinates.segments.len() {
        return Reply::Rejected(Rejection::CoordinateSegments(node));
    }
    coordinates.segments.insert(update.segment.clone(), update.coordinate);
    coordinates.revision = revision;
    catalog.coordinates.insert(node.clone(), Arc::new(coordinates));
    record_coordinate_change(catalog, revision, &node, changes);
    Reply::Done(revision)
}

pub(super) fn remove_coordinates(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    changes: &mut Changes,
) {
    if catalog.coordinates.remove(node).is_some() {
        record_coordinate_change(catalog, revision, node, changes);
    }
}

fn record_coordinate_change(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    changes: &mut Changes,
) {
    catalog.tables.coordinates = revision;
    changes.rows.insert(RowKey::Coordinates(node.clone()));
    changes.topics.insert(Topic::Coordinates);
    changes.topics.insert(Topic::NodeCoordinates(node.clone()));
}
