//! Runs `tests/kubernetes/test_sync.py`, which starts a real Kubernetes API server.

use crate::cluster::run_python;

#[test]
#[ignore = "needs Kubernetes, which .ci/run installs with micromamba"]
fn services_of_a_real_api_server_resolve() {
    run_python("tests/kubernetes", &["-m", "unittest", "test_sync"]);
}

/// These tests need a cluster with real pods, so CI can only check their imports.
#[test]
fn manual_tests_with_pods_load() {
    run_python("tests/kubernetes", &["-c", "import os; os.environ['IMAGE'] = ''; import pods"]);
}
