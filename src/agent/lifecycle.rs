//! Defines the state machine of a check whose target may still be starting. It does no I/O.
//!
//! After a [`StartEvent`], a check runs at once, and is retried quickly until it passes. A pass
//! settles it. A failure settles it only after its grace.
//!
//! | event | phase | meanwhile, the catalog has | grace |
//! |---|---|---|---|
//! | `MaintenanceEnded` | `Returning` | a maintenance check, for one run; then as for `New` | 30 s |
//! | `Expired` | `Unknown` | the old result, for a second | none |
//! | any other, with a healthy `status` | `Starting` | that status, for an interval | an interval, or as for `New` |
//! | `Changed` | `Starting` | the old result | an interval, with a threshold or a primary |
//! | `Booted` | `Unknown` | the old result, if any | none |
//! | `Added` | `Added` | no such check | an interval, with a threshold or a primary |
//! | `MovedWhileHealthy` | `Moved` | the old address, for one run; then as for `New` | 30 s |
//! | `Moved` | `Moved` | the old address, for a second; then as for `New` | 30 s |
//! | `New` | `Starting` | a critical check without a result | 30 s |
//!
//! "An interval" is at most 30 s. A check without a result raises no alarm, and `sync::startup`
//! gives it a grace in the catalog, so that it causes no failover. In the phase `Moved`,
//! `sync::withhold` marks the old result, so that it does not pass a deploy's gate.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::check::FIRST_RUN_MAX;
use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::health::HealthStatus::{self, Critical};
use lictor_base::model::name::ServiceId;
use lictor_base::model::time::Now;

use crate::schedule::ProbeLane;
use crate::threshold::{ResultStreak, StatusThreshold};
use crate::{DefinitionSource, LocalCheck, LocalView};

/// The owners of checks: service IDs, and `None` for the node.
pub(crate) type CheckOwners = BTreeSet<Option<ServiceId>>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lifecycle {
    pub(crate) phase: Phase,
    /// The time of the last [`StartEvent`], unless the check has passed since.
    started: Option<Now>,
    /// Until when a `Starting` check keeps a healthy status despite failures.
    trust_end: Now,
    grace_end: Now,
    /// Whether a run has finished since that event.
    pub(crate) has_run: bool,
    /// Whether the agent started with this check, and its target has not responded since.
    pub(crate) is_booting: bool,
    /// Whether this alias of a primary is critical because its target is in maintenance.
    pub(crate) mirrors_maintenance: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The status follows the results and the thresholds.
    #[default]
    Settled,
    Starting,
    Added,
    Moved,
    Returning,
    Unknown,
}

/// A reason why a check has no result that describes its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartEvent {
    /// The check belongs to an instance that is new or failing.
    New,
    /// The check was added to an established instance, or to the node.
    Added,
    /// The check came with a new address or port.
    Moved,
    /// A healthy periodic check has changed together with its instance's address or port.
    MovedWhileHealthy,
    Changed,
    MaintenanceEnded,
    /// The agent has started without a stored result of known age.
    Booted,
    /// The stored result is too old, or is from before a reboot or a failure of the node.
    Expired,
}

impl Lifecycle {
    /// Returns the state of a check before any event. Since a TTL check may get no update for long,
    /// an explicit status counts as its result.
    pub(crate) fn new(definition: &CheckDefinition) -> Self {
        let has_result = definition.initial_status.is_some() && definition.probe.timing().is_none();
        Self { phase: if has_result { Phase::Settled } else { Phase::Starting }, ..Self::default() }
    }

    /// Returns the state after `event`. `guards_primary` means that a failure of the check can cause
    /// a permanent failover.
    pub(crate) fn start(
        check: &LocalCheck,
        event: StartEvent,
        guards_primary: bool,
        now: Now,
    ) -> Self {
        use StartEvent::{
            Added, Booted, Changed, Expired, MaintenanceEnded, Moved, MovedWhileHealthy, New,
        };

        let LocalCheck { definition, status, origin, life, .. } = check;
        let interval = interval_of(definition);
        let retries = definition.failures_before_critical.saturating_sub(1);
        // Such a failover must still take as long as `failures_before_critical` regular runs.
        let extra = interval.saturating_mul(if guards_primary { retries } else { 0 });
        let short = interval.min(FIRST_RUN_MAX).saturating_add(extra);
        let long = FIRST_RUN_MAX.max(short);
        let none = Duration::ZERO;
        let is_trusted =
            *status != Critical && definition.initial_status.is_some_and(|it| it != Critical);
        // A container's labels cannot change, so its new check always belongs to a new process.
        let is_unknown =
            definition.initial_status.is_none() && *origin != DefinitionSource::Container;
        let is_tolerant = guards_primary || 0 < retries;
        let (phase, grace) = match event {
            MaintenanceEnded => (Phase::Returning, long),
            Expired => (Phase::Unknown, none),
            // A client that keeps changing its check must not extend the grace.
            Changed if life.phase != Phase::Settled && life.started.is_some() => return *life,
            New | Moved | MovedWhileHealthy if is_trusted && !guards_primary => {
                (Phase::Starting, long)
            }
            _ if is_trusted => (Phase::Starting, short),
            Changed if check.awaits_first_result() => (Phase::Starting, long),
            Changed if *status != Critical && is_tolerant => (Phase::Starting, short),
            Changed => (Phase::Settled, none),
            Booted if *status != Critical => (Phase::Settled, none),
            Booted if is_unknown => (Phase::Unknown, none),
            Booted => (Phase::Starting, none),
            Added if is_unknown && is_tolerant => (Phase::Added, short),
            Added if is_unknown => (Phase::Added, none),
            Moved | MovedWhileHealthy => (Phase::Moved, long),
            New | Added => (Phase::Starting, long),
        };
        let trust_end = now.after(short.min(grace));
        let grace_end = now.after(grace);
        Self { phase, started: Some(now), trust_end, grace_end, has_run: false, ..*life }
    }

    /// Returns the state after a run, and the status that the check takes, if any.
    pub(crate) fn finish_run(
        check: &LocalCheck,
        threshold: &mut StatusThreshold,
        result: HealthStatus,
        now: Now,
    ) -> (Self, Option<HealthStatus>) {
        let phase = match check.life.phase {
            Phase::Moved | Phase::Returning => Phase::Starting,
            phase => phase,
        };
        let life = Self { phase, has_run: true, ..check.life };
        if result != Critical {
            let status = threshold.record_result(result);
            let phase = if status.is_some() { Phase::Settled } else { life.phase };
            return (Self { phase, started: None, is_booting: false, ..life }, status);
        }
        let early_time = interval_of(&check.definition).min(FIRST_RUN_MAX);
        let is_early = life.started.is_some_and(|started| now.since(started) < early_time);
        if life.phase == Phase::Settled && !is_early {
            return (life, threshold.record_result(result));
        }
        // A streak that has outlasted the maintenance must not outlast a failure.
        if !is_early || threshold.streak != ResultStreak::Empty {
            threshold.streak = ResultStreak::Failures(u32::MAX);
        }
        if life.grace_end <= now {
            // The grace after maintenance also counts as the one after the agent's start.
            let has_had_grace =
                life.started.is_some_and(|it| FIRST_RUN_MAX <= life.grace_end.since(it));
            let is_booting = life.is_booting && !has_had_grace;
            return (Self { phase: Phase::Settled, is_booting, ..life }, Some(Critical));
        }
        let is_trusted =
            check.life.phase == Phase::Starting && check.status != Critical && now < life.trust_end;
        (life, (!is_trusted).then_some(Critical))
    }

    /// Returns how long a check that is in its grace may still take to pass. Its last run can begin
    /// at the end of the grace, and `success_before_passing` can require more.
    pub(crate) fn time_to_pass(check: &LocalCheck, now: Now) -> Option<Duration> {
        let LocalCheck { definition, life, .. } = check;
        let timing = definition.probe.timing()?;
        let runs = definition.success_before_passing.max(1);
        let run_time = timing
            .interval
            .saturating_mul(runs - 1)
            .saturating_add(timing.timeout.saturating_mul(runs));
        (now < life.grace_end).then(|| life.grace_end.since(now).saturating_add(run_time))
    }

    /// Returns the state in which a slow check becomes critical after `OLD_RESULT_TIME`, or `None`
    /// if the check no longer relies on an old result.
    pub(crate) fn drop_old_result(self) -> Option<Self> {
        match self.phase {
            Phase::Moved => Some(Self { phase: Phase::Starting, ..self }),
            Phase::Unknown => Some(Self { phase: Phase::Settled, ..self }),
            Phase::Settled | Phase::Starting | Phase::Added | Phase::Returning => None,
        }
    }

    /// Returns when to retry a check that has not passed yet. The pauses grow, and are no shorter
    /// than the run.
    pub(crate) fn next_retry(self, lane: ProbeLane, run_time: Duration, now: Now) -> Option<Now> {
        let pause_min = match lane {
            ProbeLane::Script => 10 * RETRY_PAUSE_MIN,
            ProbeLane::Socket => RETRY_PAUSE_MIN,
        };
        let retry = now.after((now.since(self.started?) / 4).max(run_time).max(pause_min));
        [retry, self.trust_end, self.grace_end].into_iter().filter(|time| now < *time).min()
    }

    /// Returns whether the check has a grace that a sync of the state `before` has not covered.
    pub(crate) fn has_new_grace(self, before: Self) -> bool {
        before.phase == Phase::Returning || before.grace_end != self.grace_end
    }

    /// Returns whether `sync::withhold` keeps the check's status out of the catalog.
    pub(crate) fn is_pending(self) -> bool {
        !matches!(self.phase, Phase::Settled | Phase::Starting)
    }
}

pub(crate) fn is_evaluated_by_agent(definition: &CheckDefinition) -> bool {
    definition.probe.timing().is_some() || definition.probe.alias_target().is_some()
}

/// Returns the owners whose checks can fail an instance with `failback = false`.
pub(crate) fn find_primary_guards(local: &LocalView) -> CheckOwners {
    let mut pending: Vec<_> =
        local.index.primaries.iter().flat_map(|id| [Some(id), None]).collect();
    let mut owners = CheckOwners::new();
    while let Some(owner) = pending.pop() {
        if owners.insert(owner.cloned()) {
            let aliases =
                local.checks_of(owner).filter_map(|it| it.definition.probe.alias_target());
            pending.extend(aliases.map(|(_, service)| service));
        }
    }
    owners
}

/// Returns how long a persisted result stays valid.
pub(crate) fn result_lifetime(definition: &CheckDefinition) -> Duration {
    interval_of(definition).saturating_mul(LIFETIME_INTERVALS).max(LIFETIME_MIN)
}

fn interval_of(definition: &CheckDefinition) -> Duration {
    definition.probe.timing().map_or(Duration::ZERO, |timing| timing.interval)
}

const LIFETIME_INTERVALS: u32 = 3;

const LIFETIME_MIN: Duration = Duration::from_secs(30);

/// The pause before the first retry. A script waits a second instead.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
