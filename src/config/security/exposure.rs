//! Warns about insecure configurations: an HTTP API without ACLs, a server that any host can join,
//! and secrets in world-readable files.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use fs_err as fs;
use lictor_state::acl::DefaultPolicy;

use crate::config::Config;
use crate::network::http::HttpAddress;
use crate::read::{as_str, get_list, get_str};
use crate::syntax::value::{ConfigValue, ValueKind};

impl Config {
    /// Returns one warning for each unprotected network interface (HTTP API, gossip).
    pub(crate) fn unprotected_listener_warnings(&self) -> Vec<String> {
        [self.unprotected_api_warning(), self.unprotected_gossip_warning()]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Returns a warning if other hosts can write to the HTTP API without a token.
    fn unprotected_api_warning(&self) -> Option<String> {
        let accepts_any_client = self.ports.https.is_some() && !self.tls.https.verify_incoming;
        let https = self.https_addrs().iter().copied().filter(|_| accepts_any_client);
        let open = self.http_ips().chain(https).find(|ip: &IpAddr| !ip.is_loopback())?;
        if !self.http.allow_write_from.is_empty() {
            return None;
        }
        let advice = match (self.acl.enabled, self.acl.default_policy) {
            (true, DefaultPolicy::Deny) => return None,
            (true, DefaultPolicy::Allow) => {
                "set `acl.default_policy = \"deny\"` once all clients have tokens"
            }
            (false, _) => "see `lictor help acls` for how to enable ACLs",
        };
        let scripts = if self.settings.enable_script_checks {
            "; with `enable_script_checks`, it can also run any program on this host, so use \
             `enable_local_script_checks` instead"
        } else {
            ""
        };
        let condition =
            if self.may_adopt_acls() { ", unless the servers deny by default" } else { "" };
        Some(format!(
            "any client that can reach the HTTP API at {open} can write without a token{condition}: {advice}{scripts}"
        ))
    }

    /// Returns whether only this host can reach the API, over both HTTP and HTTPS.
    pub(super) fn is_api_only_on_loopback(&self) -> bool {
        let https = self.https_addrs().iter().copied().filter(|_| self.ports.https.is_some());
        self.http_ips().chain(https).all(|ip| ip.is_loopback())
    }

    /// Returns the addresses on which the API listens for plain HTTP over TCP.
    fn http_ips(&self) -> impl Iterator<Item = IpAddr> {
        let ips = self.http_addrs().into_iter().filter_map(|address| match address {
            HttpAddress::Ip(ip) => Some(ip),
            HttpAddress::Socket(_) => None,
        });
        ips.filter(|_| self.ports.http.is_some())
    }

    /// Returns whether this is a single server without gossip encryption, for which neither
    /// `bind_addr` nor `advertise_addr` names an address.
    ///
    /// A configuration without `data_dir` does not count, because other files or flags must still
    /// complete it.
    pub(super) fn is_unprotected_single_server(&self) -> bool {
        let is_full_config = self.server && self.data_dir.is_some();
        let is_standalone = self.bootstrap_expect <= 1
            && self.join.has_no_join_addresses()
            && self.join_wan.has_no_join_addresses();
        let has_address = !self.bind_addr.is_unspecified() || self.advertise_addr.is_some();
        let has_key = self.encryption.is_some() || self.enrolment.is_enabled();
        is_full_config && is_standalone && !has_address && !has_key
    }

    /// Returns a warning if any host could join this server.
    fn unprotected_gossip_warning(&self) -> Option<String> {
        let is_open = self.is_unprotected_single_server() && !self.is_cluster_on_loopback;
        let ports = [self.ports.server, self.ports.serf_lan].into_iter().flatten();
        let ports: Vec<String> = ports.map(|port| port.to_string()).collect();
        (is_open && !ports.is_empty()).then(|| {
            let noun = if ports.len() == 1 { "port" } else { "ports" };
            let ports = ports.join(" and ");
            format!(
                "other hosts can join this server on {noun} {ports}: set `bind_addr = \"127.0.0.1\"` to block them, or `encrypt` to require a key"
            )
        })
    }

    /// Returns a warning for each world-readable TLS private key.
    pub(crate) fn world_readable_key_warnings(&self) -> impl Iterator<Item = String> {
        let tls_keys = self.tls.settings_per_protocol().flat_map(|it| &it.key_file);
        let keys: BTreeSet<&PathBuf> = tls_keys.chain(self.dns_signing.key_files()).collect();
        let readable = keys.into_iter().filter(|path| is_world_readable(path));
        readable.map(|path| format_permission_warning(path, "a private key"))
    }
}

/// Returns a warning if the document contains secrets and its file is world-readable.
pub(crate) fn world_readable_secrets_warning(
    path: &Path,
    document: &ConfigValue,
) -> Option<String> {
    let secrets = find_secret_keys(document);
    let is_exposed = !secrets.is_empty() && is_world_readable(path);
    is_exposed
        .then(|| format_permission_warning(path, &format!("secrets ({})", secrets.join(", "))))
}

fn format_permission_warning(path: &Path, contents: &str) -> String {
    let path = path.display();
    format!("{path} contains {contents} and is world-readable: fix this with `chmod o-r`")
}

/// Returns the document's keys that contain secrets, in backticks.
fn find_secret_keys(document: &ConfigValue) -> Vec<String> {
    let is_set = |key: &&&str| !get_str(document, key).is_empty();
    let mut found: Vec<String> =
        SECRET_KEYS.iter().filter(is_set).map(|key| format!("`{key}`")).collect();
    let tokens = document.get("acl").and_then(|acl| acl.get("tokens"));
    if let Some(ConfigValue { kind: ValueKind::Object(tokens), .. }) = tokens
        && tokens.iter().any(|token| token.value.kind != ValueKind::Text(String::new()))
    {
        found.push("`acl.tokens`".to_owned());
    }
    for key in ["retry_join", "retry_join_wan"] {
        let mut entries = get_list(document, key).iter().filter_map(as_str);
        if entries.any(|entry| entry.contains("secret_access_key")) {
            found.push(format!("`{key}`"));
        }
    }
    for key in ["service", "services", "check", "checks", "watches", "dns_keys"] {
        let Some(configured) = document.get(key) else { continue };
        let definitions = match &configured.kind {
            ValueKind::List(items) | ValueKind::Blocks(items) => items.as_slice(),
            _ => std::slice::from_ref(configured),
        };
        if definitions.iter().any(has_secret) {
            found.push(format!("`{key}`"));
        }
    }
    found
}

/// Returns whether a definition contains a token, an authentication header or a URL with
/// credentials.
fn has_secret(value: &ConfigValue) -> bool {
    match &value.kind {
        ValueKind::Object(fields) => fields.iter().any(|field| {
            let is_secret = SECRET_FIELDS.iter().any(|key| field.key.eq_ignore_ascii_case(key));
            let is_set =
                ![ValueKind::Null, ValueKind::Text(String::new())].contains(&field.value.kind);
            (is_secret && is_set) || has_secret(&field.value)
        }),
        ValueKind::List(items) | ValueKind::Blocks(items) => items.iter().any(has_secret),
        ValueKind::Text(text) => {
            let address = text.split_once("://").and_then(|(_, rest)| rest.split('/').next());
            address.is_some_and(|address| address.contains('@'))
        }
        ValueKind::Null | ValueKind::Bool(_) | ValueKind::Number(_) => false,
    }
}

fn is_world_readable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o004 != 0)
}

/// Top-level keys whose values are secrets.
pub(super) const SECRET_KEYS: [&str; 7] = [
    "encrypt",
    "join_token",
    "acl_token",
    "acl_agent_token",
    "acl_master_token",
    "acl_agent_master_token",
    "acl_replication_token",
];

/// Fields of definitions whose values are secrets.
const SECRET_FIELDS: [&str; 4] = ["token", "secret", "authorization", "x-consul-token"];
