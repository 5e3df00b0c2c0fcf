use super::*;

fn check(text: &str, expected: &str) {
    let actual = match Address::new(text) {
        Ok(Address::Ip(ip)) => format!("ip {ip}"),
        Ok(Address::NonCanonicalIp(original)) => format!("ip {} as {}", original.ip, original.text),
        Ok(Address::Host(host)) => format!("host {host}"),
        Ok(Address::Text(text)) => format!("text {text}"),
        Err(error) => error.to_string(),
    };
    assert_eq!(actual, expected, "{text}");
}

#[test]
fn addresses_are_ips_or_hosts() {
    check("192.0.2.1", "ip 192.0.2.1");
    check("[2001:db8::1]", "ip 2001:db8::1 as [2001:db8::1]");
    check("2001:db8::1", "ip 2001:db8::1");
    check("2001:DB8:0:0:0:0:0:1", "ip 2001:db8::1 as 2001:DB8:0:0:0:0:0:1");
    check("[::]", "`0.0.0.0` and `::` are not addresses that clients can connect to");
    check("db.example.com.", "host db.example.com.");
    check("0.0.0.0", "`0.0.0.0` and `::` are not addresses that clients can connect to");
    check("::", "`0.0.0.0` and `::` are not addresses that clients can connect to");
    check("", "an address must not be empty");
    check("a b", "`a b` is neither an IP address nor a host name");
    check("a..b", "`a..b` is neither an IP address nor a host name");
}

#[test]
fn lenient_parsing_accepts_any_string() {
    let kind = |text: &str| match Address::parse_lenient(text) {
        Ok(address @ Address::Text(_)) => format!("text {address}"),
        Ok(address) => format!("address {address}"),
        Err(error) => error.to_string(),
    };
    assert_eq!(kind("10.0.0.1"), "address 10.0.0.1");
    assert_eq!(kind("0.0.0.0"), "text 0.0.0.0");
    assert_eq!(kind("http://db/"), "text http://db/");
    assert_eq!(kind(""), "text ");
    assert_eq!(kind(&"x".repeat(1025)), "an address of 1025 bytes is too long, the limit is 1024");
    let stored = rmp_serde::to_vec_named(&Address::parse_lenient("").unwrap()).unwrap();
    assert_eq!(rmp_serde::from_slice::<Address>(&stored).unwrap(), Address::Text(Arc::from("")));
}

#[test]
fn non_canonical_ip_round_trips_and_adds_no_size() {
    let stored = rmp_serde::to_vec_named(&Address::new("[::1]").unwrap()).unwrap();
    assert_eq!(stored, rmp_serde::to_vec_named("[::1]").unwrap());
    assert_eq!(rmp_serde::from_slice::<Address>(&stored).unwrap().to_string(), "[::1]");
    assert_eq!((size_of::<Address>(), size_of::<Option<Address>>()), (24, 24));
}
