//! Which datacenters are known, in which order, and how their servers are reached.

use std::sync::Arc;

use expect_test::expect;
use lictor_base::model::coordinate::CoordinateValues;
use lictor_state::cluster::NullTransport;

use super::*;

/// A server as the pool of all datacenters has it.
fn server(node: &str, datacenter: &str, last: u8, status: MemberStatus) -> Member {
    let tags = [("role", "consul"), ("dc", datacenter), ("port", "8300"), ("raft_id", "1")];
    Member {
        name: NodeName::new(&format!("{node}.{datacenter}")).unwrap(),
        address: [10, 0, 0, last].into(),
        port: 8302,
        tags: Arc::new(tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
        status,
    }
}

/// A place so many milliseconds from the origin.
fn at(milliseconds: f64) -> Coordinate {
    let mut numbers = Coordinate::origin().values();
    numbers.vec[0] = milliseconds / 1_000.0;
    Coordinate::new(&CoordinateValues { ..numbers }).unwrap()
}

#[test]
fn the_nearest_datacenter_with_a_living_server_comes_first() {
    let (config, stop) = (Config::new(false), CancellationToken::new());
    let known = KnownDatacenters::new(&config, Arc::new(NullTransport), AgentTls::default(), stop);
    let names = |known: &KnownDatacenters| -> Vec<String> {
        known.list().iter().map(|area| area.datacenter.to_string()).collect()
    };
    assert_eq!(names(&known), ["dc1"]);
    let servers = [
        server("n1", "dc1", 1, MemberStatus::Alive),
        server("n1", "far", 2, MemberStatus::Alive),
        server("n1", "near", 3, MemberStatus::Alive),
        server("n1", "away", 4, MemberStatus::Failed),
        server("n1", "gone", 5, MemberStatus::Left),
    ];
    let measured = [(&servers[1], at(80.0)), (&servers[2], at(20.0))];
    let measured = measured.map(|(server, at)| (server.name.clone(), at)).into();
    known.update(&servers, Coordinate::origin(), &measured);
    expect![[r#"["dc1", "near", "far", "away"]"#]].assert_eq(&format!("{:?}", names(&known)));
    assert!(known.relay_to("near").is_some());
    // Its servers may come back, but nobody waits for them.
    assert!(known.relay_to("away").is_none() && known.has_other("away"));
    assert!(known.relay_to("dc1").is_none() && known.relay_to("nowhere").is_none());
}
