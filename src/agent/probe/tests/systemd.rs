use std::time::Duration;

use expect_test::{Expect, expect};
use lictor_base::model::definition::Probe;

use super::super::connect::ProbeConnector;
use super::{LONG_TIMEOUT, SHORT_TIMEOUT, check, run_probe_with, timing};
use crate::probe::{NetworkProber, ProbeResult};

/// A fake `systemctl` that reports the unit's name as its state.
const SYSTEMCTL: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/systemctl/systemctl");

async fn probe_unit(systemctl: &str, unit: &str, timeout: Duration) -> ProbeResult {
    let prober = NetworkProber::with_connector("", systemctl, ProbeConnector::default());
    let probe = Probe::OsService { name: unit.to_owned(), timing: timing(timeout) };
    run_probe_with(&prober, probe, 4096).await
}

#[tokio::test]
async fn unit_state_maps_to_status() {
    let cases: [(&str, Expect); 11] = [
        ("active", expect![[r#"passing "Service \"active\" is active""#]]),
        ("active.service", expect![[r#"passing "Service \"active.service\" is active""#]]),
        ("warned.service", expect![[r#"passing "Service \"warned.service\" is active""#]]),
        ("activating", expect![[r#"warning "Service \"activating\" is activating""#]]),
        ("reloading", expect![[r#"warning "Service \"reloading\" is reloading""#]]),
        ("inactive", expect![[r#"critical "Service \"inactive\" is inactive""#]]),
        ("failed", expect![[r#"critical "Service \"failed\" is failed""#]]),
        ("deactivating", expect![[r#"critical "Service \"deactivating\" is deactivating""#]]),
        // The unit name follows `--`, so it is not parsed as an option.
        ("--all", expect![[r#"critical "Service \"--all\" is --all""#]]),
        ("silent.service", expect![[r#"critical "Service \"silent.service\" is silent""#]]),
        (
            "complaint.service",
            expect![[
                r#"critical "Service \"complaint.service\" is System has not been booted with systemd""#
            ]],
        ),
    ];
    for (unit, expected) in cases {
        check(&probe_unit(SYSTEMCTL, unit, LONG_TIMEOUT).await, None, &expected);
    }
}

#[tokio::test]
async fn hanging_or_missing_systemctl_is_critical() {
    let result = probe_unit(SYSTEMCTL, "hang.service", SHORT_TIMEOUT).await;
    let output = result.output.replace(SYSTEMCTL, "systemctl");
    check(
        &ProbeResult { output, ..result },
        None,
        &expect![[
            r#"critical "Service \"hang.service\": `systemctl` did not answer within 300ms""#
        ]],
    );
    check(
        &probe_unit("/bin/nonesuch", "web", LONG_TIMEOUT).await,
        None,
        &expect![[
            r#"critical "cannot run `/bin/nonesuch`: No such file or directory (os error 2)""#
        ]],
    );
}
