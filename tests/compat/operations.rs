//! Runs the commands of the manual page `operations` against a cluster under continuous DNS load.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use fs_err as fs;
use fs_err::os::unix::fs::OpenOptionsExt as _;

use crate::dev_cluster::{DevAgent, DevCluster};
use crate::harness::{SetOnDrop, http_exchange};
use crate::transcript::repository_root;

#[test]
fn documented_operations_keep_cluster_available() {
    let cluster = DevCluster::start(&["-servers=3", "-clients=1"]);
    let tools = tempfile::tempdir().unwrap();
    write_fake_systemctl(&cluster, tools.path());
    let page = fs::read_to_string(repository_root().join("src/manual/operations.md")).unwrap();
    let blocks: Vec<&str> = page.split("```sh\n").skip(1).collect();
    let blocks = blocks.into_iter().map(|block| block.split("```").next().unwrap());
    let [restart, save, restore] = blocks.collect::<Vec<_>>()[..] else {
        panic!("the manual page does not have the three scripts that this test expects")
    };
    let recovery = fs::read_to_string(repository_root().join("src/manual/recovery.md")).unwrap();
    let mut scripts = recovery.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    let replace = scripts.find(|script| script.contains("rm -rf")).unwrap();
    let run = |server: &DevAgent, script: &str| {
        let data_dir = cluster.dir.path().join(&server.name);
        let script = script.replace("/var/lib/lictor", &data_dir.display().to_string());
        let script = script.replace("/var/backups", &tools.path().display().to_string());
        let program = Path::new(env!("CARGO_BIN_EXE_lictor")).parent().unwrap().display();
        let path = std::env::var("PATH").unwrap();
        let path = format!("{}:{program}:{path}", tools.path().display());
        let mut command = Command::new("sh");
        command.args(["-e", "-c", &script]).env("PATH", path).env("NAME", &server.name);
        let output = command.env("CONSUL_HTTP_ADDR", server.http.to_string()).output().unwrap();
        assert!(output.status.success(), "{}: {script}\n{output:?}", server.name);
        String::from_utf8(output.stdout).unwrap()
    };
    let mut agents = cluster.agents();
    let client = agents.pop().unwrap();
    agents.sort_by_key(|server| server.is_leader);
    let node = br#"{"Node": "n1", "Address": "10.0.0.9", "Service": {"Service": "web"}}"#;
    assert_eq!(http_exchange(client.http, "PUT", "/v1/catalog/register", node).0, 200);
    let is_done = AtomicBool::new(false);
    let query_count = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let dns = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let address = format!("-dns-addr={}", client.dns);
                let mut dig = Command::new(env!("CARGO_BIN_EXE_lictor"));
                let answer = dig.args(["dig", &address, "web.service.consul"]).output().unwrap();
                let answer = String::from_utf8(answer.stdout).unwrap();
                assert!(answer.contains("IN A 10.0.0.9"), "{answer}");
                query_count.fetch_add(1, Ordering::Relaxed);
            }
        });
        let _stop_queries = SetOnDrop(&is_done);
        for server in &agents {
            run(server, restart);
        }
        run(&agents[0], save);
        assert_eq!(http_exchange(client.http, "PUT", "/v1/kv/later", b"x").0, 200);
        assert!(run(&agents[1], restore).contains("Restored snapshot"));
        assert_eq!(http_exchange(client.http, "GET", "/v1/kv/later", b"").0, 404);
        run(&agents[2], &replace.replace("NODE", &agents[2].name));
        let peers = run(&agents[2], "lictor operator raft list-peers");
        assert_eq!(peers.lines().count(), 4, "{peers}");
        assert!(!peers.contains("false"), "the script ends before all servers vote: {peers}");
        is_done.store(true, Ordering::Relaxed);
        dns.join().unwrap();
    });
    assert!(0 < query_count.into_inner());
}

/// Writes a fake `systemctl` to `dir` that starts and stops the dev cluster's server `$NAME`.
fn write_fake_systemctl(cluster: &DevCluster, dir: &Path) {
    let cluster_dir = cluster.dir.path().display();
    let script = format!(
        "#!/bin/sh -e\ncase $1 in restart|stop) lictor dev stop -dir '{cluster_dir}' \"$NAME\" >/dev/null ;; esac\n\
         case $1 in restart|start) lictor dev start -dir '{cluster_dir}' \"$NAME\" >/dev/null ;; esac\n"
    );
    let mut options = fs::OpenOptions::new();
    let mut file =
        options.write(true).create(true).mode(0o755).open(dir.join("systemctl")).unwrap();
    std::io::Write::write_all(&mut file, script.as_bytes()).unwrap();
}
