//! Explains the difference between two versions of an instance.

use std::collections::BTreeSet;

use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::{Check, maintenance_reason, redacted_first_line};
use lictor_base::model::health::Eligibility;
use lictor_base::model::name::Tag;
use lictor_base::model::report::history::{EventKind, ServiceEvent};
use lictor_base::model::report::recent_changes::{Attribution, ChangeSource};
use lictor_base::model::report::severity::{BAD_ADDRESS_OUTPUT, STARTING_OUTPUT};

use crate::catalog::history::CatalogVersion;
use crate::catalog::state::Instance;

/// Returns the cause of an instance's state, and its check. A bad address is a failure without a
/// check. A hold comes after the failure that has led to it.
pub(super) fn find_cause(instance: &Instance) -> (CheckCause, Option<&Check>) {
    let causes = instance.checks().map(|it| (it.cause_at(it.status_since), Some(&**it)));
    let bad_address = (!instance.has_usable_address()).then_some((CheckCause::Failed, None));
    let causes = bad_address.into_iter().chain(causes).filter(|it| it.0 != CheckCause::None);
    causes
        .min_by_key(|&(it, _)| (it == CheckCause::Warning, it.is_failover(), it))
        .unwrap_or_default()
}

/// Returns the action that leads to an instance's state, and its detail.
fn describe_state(instance: &Instance) -> (String, &str) {
    let (action, detail) = match find_cause(instance) {
        (CheckCause::None, _) => ("", ""),
        (_, None) => (BAD_ADDRESS_OUTPUT, ""),
        (CheckCause::Returning, Some(check)) => ("withheld", &*check.notes),
        (cause, Some(check)) if cause.is_planned() => {
            ("maintenance", maintenance_reason(check.texts().summarize()).unwrap_or_default())
        }
        (cause, Some(check)) if cause.is_failover() => (cause.label(), &*check.notes),
        (_, Some(check)) if check.is_serf_health() => ("its node failed", &*check.output),
        (CheckCause::Starting, Some(check)) => (STARTING_OUTPUT, &*check.output),
        (_, Some(Check { id, status, output, .. })) => {
            return (
                format!("check `{id}`"),
                if output.is_empty() { status.as_str() } else { output },
            );
        }
    };
    (action.to_owned(), detail)
}

fn describe_in_one_line(instance: &Instance) -> String {
    match describe_state(instance) {
        (action, "") => action,
        (action, detail) => format!("{action}: {}", detail.trim_start()),
    }
}

/// Returns whether the state differs, other than in the output of the same failure.
fn has_new_state(old: &Instance, new: &Instance) -> bool {
    old.eligibility() != new.eligibility()
        || match [old, new].map(find_cause) {
            [(before, _), (after, _)] if before.is_planned() && after.is_planned() => false,
            [(before, Some(was)), (after, Some(is))] if before == after && was.id == is.id => {
                was.output.is_empty() && !is.output.is_empty()
            }
            [before, after] => before != after,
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
        [None, new] => ("registered".to_owned(), describe_in_one_line(new?)),
        [Some(_), None] if !version.has_removed_node => ("deregistered".to_owned(), String::new()),
        [Some(_), None]
            if version.by.as_ref().is_some_and(|it| it.source == ChangeSource::Agent) =>
        {
            by = None;
            ("its agent left the cluster".to_owned(), String::new())
        }
        [Some(_), None] => ("its node was deregistered".to_owned(), String::new()),
        [Some(old), Some(new)] => {
            let edits = list_edits(old, new);
            if !edits.is_empty() {
                (edits.join(", "), describe_in_one_line(new))
            } else if has_new_state(old, new) {
                let is_planned = [old, new].iter().any(|it| find_cause(it).0.is_planned());
                // Do not attribute a check's result to the token that registered the check.
                let is_result = old.checks().count() == new.checks().count()
                    && new.checks().any(|it| it.is_serf_health());
                by = maintenance_ended_by
                    .or(by)
                    .filter(|by| is_planned || !(is_result || by.is_automatic()));
                describe_transition(old, new)
            } else {
                return None;
            }
        }
    };
    let eligibility = instances.map(|it| it.map_or(Eligibility::Never, Instance::eligibility));
    let kind = EventKind::from_transition(eligibility.map(|it| it.is_in_dns(false, false)));
    let is_conditional =
        eligibility.iter().any(|it| matches!(it, Eligibility::Warning | Eligibility::Failing));
    let eligibility = is_conditional.then_some(eligibility);
    let detail = redacted_first_line(&detail);
    Some(ServiceEvent { kind, eligibility, action, by, detail, ..ServiceEvent::default() })
}

fn describe_transition(old: &Instance, new: &Instance) -> (String, String) {
    let action = match [old, new].map(find_cause) {
        [(before, _), _] if before.is_planned() => "maintenance ended".to_owned(),
        [(before, Some(old)), (after @ (CheckCause::None | CheckCause::Warning), _)]
            if before != after =>
        {
            match new.checks().find(|it| it.id == old.id) {
                Some(check) if check.is_serf_health() => "its node returned".to_owned(),
                Some(check) => {
                    return (format!("check `{}`", check.id), check.status.as_str().to_owned());
                }
                None if before.is_failover() => "released".to_owned(),
                None => format!("check `{}` was removed", old.id),
            }
        }
        [(CheckCause::None | CheckCause::Warning, _), (CheckCause::Starting, Some(check))]
            if !check.has_passed() =>
        {
            format!("check `{}` was added", check.id)
        }
        _ => {
            let (action, detail) = describe_state(new);
            return (action, detail.to_owned());
        }
    };
    (action, describe_in_one_line(new))
}

/// Lists the changes of address, port and priority, with both values, and the changes of tags.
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
        if old.address() == new.address() { tagged("lan_ipv4") } else { None },
        if old.address() == new.address() { tagged("lan_ipv6") } else { None },
        describe("port", [&old.service.port, &new.service.port]),
        describe("priority", [&old.service.priority, &new.service.priority]),
        describe_missing_tags(new, old, "added"),
        describe_missing_tags(old, new, "removed"),
    ];
    edits.into_iter().flatten().collect()
}

/// Lists the tags of `instance` that `other` lacks.
fn describe_missing_tags(instance: &Instance, other: &Instance, verb: &str) -> Option<String> {
    let tags = &instance.service.tags;
    let others = &other.service.tags;
    if tags == others {
        return None;
    }
    let others: BTreeSet<_> = others.iter().map(Tag::folded).collect();
    let missing = tags.iter().filter(|it| !others.contains(it.folded()));
    // A tag that configures a proxy may contain a password, which no pattern would recognize.
    let names: Vec<_> = missing
        .map(|it| {
            it.as_str().split_once('=').map_or(it.to_string(), |(name, _)| format!("{name}=…"))
        })
        .collect();
    let noun = if names.len() == 1 { "tag" } else { "tags" };
    (!names.is_empty())
        .then(|| format!("{noun} {} {verb}", redacted_first_line(&names.join(" and "))))
}
