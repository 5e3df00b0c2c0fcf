//! Tests that a client agent replaces the data that an older version wrote to the cache file.

use lictor_base::model::number::Priority;
use lictor_state::acl::Authorizer;

use super::*;
use crate::remote::file::{CacheFile, CacheLogEntry, CacheSnapshot, CacheWrite};

/// Returns a cluster with one instance of `db`. The revisions do not depend on `priority`.
fn cluster_with_priority(priority: u16) -> Arc<FakeCluster> {
    let cluster = FakeCluster::new();
    // The priority represents any field that an older version drops. Digests do not cover all such
    // fields, so this test disables them.
    *cluster.digest_filter.lock() = Some(|_| None);
    cluster.apply(serde_json::json!({
        "op": "register", "node": "n1", "machine": {"address": "10.0.0.9"},
        "service": {"id": "db", "name": "db", "priority": priority},
    }));
    cluster
}

/// Runs an agent for a few seconds, and returns the cached and the prefetched priority of `db`.
async fn run_agent(cluster: &Arc<FakeCluster>, path: PathBuf) -> [Priority; 2] {
    let agent = cluster.start_agent(Some(path), Now(0));
    let rules = Authorizer::allow_all().node_and_service_rules();
    agent.cache.configure_prefetch(PrefetchScope { rules, instances_max: 10, agent_count: 1 });
    assert_eq!(agent.cache.subscribe(&service_key("db")).await, Ok(SubscribeOutcome::Cached));
    sleep(Duration::from_secs(5)).await;
    let cached = agent
        .cache
        .reader()
        .load()
        .service("db")
        .unwrap()
        .instances
        .get_min()
        .unwrap()
        .1
        .service
        .priority;
    let name = ServiceName::new("db").unwrap();
    let prefetched = agent.cache.shared.state.lock().prefetcher.store.decode_service(&name);
    assert!(!agent.cache.reader().load().is_service_incomplete("db"), "old data is complete");
    agent.stop().await;
    [cached, prefetched.unwrap().nodes[0].services[0].priority]
}

#[tokio::test(start_paused = true)]
async fn data_from_an_older_version_is_fetched_again() {
    let current = Some(CommandLevel::CURRENT);
    let needed = Some(CommandLevel::CACHED_FIELDS);
    // The levels of the snapshot and of a log entry, and the expected priority.
    for (snapshot_level, log_level, expected) in
        [(None, current, 2), (current, None, 2), (needed, needed, 1)]
    {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("held");
        run_agent(&cluster_with_priority(1), path.clone()).await;
        let (mut file, snapshot, log) = CacheFile::open(path.clone());
        let snapshot = CacheSnapshot { level: snapshot_level, ..snapshot };
        file.write_snapshot_or_log_entry(&CacheWrite::Snapshot(snapshot)).unwrap();
        let last = CacheLogEntry { level: log_level, ..CacheLogEntry::default() };
        for entry in log.into_iter().chain([last]) {
            file.write_snapshot_or_log_entry(&CacheWrite::Append(entry)).unwrap();
        }
        // The old data stays usable in an outage, and is still replaced after another restart.
        let cluster = cluster_with_priority(2);
        cluster.set_servers_up(false);
        assert_eq!(run_agent(&cluster, path.clone()).await, [Priority(1); 2]);
        cluster.set_servers_up(true);
        assert_eq!(run_agent(&cluster, path.clone()).await, [Priority(expected); 2]);
        let (_, snapshot, log) = CacheFile::open(path);
        assert!(snapshot.level >= needed && log.iter().all(|entry| entry.level >= needed));
    }
}
