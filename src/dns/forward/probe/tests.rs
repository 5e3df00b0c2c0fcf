use hickory_proto::rr::Name;

use super::{LoopProbes, nonce_from_probe_name};

#[test]
fn probe_name_is_recognized_in_any_case() {
    let probes = LoopProbes::default();
    let zone = Name::from_ascii("corp.example.").unwrap();
    for number in [0, 1, 0xfedc_ba98_7654_3210, u64::MAX] {
        for apex in [None, Some(&zone)] {
            let name = probes.start(number).to_query(apex).unwrap().name;
            assert_eq!(nonce_from_probe_name(&name), Some(number));
            let upper = Name::from_ascii(name.to_ascii().to_uppercase()).unwrap();
            assert_eq!(nonce_from_probe_name(&upper), Some(number));
        }
    }
    let name = |apex| probes.start(0xab).to_query(apex).unwrap().name.to_ascii();
    assert_eq!(name(None), "00000000000000ab.lictor-loop-probe.example.com.");
    assert_eq!(name(Some(&zone)), "00000000000000ab.lictor-loop-probe.corp.example.");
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
        "00000000000000ab.other-loop-probe.example.com.",
    ];
    for name in names {
        assert_eq!(nonce_from_probe_name(&Name::from_ascii(name).unwrap()), None, "{name}");
    }
    // `from_str_radix` would accept a leading plus sign.
    let labels: [&[u8]; 4] = [b"+0000000000000ab", b"lictor-loop-probe", b"example", b"com"];
    assert_eq!(nonce_from_probe_name(&Name::from_labels(labels).unwrap()), None);
}

#[test]
fn probe_is_intercepted_only_while_it_is_in_flight() {
    let probes = LoopProbes::default();
    let first = probes.start(1);
    let second = probes.start(2);
    let name = first.to_query(None).unwrap().name;
    assert!(!first.has_returned());
    assert!(probes.intercept(&name));
    assert_eq!((first.has_returned(), second.has_returned()), (true, false));
    drop(first);
    assert!(!probes.intercept(&name));
}
