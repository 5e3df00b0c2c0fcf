//! Checks that the audit log has each write of a key once, unless it names a gap, and no token.

use lictor_base::model::report::audit::{AuditGap, AuditReport, AuditResult, GapCause};

use crate::sim::api::Shared;
use crate::sim::site::{APP_TOKEN, OPERATOR_TOKEN};

#[derive(Default)]
pub(super) struct AuditHistory {
    pub(super) sent: u64,
    pub(super) acknowledged: u64,
    /// The gaps before the first write, which show when each server's log began.
    initial_gaps: Vec<AuditGap>,
}

pub(super) async fn record_initial_gaps(shared: &Shared) {
    let gaps = read_report(shared).await.map_or_default(|it| it.gaps);
    shared.audit.lock().initial_gaps = gaps;
}

pub(super) async fn find_violation(shared: &Shared, key: &str) -> Option<String> {
    let Some(report) = read_report(shared).await else {
        return Some("the audit log cannot be read".to_owned());
    };
    let json = serde_json::to_string(&report).unwrap();
    if [APP_TOKEN, OPERATOR_TOKEN].iter().any(|secret| json.contains(secret)) {
        return Some("the audit log contains a secret".to_owned());
    }
    let writes = report.records.iter().filter(|it| it.change.target == key);
    let recorded: u64 = writes.filter(|it| it.result == AuditResult::Ok).map(|it| it.count).sum();
    let AuditHistory { sent, acknowledged, initial_gaps } = &*shared.audit.lock();
    let is_complete = report.gaps.iter().all(|it| match it.cause {
        GapCause::NotStarted => initial_gaps.contains(it),
        cause => cause == GapCause::Stopped,
    });
    (*sent < recorded || (is_complete && recorded < *acknowledged)).then(|| {
        format!("the audit log has {recorded} writes, but {acknowledged} of {sent} have succeeded")
    })
}

async fn read_report(shared: &Shared) -> Option<AuditReport> {
    let agent = shared.hosts.running().into_iter().next()?;
    let request = "GET /v1/audit?since=1970-01-01T00:00:00Z";
    let response = agent.send_as(OPERATOR_TOKEN, request, b"").await?;
    (response.status == 200).then(|| serde_json::from_value(response.json()).unwrap())
}
