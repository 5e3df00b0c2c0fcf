//! Bytes as the certificate that another agent shows: `lictor tls check` takes it for a server's only if it is for one.

use lictor_base::tls::check::look_at;

/// Has a certificate looked at.
pub(crate) fn certificate(bytes: &[u8]) {
    let findings = look_at(bytes, "server.dc1.consul");
    assert!(!findings.is_empty());
    if findings.iter().all(|finding| finding.is_fine) {
        let names = findings.iter().find(|finding| finding.subject == "names");
        let names = names.expect("all was looked at").text.to_lowercase();
        let is_for_server = |name: &str| {
            ["server.dc1.consul", "*.dc1.consul"].contains(&name.trim_end_matches('.'))
        };
        assert!(names.split(", ").any(is_for_server), "{findings:?}");
    }
}
