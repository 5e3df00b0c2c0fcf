//! What a configuration leaves open to others: an API without access control, a server that anybody joins, and secrets in files that everybody on the
//! machine may read.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use fs_err as fs;
use lictor_state::acl::DefaultPolicy;

use crate::config::Config;
use crate::http::HttpAddress;
use crate::read::text;
use crate::value::{Kind, Value};

impl Config {
    /// What an agent with this configuration leaves open to others, in a line each.
    pub(crate) fn exposure(&self) -> Vec<String> {
        [self.open_api(), self.open_pool()].into_iter().flatten().collect()
    }

    /// A warning, where others than this machine reach the HTTP API, and nobody is asked for a token.
    fn open_api(&self) -> Option<String> {
        let http = self.http_addrs().into_iter().filter_map(|address| match address {
            HttpAddress::Ip(ip) => Some(ip),
            HttpAddress::Socket(_) => None,
        });
        let http = http.filter(|_| self.ports.http.is_some());
        let takes_all = self.ports.https.is_some() && !self.tls.https.verify_incoming;
        let https = self.https_addrs().iter().copied().filter(|_| takes_all);
        let open = http.chain(https).find(|ip: &IpAddr| !ip.is_loopback());
        let open = open.filter(|_| self.http.writers.is_empty())?;
        let advice = match (self.acl.enabled, self.acl.default) {
            (true, DefaultPolicy::Deny) => return None,
            (true, DefaultPolicy::Allow) => {
                "set `acl.default_policy = \"deny\"` once all clients have tokens"
            }
            (false, _) => "`lictor help security` says how to switch access control on",
        };
        Some(format!(
            "everybody who reaches the HTTP API at {open} may write without a token: {advice}"
        ))
    }

    /// A warning, where other machines may join a server that nothing says wants any: it is alone, and listens everywhere
    /// because nobody said where. What states no `data_dir` is a part of a configuration.
    fn open_pool(&self) -> Option<String> {
        let is_whole = self.server && self.data_dir.is_some();
        let is_alone =
            self.bootstrap_expect <= 1 && self.join.names_nobody() && self.join_wan.names_nobody();
        let says_where = !self.bind_addr.is_unspecified() || self.advertise_addr.is_some();
        let is_open = is_whole && is_alone && !says_where && self.encryption.is_none();
        let ports = [self.ports.server, self.ports.serf_lan].into_iter().flatten();
        let ports: Vec<String> = ports.map(|port| port.to_string()).collect();
        (is_open && !ports.is_empty()).then(|| {
            let word = if ports.len() == 1 { "port" } else { "ports" };
            let ports = ports.join(" and ");
            format!(
                "other machines may join this server through {word} {ports}: `bind_addr = \"127.0.0.1\"` keeps them out, and `encrypt` asks them for a key"
            )
        })
    }

    /// A warning for each private key of a certificate that everybody on this machine may read.
    pub(crate) fn readable_keys(&self) -> impl Iterator<Item = String> {
        let keys: BTreeSet<&PathBuf> = self.tls.files().flat_map(|it| &it.key_file).collect();
        let readable = keys.into_iter().filter(|path| is_readable_by_all(path));
        readable.map(|path| exposed(path, "a private key"))
    }
}

/// A warning, if a document has secrets and the mode of its file lets everybody read them.
pub(crate) fn readable_secrets(path: &Path, document: &Value) -> Option<String> {
    let secrets = secrets_in(document);
    let has_some = !secrets.is_empty() && is_readable_by_all(path);
    has_some.then(|| exposed(path, &format!("secrets ({})", secrets.join(", "))))
}

fn exposed(path: &Path, what: &str) -> String {
    let path = path.display();
    format!("{path} has {what}, and its mode lets every user read it: `chmod o-r` takes that away")
}

/// The keys of a document that state secrets.
fn secrets_in(document: &Value) -> Vec<String> {
    let is_stated = |key: &&&str| !text(document, key).is_empty();
    let mut found: Vec<String> =
        SECRETS.iter().filter(is_stated).map(|key| format!("`{key}`")).collect();
    let tokens = document.entry("acl").and_then(|acl| acl.entry("tokens"));
    if let Some(Value { kind: Kind::Object(tokens), .. }) = tokens
        && tokens.iter().any(|token| token.value.kind != Kind::Text(String::new()))
    {
        found.push("`acl.tokens`".to_owned());
    }
    for key in ["service", "services", "check", "checks", "watches", "dns_keys"] {
        let Some(stated) = document.entry(key) else { continue };
        let definitions = match &stated.kind {
            Kind::List(items) | Kind::Blocks(items) => items.as_slice(),
            _ => std::slice::from_ref(stated),
        };
        if definitions.iter().any(has_secret) {
            found.push(format!("`{key}`"));
        }
    }
    found
}

/// Whether a definition has a token, a header that proves who asks, or a password in an address.
fn has_secret(value: &Value) -> bool {
    match &value.kind {
        Kind::Object(fields) => fields.iter().any(|field| {
            let is_secret = SECRET_FIELDS.iter().any(|key| field.key.eq_ignore_ascii_case(key));
            let is_stated = ![Kind::Null, Kind::Text(String::new())].contains(&field.value.kind);
            (is_secret && is_stated) || has_secret(&field.value)
        }),
        Kind::List(items) | Kind::Blocks(items) => items.iter().any(has_secret),
        Kind::Text(text) => {
            let address = text.split_once("://").and_then(|(_, rest)| rest.split('/').next());
            address.is_some_and(|address| address.contains('@'))
        }
        Kind::Null | Kind::Bool(_) | Kind::Number(_) => false,
    }
}

fn is_readable_by_all(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o004 != 0)
}

/// Keys at the top of a file that state a secret each.
const SECRETS: [&str; 6] = [
    "encrypt",
    "acl_token",
    "acl_agent_token",
    "acl_master_token",
    "acl_agent_master_token",
    "acl_replication_token",
];

/// Fields of definitions that hold a secret.
const SECRET_FIELDS: [&str; 4] = ["token", "secret", "authorization", "x-consul-token"];
