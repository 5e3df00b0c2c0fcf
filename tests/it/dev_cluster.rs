//! Starts a cluster with `lictor dev` and stops it when the test ends.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// A cluster of `lictor dev`, which ends with the test.
pub(crate) struct Cluster {
    pub(crate) folder: tempfile::TempDir,
}

/// One of its servers.
pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) http: SocketAddr,
    pub(crate) dns: SocketAddr,
    pub(crate) is_leader: bool,
}

impl Cluster {
    /// Starts as many agents as these flags say.
    pub(crate) fn of(flags: &[&str]) -> Self {
        let cluster = Self { folder: tempfile::tempdir().unwrap() };
        cluster.dev(&[&["-detach"], flags].concat());
        cluster
    }

    /// Runs `lictor dev` with these words, which has to succeed.
    pub(crate) fn dev(&self, words: &[&str]) -> String {
        let output = run(self.folder.path(), words);
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn servers(&self) -> Vec<Server> {
        let report: Value = serde_json::from_str(&self.dev(&["status", "-format=json"])).unwrap();
        let servers = report.as_array().unwrap().iter().map(|server| Server {
            name: server["Name"].as_str().unwrap().to_owned(),
            http: server["Http"].as_str().unwrap().parse().unwrap(),
            dns: server["Dns"].as_str().unwrap().parse().unwrap(),
            is_leader: server["Role"] == "leader",
        });
        servers.collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        run(self.folder.path(), &["stop"]);
    }
}

fn run(folder: &Path, words: &[&str]) -> std::process::Output {
    let (verbs, flags): (Vec<&str>, Vec<&str>) =
        words.iter().partition(|word| !word.starts_with('-'));
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    let (verb, names) =
        verbs.split_first().map_or((None, &[][..]), |(verb, names)| (Some(verb), names));
    command.arg("dev").args(verb).arg("-dir").arg(folder).args(flags).args(names);
    command.output().unwrap()
}
