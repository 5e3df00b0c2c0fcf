//! Explains the difference between two versions of an instance.

use std::mem::discriminant;

use lictor_base::model::check::{Check, maintenance_reason, redacted_first_line};
use lictor_base::model::health::{HealthSeverity, HealthStatus};
use lictor_base::model::report::history::{Attribution, ChangeSource};
use lictor_base::model::report::severity::{BAD_ADDRESS_OUTPUT, STARTING_OUTPUT};
use lictor_base::model::report::timeline::{EventKind, ServiceEvent};

use crate::catalog::state::Instance;
use crate::catalog::timeline::CatalogVersion;

/// Whether an instance is in DNS, or else the check that best explains why it is not.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum InstanceState<'a> {
    InDns,
    Maintenance(&'a Check),
    Failed(&'a Check),
    BadAddress,
}

impl<'a> InstanceState<'a> {
    pub(super) fn of(instance: &'a Instance) -> Self {
        let critical = || instance.checks().filter(|it| it.status == HealthStatus::Critical);
        if let Some(check) = critical()
            .find(|it| it.cause().severity() == HealthSeverity::Maintenance && !is_hold(it))
        {
            Self::Maintenance(check)
        } else if instance.has_usable_address() {
            critical().min_by_key(|it| is_hold(it)).map_or(Self::InDns, |check| Self::Failed(check))
        } else {
            Self::BadAddress
        }
    }

    /// Returns the action that leads to this state, and its detail.
    fn describe(self) -> (String, &'a str) {
        match self {
            Self::InDns => (String::new(), ""),
            Self::BadAddress => (BAD_ADDRESS_OUTPUT.to_owned(), ""),
            Self::Maintenance(check) if check.is_ending_maintenance() => {
                ("withheld".to_owned(), &check.notes)
            }
            Self::Maintenance(check) => {
                let reason = maintenance_reason(check.texts().summarize());
                ("maintenance".to_owned(), reason.unwrap_or_default())
            }
            Self::Failed(check) if is_hold(check) => ("held".to_owned(), &check.notes),
            Self::Failed(check) if check.is_serf_health() => {
                ("its node failed".to_owned(), &check.output)
            }
            Self::Failed(check)
                if check.output.is_empty() && check.is_in_first_run(check.status_since) =>
            {
                (STARTING_OUTPUT.to_owned(), "")
            }
            Self::Failed(check) if check.output.is_empty() => {
                (format!("check `{}`", check.id), "critical")
            }
            Self::Failed(check) => (format!("check `{}`", check.id), &check.output),
        }
    }

    fn describe_in_one_line(self) -> String {
        match self.describe() {
            (action, "") => action,
            (action, detail) => format!("{action}: {}", detail.trim_start()),
        }
    }

    /// Returns whether the cause differs, other than in the output of the same failure.
    fn differs_from(self, other: Self) -> bool {
        match (self, other) {
            (Self::Failed(old), Self::Failed(new)) => {
                old.id != new.id
                    || (old.output.is_empty() && !new.output.is_empty())
                    || (old.has_result, new.has_result) == (Some(false), Some(true))
            }
            _ => discriminant(&self) != discriminant(&other),
        }
    }
}

/// Returns the kind and the cause of an event, or `None` if the change does not concern DNS clients.
pub(super) fn describe_change(
    instances: [Option<&Instance>; 2],
    version: &CatalogVersion,
    maintenance_ended_by: Option<Attribution>,
) -> Option<ServiceEvent> {
    let mut by = version.by.clone();
    let (action, detail) = match instances {
        [None, new] => ("registered".to_owned(), InstanceState::of(new?).describe_in_one_line()),
        [Some(_), None] if !version.has_removed_node => ("deregistered".to_owned(), String::new()),
        [Some(_), None]
            if version.by.as_ref().is_some_and(|it| it.source == ChangeSource::Agent) =>
        {
            by = None;
            ("its agent left the cluster".to_owned(), String::new())
        }
        [Some(_), None] => ("its node was deregistered".to_owned(), String::new()),
        [Some(old), Some(new)] => {
            let (edits, [before, after]) =
                (list_edits(old, new), [old, new].map(InstanceState::of));
            if !edits.is_empty() {
                (edits.join(", "), after.describe_in_one_line())
            } else if before.differs_from(after) {
                let is_planned =
                    [before, after].iter().any(|it| matches!(it, InstanceState::Maintenance(_)));
                // Do not attribute a check's result to the token that registered the check.
                let is_result = old.checks().count() == new.checks().count()
                    && new.checks().any(|it| it.is_serf_health());
                by = maintenance_ended_by
                    .or(by)
                    .filter(|by| is_planned || !(is_result || by.is_automatic()));
                describe_transition(before, new)
            } else {
                return None;
            }
        }
    };
    let kind = match instances.map(|it| it.map(InstanceState::of) == Some(InstanceState::InDns)) {
        [false, true] => EventKind::Entered,
        [true, false] => EventKind::Left,
        [true, true] | [false, false] => EventKind::Changed,
    };
    Some(ServiceEvent {
        kind,
        action,
        by,
        detail: redacted_first_line(&detail),
        ..ServiceEvent::default()
    })
}

fn describe_transition(before: InstanceState<'_>, new: &Instance) -> (String, String) {
    let after = InstanceState::of(new);
    let action = match (before, after) {
        (InstanceState::Maintenance(_), _) => "maintenance ended".to_owned(),
        (InstanceState::Failed(old), InstanceState::InDns) => {
            match new.checks().find(|it| it.id == old.id) {
                Some(check) if check.is_serf_health() => "its node returned".to_owned(),
                Some(check) => {
                    return (format!("check `{}`", check.id), check.status.as_str().to_owned());
                }
                None if is_hold(old) => "released".to_owned(),
                None => format!("check `{}` was removed", old.id),
            }
        }
        (InstanceState::InDns, InstanceState::Failed(check))
            if !check.has_passed() && check.is_in_first_run(check.status_since) =>
        {
            format!("check `{}` was added", check.id)
        }
        _ => {
            let (action, detail) = after.describe();
            return (action, detail.to_owned());
        }
    };
    (action, after.describe_in_one_line())
}

fn is_hold(check: &Check) -> bool {
    check.cause().is_failover()
}

/// Lists the changes of address, port and priority, with both values.
fn list_edits(old: &Instance, new: &Instance) -> Vec<String> {
    fn describe<T: PartialEq + ToString + ?Sized>(field: &str, values: [&T; 2]) -> Option<String> {
        let [old, new] = (values[0] != values[1])
            .then_some(values)?
            .map(|it| redacted_first_line(&it.to_string()));
        Some(format!("{field} from {old} to {new}"))
    }
    let tagged = |key| describe(key, [old, new].map(|it| it.tagged_address(key).unwrap_or("none")));
    let edits = [
        describe("address", [old.address(), new.address()]),
        tagged("lan_ipv4").filter(|_| old.address() == new.address()),
        tagged("lan_ipv6").filter(|_| old.address() == new.address()),
        describe("port", [&old.service.port, &new.service.port]),
        describe("priority", [&old.service.priority, &new.service.priority]),
    ];
    edits.into_iter().flatten().collect()
}
