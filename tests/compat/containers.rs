//! Runs the Python tests in `tests/containers`, which start a real Docker engine and Podman.

use crate::cluster::run_python;
use crate::program::require_program;
use crate::transcript::repository_root;

/// The engines do not start in a user namespace with a single mapped user.
#[test]
#[ignore = "needs root"]
fn docker_and_podman_tests_pass() {
    for (program, package) in
        [("dig", "bind9-dnsutils"), ("ip", "iproute2"), ("iptables", "iptables")]
    {
        require_program(program, package);
    }
    let entries = fs_err::read_dir(repository_root().join(DIRECTORY)).unwrap();
    let mut files: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    files.retain(|file| file.starts_with("test_") && file.strip_suffix(".py").is_some());
    files.sort();
    assert!(!files.is_empty(), "no test in {DIRECTORY}");
    for file in &files {
        run_python(DIRECTORY, &[file]);
    }
}

const DIRECTORY: &str = "tests/containers";
