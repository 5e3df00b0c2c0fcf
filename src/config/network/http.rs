//! Reads the HTTP server settings: `addresses.http`, `http_config` and `unix_sockets`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use lictor_base::model::limits::{
    HTTP_BLOCKED_ENDPOINTS_MAX, HTTP_HEAD_BYTES_MAX, HTTP_HEAD_SETTING_MAX, HTTP_HEAD_SETTING_MIN,
    HTTP_WRITE_NETWORKS_MAX, SOCKET_PATH_BYTES_MAX,
};
use nix::unistd::{Group, User};

use crate::build::{report_error_at_key, set_if_some};
use crate::config::Config;
use crate::error::ConfigError;
use crate::network;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

/// A bind address of the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HttpAddress {
    /// An IP address; the port is `ports.http`.
    Ip(IpAddr),
    /// The path of a Unix socket.
    Socket(PathBuf),
}

/// Ownership and mode of Unix sockets. Unset fields default to the process's user, group and umask.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnixSocketPermissions {
    pub user: Option<u32>,
    pub group: Option<u32>,
    pub mode: Option<u32>,
}

/// The settings from `http_config` and related top-level keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpConfig {
    /// Path prefixes of the endpoints to reject.
    pub blocked_endpoints: Vec<String>,
    /// Headers added to every response.
    pub response_headers: BTreeMap<String, String>,
    /// Networks allowed to send write requests. Empty means all networks.
    pub allow_write_from: Vec<IpNet>,
    /// Additional lowercase host names for requests on loopback. They may begin with `*.`.
    pub allowed_hosts: Vec<String>,
    /// Maximum size of the request line and headers.
    pub header_bytes_max: usize,
    /// Whether request paths may contain control characters.
    pub allows_unprintable: bool,
    /// Whether the `?cached` query parameter is honored.
    pub use_cache: bool,
    /// The key prefixes whose reads a client agent repeats during an outage.
    pub kv_fallback_prefixes: Vec<String>,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            blocked_endpoints: Vec::new(),
            response_headers: BTreeMap::new(),
            allow_write_from: Vec::new(),
            allowed_hosts: Vec::new(),
            header_bytes_max: HTTP_HEAD_BYTES_MAX,
            allows_unprintable: false,
            use_cache: true,
            kv_fallback_prefixes: Vec::new(),
        }
    }
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(out),
            Self::Socket(path) => write!(out, "{UNIX_SCHEME}{}", path.display()),
        }
    }
}

/// Reads `addresses.http`, a space-separated list of IP addresses and Unix sockets.
pub(crate) fn read_http_addresses(
    diagnostics: &mut Diagnostics,
    addresses: &ConfigValue,
) -> Vec<HttpAddress> {
    network::read_space_separated(diagnostics, addresses, "http", "addresses.http", |word| {
        let Some(path) = word.strip_prefix(UNIX_SCHEME) else {
            return network::parse_ip(word).map(HttpAddress::Ip);
        };
        if path.is_empty() {
            return Err(format!(
                "`{word}` has no socket path; write `{UNIX_SCHEME}/path/of/socket`"
            ));
        }
        if SOCKET_PATH_BYTES_MAX < path.len() {
            return Err(format!(
                "a socket path is limited to {SOCKET_PATH_BYTES_MAX} bytes, but this one has {}",
                path.len()
            ));
        }
        Ok(HttpAddress::Socket(PathBuf::from(path)))
    })
}

fn read_allowed_hosts(diagnostics: &mut Diagnostics, http: &ConfigValue) -> Vec<String> {
    let mut hosts = Vec::new();
    for host in read::get_strings(http, "allowed_hosts") {
        let pattern = host.strip_suffix('.').unwrap_or(&host).to_ascii_lowercase();
        let is_label = |label: &str| {
            !label.is_empty()
                && label.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
        };
        if pattern.strip_prefix("*.").unwrap_or(&pattern).split('.').all(is_label) {
            hosts.push(pattern);
        } else {
            let text = format!(
                "{host:?} in `allowed_hosts` is not a host name; write a name such as \
                 `consul.example.com` or `*.example.com`, without a scheme or a port"
            );
            report_error_at_key(diagnostics, http, "allowed_hosts", &text);
        }
    }
    hosts
}

/// Reads `http_config` and `unix_sockets`.
pub(crate) fn read_http_config(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &mut Config,
) {
    let filter_is_off = read::get_bool(root, "disable_http_unprintable_char_filter");
    set_if_some(&mut config.http.allows_unprintable, filter_is_off);
    // This is the name of `http_config.response_headers` before Consul 1.0.
    config.http.response_headers = read_headers(diagnostics, root, "http_api_response_headers");
    if let Some(http) = root.get("http_config") {
        config.http.blocked_endpoints = read_blocked_endpoints(diagnostics, http);
        config.http.response_headers.extend(read_headers(diagnostics, http, "response_headers"));
        config.http.allow_write_from = read_allow_write_http_from(diagnostics, http);
        config.http.allowed_hosts = read_allowed_hosts(diagnostics, http);
        set_if_some(&mut config.http.use_cache, read::get_bool(http, "use_cache"));
        // Clients drop the leading slash of a key too.
        let prefixes = read::get_strings(http, "kv_fallback_prefixes").into_iter();
        config.http.kv_fallback_prefixes =
            prefixes.map(|it| it.trim_start_matches('/').to_owned()).collect();
        let bounds = HTTP_HEAD_SETTING_MIN..=HTTP_HEAD_SETTING_MAX;
        let bytes = read::get_integer_in_range(diagnostics, http, "max_header_bytes", bounds);
        set_if_some(
            &mut config.http.header_bytes_max,
            bytes.and_then(|bytes| usize::try_from(bytes).ok()),
        );
    }
    if let Some(sockets) = root.get("unix_sockets") {
        config.unix_sockets = UnixSocketPermissions {
            user: read_socket_uid_or_gid(diagnostics, sockets, "user", |name| {
                Some(User::from_name(name).ok()??.uid.as_raw())
            }),
            group: read_socket_uid_or_gid(diagnostics, sockets, "group", |name| {
                Some(Group::from_name(name).ok()??.gid.as_raw())
            }),
            mode: read_socket_mode(diagnostics, sockets),
        };
    }
}

fn read_blocked_endpoints(diagnostics: &mut Diagnostics, http: &ConfigValue) -> Vec<String> {
    let blocked = read::get_strings(http, "block_endpoints");
    if HTTP_BLOCKED_ENDPOINTS_MAX < blocked.len() {
        let text =
            format!("`block_endpoints` has more than {HTTP_BLOCKED_ENDPOINTS_MAX} path prefixes");
        report_error_at_key(diagnostics, http, "block_endpoints", &text);
    }
    for prefix in blocked.iter().filter(|prefix| !prefix.starts_with('/')) {
        let text = format!("`block_endpoints`: `{prefix}` must start with `/`");
        report_error_at_key(diagnostics, http, "block_endpoints", &text);
    }
    blocked
}

fn read_headers(
    diagnostics: &mut Diagnostics,
    object: &ConfigValue,
    key: &str,
) -> BTreeMap<String, String> {
    let headers = read::get_string_map(object, key);
    for (name, value) in &headers {
        // RFC 9110 §5.1, §5.5: a header name is a token, and a value has no control characters.
        let is_token =
            |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        if name.is_empty() || !name.bytes().all(is_token) {
            let text = format!("`{key}`: `{name}` is not a valid header name");
            report_error_at_key(diagnostics, object, key, &text);
        }
        if value.chars().any(|ch| ch.is_control() && ch != '\t') {
            let text = format!("`{key}`: the value of `{name}` contains control characters");
            report_error_at_key(diagnostics, object, key, &text);
        }
        if RESERVED_HEADERS.iter().any(|reserved| name.eq_ignore_ascii_case(reserved)) {
            let text = format!("`{key}`: `{name}` controls response framing and cannot be set");
            report_error_at_key(diagnostics, object, key, &text);
        }
    }
    headers
}

fn read_allow_write_http_from(diagnostics: &mut Diagnostics, http: &ConfigValue) -> Vec<IpNet> {
    let texts = read::get_strings(http, "allow_write_http_from");
    if HTTP_WRITE_NETWORKS_MAX < texts.len() {
        let text =
            format!("`allow_write_http_from` has more than {HTTP_WRITE_NETWORKS_MAX} networks");
        report_error_at_key(diagnostics, http, "allow_write_http_from", &text);
    }
    let mut networks = Vec::new();
    for text in texts {
        match text.parse() {
            Ok(network) => networks.push(network),
            Err(_) => {
                let text = format!("`allow_write_http_from`: `{text}` is not a network");
                let error =
                    ConfigError::at(read::key_location(http, "allow_write_http_from"), text);
                diagnostics
                    .report(error.with_hint("write 10.0.0.0/8, 192.0.2.1/32 or fd00::/8"), "");
            }
        }
    }
    networks
}

/// Reads a user or group, given as a numeric ID or as a name that `lookup` resolves.
fn read_socket_uid_or_gid(
    diagnostics: &mut Diagnostics,
    sockets: &ConfigValue,
    key: &str,
    lookup: impl Fn(&str) -> Option<u32>,
) -> Option<u32> {
    let text = read::get_str(sockets, key);
    if text.is_empty() {
        return None;
    }
    let found = text.parse().ok().or_else(|| lookup(text));
    if found.is_none() {
        report_error_at_key(
            diagnostics,
            sockets,
            key,
            &format!("`unix_sockets.{key}`: `{text}` does not exist on this system"),
        );
    }
    found
}

fn read_socket_mode(diagnostics: &mut Diagnostics, sockets: &ConfigValue) -> Option<u32> {
    let text = read::get_str(sockets, "mode");
    if text.is_empty() {
        return None;
    }
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
    if mode.is_none() {
        let text = format!("`unix_sockets.mode`: `{text}` is not an octal number from 0 to 0777");
        report_error_at_key(diagnostics, sockets, "mode", &text);
    }
    mode
}

const UNIX_SCHEME: &str = "unix://";

/// Headers that control response framing and therefore cannot be configured.
const RESERVED_HEADERS: [&str; 4] =
    ["connection", "content-encoding", "content-length", "transfer-encoding"];
