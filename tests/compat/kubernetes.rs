//! Runs `tests/kubernetes/test_sync.py`, which starts a real Kubernetes API server.

use crate::cluster::run_python;
use crate::transcript::repository_root;

#[test]
#[expect(clippy::print_stderr, reason = "reports that the test is skipped")]
fn services_of_a_real_api_server_resolve() {
    if repository_root().join("target/kubernetes/bin/kube-apiserver").exists() {
        run_python("tests/kubernetes", &["-m", "unittest", "test_sync"]);
    } else {
        eprintln!("skipped: .ci/run installs Kubernetes if the machine has micromamba");
    }
}
