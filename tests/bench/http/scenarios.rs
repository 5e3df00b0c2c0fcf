//! The lines of the table: what each measures, and the limit that it has to keep.

use clap::ValueEnum;

use crate::servers::StorageMode;

/// A line of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// One key is read over 16 connections.
    Get16,
    /// The same over 128.
    Get128,
    /// Keys are written over 64 connections, each write durable.
    Put,
    /// The health of a service with ten instances is read over 16 connections.
    Health,
    /// 150 connections wait for one key, written in memory.
    Watch150,
    /// 150 connections wait for one key, written to a disk.
    Watch150Disk,
    /// 10,000 connections of several addresses wait for one key.
    Watch10k,
    /// Many instances are registered.
    Fill,
}

/// A number of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BenchMetric {
    Rate,
    /// Server CPU an answer, in microseconds.
    Cpu,
    /// Milliseconds from the write until the last watcher has its answer.
    WakeLatency,
    /// Memory that the watchers cost, in MiB.
    WatcherMemory,
    /// Seconds until all instances were there.
    FillTime,
    /// Memory that an instance costs, in bytes.
    InstanceMemory,
}

/// What a figure has to keep.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PerformanceGoal {
    /// At least so many times Consul's.
    AtLeastTimesConsul(f64),
    /// At most such a part of Consul's.
    AtMostTimesConsul(f64),
    /// At most so much, whatever Consul says.
    AtMost(f64),
    /// None: it is told for whoever wants to know.
    None,
}

impl Scenario {
    /// Where its servers keep their state.
    pub(crate) fn storage(self) -> StorageMode {
        match self {
            // What is left of a wake-up without the disk's part in it.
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

    /// What the line is called.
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

    /// Its figures, and what each has to keep.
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
    /// What it is, with its unit.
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
    /// What it says, for people.
    pub(crate) fn title(self) -> String {
        match self {
            Self::AtLeastTimesConsul(times) => format!("≥ {times:.0} × Consul"),
            Self::AtMostTimesConsul(factor) => format!("≤ {factor:.2} × Consul"),
            Self::AtMost(max) => format!("≤ {max:.0}"),
            Self::None => "–".to_owned(),
        }
    }

    /// Whether it is kept; nothing where nobody can say.
    pub(crate) fn is_met(self, lictor: f64, consul: Option<f64>) -> Option<bool> {
        match self {
            Self::AtLeastTimesConsul(times) => consul.map(|consul| times * consul <= lictor),
            Self::AtMostTimesConsul(factor) => consul.map(|consul| lictor <= factor * consul),
            Self::AtMost(max) => Some(lictor <= max),
            Self::None => None,
        }
    }
}
