//! Tests template rendering with fixed interfaces against Consul's results in
//! `tests/fixtures/templates/*.txt`.
//!
//! Each template is followed by its output with whitespace collapsed, or by `!` and the error
//! message.

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::Arc;

use expect_test::expect_file;
use fs_err as fs;
use lictor_base::model::limits::{TEMPLATE_BYTES_MAX, TEMPLATE_DEPTH_MAX};
use lictor_base::platform::interfaces::AddressLifetime;
use nix::net::if_::InterfaceFlags;

use crate::network::template::interfaces::{FLAG_NAMES, InterfaceAddress};
use crate::network::template::{NetworkInterfaces, render_template};

/// Parses interfaces from lines such as `interface eth0 up|broadcast 10.0.0.5/24 …` and
/// `default eth0`.
pub(crate) fn parse_interfaces(text: &str) -> NetworkInterfaces {
    let mut interfaces = NetworkInterfaces::default();
    for line in text.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["interface", name, flags, nets @ ..] => {
                let is_set = |word: &str| flags.split('|').any(|flag| flag == word);
                let flags =
                    FLAG_NAMES.iter().filter(|(word, _)| is_set(word)).map(|(_, flag)| *flag);
                let flags: InterfaceFlags = flags.collect();
                let name: Arc<str> = Arc::from(*name);
                interfaces.addresses.extend(nets.iter().map(|net| InterfaceAddress {
                    name: Arc::clone(&name),
                    flags,
                    net: net.parse().unwrap(),
                    lifetime: AddressLifetime::Stable,
                }));
            }
            ["default", name] => interfaces.default_interface = Some(Arc::from(*name)),
            _ => panic!("`{line}` is not an interface description"),
        }
    }
    interfaces
}

fn render_outcome(template: &str, interfaces: &NetworkInterfaces) -> String {
    match render_template(template, interfaces) {
        Ok(rendered) if rendered.trim().is_empty() => "(nothing)".to_owned(),
        Ok(rendered) => rendered.split_whitespace().collect::<Vec<_>>().join(" "),
        Err(reason) => format!("! {reason}"),
    }
}

#[test]
fn templates_render_like_consul() {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/templates");
    let mut count = 0;
    for entry in fs::read_dir(dir).unwrap() {
        let file = entry.unwrap().path();
        let text = fs::read_to_string(&file).unwrap();
        let (head, templates) = text.split_once("\n\n").unwrap();
        let described: Vec<&str> = head.lines().filter(|line| !line.starts_with('#')).collect();
        let interfaces = parse_interfaces(&described.join("\n"));
        let mut output = format!("{head}\n\n");
        for template in templates.lines().filter(|line| !line.starts_with("    ")) {
            writeln!(output, "{template}\n    {}", render_outcome(template, &interfaces)).unwrap();
            count += 1;
        }
        expect_file![file].assert_eq(&output);
    }
    assert!(200 < count, "only {count} templates");
}

/// Any input either renders or returns an error.
#[test]
fn truncated_templates_do_not_panic() {
    let file =
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/templates/busy.txt");
    let text = fs::read_to_string(file).unwrap();
    let interfaces = parse_interfaces("interface eth0 up 10.0.0.5/24 fd00::5/64\ndefault eth0");
    let mut rejected = 0;
    for template in text.lines().filter(|line| line.starts_with("{{")) {
        for (at, _) in template.char_indices() {
            let (before, after) = template.split_at(at);
            let middle = format!("{{{{ {} }}}}", after.trim_start_matches('{'));
            rejected += [before, after, &middle]
                .iter()
                .filter(|part| render_template(part, &interfaces).is_err())
                .count();
        }
    }
    assert!(1_000 < rejected, "only {rejected} inputs were rejected");
}

/// Templates that would use too much time or stack are rejected.
#[test]
fn templates_over_limits_are_rejected() {
    let nets: Vec<String> = (0..2_040).map(|n| format!("10.0.{}.{}/8", n / 256, n % 256)).collect();
    let interfaces = parse_interfaces(&format!("interface eth0 up {}", nets.join(" ")));
    let rejected = |template: &str| render_template(template, &interfaces).unwrap_err();
    let nested = |count: usize| format!("{{{{ {}1{} }}}}", "(".repeat(count), ")".repeat(count));
    assert_eq!(render_template(&nested(TEMPLATE_DEPTH_MAX), &interfaces).unwrap(), "1");
    assert!(rejected(&nested(TEMPLATE_DEPTH_MAX + 1)).contains("nested deeper"));
    assert!(rejected(&"{{ if 1 }}".repeat(1_000)).contains("nested deeper"));
    assert!(rejected(&"{{ if 1 }}{{ else if 1 }}".repeat(500)).contains("nested deeper"));
    assert!(rejected(&" {{ 1 }}".repeat(TEMPLATE_BYTES_MAX)).contains("at most"));
    assert!(rejected("{{ range . }}{{ range $ }}{{ end }}{{ end }}").contains("steps"));
    assert!(rejected("{{ range . }}{{ . | attr \"binary\" }}{{ end }}").contains("bytes"));
}

#[test]
fn interface_display_truncates_address_list() {
    let nets = ["10.0.0.5/24"; 30].join(" ");
    let interfaces =
        parse_interfaces(&format!("interface lo up 127.0.0.1/8\ninterface eth0 up {nets}"));
    let output = interfaces.to_string();
    assert!(output.starts_with("lo 127.0.0.1/8, eth0 10.0.0.5/24 10.0.0.5/24"), "{output}");
    assert!(output.ends_with("10.0.0.5/24 and 7 more"), "{output}");
    assert_eq!(NetworkInterfaces::default().to_string(), "no interface with an address");
}
