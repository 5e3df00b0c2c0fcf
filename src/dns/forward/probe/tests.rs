use std::net::SocketAddr;

use hickory_proto::rr::Name;
use lictor_base::model::time::Now;

use super::{LoopProbes, PROBES_MAX, ProbeStatus, build_probe_query, nonce_from_probe_name};

fn recursor(port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], port))
}

#[test]
fn probe_name_is_recognized_in_any_case() {
    for number in [0, 1, 0xfedc_ba98_7654_3210, u64::MAX] {
        let name = build_probe_query(number).unwrap().name;
        assert_eq!(nonce_from_probe_name(&name), Some(number));
        let upper = Name::from_ascii(name.to_ascii().to_uppercase()).unwrap();
        assert_eq!(nonce_from_probe_name(&upper), Some(number));
    }
    assert_eq!(
        build_probe_query(0xab).unwrap().name.to_ascii(),
        "00000000000000ab.lictor-loop-probe.example.com."
    );
}

#[test]
fn other_names_are_not_probes() {
    let names = [
        ".",
        "lictor-loop-probe.example.com.",
        "ab.lictor-loop-probe.example.com.",
        "00000000000000a_.lictor-loop-probe.example.com.",
        "00000000000000ab0.lictor-loop-probe.example.com.",
        "x.00000000000000ab.lictor-loop-probe.example.com.",
        "00000000000000ab.lictor-loop-probe.example.org.",
    ];
    for name in names {
        assert_eq!(nonce_from_probe_name(&Name::from_ascii(name).unwrap()), None, "{name}");
    }
    // `from_str_radix` would accept a leading plus sign.
    let labels: [&[u8]; 4] = [b"+0000000000000ab", b"lictor-loop-probe", b"example", b"com"];
    assert_eq!(nonce_from_probe_name(&Name::from_labels(labels).unwrap()), None);
}

#[test]
fn probe_expires_after_a_minute() {
    let mut probes = LoopProbes::default();
    probes.record_sent(1, recursor(1), Now(0));
    probes.record_sent(2, recursor(2), Now(1_000));
    assert_eq!(probes.status(1), ProbeStatus::Outstanding);
    assert_eq!(probes.mark_probe_as_looped_back(1, Now(59_999)), Some(recursor(1)));
    assert_eq!(
        (probes.status(1), probes.status(2)),
        (ProbeStatus::Returned, ProbeStatus::Outstanding)
    );
    assert_eq!(probes.mark_probe_as_looped_back(1, Now(60_000)), None);
    assert_eq!(probes.mark_probe_as_looped_back(2, Now(60_000)), Some(recursor(2)));
    assert_eq!(probes.mark_probe_as_looped_back(3, Now(1_000)), None, "a probe from another agent");
}

#[test]
fn probe_list_is_bounded() {
    let mut probes = LoopProbes::default();
    for number in 0..10_000 {
        probes.record_sent(number, recursor(1), Now(0));
    }
    assert_eq!(probes.sent.len(), PROBES_MAX);
    assert_eq!(probes.mark_probe_as_looped_back(9_999, Now(0)), Some(recursor(1)));
    probes.record_sent(1, recursor(1), Now(60_000));
    assert_eq!(probes.sent.len(), 1);
}
