//! Fuzzes certificate inspection: `lictor tls check` must accept a server certificate only if it
//! has the server name.

use lictor_base::tls::diagnose::inspect_self_signed;

/// Inspects `bytes` as a peer's certificate.
pub(crate) fn certificate(bytes: &[u8]) {
    let findings = inspect_self_signed(bytes, "server.dc1.consul");
    assert!(!findings.is_empty());
    if findings.iter().all(|finding| finding.is_ok) {
        let names = findings.iter().find(|finding| finding.subject == "names");
        let names = names.expect("the names were inspected").message.to_lowercase();
        let is_for_server = |name: &str| {
            ["server.dc1.consul", "*.dc1.consul"].contains(&name.trim_end_matches('.'))
        };
        assert!(names.split(", ").any(is_for_server), "{findings:?}");
    }
}
