//! Prints the startup banner and the `ready` line to standard output, and notifies systemd of
//! readiness.

use std::fmt::{Display, Write as _};
use std::io::{IsTerminal as _, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::util::terminal::{escape_for_terminal, format_flag, quote_for_shell};
use lictor_config::UiSettings;

use crate::process::notify;

pub(crate) struct Banner<'a> {
    pub(crate) node: &'a NodeName,
    pub(crate) node_id: &'a str,
    pub(crate) datacenter: &'a Datacenter,
    pub(crate) is_server: bool,
    /// Whether the server may bootstrap a cluster on its own.
    pub(crate) is_bootstrap: bool,
    pub(crate) advertised: IpAddr,
    /// The listen addresses of the HTTP API.
    pub(crate) http: &'a [String],
    pub(crate) dns: &'a [SocketAddr],
    /// The listen addresses for RPC and gossip.
    pub(crate) cluster: &'a [SocketAddr],
}

/// Prints the startup banner in Consul's format.
pub(crate) fn print_banner(banner: &Banner<'_>) {
    let mut text = String::from("==> Starting lictor agent...\n");
    let version = concat!("v", env!("CARGO_PKG_VERSION"));
    let server = format!("{} (Bootstrap: {})", banner.is_server, banner.is_bootstrap);
    let client =
        format!("HTTP: {}, DNS: {}", format_addresses(banner.http), format_addresses(banner.dns));
    for (name, value) in [
        ("Version", version),
        ("Node ID", banner.node_id),
        ("Node name", banner.node.as_str()),
        ("Datacenter", banner.datacenter.as_str()),
        ("Server", &server),
        ("Client Addr", &client),
        ("Cluster Addr", &banner.advertised.to_string()),
        ("Cluster Bind", &format_addresses(banner.cluster)),
    ] {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "{name:>14}: {value}");
    }
    text.push_str("\n==> Log data will now stream in as it occurs:\n\n");
    print_and_flush_stdout(&text);
}

/// Reports that all listeners are up, with a line such as
/// `==> ready: http=127.0.0.1:8500 dns=127.0.0.1:8600`.
pub(crate) fn print_ready_line(http: &[String], dns: &[SocketAddr], ui: &UiSettings) {
    log_listeners(http, dns);
    // Testcontainers' Consul module waits for exactly this text.
    print_and_flush_stdout("==> Consul agent running!\n");
    print_and_flush_stdout(&format!(
        "==> ready:{}{}\n",
        format_listener_key_values("http", http),
        format_listener_key_values("dns", dns)
    ));
    if ui.is_enabled
        && let Some(origin) = http.iter().find_map(|it| browser_origin(it))
    {
        print_and_flush_stdout(&format!("==> web UI: {origin}{}\n", ui.content_path));
    }
    notify::send_ready();
}

/// Prints how to continue after `-init` has created a cluster.
pub(crate) fn print_first_steps(token_file: &Path, http: &[String]) {
    let origin = http.iter().find_map(|it| browser_origin(it)).or_else(|| http.first().cloned());
    let origin = origin.filter(|it| it != "http://127.0.0.1:8500");
    let flag = origin.map_or_default(|it| format_flag("http-addr", &it));
    let path = std::path::absolute(token_file).unwrap_or_else(|_| token_file.to_owned());
    let path = path.to_string_lossy();
    print_and_flush_stdout(&format!(
        "==> The management token is in {path}; keep a copy in a safe place.\n\
         ==> To add a machine, run: export CONSUL_HTTP_TOKEN_FILE={}; lictor invite{flag}\n",
        quote_for_shell(&path)
    ));
}

/// Returns the origin at which a local browser can reach `listener`, or `None` for a Unix socket.
fn browser_origin(listener: &str) -> Option<String> {
    let (scheme, address) = listener.split_once("://").unwrap_or(("http", listener));
    let address: SocketAddr = address.parse().ok()?;
    Some(if address.ip().is_unspecified() {
        format!("{scheme}://localhost:{}", address.port())
    } else {
        format!("{scheme}://{address}")
    })
}

fn log_listeners(http: &[String], dns: &[SocketAddr]) {
    for address in http {
        let network = if address.starts_with("unix:") { "unix" } else { "tcp" };
        tracing::info!(address = address.as_str(), network, "Started HTTP server");
    }
    for address in dns {
        for network in ["udp", "tcp"] {
            tracing::info!(%address, network, "Started DNS server");
        }
    }
}

fn format_listener_key_values(name: &str, addresses: &[impl Display]) -> String {
    addresses.iter().fold(String::new(), |pairs, address| format!("{pairs} {name}={address}"))
}

fn format_addresses(addresses: &[impl Display]) -> String {
    if addresses.is_empty() {
        return "off".to_owned();
    }
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Prints `text` and flushes. Errors are ignored, because a closed stdout is no reason to stop
/// serving.
fn print_and_flush_stdout(text: &str) {
    let mut out = std::io::stdout().lock();
    let text = if out.is_terminal() {
        escape_for_terminal(text.as_bytes(), &['\n'])
    } else {
        text.to_owned()
    };
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
