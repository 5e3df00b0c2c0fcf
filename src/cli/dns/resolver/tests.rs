//! Tests that configuration files are parsed as the C library parses them, and that the manual
//! matches the output of `setup`.

use clap::ValueEnum;

use super::AgentDns;
use super::nsswitch::NssHostSources;
use super::resolv_conf::ResolvConf;
use super::setup::ResolverKind;

#[test]
fn manual_matches_setup_output() {
    let agent = AgentDns::new("127.0.0.1:8600".parse().unwrap(), "consul");
    for kind in ResolverKind::value_variants() {
        let quote = format!("```conf\n{}\n", kind.forwarding_config_lines(&agent));
        assert!(include_str!("../../../manual/resolvers.md").contains(&quote), "{quote}");
    }
}

#[test]
fn port_of_an_earlier_setup_is_stale() {
    let at = |address: &str| AgentDns::new(address.parse().unwrap(), "lab");
    for kind in ResolverKind::value_variants().iter().filter(|it| **it != ResolverKind::Direct) {
        for ip in ["127.0.0.1", "[::1]"] {
            let before = at(&format!("{ip}:8600"));
            let after = at(&format!("{ip}:53"));
            let config = kind.setup_instructions(&before);
            assert_eq!(kind.find_stale_port(&config, &before), None, "{config}");
            assert_eq!(kind.find_stale_port(&config, &after), Some(8600), "{config}");
        }
    }
}

#[test]
fn nsswitch_search_stops_at_dns_or_return_action() {
    for (text, reached) in [
        ("", "files dns"),
        ("hosts:", ""),
        ("hosts: files # dns", "files # dns"),
        ("hosts: files dns# ours", "files dns# ours"),
        ("# hosts: dns\r\nhosts:\tfiles\r\n", "files"),
        ("hosts: files\nhosts: dns files", "dns"),
        ("hosts: files[ UNAVAIL=continue notfound=RETURN ] dns", "files"),
        ("hosts: files [!UNAVAIL=return] dns", "files"),
        ("hosts: files [!NOTFOUND=return] dns", "files dns"),
        ("hosts: mdns4_minimal [NOTFOUND=return] dns", "mdns4_minimal dns"),
        ("hosts: resolve [!UNAVAIL=return] dns", "resolve dns"),
    ] {
        let sources = NssHostSources::parse(text);
        assert_eq!(sources.sources_tried_up_to_dns().join(" "), reached, "{text}");
        assert_eq!(
            sources.with_dns_fallback_enabled().sources_tried_up_to_dns().last(),
            Some(&"dns"),
            "{text}"
        );
    }
}

#[test]
fn short_name_is_completed_as_by_the_c_library() {
    for (text, name, expected) in [
        ("", "web", "web"),
        ("search Service.Consul. lan\r\n", "web", "web.service.consul web.lan web"),
        ("search consul", "web.service", "web.service web.service.consul"),
        ("search consul\noptions edns0 ndots:2", "web.service", "web.service.consul web.service"),
        ("search a b\ndomain\tc\n# search d\n search e", "web", "web.c web"),
        ("search .", "web", "web"),
    ] {
        assert_eq!(ResolvConf::parse(text).candidates(name).join(" "), expected, "{text}");
    }
}

#[test]
fn skipped_name_servers_are_reported() {
    for (text, servers, warnings) in [
        ("; nameserver ::2", "[127.0.0.1:53]", 0),
        ("\u{feff}# ours\r\nnameserver\t::2 # first\r\n", "[[::2]:53]", 0),
        (" nameserver ::2\nnameserver\nnameserver ::3", "[[::3]:53]", 2),
        (&"nameserver ::2\n".repeat(4), "[[::2]:53, [::2]:53, [::2]:53]", 1),
    ] {
        let file = ResolvConf::parse(text);
        assert_eq!(format!("{:?}", file.servers), servers, "{text}");
        assert_eq!(file.warnings.len(), warnings, "{text}");
    }
}
