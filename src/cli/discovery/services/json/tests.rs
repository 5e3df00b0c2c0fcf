//! Tests the serialization of a service definition with many kinds of checks.

use std::time::Duration;

use expect_test::expect;
use lictor_base::model::definition::{
    CheckDefinition, Probe, ProbeTiming, ProbeTls, ServiceDefinition,
};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, ServiceId, ServiceName, Tag};
use lictor_base::model::number::Weights;

use crate::discovery::services::json::service_to_json;

#[test]
fn definition_serializes_with_consul_field_names() {
    let timing =
        ProbeTiming { interval: Duration::from_secs(90), timeout: Duration::from_millis(1_500) };
    let definition = ServiceDefinition {
        tags: [Tag::new("v1").expect("legal")].into(),
        meta: std::sync::Arc::new([("rack".to_owned(), "a".to_owned())].into_iter().collect()),
        port: 80,
        weights: Weights { passing: 3, warning: 0 },
        enable_tag_override: true,
        checks: vec![
            check_definition(Probe::Ttl { ttl: Duration::from_secs(5) }),
            check_definition(Probe::Tcp { address: "a:1".to_owned(), tls: None, timing }),
            check_definition(Probe::Script { args: vec!["true".to_owned()], timing }),
            check_definition(Probe::Grpc {
                address: "a:1".to_owned(),
                service: "s".to_owned(),
                tls: Some(ProbeTls { skip_verify: true, server_name: Some("b".to_owned()) }),
                timing,
            }),
            check_definition(Probe::Grpc {
                address: "a:1".to_owned(),
                service: String::new(),
                tls: None,
                timing,
            }),
            check_definition(Probe::H2Ping { address: "a:1".to_owned(), tls: None, timing }),
            check_definition(Probe::Docker {
                container: "d".to_owned(),
                args: vec!["true".to_owned()],
                timing,
            }),
            check_definition(Probe::OsService { name: "nginx".to_owned(), timing }),
            check_definition(Probe::Alias { node: None, service: None }),
        ],
        ..ServiceDefinition::new(
            ServiceId::new("web1").expect("legal"),
            ServiceName::new("web").expect("legal"),
        )
    };
    let mut body = service_to_json(&definition);
    // Compare the fields that all checks share only on the first check.
    let checks = body["Checks"].as_array_mut().expect("`Checks` is an array");
    for check in checks.iter_mut().skip(1) {
        for key in ["CheckID", "Name", "Notes", "Status", "SuccessBeforePassing"] {
            check.as_object_mut().expect("a check is an object").shift_remove(key);
        }
        for key in ["FailuresBeforeCritical", "DeregisterCriticalServiceAfter"] {
            check.as_object_mut().expect("a check is an object").shift_remove(key);
        }
    }
    expect![[r#"{"ID":"web1","Name":"web","Tags":["v1"],"Address":"","TaggedAddresses":{},"Meta":{"rack":"a"},"Port":80,"Weights":{"Passing":3,"Warning":0},"EnableTagOverride":true,"Checks":[{"CheckID":"c","Name":"C","Notes":"","SuccessBeforePassing":0,"FailuresBeforeCritical":2,"TTL":"5s","Status":"passing","DeregisterCriticalServiceAfter":"1m0s"},{"TCP":"a:1","Interval":"1m30s","Timeout":"1.5s"},{"Args":["true"],"Interval":"1m30s","Timeout":"1.5s"},{"GRPC":"a:1/s","GRPCUseTLS":true,"TLSSkipVerify":true,"TLSServerName":"b","Interval":"1m30s","Timeout":"1.5s"},{"GRPC":"a:1","GRPCUseTLS":false,"Interval":"1m30s","Timeout":"1.5s"},{"H2PING":"a:1","H2PingUseTLS":false,"Interval":"1m30s","Timeout":"1.5s"},{"DockerContainerID":"d","Args":["true"],"Interval":"1m30s","Timeout":"1.5s"},{"OSService":"nginx","Interval":"1m30s","Timeout":"1.5s"},{"AliasNode":"","AliasService":""}],"Token":""}"#]].assert_eq(&body.to_string());
}

fn check_definition(probe: Probe) -> CheckDefinition {
    CheckDefinition {
        id: CheckId::new("c").expect("legal"),
        name: "C".to_owned(),
        notes: String::new(),
        service_id: None,
        initial_status: Some(HealthStatus::Passing),
        probe,
        success_before_passing: 0,
        failures_before_warning: 0,
        failures_before_critical: 2,
        output_bytes_max: None,
        deregister_after: Some(Duration::from_secs(60)),
        token: String::new(),
    }
}
