use super::*;

#[test]
fn names_preserve_case_and_compare_case_insensitively() {
    let name = ServiceName::new("Web").unwrap();
    assert_eq!(name.as_str(), "Web");
    assert_eq!(name, ServiceName::new("wEB").unwrap());
    assert_ne!(name, ServiceName::new("web2").unwrap());
}

#[test]
fn tags_are_case_sensitive() {
    let tag = |text| Tag::new(text).unwrap();
    assert_ne!(tag("V1"), tag("v1"));
    assert_eq!(tag("V1").folded(), tag("v1").folded());
}

#[test]
fn invalid_names_report_the_reason() {
    assert_eq!(NodeName::new(""), Err(NameError::Empty));
    assert_eq!(NodeName::new("a\nb"), Err(NameError::ControlCharacter));
    let long = "x".repeat(256);
    assert_eq!(NodeName::new(&long), Err(NameError::TooLong { bytes: 256, bytes_max: 255 }));
}

#[test]
fn tags_and_ids_allow_long_arbitrary_strings() {
    let rule = format!("rule=Host(`a`)\n{}", "x".repeat(TAG_BYTES_MAX - 15));
    assert_eq!(Tag::new(&rule).unwrap().as_str(), rule);
    let bytes = TAG_BYTES_MAX + 1;
    let bytes_max = TAG_BYTES_MAX;
    assert_eq!(Tag::new(&format!("{rule}x")), Err(NameError::TooLong { bytes, bytes_max }));
    let id = ServiceId::new(&"\t".repeat(SERVICE_ID_BYTES_MAX)).unwrap();
    assert_eq!(
        ServiceId::new(&format!("{id}x")).unwrap_err().to_string(),
        "a name of 16385 bytes is too long, the limit is 16384"
    );
    // Even the longest service ID must leave space for a check ID derived from it.
    assert!(CheckId::new(&format!("_service_maintenance:{id}")).is_ok());
}

#[test]
fn kv_keys_are_case_sensitive() {
    assert_ne!(KvKey::new("A").unwrap(), KvKey::new("a").unwrap());
    assert_eq!(KvKey::new(""), Err(NameError::Empty));
}

#[test]
fn host_labels_are_letters_digits_and_hyphens() {
    assert!(NodeName::new("web-1").unwrap().is_host_label());
    assert!(!NodeName::new("web_1").unwrap().is_host_label());
    assert!(!NodeName::new(&"x".repeat(64)).unwrap().is_host_label());
}

#[test]
fn names_that_dns_clients_cannot_resolve_have_a_warning() {
    let long = "x".repeat(64);
    let longest = "x".repeat(63);
    for (name, is_label, is_name) in [
        ("web_1", true, true),
        ("Bücher", false, false),
        ("web ", false, false),
        ("web\u{200b}", false, false),
        ("*", false, false),
        (&longest, true, true),
        (&long, false, false),
        ("a.b", false, true),
        ("a..b", false, false),
        ("a.", false, false),
    ] {
        assert_eq!(ServiceName::new(name).unwrap().dns_warning().is_none(), is_label, "{name}");
        assert_eq!(NodeName::new(name).unwrap().dns_warning().is_none(), is_name, "{name}");
    }
}

#[test]
fn utf8_keys_are_serialized_as_strings() {
    let store = |bytes: &[u8]| rmp_serde::to_vec_named(&KvKey::new(bytes).unwrap()).unwrap();
    assert_eq!(store(b"a/b"), rmp_serde::to_vec_named("a/b").unwrap());
    for bytes in [&b"a/b"[..], "é".as_bytes(), b"a\xff\x00b", b"\xe2\x82"] {
        assert_eq!(rmp_serde::from_slice::<KvKey>(&store(bytes)).unwrap().as_bytes(), bytes);
        let prefix = rmp_serde::to_vec_named(&KvPrefix::new(bytes)).unwrap();
        assert_eq!(rmp_serde::from_slice::<KvPrefix>(&prefix).unwrap(), KvPrefix::new(bytes));
    }
    assert!(rmp_serde::from_slice::<KvKey>(&rmp_serde::to_vec_named("").unwrap()).is_err());
}
