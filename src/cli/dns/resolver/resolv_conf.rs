//! Parses resolv.conf(5) into the name servers and the search list that the C library uses, and the
//! lines that it silently skips.

use std::net::SocketAddr;

use lictor_dns::forward::parse_name_servers;
use nix::net::if_::if_nametoindex;

use crate::dns::resolver::lookup::LOCALHOST;
use crate::dns::resolver::{parse_host_name, read_libc_config_file};

pub(super) struct ResolvConf {
    /// The name servers in query order; never empty.
    pub(super) servers: Vec<SocketAddr>,
    /// The name servers on lines that the C library skips.
    pub(super) skipped: Vec<SocketAddr>,
    /// One message for each skipped `nameserver` line.
    pub(super) warnings: Vec<String>,
    /// The domains that are appended to a short name, in lowercase.
    pub(super) search: Vec<String>,
    /// A name with at least this many dots is tried as it is before the search list.
    ndots: usize,
    /// Whether lookups begin at each of the servers in turn.
    pub(super) rotates: bool,
}

impl ResolvConf {
    /// Reads the file, and the environment variables that override it.
    pub(super) fn read() -> Self {
        let text = read_libc_config_file("/etc/resolv.conf");
        let mut conf = Self::parse(text.as_deref().unwrap_or_default());
        conf.warnings.extend(text.err().map(|error| error.to_string()));
        if let Ok(domains) = std::env::var("LOCALDOMAIN") {
            conf.set_search_list(&domains);
        }
        conf.set_options(&std::env::var("RES_OPTIONS").unwrap_or_default());
        conf
    }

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
        let mut conf =
            Self { servers, skipped, warnings, search: Vec::new(), ndots: 1, rotates: false };
        for (keyword, values) in text.lines().filter_map(|line| line.split_once([' ', '\t'])) {
            match keyword {
                "search" | "domain" => conf.set_search_list(values),
                "options" => conf.set_options(values),
                _ => {}
            }
        }
        conf
    }

    /// Returns the names that the C library tries for `name`, in order.
    pub(super) fn candidates(&self, name: &str) -> Vec<String> {
        let mut names: Vec<_> =
            self.search.iter().map(|domain| format!("{name}.{domain}")).collect();
        let position = if name.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(position, name.to_owned());
        names
    }

    fn set_search_list(&mut self, domains: &str) {
        self.search =
            domains.split_whitespace().filter_map(|it| parse_host_name(it).ok()).collect();
    }

    fn set_options(&mut self, options: &str) {
        for option in options.split_whitespace() {
            self.rotates |= option == "rotate";
            if let Some(Ok(ndots)) = option.strip_prefix("ndots:").map(str::parse) {
                self.ndots = ndots;
            }
        }
    }
}

/// The C library's limit for name servers (`MAXNS` in resolv.h).
pub(super) const SERVERS_MAX: usize = 3;
