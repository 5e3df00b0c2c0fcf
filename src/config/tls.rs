//! Canonical Value → how connections are encrypted: `ca_file`, `verify_incoming`…, and the same in `tls`.

use std::path::PathBuf;

use lictor_base::model::tls_config::{CIPHER_SUITES, TlsConfig, TlsFiles};

use crate::config::Ports;
use crate::fault::ConfigError;
use crate::keys::ACCEPTS;
use crate::read::{self, Notes};
use crate::value::Value;

/// The settings for one purpose: what is stated for it counts before `tls.defaults`, and that before the whole file.
struct Layers<'a> {
    root: &'a Value,
    objects: Vec<&'a Value>,
    /// The key that asks these clients for certificates, if one does.
    verifying: Option<&'static str>,
}

/// Reads all of it. Without a certificate of its own, an agent answers no HTTPS.
pub(crate) fn settings(notes: &mut Notes, root: &Value, ports: &mut Ports) -> TlsConfig {
    let mut config = of_agents_and_api(notes, root, &mut ports.https);
    if let Some(stated) = root.entry("dns_config")
        && read::flag(stated, "https") == Some(true)
    {
        config.https_has_dns = true;
        let place = || read::place(stated, "https");
        if ports.https.is_none() {
            let text = "nothing answers DNS over HTTPS: it needs `ports.https`, `cert_file` and `key_file`";
            notes.warn(place(), text);
        } else if config.https.verify_incoming {
            let text =
                "HTTPS asks clients for a certificate, so browsers cannot use DNS over HTTPS";
            notes.warn(place(), text);
        }
    }
    config.dns = ports.dns_tls.or(ports.dns_quic).map(|_| Layers::of_dns(root).files(notes));
    if config.dns.as_ref().is_some_and(|files| files.cert_file.is_none()) {
        let text = "without `cert_file`, DNS over TLS and QUIC has a certificate that no client can verify";
        notes.warn(read::place(root, "ports"), text);
    }
    config
}

fn of_agents_and_api(notes: &mut Notes, root: &Value, https: &mut Option<u16>) -> TlsConfig {
    if read::flag(root, ACCEPTS) == Some(true) {
        // Such an agent ran before there was TLS, and so did those that it knows.
        if KEYS.iter().any(|key| root.entry(key).is_some()) {
            let text = format!("connections stay open, because of `{ACCEPTS}`: remove it for TLS");
            notes.warn(read::place(root, ACCEPTS), text);
        }
        *https = None;
        return TlsConfig::default();
    }
    let rpc = Layers::new(root, "internal_rpc", "verify_incoming_rpc");
    let for_api = Layers::new(root, "https", "verify_incoming_https");
    let verify_server_hostname = rpc.flag("verify_server_hostname");
    let config = TlsConfig {
        rpc: rpc.files(notes),
        https: for_api.files(notes),
        // A name counts only in a certificate that is checked.
        verify_outgoing: rpc.flag("verify_outgoing") || verify_server_hostname,
        verify_server_hostname,
        checks_use_agent_tls: read::flag(root, "enable_agent_tls_for_checks") == Some(true),
        ..TlsConfig::default()
    };
    if config.verify_outgoing && !config.rpc.has_ca() {
        let key = if verify_server_hostname { "verify_server_hostname" } else { "verify_outgoing" };
        let text = "needs `ca_file` or `ca_path`: who issues the certificates of servers";
        rpc.problem(notes, key, &format!("`{key}` {text}"));
    }
    if https.is_some() && config.https.cert_file.is_none() {
        let text = "nothing answers HTTPS: `ports.https` needs `cert_file` and `key_file`";
        notes.warn(read::place(root, "ports"), text);
        *https = None;
    }
    config
}

impl<'a> Layers<'a> {
    /// `verifies_own` is the flag of the whole file that asks only these clients for certificates.
    fn new(root: &'a Value, purpose: &str, verifies_own: &'static str) -> Self {
        let layers = Self::unverified(root, purpose);
        let general = layers.flag(VERIFY_INCOMING).then_some(VERIFY_INCOMING);
        let own = (read::flag(root, verifies_own) == Some(true)).then_some(verifies_own);
        Self { verifying: general.or(own), ..layers }
    }

    /// Stub resolvers have no certificate, so only `tls.dns` itself can ask them for one.
    fn of_dns(root: &'a Value) -> Self {
        let own = root.entry("tls").and_then(|tls| read::flag(tls.entry("dns")?, VERIFY_INCOMING));
        let verifying = (own == Some(true)).then_some(VERIFY_INCOMING);
        Self { verifying, ..Self::unverified(root, "dns") }
    }

    fn unverified(root: &'a Value, purpose: &str) -> Self {
        let tls = root.entry("tls");
        let objects = [purpose, "defaults"].into_iter().filter_map(|key| tls?.entry(key));
        Self { root, objects: objects.collect(), verifying: None }
    }

    /// The first of the objects that states a key.
    fn stating(&self, key: &str) -> Option<&'a Value> {
        let objects = self.objects.iter().copied().chain([self.root]);
        objects.into_iter().find(|object| object.entry(key).is_some())
    }

    fn flag(&self, key: &str) -> bool {
        self.stating(key).and_then(|object| read::flag(object, key)).unwrap_or(false)
    }

    fn text(&self, key: &str) -> &'a str {
        self.stating(key).map(|object| read::text(object, key)).unwrap_or_default()
    }

    fn path(&self, key: &str) -> Option<PathBuf> {
        Some(self.text(key)).filter(|text| !text.is_empty()).map(PathBuf::from)
    }

    /// Notes a fault, once for all purposes that it is about.
    fn problem(&self, notes: &mut Notes, key: &str, text: &str) {
        let place = read::place(self.stating(key).unwrap_or(self.root), key);
        let fault = ConfigError::at(place, text);
        if notes.problems.iter().all(|problem| problem.fault != fault) {
            notes.problem(fault, "");
        }
    }

    fn files(&self, notes: &mut Notes) -> TlsFiles {
        let files = TlsFiles {
            ca_file: self.path("ca_file"),
            ca_path: self.path("ca_path"),
            cert_file: self.path("cert_file"),
            key_file: self.path("key_file"),
            verify_incoming: self.verifying.is_some(),
            needs_tls13: self.needs_tls13(notes),
            cipher_suites: self.cipher_suites(notes),
        };
        if files.cert_file.is_some() != files.key_file.is_some() {
            let key = if files.cert_file.is_some() { "cert_file" } else { "key_file" };
            self.problem(notes, key, "`cert_file` and `key_file` belong together");
        }
        if let Some(key) = self.verifying {
            if !files.has_ca() {
                let text = "needs `ca_file` or `ca_path`: who issues the certificates of others";
                self.problem(notes, key, &format!("`{key}` {text}"));
            }
            if files.cert_file.is_none() {
                let text = "needs `cert_file` and `key_file`: this agent's own certificate";
                self.problem(notes, key, &format!("`{key}` {text}"));
            }
        }
        files
    }

    fn needs_tls13(&self, notes: &mut Notes) -> bool {
        let text = self.text("tls_min_version");
        match text.to_ascii_lowercase().as_str() {
            "tls13" | "tlsv1_3" => true,
            // There is nothing older than TLS 1.2 here.
            "" | "tls10" | "tls11" | "tls12" | "tlsv1_0" | "tlsv1_1" | "tlsv1_2" | "tls_auto" => {
                false
            }
            _ => {
                let text = format!("`{text}` is no version of TLS; write tls12 or tls13");
                self.problem(notes, "tls_min_version", &text);
                false
            }
        }
    }

    /// The suites that are stated and offered here. Consul knows others, too, which are left out; where none remains,
    /// all that are safe are offered.
    fn cipher_suites(&self, notes: &mut Notes) -> Vec<String> {
        let key = "tls_cipher_suites";
        let Some(object) = self.stating(key) else { return Vec::new() };
        let text = read::text(object, key);
        let mut suites = Vec::new();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let name = name.to_ascii_uppercase();
            // Go leaves the end of some out.
            let is_it =
                |known: &str| known == name || known.strip_suffix("_SHA256") == Some(name.as_str());
            match CIPHER_SUITES.into_iter().find(|known| is_it(known)) {
                Some(known) => suites.push(known.to_owned()),
                None if name.starts_with("TLS_") => {
                    let place = read::place(object, key);
                    let text = format!("`{name}` is left out: it is unknown, or not safe any more");
                    if !notes.warnings.contains(&format!("{place}: {text}")) {
                        notes.warn(place, text);
                    }
                }
                None => self.problem(notes, key, &format!("`{name}` is no cipher suite")),
            }
        }
        suites
    }
}

const VERIFY_INCOMING: &str = "verify_incoming";

/// The keys that ask for TLS.
const KEYS: [&str; 9] = [
    "tls",
    "ca_file",
    "ca_path",
    "cert_file",
    "verify_incoming",
    "verify_incoming_rpc",
    "verify_incoming_https",
    "verify_outgoing",
    "verify_server_hostname",
];
