use lictor_base::model::address::Address;
use lictor_base::model::cluster::coordinate::{Coordinate, CoordinateValues};
use lictor_base::model::limits::COORDINATE_SEGMENTS_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;

use crate::catalog::apply::apply;
use crate::catalog::command::{
    Command, CoordinateUpdate, Deregistration, DeregistrationTarget, NodeAttributes, Registration,
};
use crate::catalog::{Catalog, Reply};

/// Parses `node NAME`, `gone NAME` or `at NAME SECONDS [SEGMENT]`.
fn parse_command(line: &str) -> Command {
    let words: Vec<&str> = line.split(' ').collect();
    let node = NodeName::new(words[1]).unwrap();
    match words[0] {
        "node" => {
            let (tagged_addresses, meta) = Default::default();
            let address = Address::new("10.0.0.1").unwrap();
            let node_info = Some(NodeAttributes {
                id: String::new(),
                address,
                tagged_addresses,
                meta,
                locality: None,
            });
            let service = None;
            let checks = Vec::new();
            Command::Register(Box::new(Registration { node, node_info, service, checks }))
        }
        "gone" => {
            let target = DeregistrationTarget::Node;
            Command::Deregister(Deregistration { node, target })
        }
        _ => {
            let vec = [words[2].parse().unwrap(), 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0];
            let numbers = CoordinateValues { vec, error: 1.5, adjustment: 0.0, height: 0.0 };
            let segment = words.get(3).map_or_default(|word| (*word).to_owned());
            let coordinate = Coordinate::new(&numbers).unwrap();
            Command::UpdateCoordinate(Box::new(CoordinateUpdate { node, segment, coordinate }))
        }
    }
}

/// Applies one command per line, starting at revision 1. Returns whether each command woke
/// watchers.
fn apply_all(catalog: &mut Catalog, lines: &[&str]) -> Vec<bool> {
    let mut wakes = Vec::new();
    for (revision, line) in (1..).zip(lines) {
        let (_, changes) = apply(catalog, Revision(revision), Now(0), &parse_command(line));
        assert_eq!(catalog.find_violations(), Vec::<String>::new(), "after {line}");
        wakes.push(!changes.topics.is_empty());
    }
    wakes
}

#[test]
fn coordinates_are_deleted_with_their_node() {
    let mut catalog = Catalog::default();
    let lines = ["at n 1", "node n", "at N 1", "at n 1", "at n 2 x", "gone n", "node n"];
    let wakes = apply_all(&mut catalog, &lines);
    assert_eq!(wakes, [false, true, true, false, true, true, true]);
    assert_eq!(catalog.nodes_with_coordinates().count(), 0);
    assert_eq!(catalog.node_coordinates_revision("n"), Revision(6));
    assert_eq!(catalog.table_revisions().coordinates, Revision(6));
}

#[test]
fn segments_per_node_are_limited() {
    let mut catalog = Catalog::default();
    apply_all(&mut catalog, &["node n"]);
    let mut update = |segment: usize| {
        apply(&mut catalog, Revision(2), Now(0), &parse_command(&format!("at n 1 {segment}"))).0
    };
    for segment in 0..COORDINATE_SEGMENTS_MAX {
        assert_eq!(update(segment), Reply::Done(Revision(2)));
    }
    assert!(matches!(update(COORDINATE_SEGMENTS_MAX), Reply::Rejected(_)));
    assert_eq!(update(0), Reply::Done(Revision(2)), "an existing segment can be updated");
}

#[test]
fn nearest_sorts_first_and_unknown_last() {
    let mut catalog = Catalog::default();
    let lines = [
        "node a", "node b", "node C", "node d", "node e", "at a 5", "at b 2", "at C 4", "at C 9 x",
        "at e 2 x", "at e 3 y",
    ];
    apply_all(&mut catalog, &lines);
    let sorted = |from: &str| {
        let mut nodes: Vec<_> = catalog.nodes().map(|entry| entry.node.name.clone()).collect();
        catalog.rtt_sorter_from_node(from)?.sort(&mut nodes, |name| name);
        Some(nodes.iter().map(NodeName::as_str).collect::<String>())
    };
    // `b` is only in the default segment, where `e` has no coordinate, so `e` sorts last.
    assert_eq!(sorted("b").as_deref(), Some("bCade"));
    assert_eq!(sorted("a").as_deref(), Some("aCbde"));
    // Two nodes that are both in several segments are compared in the default segment.
    assert_eq!(sorted("c").as_deref(), Some("Cabde"));
    assert_eq!((sorted("d"), sorted("nowhere")), (None, None));
}

#[test]
fn equal_distances_keep_their_order() {
    let mut catalog = Catalog::default();
    apply_all(&mut catalog, &["node a", "node b", "node c", "at a 1", "at b 1", "at c 0"]);
    let mut nodes = ["b", "x", "a", "c", "b"].map(|name| NodeName::new(name).unwrap());
    catalog.rtt_sorter_from_node("c").unwrap().sort(&mut nodes, |name| name);
    assert_eq!(nodes.map(|name| name.as_str().to_owned()), ["c", "b", "a", "b", "x"]);
}
