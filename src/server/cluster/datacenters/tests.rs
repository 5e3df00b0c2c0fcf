//! Tests how the router lists, sorts and reaches datacenters.

use std::sync::Arc;

use expect_test::expect;
use lictor_base::model::cluster::coordinate::CoordinateValues;
use lictor_state::cluster::NullTransport;

use super::*;

/// Builds a server's entry in the WAN pool.
fn wan_member(node: &str, datacenter: &str, last_octet: u8, status: MemberStatus) -> Member {
    let tags = [("role", "consul"), ("dc", datacenter), ("port", "8300"), ("raft_id", "1")];
    Member {
        name: NodeName::new(&format!("{node}.{datacenter}")).unwrap(),
        address: [10, 0, 0, last_octet].into(),
        port: 8302,
        tags: Arc::new(tags.into_iter().collect()),
        status,
    }
}

/// Returns a network coordinate at the given distance from the origin.
fn coordinate_at(milliseconds: f64) -> Coordinate {
    let mut numbers = Coordinate::origin().values();
    numbers.vec[0] = milliseconds / 1_000.0;
    Coordinate::new(&CoordinateValues { ..numbers }).unwrap()
}

#[test]
fn datacenters_are_sorted_by_rtt() {
    let config = Config::new(false);
    let stop = CancellationToken::new();
    let router =
        DatacenterRouter::new(&config, Arc::new(NullTransport), TcpDialer::default(), stop);
    let names = |router: &DatacenterRouter| -> Vec<String> {
        router.list_datacenters().iter().map(|area| area.datacenter.to_string()).collect()
    };
    assert_eq!(names(&router), ["dc1"]);
    let servers = [
        wan_member("n1", "dc1", 1, MemberStatus::Alive),
        wan_member("n1", "far", 2, MemberStatus::Alive),
        wan_member("n1", "near", 3, MemberStatus::Alive),
        wan_member("n1", "away", 4, MemberStatus::Failed),
        wan_member("n1", "gone", 5, MemberStatus::Left),
    ];
    let measured = [(&servers[1], coordinate_at(80.0)), (&servers[2], coordinate_at(20.0))];
    let measured = measured.map(|(server, coordinate)| (server.name.clone(), coordinate)).into();
    router.rebuild_routes(&servers, Coordinate::origin(), &measured);
    expect![[r#"["dc1", "near", "far", "away"]"#]].assert_eq(&format!("{:?}", names(&router)));
    assert!(router.relay_to_datacenter("near").is_some());
    // A datacenter whose servers have all failed stays known, but requests do not wait for it.
    assert!(router.relay_to_datacenter("away").is_none() && router.is_remote_datacenter("away"));
    assert!(
        router.relay_to_datacenter("dc1").is_none()
            && router.relay_to_datacenter("nowhere").is_none()
    );
}
