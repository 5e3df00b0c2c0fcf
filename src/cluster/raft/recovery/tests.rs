use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::accept::ConnectionLimiter;
use lictor_base::model::limits::RPC_HANDSHAKE_TIMEOUT;
use lictor_base::model::name::{KvKey, NodeName};
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::KvSet;
use lictor_state::cluster::{ProposeError, Proposer as _, RaftPeer, RpcHandler};
use lictor_state::publish::{ViewReader, view_channel};
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::raft::{RaftNode, RaftOptions, start};
use crate::rpc::fixture::MemoryDialer;
use crate::rpc::{
    RPC_CONNECTION_METRICS, RpcClient, RpcClientOptions, RpcServerOptions, serve_streams,
};

fn peer_node(number: u64) -> PeerNode {
    let name = NodeName::new(&format!("n{number}")).unwrap();
    let last = u8::try_from(number).unwrap();
    PeerNode { name, address: SocketAddr::from(([10, 0, 0, last], 8300)) }
}

/// Parses `text` as the `peers.json` of server 1 in a three-server cluster, and checks that the
/// result starts with `expected`.
fn check_peers_file(text: &str, expected: &str) {
    let uuid = |id| format!("5b4a7f0c-6c1d-4a53-9d0e-00000000000{id}");
    let known = [1, 2, 3].map(|id| KnownServer { id, uuid: uuid(id), node: peer_node(id) });
    let found = match peers_file::parse(text, &known, 1) {
        Err(reason) => reason,
        Ok(servers) => {
            let voters: Vec<_> = servers.voter_ids().collect();
            let address = |(id, node): (&u64, &PeerNode)| format!("{id} {}", node.address);
            format!(
                "{} voters {voters:?}",
                servers.nodes().map(address).collect::<Vec<_>>().join(", ")
            )
        }
    };
    assert!(found.starts_with(expected), "{found}");
}

#[test]
fn peers_file_accepts_uuid_raft_id_or_address() {
    let uuid = "5B4A7F0C-6c1d-4a53-9d0e-000000000001";
    let one = format!(r#"{{"id": "{uuid}", "address": "10.0.0.1:8300"}}"#);
    check_peers_file(&format!("[{one}]"), "1 10.0.0.1:8300 voters [1]");
    check_peers_file(r#"[{"id": "1", "address": "10.9.9.9:1"}]"#, "1 10.9.9.9:1 voters [1]");
    let learner = r#"{"id": 3, "address": "10.0.0.3:8300", "non_voter": true}"#;
    check_peers_file(&format!("[{one}, {learner}]"), "1 10.0.0.1:8300, 3 10.0.0.3:8300 voters [1]");
    check_peers_file(
        r#"["10.0.0.2:8300", "10.0.0.1:8300"]"#,
        "1 10.0.0.1:8300, 2 10.0.0.2:8300 voters [1, 2]",
    );
    for (text, reason) in [
        ("", "is not of the form `[{\"id\": \"…\""),
        ("{}", "is not of the form"),
        ("[]", "does not name this server, whose id is 1"),
        (r#"[{"id": "1"}]"#, "is not of the form"),
        (r#"["10.0.0.2:8300"]"#, "does not name this server, whose id is 1"),
        (
            r#"["10.0.0.7:8300"]"#,
            "names the server `10.0.0.7:8300`, but this server only knows `5b4a",
        ),
        (r#"[{"id": "", "address": "10.0.0.1:8300"}]"#, "names the server ``, but"),
        (r#"["10.0.0.1:8300", "10.0.0.1:8300"]"#, "names the server `1` twice"),
        (
            r#"[{"id": 1, "address": "10.0.0.1:8300", "non_voter": true}]"#,
            "does not name any voter",
        ),
    ] {
        check_peers_file(text, reason);
    }
}

/// An in-memory network and the RPC server tasks listening on it.
#[derive(Default)]
struct TestNetwork {
    network: MemoryDialer,
    server_tasks: Mutex<JoinSet<()>>,
}

impl TestNetwork {
    fn listen(&self, address: SocketAddr, handler: Arc<dyn RpcHandler>) {
        let clients = Arc::new(ConnectionLimiter::new(RPC_CONNECTION_METRICS, 100, 0));
        let options = RpcServerOptions {
            handshake_timeout: RPC_HANDSHAKE_TIMEOUT,
            limiter: clients,
            on_disconnect: Arc::new(|_| {}),
            http: None,
            enrolment: None,
        };
        let serving =
            serve_streams(self.network.listen(address), handler, options, CancellationToken::new());
        self.server_tasks.lock().spawn(serving);
    }
}

async fn start_server(
    net: &TestNetwork,
    number: u64,
    data_dir: &Path,
    bootstrap: bool,
) -> Result<(RaftNode, ViewReader), RaftNodeError> {
    let (publisher, reader) = view_channel();
    let PeerNode { name, address } = peer_node(number);
    let calls = RpcClientOptions { local_addr: None, on_disconnect: Arc::new(|_| {}) };
    let options = RaftOptions {
        data_dir: Some(DataDir::open(data_dir)?),
        node: name,
        transport: Arc::new(RpcClient::with_dialer(net.network.clone(), calls)),
        address,
        bootstrap,
        leader_timeout: Duration::from_millis(if bootstrap { 300 } else { 20_000 }),
        multiplier_min: 1,
        tokens: Arc::new(lictor_state::acl::AclsDisabled),
        clock: || Now(7),
        key_history: None,
    };
    let node = start(options, publisher).await?;
    net.listen(address, Arc::new(node.clone()));
    Ok((node, reader))
}

/// Starts a server that may bootstrap a single-server cluster.
async fn start_bootstrap_server(data_dir: &Path) -> Result<(RaftNode, ViewReader), RaftNodeError> {
    start_server(&TestNetwork::default(), 1, data_dir, true).await
}

async fn write_key(node: &RaftNode, key: &str) -> Result<(), ProposeError> {
    let key = KvKey::new(key).unwrap();
    let command = Command::KvSet(KvSet { key, value: "v".into(), flags: 0, cas: None });
    node.propose(&Principal::Agent, command).await.map(|_| ())
}

/// Adds unreachable voters to the membership stored in a data dir.
fn add_absent_servers(data_dir: &Path, absent: &[u64]) {
    let home = DataDir::open(data_dir).unwrap();
    let choose = |known: &[KnownServer], _| {
        let known = known.iter().map(|server| (server.id, server.node.clone()));
        let nodes: BTreeMap<_, _> =
            known.chain(absent.iter().map(|id| (*id, peer_node(*id)))).collect();
        Ok(Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap())
    };
    replace_membership(&home, choose).unwrap();
}

/// Returns the CRC-32 of every file under `dir`.
fn file_checksums(dir: &Path) -> BTreeMap<PathBuf, u32> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.append(&mut file_checksums(&path));
        } else {
            let checksum = crc32fast::hash(&fs::read(&path).unwrap());
            found.insert(path, checksum);
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn last_of_three_servers_recovers_with_all_data() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _reader) = start_bootstrap_server(dir.path()).await.unwrap();
    write_key(&node, "a").await.unwrap();
    node.shutdown().await.unwrap();
    add_absent_servers(dir.path(), &[2, 3]);
    let (node, _reader) = start_bootstrap_server(dir.path()).await.unwrap();
    assert_eq!(write_key(&node, "b").await, Err(ProposeError::NoLeader));
    node.shutdown().await.unwrap();

    let cluster = || fs::read_to_string(dir.path().join("cluster")).unwrap();
    let before = cluster();
    let content = file_checksums(dir.path());
    let stopped = StoppedServer::open(dir.path()).unwrap();
    assert_eq!(file_checksums(dir.path()), content);
    let names = stopped.servers().iter().map(|server| server.node.to_string());
    assert_eq!(names.collect::<BTreeSet<_>>(), ["n1", "n2", "n3"].map(str::to_owned).into());
    stopped.write_single_server_peers_file().unwrap();
    drop(stopped);

    let (node, reader) = start_bootstrap_server(dir.path()).await.unwrap();
    write_key(&node, "b").await.unwrap();
    assert!(["a", "b"].iter().all(|key| reader.load().kv_pair(key).is_some()));
    assert_eq!(node.cluster_status().peers.len(), 1);
    node.shutdown().await.unwrap();
    assert!(!dir.path().join("raft/peers.json").exists());
    assert_ne!(cluster(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_servers_recover_together() {
    let dirs = [1, 2].map(|_| tempfile::tempdir().unwrap());
    let net = TestNetwork::default();
    let start = async || {
        let [one, two] = dirs.each_ref().map(tempfile::TempDir::path);
        [
            start_server(&net, 1, one, false).await.unwrap(),
            start_server(&net, 2, two, false).await.unwrap(),
        ]
    };
    let nodes = start().await;
    let peers = nodes.iter().zip(1..).map(|((server, _), number)| {
        let PeerNode { name, address } = peer_node(number);
        RaftPeer { id: server.id(), node: name, address, is_voter: true }
    });
    let peers: Vec<_> = peers.collect();
    for (node, _) in &nodes {
        node.bootstrap_cluster(peers.clone()).await.unwrap();
    }
    write_key(&nodes[0].0, "a").await.unwrap();
    for (node, _) in nodes {
        node.shutdown().await.unwrap();
    }
    let entries = peers.iter().map(|peer| json!({ "id": peer.id, "address": peer.address }));
    let text = json!(entries.collect::<Vec<_>>()).to_string();
    for dir in &dirs {
        add_absent_servers(dir.path(), &[3, 4, 5]);
        fs::write(dir.path().join("raft/peers.json"), &text).unwrap();
    }
    let nodes = start().await;
    write_key(&nodes[1].0, "b").await.unwrap();
    assert!(["a", "b"].iter().all(|key| nodes[1].1.load().kv_pair(key).is_some()));
    for (node, _) in nodes {
        assert_eq!(node.cluster_status().peers.len(), 2);
        node.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_peers_file_fails_startup_without_changes() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _reader) = start_bootstrap_server(dir.path()).await.unwrap();
    node.shutdown().await.unwrap();
    let path = dir.path().join("raft/peers.json");
    fs::write(&path, "nonsense").unwrap();
    let Err(error) = start_bootstrap_server(dir.path()).await else { panic!("it started") };
    let text = error.to_string();
    assert!(
        text.contains("peers.json` is not of the form") && text.contains("or remove it"),
        "{text}"
    );
    fs::remove_file(&path).unwrap();
    let (node, _reader) = start_bootstrap_server(dir.path()).await.unwrap();
    write_key(&node, "a").await.unwrap();
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_missing_from_other_server_are_listed() {
    let ahead = tempfile::tempdir().unwrap();
    let behind = tempfile::tempdir().unwrap();
    let (node, _reader) = start_bootstrap_server(ahead.path()).await.unwrap();
    write_key(&node, "a").await.unwrap();
    let Err(error) = StoppedServer::open(ahead.path()) else { panic!("it runs") };
    assert!(matches!(error, RaftNodeError::Locked { .. }), "{error}");
    node.shutdown().await.unwrap();
    stopped::copy_dir(ahead.path(), &behind.path().join("copy")).unwrap();
    let (node, _reader) = start_bootstrap_server(ahead.path()).await.unwrap();
    write_key(&node, "b").await.unwrap();
    node.shutdown().await.unwrap();

    let read = |path: &Path| StoppedServer::open(path).unwrap();
    let ahead = read(ahead.path());
    let behind = read(&behind.path().join("copy"));
    assert!(behind.last_position() < ahead.last_position());
    assert_eq!(behind.entries_missing_from(&ahead).unwrap(), LostEntries::default());
    let lost = ahead.entries_missing_from(&behind).unwrap();
    let descriptions: Vec<_> = lost.last.iter().map(|entry| entry.description.as_str()).collect();
    assert_eq!((lost.count, &descriptions[..]), (2, &["a new leader", "set key `b`"][..]));
}

#[test]
fn non_data_dir_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let Err(error) = StoppedServer::open(dir.path()) else { panic!("it is empty") };
    assert!(matches!(error, RaftNodeError::InvalidFormat(_)), "{error}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}
