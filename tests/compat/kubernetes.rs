//! Runs `tests/kubernetes/test_sync.py`, which starts a real Kubernetes API server.

use crate::cluster::run_python;

#[test]
#[ignore = "needs Kubernetes, which .ci/run installs with micromamba"]
fn services_of_a_real_api_server_resolve() {
    run_python("tests/kubernetes", &["-m", "unittest", "test_sync"]);
}
