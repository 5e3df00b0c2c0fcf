//! Defines the HTTP benchmark's scenarios, their metrics and their performance goals.

use clap::ValueEnum;

use crate::servers::StorageMode;

/// A benchmark scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// Read one key over 16 connections.
    Get16,
    /// Read one key over 128 connections.
    Get128,
    /// Write keys durably over 64 connections.
    Put,
    /// Read the health of a service with ten instances over 16 connections.
    Health,
    /// Wake 150 blocking queries on one key, with the state in memory.
    Watch150,
    /// Wake 150 blocking queries on one key, with the state on disk.
    Watch150Disk,
    /// Wake 10,000 blocking queries on one key, sent from several addresses.
    Watch10k,
    /// Register many instances.
    Fill,
}

/// A quantity that a scenario measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BenchMetric {
    Rate,
    /// Server CPU time per response, in microseconds.
    Cpu,
    /// Milliseconds from the write until the last watcher receives its response.
    WakeLatency,
    /// Memory used by all watchers, in MiB.
    WatcherMemory,
    /// Seconds to register all instances.
    FillTime,
    /// Memory per instance, in bytes.
    InstanceMemory,
}

/// The bound that a metric must meet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PerformanceGoal {
    /// At least this multiple of Consul's value.
    AtLeastTimesConsul(f64),
    /// At most this multiple of Consul's value.
    AtMostTimesConsul(f64),
    /// At most this absolute value.
    AtMost(f64),
    /// No goal; the metric is informational.
    None,
}

impl Scenario {
    pub(crate) fn storage(self) -> StorageMode {
        match self {
            // Measures wake-up latency without the cost of disk writes.
            Self::Watch150 => StorageMode::Memory,
            Self::Get16
            | Self::Get128
            | Self::Put
            | Self::Health
            | Self::Watch150Disk
            | Self::Watch10k
            | Self::Fill => StorageMode::Disk,
        }
    }

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Get16 => "KV GET, 16 connections",
            Self::Get128 => "KV GET, 128 connections",
            Self::Put => "KV PUT, 64 connections, on disk",
            Self::Health => "health of a service with 10 instances",
            Self::Watch150 => "150 watchers of a key, in memory",
            Self::Watch150Disk => "150 watchers of a key, on disk",
            Self::Watch10k => "10,000 watchers of a key",
            Self::Fill => "instances registered",
        }
    }

    /// Returns this scenario's metrics and their goals.
    pub(crate) fn metrics(self) -> &'static [(BenchMetric, PerformanceGoal)] {
        match self {
            Self::Get16 | Self::Get128 | Self::Put => &[
                (BenchMetric::Rate, PerformanceGoal::AtLeastTimesConsul(3.0)),
                (BenchMetric::Cpu, PerformanceGoal::None),
            ],
            Self::Health => &[
                (BenchMetric::Rate, PerformanceGoal::AtLeastTimesConsul(4.0)),
                (BenchMetric::Cpu, PerformanceGoal::None),
            ],
            Self::Watch150 | Self::Watch150Disk => {
                &[(BenchMetric::WakeLatency, PerformanceGoal::AtMostTimesConsul(1.0))]
            }
            Self::Watch10k => &[
                (BenchMetric::WakeLatency, PerformanceGoal::AtMost(250.0)),
                (BenchMetric::WatcherMemory, PerformanceGoal::AtMost(300.0)),
            ],
            Self::Fill => &[
                (BenchMetric::FillTime, PerformanceGoal::AtMostTimesConsul(1.0)),
                (BenchMetric::InstanceMemory, PerformanceGoal::AtMostTimesConsul(0.2)),
            ],
        }
    }
}

impl BenchMetric {
    /// Returns the metric's name and unit, for display.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Rate => "answers/s",
            Self::Cpu => "server CPU, µs/answer",
            Self::WakeLatency => "last one woken, ms",
            Self::WatcherMemory => "memory, MiB",
            Self::FillTime => "time, s",
            Self::InstanceMemory => "memory, bytes/instance",
        }
    }
}

impl PerformanceGoal {
    /// Formats the goal for the results table.
    pub(crate) fn title(self) -> String {
        match self {
            Self::AtLeastTimesConsul(times) => format!("≥ {times:.0} × Consul"),
            Self::AtMostTimesConsul(factor) => format!("≤ {factor:.2} × Consul"),
            Self::AtMost(max) => format!("≤ {max:.0}"),
            Self::None => "–".to_owned(),
        }
    }

    /// Returns whether lictor meets the goal, or `None` if there is no goal or it needs a missing
    /// Consul result.
    pub(crate) fn is_met(self, lictor: f64, consul: Option<f64>) -> Option<bool> {
        match self {
            Self::AtLeastTimesConsul(times) => consul.map(|consul| times * consul <= lictor),
            Self::AtMostTimesConsul(factor) => consul.map(|consul| lictor <= factor * consul),
            Self::AtMost(max) => Some(lictor <= max),
            Self::None => None,
        }
    }
}
