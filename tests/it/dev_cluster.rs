//! Starts a cluster with `lictor dev` and stops it when the test ends.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// A cluster started with `lictor dev`, which is stopped on drop.
pub(crate) struct DevCluster {
    pub(crate) dir: tempfile::TempDir,
}

/// A server or client agent of a `DevCluster`.
pub(crate) struct DevAgent {
    pub(crate) name: String,
    pub(crate) http: SocketAddr,
    pub(crate) dns: SocketAddr,
    pub(crate) is_leader: bool,
}

impl DevCluster {
    /// Runs `lictor dev -detach` with `flags` in a temporary directory.
    pub(crate) fn start(flags: &[&str]) -> Self {
        let cluster = Self { dir: tempfile::tempdir().unwrap() };
        cluster.run_dev(&[&["-detach"], flags].concat());
        cluster
    }

    /// Runs `lictor dev` with `args`, asserts that it succeeds, and returns its stdout.
    pub(crate) fn run_dev(&self, args: &[&str]) -> String {
        let output = run_dev_command(self.dir.path(), args);
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn agents(&self) -> Vec<DevAgent> {
        let report: Value =
            serde_json::from_str(&self.run_dev(&["status", "-format=json"])).unwrap();
        let agents = report.as_array().unwrap().iter().map(|agent| DevAgent {
            name: agent["Name"].as_str().unwrap().to_owned(),
            http: agent["Http"].as_str().unwrap().parse().unwrap(),
            dns: agent["Dns"].as_str().unwrap().parse().unwrap(),
            is_leader: agent["Role"] == "leader",
        });
        agents.collect()
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        run_dev_command(self.dir.path(), &["stop"]);
    }
}

fn run_dev_command(dir: &Path, args: &[&str]) -> std::process::Output {
    let (verbs, flags): (Vec<&str>, Vec<&str>) = args.iter().partition(|arg| !arg.starts_with('-'));
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    let (verb, names) =
        verbs.split_first().map_or((None, &[][..]), |(verb, names)| (Some(verb), names));
    command.arg("dev").args(verb).arg("-dir").arg(dir).args(flags).args(names);
    command.output().unwrap()
}
