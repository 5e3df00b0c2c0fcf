use std::net::{IpAddr, SocketAddr};

use lictor_base::model::config::forward::Recursor;

use super::{ResolverContext, parse_name_servers, resolve_recursors};
use crate::forward::error::ForwardError;

fn addr(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn resolver_context(listeners: &[&str], system: &[&str]) -> ResolverContext {
    ResolverContext {
        system_resolvers: system.iter().map(|text| addr(text)).collect(),
        hosts: [(("dns".to_owned(), 53), vec![addr("127.0.0.1:53"), addr("192.0.2.9:53")])].into(),
        listeners: listeners.iter().map(|text| addr(text)).collect(),
        local_ips: vec!["10.0.0.5".parse::<IpAddr>().unwrap(), "2001:db8::5".parse().unwrap()],
    }
}

#[test]
fn own_listener_is_not_a_recursor() {
    // Each case is a listener, a recursor, and whether the recursor points to the listener.
    let cases = [
        ("127.0.0.1:53", "127.0.0.1:53", true),
        ("127.0.0.1:53", "127.0.0.1:5353", false),
        ("127.0.0.1:53", "127.0.0.53:53", false),
        ("127.0.0.1:53", "0.0.0.0:53", true),
        ("0.0.0.0:53", "127.0.0.53:53", true),
        ("0.0.0.0:53", "127.0.0.11:53", false),
        ("0.0.0.0:53", "10.0.0.5:53", true),
        ("0.0.0.0:53", "10.0.0.6:53", false),
        ("0.0.0.0:53", "[::1]:53", false),
        ("0.0.0.0:53", "[::ffff:10.0.0.5]:53", true),
        ("[::]:53", "[::1]:53", true),
        ("[::]:53", "[2001:db8::5]:53", true),
        ("[::]:53", "[2001:db8::6]:53", false),
        ("[::]:53", "10.0.0.5:53", false),
        ("10.0.0.5:53", "10.0.0.5:53", true),
        ("10.0.0.5:53", "127.0.0.1:53", false),
    ];
    for (listener, recursor, is_own_listener) in cases {
        let found = resolve_recursors(
            &[Recursor::Address(addr(recursor))],
            &resolver_context(&[listener], &[]),
        );
        let expected = if is_own_listener {
            Err(ForwardError::OwnListener(addr(recursor)))
        } else {
            Ok(vec![addr(recursor)])
        };
        assert_eq!(found, expected, "{listener} {recursor}");
        // An entry in `resolv.conf` that points to this agent is skipped and is not an error: local
        // programs use that entry to query the agent.
        let found =
            resolve_recursors(&[Recursor::System], &resolver_context(&[listener], &[recursor]));
        let expected = if is_own_listener { vec![] } else { vec![addr(recursor)] };
        assert_eq!(found, Ok(expected), "{listener} {recursor}");
    }
}

#[test]
fn system_recursors_keep_position_without_duplicates() {
    let context = resolver_context(&[], &["192.0.2.2:53", "192.0.2.1:53"]);
    let configured = [
        Recursor::Address(addr("192.0.2.1:53")),
        Recursor::System,
        Recursor::Address(addr("192.0.2.3:53")),
    ];
    let expected = ["192.0.2.1:53", "192.0.2.2:53", "192.0.2.3:53"].map(addr);
    assert_eq!(resolve_recursors(&configured, &context), Ok(expected.to_vec()));
}

#[test]
fn hostname_resolves_without_own_listeners() {
    let configured = [Recursor::Host("dns".to_owned(), 53), Recursor::Host("none".to_owned(), 53)];
    let found = |listeners| resolve_recursors(&configured, &resolver_context(listeners, &[]));
    assert_eq!(found(&[]), Ok(vec![addr("127.0.0.1:53"), addr("192.0.2.9:53")]));
    assert_eq!(found(&["127.0.0.1:53"]), Ok(vec![addr("192.0.2.9:53")]));
}

#[test]
fn error_names_the_recursor() {
    let error = ForwardError::OwnListener(addr("127.0.0.1:53"));
    assert_eq!(error.to_string(), "recursor `127.0.0.1:53` is this agent itself");
}

#[test]
fn resolv_conf_is_parsed_like_libc() {
    let scope = |name: &str| (name == "eth0").then_some(2);
    let cases: [(&str, &[&str]); 9] = [
        ("", &[]),
        ("nameserver 192.0.2.1\nnameserver\t2001:db8::1\n", &["192.0.2.1:53", "[2001:db8::1]:53"]),
        ("# nameserver 192.0.2.1\n;nameserver 192.0.2.1\n", &[]),
        ("nameserver 192.0.2.1 # the first\noptions no-such-option\n", &["192.0.2.1:53"]),
        ("search a b\nnameserver x\nnameserver\nnameserver 192.0.2.1", &["192.0.2.1:53"]),
        ("nameserver fe80::1%eth0\n", &["[fe80::1%2]:53"]),
        ("nameserver fe80::1%7\nnameserver fe80::1%eth9\n", &["[fe80::1%7]:53"]),
        ("nameserver 0.0.0.0\n", &["127.0.0.1:53"]),
        ("\u{fffd}\0nameserver\nnameservers 192.0.2.1\n", &[]),
    ];
    for (text, expected) in cases {
        let found: Vec<_> =
            parse_name_servers(text, scope).iter().map(ToString::to_string).collect();
        assert_eq!(found, expected, "{text:?}");
    }
}
