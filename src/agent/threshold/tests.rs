use std::time::Duration;

use lictor_base::model::definition::{CheckDefinition, Probe};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;

use super::StatusThreshold;

/// Feeds in `runs`, one letter per result (`p`assing, `w`arning, `c`ritical), and compares the
/// status after each with `expected`. `.` means no status yet.
fn check([success, warning, critical]: [u32; 3], runs: &str, expected: &str) {
    let definition = CheckDefinition {
        id: CheckId::new("c").unwrap(),
        name: String::new(),
        notes: String::new(),
        service_id: None,
        initial_status: None,
        probe: Probe::Ttl { ttl: Duration::from_secs(1) },
        success_before_passing: success,
        failures_before_warning: warning,
        failures_before_critical: critical,
        output_bytes_max: None,
        deregister_after: None,
        token: String::new(),
    };
    let mut threshold = StatusThreshold::new(&definition);
    let mut current = '.';
    let mut found = String::new();
    for run in runs.chars() {
        let status = match run {
            'p' => HealthStatus::Passing,
            'w' => HealthStatus::Warning,
            _ => HealthStatus::Critical,
        };
        match threshold.record_result(status) {
            Some(HealthStatus::Passing) => current = 'p',
            Some(HealthStatus::Warning) => current = 'w',
            Some(HealthStatus::Critical) => current = 'c',
            None => {}
        }
        found.push(current);
    }
    assert_eq!(found, expected, "{success} {warning} {critical}: {runs}");
}

#[test]
fn without_thresholds_every_run_sets_status() {
    check([0, 0, 0], "pcwpc", "pcwpc");
    check([1, 1, 1], "pcwpc", "pcwpc");
}

#[test]
fn nth_consecutive_run_changes_status_as_in_consul() {
    // Measured on Consul 1.8.7: runs 1 and 2 pass, runs 3 to 7 fail, and the rest pass.
    check([2, 0, 2], "ppcccccpppp", "pppcccccppp");
    check([2, 0, 3], "pccpccc", "ppppppc");
    check([3, 0, 0], "cppcppp", "ccccccp");
}

#[test]
fn first_run_sets_status_immediately() {
    check([5, 0, 5], "p", "p");
    check([5, 0, 5], "c", "c");
    check([5, 0, 5], "cpppp", "ccccc");
}

#[test]
fn failures_cause_warning_before_critical() {
    check([0, 2, 4], "pccccc", "ppwwcc");
    check([0, 2, 4], "pccpcccc", "ppwppwwc");
}
