//! Parses resolv.conf(5) into the name servers that the C library uses and the lines that it
//! silently skips.

use std::net::SocketAddr;

use lictor_dns::forward::parse_name_servers;
use nix::net::if_::if_nametoindex;

use crate::dns::resolver::lookup::LOCALHOST;

pub(super) struct ResolvConf {
    /// The name servers in query order; never empty.
    pub(super) servers: Vec<SocketAddr>,
    /// The name servers on lines that the C library skips.
    pub(super) skipped: Vec<SocketAddr>,
    /// One message for each skipped `nameserver` line.
    pub(super) warnings: Vec<String>,
}

impl ResolvConf {
    pub(super) fn parse(text: &str) -> Self {
        let mut servers = Vec::new();
        let mut skipped = Vec::new();
        let mut warnings = Vec::new();
        for (index, line) in text.split('\n').enumerate() {
            let trimmed = line.trim_start_matches(['\u{feff}', ' ', '\t']);
            let Some(rest) = trimmed.strip_prefix("nameserver") else { continue };
            let word = rest.split([' ', '\t']).find(|word| !word.is_empty()).unwrap_or_default();
            let server = parse_name_servers(trimmed, |interface| if_nametoindex(interface).ok());
            let reason = if server.is_empty() {
                "it needs an IP address, without a port"
            } else if trimmed != line {
                "it begins with whitespace or a byte order mark"
            } else if word.ends_with('\r') {
                "it ends with CR LF"
            } else if servers.len() == SERVERS_MAX {
                "only three servers are used"
            } else {
                servers.extend(server);
                continue;
            };
            skipped.extend(server);
            warnings.push(format!("the C library skips line {}: {reason}", index + 1));
        }
        if servers.is_empty() {
            servers.push(LOCALHOST);
        }
        Self { servers, skipped, warnings }
    }
}

/// The C library's limit for name servers (`MAXNS` in resolv.h).
const SERVERS_MAX: usize = 3;
