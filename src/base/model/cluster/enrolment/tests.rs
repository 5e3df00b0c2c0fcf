//! Tests the text form of digests, service patterns and the redaction of private keys.

use super::*;

#[test]
fn digest_round_trips_through_hex() {
    // The first example of FIPS 180-2.
    let text = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let digest = Digest::of(b"abc");
    assert_eq!(text.parse::<Digest>(), Ok(digest));
    assert_eq!(serde_json::to_string(&digest).unwrap(), format!("\"{text}\""));
    for invalid in [String::new(), "a".repeat(63), "+a".repeat(32), "é".repeat(32)] {
        assert_eq!(invalid.parse::<Digest>(), Err(DigestError));
    }
}

#[test]
fn machine_registers_only_matching_services() {
    let allowed = |patterns: &[&str]| {
        let machine = Machine {
            node: NodeName::new("m1").unwrap(),
            node_id: String::new(),
            key: Digest::of(b"key"),
            is_server: false,
            services: patterns.iter().map(|pattern| (*pattern).to_owned()).collect(),
            join_token: None,
            accessor: UuidText::new("00000000-0000-0000-0000-000000000009").unwrap(),
            enrolled: Now(0),
        };
        ["web", "Web-2", "db", "Consul"]
            .map(|name| machine.may_register(&ServiceName::new(name).unwrap()))
    };
    assert_eq!(allowed(&[]), [true, true, true, false]);
    assert_eq!(allowed(&["WEB"]), [true, false, false, false]);
    assert_eq!(allowed(&["web-*", "db"]), [false, true, true, false]);
    assert_eq!(allowed(&["*", "consul"]), [true, true, true, false]);
}

#[test]
fn debug_output_hides_private_keys() {
    assert_eq!(format!("{:?}", PrivateKeyPem("secret".to_owned())), "PrivateKeyPem(hidden)");
}
