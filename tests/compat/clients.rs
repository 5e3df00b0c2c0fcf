//! Runs unmodified Consul API clients against a real agent.
//!
//! Their output is compared with transcripts. py-consul must pass its own test suite, except for
//! the tests that are listed with a reason.
//!
//! `.ci/run` installs the clients in `target/clients`, under their registry names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{agent_for_case, check_transcripts, run_case, unshare_command};
use crate::program::require_program;
use crate::transcript::repository_root;

#[test]
fn npm_client_matches_transcript() {
    require_program("node", "nodejs");
    let modules = installed_client_path("node/node_modules");
    check_transcripts("node", |case| {
        let agent = agent_for_case(case, super::UNUSED_ADDRESS)
            .args(["-hcl", "session_ttl_min = \"5s\""])
            .start();
        run_case(case, &agent, &[("NODE_PATH", &modules), ("scenario", &scenario_path(case, "js"))])
    });
}

#[test]
fn debian_python_client_matches_transcript() {
    let installed = Path::new("/usr/lib/python3/dist-packages/consul");
    assert!(
        installed.is_dir(),
        "the Debian package `python3-consul` is missing: .ci/run installs it"
    );
    check_transcripts("python3-consul", |case| {
        let agent = agent_for_case(case, super::UNUSED_ADDRESS).start();
        run_case(case, &agent, &[("scenario", &scenario_path(case, "py"))])
    });
}

#[test]
fn rust_clients_match_transcripts() {
    let programs = installed_client_path("crates/debug");
    check_transcripts("crates", |case| {
        let agent = agent_for_case(case, super::UNUSED_ADDRESS).start();
        run_case(case, &agent, &[("programs", &programs)])
    });
}

#[test]
fn py_consul_passes_its_own_tests() {
    require_program("ip", "iproute2");
    let known_failures =
        fs_err::read_to_string(repository_root().join("tests/compat/py-consul/others.txt"))
            .unwrap();
    let mut output = run_py_consul_tests(&[]);
    // The suite synchronizes with sleeps and TTLs of 40 to 200 ms, which are too short on a busy
    // machine, so retry failed tests. The last outcome of a test applies.
    for _ in 0..3 {
        let failed = parse_pytest_outcomes(&output).into_iter().filter(|(id, outcome)| {
            *outcome == "FAILED" && !known_failures.contains(&format!("{id}  "))
        });
        let failed: Vec<&str> = failed.map(|(id, _)| id).collect();
        if failed.is_empty() {
            break;
        }
        output += &run_py_consul_tests(&failed);
    }
    let outcomes = parse_pytest_outcomes(&output);
    let mismatches = unexpected_outcomes(&outcomes, &known_failures);
    assert!(mismatches.is_empty(), "{mismatches}\n{output}");
    let passed = outcomes.values().filter(|outcome| **outcome == "PASSED").count();
    let score = format!("{passed} of {}", outcomes.len());
    let page = fs_err::read_to_string(repository_root().join("src/manual/clients.md")).unwrap();
    assert!(page.contains(&score), "the manual does not say that {score} pass");
}

/// Runs the given py-consul tests, or all of them if `tests` is empty, and returns pytest's output.
///
/// The tests run in their own network namespace, so the default ports are free.
fn run_py_consul_tests(tests: &[&str]) -> String {
    let suite = installed_client_path("py-consul/suite");
    let fixtures = repository_root().join("tests/compat/py-consul");
    let argv = unshare_command("ip link set lo up && exec \"$0\" \"$@\"");
    let output = Command::new(&argv[0])
        .args(&argv[1..])
        .arg(installed_client_path("py-consul/bin/python"))
        .args(["-m", "pytest", "-v", "--tb=short", "--noconftest", "-p", "no:cacheprovider"])
        // These plugins replace the two conftest.py files, so that the one that starts containers
        // is not loaded.
        .args(["-p", "agents", "-p", "tests.conftest"])
        .args(["-o", "addopts=", "-o", "console_output_style=classic"])
        .args(tests)
        .current_dir(&suite)
        .env("PYTHONPATH", fixtures)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("CONSUL_PROGRAM", env!("CARGO_BIN_EXE_lictor"))
        .output()
        .unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Returns the outcome of each test, keyed by test ID.
fn parse_pytest_outcomes(output: &str) -> BTreeMap<&str, &str> {
    let tests = output.lines().filter_map(|line| line.split_once(' '));
    let tests = tests.filter(|(id, _)| id.starts_with("tests/") && id.contains("::"));
    tests.map(|(id, rest)| (id, rest.split(' ').next().unwrap_or_default())).collect()
}

/// Returns one line for each mismatch between `outcomes` and the list of known failures.
fn unexpected_outcomes(outcomes: &BTreeMap<&str, &str>, known_failures: &str) -> String {
    let lines = known_failures.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let listed: BTreeMap<&str, &str> = lines.filter_map(|line| line.split_once("  ")).collect();
    let mut mismatches = Vec::new();
    for (id, outcome) in outcomes {
        match (*outcome, listed.contains_key(id)) {
            ("PASSED", false) | ("FAILED", true) => {}
            ("PASSED", true) => {
                mismatches.push(format!("{id} passes but is listed as a known failure"));
            }
            (outcome, _) => {
                mismatches.push(format!("{id}: {outcome}, but not listed as a known failure"));
            }
        }
    }
    let unknown = listed.keys().filter(|id| !outcomes.contains_key(**id));
    mismatches.extend(unknown.map(|id| format!("{id} is listed but does not exist")));
    if outcomes.is_empty() {
        mismatches.push("no test ran".to_owned());
    }
    mismatches.join("\n")
}

/// Resolves `path` in `target/clients`. Panics with an installation hint if it does not exist.
fn installed_client_path(path: &str) -> String {
    let path: PathBuf = repository_root().join("target/clients").join(path);
    assert!(path.exists(), "{} is missing: .ci/run installs it", path.display());
    path.display().to_string()
}

/// Returns the path of the client script that belongs to the transcript `case`.
fn scenario_path(case: &Path, extension: &str) -> String {
    case.with_extension(extension).display().to_string()
}

#[test]
fn unexpected_pytest_outcomes_are_reported() {
    let output = "tests/a.py::one PASSED [ 33%]\ntests/a.py::two FAILED\ntests/b.py::T::three SKIPPED (why)\n\
        FAILED tests/a.py::two - AssertionError\n";
    let outcomes = parse_pytest_outcomes(output);
    assert_eq!(outcomes.len(), 3);
    let listed = "# why\n\ntests/a.py::two  the mesh\n";
    assert_eq!(
        unexpected_outcomes(&outcomes, listed),
        "tests/b.py::T::three: SKIPPED, but not listed as a known failure"
    );
    assert_eq!(
        unexpected_outcomes(
            &outcomes,
            "tests/a.py::one  x\ntests/a.py::two  y\ntests/a.py::four  z\n"
        ),
        "tests/a.py::one passes but is listed as a known failure\ntests/b.py::T::three: SKIPPED, \
         but not listed as a known failure\ntests/a.py::four is listed but does not exist"
    );
    assert_eq!(unexpected_outcomes(&BTreeMap::new(), ""), "no test ran");
}
