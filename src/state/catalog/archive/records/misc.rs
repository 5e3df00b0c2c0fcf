//! Maps keys, sessions, prepared queries, coordinates and the autopilot configuration to Consul's
//! snapshot records.

use std::time::Duration;

use lictor_base::model::cluster::autopilot::{AutopilotConfig, AutopilotEntry};
use lictor_base::model::cluster::coordinate::{Coordinate, CoordinateValues};
use lictor_base::model::kv::KvPair;
use lictor_base::model::prepared_query::{
    FailoverTarget, PreparedQuery, QueryFailover, QueryTemplate, ServiceQuery, TemplateKind,
    normalize_tenancy,
};
use lictor_base::model::session::{Session, SessionBehavior, SessionServiceCheck};
use rmpv::Value;

use crate::catalog::archive::records::packed::{ConsulCodec, field, is_go_zero, map};

record!(KvPair {
    key: "Key",
    value: "Value",
    flags: "Flags",
    lock_index: "LockIndex",
    session: "Session",
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(Session {
    id: "ID",
    name: "Name",
    node: "Node",
    node_checks: "NodeChecks",
    service_checks: "ServiceChecks",
    checks: "Checks",
    lock_delay_ns: "LockDelay" as Nanoseconds,
    behavior: "Behavior",
    ttl: "TTL",
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(SessionServiceCheck { id: "ID", namespace: "Namespace" });

record!(PreparedQuery {
    id: "ID",
    name: "Name",
    session: "Session",
    token: "Token",
    template: "Template",
    service: "Service",
    dns_ttl: "DNS" as DnsTtl,
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(QueryTemplate { kind: "Type", regexp: "Regexp", remove_empty_tags: "RemoveEmptyTags" });

record!(ServiceQuery {
    service: "Service",
    failover: "Failover",
    only_passing: "OnlyPassing",
    ignore_check_ids: "IgnoreCheckIDs",
    near: "Near",
    tags: "Tags",
    node_meta: "NodeMeta",
    service_meta: "ServiceMeta",
    connect: "Connect",
    peer: "Peer",
    sameness_group: "SamenessGroup",
    namespace: "Namespace" as Tenancy,
    partition: "Partition" as Tenancy,
});

record!(QueryFailover { nearest_n: "NearestN", datacenters: "Datacenters", targets: "Targets" });

record!(FailoverTarget {
    datacenter: "Datacenter",
    peer: "Peer",
    namespace: "Namespace" as Tenancy,
    partition: "Partition" as Tenancy,
});

record!(AutopilotEntry {
    settings: "",
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(AutopilotConfig {
    cleanup_dead_servers: "CleanupDeadServers",
    last_contact_threshold: "LastContactThreshold",
    max_trailing_logs: "MaxTrailingLogs",
    min_quorum: "MinQuorum",
    server_stabilization_time: "ServerStabilizationTime",
    redundancy_zone_tag: "RedundancyZoneTag",
    disable_upgrade_migration: "DisableUpgradeMigration",
    upgrade_version_tag: "UpgradeVersionTag",
});

struct Nanoseconds(u64);

struct DnsTtl(String);

/// The name of a namespace or partition.
struct Tenancy(String);

packed! {
    Nanoseconds: |it| Duration::from_nanos(it.0).pack(), |value| Ok(Self(i64::unpack(value)?.try_into().unwrap_or(0)));
    DnsTtl: |it| map([("TTL", it.0.pack())]), |value| field(value, "TTL").map(Self);
    Tenancy: |it| it.0.as_str(), |value| Ok(Self(normalize_tenancy(&String::unpack(value)?).to_owned()));
    SessionBehavior: |it| it.as_str(), |value| Ok(Self::parse(&String::unpack(value)?).unwrap_or_default());
    TemplateKind: |it| if *it == Self::None { "" } else { "name_prefix_match" },
        |value| Ok(if is_go_zero(value) { Self::None } else { Self::NamePrefixMatch });
}

impl ConsulCodec for Coordinate {
    fn pack(&self) -> Value {
        let CoordinateValues { vec, error, adjustment, height } = self.values();
        map([
            ("Vec", vec.to_vec().pack()),
            ("Error", error.pack()),
            ("Adjustment", adjustment.pack()),
            ("Height", height.pack()),
        ])
    }

    fn unpack(value: &Value) -> Result<Self, String> {
        let numbers = CoordinateValues {
            vec: field::<Vec<f64>>(value, "Vec")?
                .try_into()
                .map_err(|_| "it has the wrong number of dimensions")?,
            error: field(value, "Error")?,
            adjustment: field(value, "Adjustment")?,
            height: field(value, "Height")?,
        };
        Self::new(&numbers).map_err(|error| error.to_string())
    }
}
