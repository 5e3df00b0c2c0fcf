//! Defines the DNS benchmark's scenarios: their queries, datasets and expected responses.

use clap::ValueEnum;

use crate::data::{Dataset, LARGE_SERVICE, MANY_SERVICES, SMALL_SERVICE, many_service_names};
use crate::query::{self, ExpectedResponse, TYPE_A, TYPE_SRV};
use crate::servers::ServerKind;

/// A benchmark scenario, shown as one row of the results table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// A records of a service with three instances.
    A3,
    /// SRV records of a service with three instances, with additional address records.
    Srv3,
    /// Random nonexistent names that were not queried before.
    Nxdomain,
    /// A records of one of the 10,000 services.
    A10,
    /// A records of random services among 10,000 with ten instances each.
    Random,
    /// A records of a service with 1,300 instances.
    A1300,
    Srv1300,
    /// A records of each of the 10,000 services, queried once after all of them changed.
    Miss,
    /// SRV records of each of the 10,000 services, queried once after all of them changed.
    MissSrv,
    /// A records of a service with three instances, pipelined over 8 TCP connections.
    Tcp,
    /// Memory used by 5,000 TCP connections that are idle after one query.
    Idle,
}

pub(crate) enum QuerySource {
    /// Picks a random query each time.
    Random(Vec<Vec<u8>>),
    /// Sends each query once, in order.
    Sequential(Vec<Vec<u8>>),
    /// Repeats one query, with random letters in the given byte range.
    RandomLabel(Vec<u8>, std::ops::Range<usize>),
}

impl Scenario {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::A3 => "A, 3 instances",
            Self::Srv3 => "SRV + additionals, 3 instances",
            Self::Nxdomain => "NXDOMAIN, random names",
            Self::A10 => "A, 10 instances",
            Self::Random => "A, random of 10,000 services",
            Self::A1300 => "A, 1,300 instances",
            Self::Srv1300 => "SRV, 1,300 instances",
            Self::Miss => "A, first time after a change",
            Self::MissSrv => "SRV, first time after a change",
            Self::Tcp => "TCP, A, 8 connections",
            Self::Idle => "5,000 idle connections",
        }
    }

    /// Returns the dataset that this scenario needs in the catalog.
    pub(crate) fn dataset(self) -> Dataset {
        match self {
            Self::A3 | Self::Srv3 | Self::Nxdomain | Self::Tcp | Self::Idle => Dataset::Small,
            Self::A10 | Self::Random | Self::Miss | Self::MissSrv => Dataset::Many,
            Self::A1300 | Self::Srv1300 => Dataset::Large,
        }
    }

    pub(crate) fn queries(self, is_plain: bool) -> QuerySource {
        let one = |name: &str, qtype| vec![query::encode(name, qtype, 0, is_plain)];
        let all = |qtype| {
            let numbered = (0..).zip(many_service_names());
            numbered.map(|(id, name)| query::encode(&name, qtype, id, is_plain)).collect()
        };
        match self {
            Self::A3 | Self::Tcp | Self::Idle => QuerySource::Random(one(SMALL_SERVICE, TYPE_A)),
            Self::Srv3 => QuerySource::Random(one(SMALL_SERVICE, TYPE_SRV)),
            Self::Nxdomain => {
                let query = query::encode("xxxxxxxxxxxx.service.consul", TYPE_A, 0, is_plain);
                QuerySource::RandomLabel(
                    query,
                    query::FIRST_LABEL_OFFSET..query::FIRST_LABEL_OFFSET + 12,
                )
            }
            Self::A10 => QuerySource::Random(
                many_service_names().take(1).flat_map(|name| one(&name, TYPE_A)).collect(),
            ),
            Self::Random => QuerySource::Random(all(TYPE_A)),
            Self::A1300 => QuerySource::Random(one(LARGE_SERVICE, TYPE_A)),
            Self::Srv1300 => QuerySource::Random(one(LARGE_SERVICE, TYPE_SRV)),
            Self::Miss => QuerySource::Sequential(all(TYPE_A)),
            Self::MissSrv => QuerySource::Sequential(all(TYPE_SRV)),
        }
    }

    pub(crate) fn expected_response(
        self,
        server_kind: ServerKind,
        echo_bytes: usize,
    ) -> ExpectedResponse {
        let dns = |rcode, answers_min| ExpectedResponse::Dns { rcode, answers_min };
        let instances = match self {
            Self::A10 | Self::Random | Self::Miss | Self::MissSrv => MANY_SERVICES.instances_each,
            Self::A3 | Self::Srv3 | Self::Tcp | Self::Idle => 3,
            // If the answer does not fit, some servers omit part of the records and others omit all
            // of them.
            Self::A1300 | Self::Srv1300 => u16::from(matches!(server_kind, ServerKind::Lictor)),
            Self::Nxdomain => 0,
        };
        match (server_kind, self) {
            (ServerKind::Echo, _) => ExpectedResponse::Echo,
            (ServerKind::EchoSized, _) => ExpectedResponse::Bytes(echo_bytes),
            (_, Self::Nxdomain) => dns(query::NXDOMAIN, instances),
            // Consul returns at most three records.
            (ServerKind::Consul, _) => dns(query::NOERROR, instances.min(3)),
            (ServerKind::Lictor | ServerKind::Knot | ServerKind::Nsd, _) => {
                dns(query::NOERROR, instances)
            }
        }
    }
}
