//! Tests that the cached services and nodes converge to the servers' catalog under random commands,
//! even if some updates come from a lagging server.

use fastrand::Rng;
use lictor_base::fixture::scaled;
use lictor_base::model::name::ServiceName;
use lictor_state::catalog::Catalog;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::fixture::random_command;

use super::*;

fn service_key(name: &str) -> ExcerptKey {
    ExcerptKey::Service(ServiceName::new(name).unwrap())
}

fn node_key(name: &str) -> ExcerptKey {
    ExcerptKey::Node(NodeName::new(name).unwrap())
}

/// Updates the cache entry for `key` from `server`, unless that server is behind the cache.
fn sync_excerpt(excerpts: &mut ExcerptStore, server: &Catalog, key: &ExcerptKey) {
    let newest = excerpts.revisions().map(|(_, known)| known).max().unwrap_or_default();
    let known = excerpts.revision(key);
    if newest <= server.table_revisions().applied && known != server.revision_for_cache_key(key) {
        excerpts
            .apply_update(key, known, server.collect_for_client_cache(key, known), Now(0))
            .unwrap();
    }
}

#[test]
fn excerpts_converge_to_server_catalog() {
    let keys = [service_key("web"), service_key("db"), node_key("n1"), node_key("n2")];
    for seed in 0..scaled(30, 200) {
        let mut rng = Rng::with_seed(seed);
        let mut leader = Catalog::default();
        let mut follower = Catalog::default();
        let mut excerpts = ExcerptStore::default();
        let subscribed = &keys[..rng.usize(1..=keys.len())];
        for step in 1..200 {
            let revision = Revision(leader.table_revisions().applied.0.max(1) + 1);
            apply(&mut leader, revision, Now(step), &random_command(&mut rng));
            if rng.u8(0..8) == 0 {
                follower = leader.clone();
            }
            let server = if rng.bool() { &leader } else { &follower };
            sync_excerpt(&mut excerpts, server, rng.choice(subscribed).unwrap());
            if rng.u8(0..10) != 0 {
                continue;
            }
            for key in subscribed {
                sync_excerpt(&mut excerpts, &leader, key);
            }
            for key in subscribed {
                let cached = excerpts.view().collect_for_client_cache(key, Revision(0)).nodes;
                let expected = leader.collect_for_client_cache(key, Revision(0)).nodes;
                assert_eq!(cached, expected, "seed {seed}, step {step}: {key:?}");
            }
        }
        for key in subscribed {
            excerpts.remove(key);
        }
        assert_eq!(excerpts.view().object_count(), 0, "seed {seed}");
        assert_eq!(
            (excerpts.bytes, excerpts.view().catalog_of_nodes().object_count()),
            (0, 0),
            "seed {seed}"
        );
    }
}
