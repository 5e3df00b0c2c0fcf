//! Reads the TLS settings from the `tls` block and from top-level keys such as `ca_file`.

use std::path::PathBuf;

use lictor_base::model::config::tls::{
    CIPHER_SUITES, Issuance, KEY_EXCHANGE_GROUPS, TlsConfig, TlsFiles,
};

use crate::config::ListenerPorts;
use crate::error::{ConfigError, SourceLocation};
use crate::read::{self, Diagnostics};
use crate::schema::keys::UNPROTECTED_KEY;
use crate::security::identity::conflict_error;
use crate::syntax::value::ConfigValue;

/// The places that can configure TLS for one protocol. Its own block, such as `tls.https`,
/// overrides `tls.defaults`, which overrides top-level keys such as `ca_file`.
struct TlsLayers<'a> {
    root: &'a ConfigValue,
    objects: Vec<&'a ConfigValue>,
    /// The key that enabled client certificate verification, if any.
    verify_incoming_key: Option<&'static str>,
}

/// Reads all TLS settings. Clears `ports.https` if the agent has no certificate for HTTPS.
pub(crate) fn read_tls_config(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    issuance: Issuance,
    ports: &mut ListenerPorts,
) -> TlsConfig {
    let mut config = read_rpc_and_https_tls(diagnostics, root, issuance, &mut ports.https);
    if let Some(section) = root.get("dns_config")
        && read::get_bool(section, "https") == Some(true)
    {
        config.https_has_dns = true;
        let location = || read::key_location(section, "https");
        if ports.https.is_none() {
            let text =
                "DNS over HTTPS is disabled: it needs `ports.https`, `cert_file` and `key_file`";
            diagnostics.warn(location(), text);
        } else if config.https.verify_incoming {
            let text = "HTTPS requires client certificates, so browsers cannot use DNS over HTTPS";
            diagnostics.warn(location(), text);
        }
    }
    config.dns = ports
        .dns_tls
        .or(ports.dns_quic)
        .map(|_| TlsLayers::for_dns(root).read_tls_files(diagnostics, &Issuance::Files));
    if config.dns.as_ref().is_some_and(|files| files.cert_file.is_none()) {
        let text = "without `cert_file`, DNS over TLS and QUIC use a certificate that clients cannot verify";
        diagnostics.warn(read::key_location(root, "ports"), text);
    }
    config
}

fn read_rpc_and_https_tls(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    mut issuance: Issuance,
    https: &mut Option<u16>,
) -> TlsConfig {
    if read::get_bool(root, UNPROTECTED_KEY) == Some(true) {
        // Earlier lictor versions did not support TLS, so the other agents of such a cluster still
        // use plaintext. `run_without_protection` keeps TLS off after an upgrade.
        if TLS_KEYS.iter().any(|key| root.get(key).is_some()) {
            let text = format!("TLS is disabled by `{UNPROTECTED_KEY}`: remove it to enable TLS");
            diagnostics.warn(read::key_location(root, UNPROTECTED_KEY), text);
        }
        *https = None;
        return TlsConfig::default();
    }
    let rpc = TlsLayers::new(root, "internal_rpc", "verify_incoming_rpc");
    let for_api = TlsLayers::new(root, "https", "verify_incoming_https");
    if matches!(issuance, Issuance::AutoEncryptClient { .. })
        && ["ca_file", "ca_path"].into_iter().all(|key| rpc.get_str(key).is_empty())
    {
        let text =
            "`auto_encrypt.tls` has no effect without `ca_file` or `ca_path`: RPC is not encrypted";
        diagnostics.warn(read::key_location(root, "auto_encrypt"), text);
        issuance = Issuance::Files;
    }
    let verify_server_hostname = rpc.get_bool("verify_server_hostname");
    let mut config = TlsConfig {
        rpc: rpc.read_tls_files(diagnostics, &issuance),
        https: for_api.read_tls_files(diagnostics, &issuance),
        // Verifying the hostname requires verifying the certificate.
        verify_outgoing: rpc.get_bool("verify_outgoing") || verify_server_hostname,
        verify_server_hostname,
        checks_use_agent_tls: read::get_bool(root, "enable_agent_tls_for_checks") == Some(true),
        issuance,
        ..TlsConfig::default()
    };
    let needs_ca = "needs `ca_file` or `ca_path` to verify server certificates";
    match config.issuance {
        Issuance::Enrolled => {
            rpc.reject_conflicts_with_enrolment(diagnostics);
            if !config.https.has_ca()
                && let Some(key) = for_api.verify_incoming_key
            {
                let text = format!("`{key}` needs `tls.https.ca_file` to verify HTTPS clients");
                for_api.report_error_once(diagnostics, key, &text);
            }
            config.rpc.verify_incoming = true;
            config.verify_outgoing = true;
            config.verify_server_hostname = true;
        }
        Issuance::AutoEncryptClient { .. } => {
            // The request for a certificate carries the agent token, so always verify the server.
            config.verify_outgoing = true;
        }
        Issuance::Files | Issuance::AutoEncryptServer => {
            if config.verify_outgoing && !config.rpc.has_ca() {
                let key = if verify_server_hostname {
                    "verify_server_hostname"
                } else {
                    "verify_outgoing"
                };
                rpc.report_error_once(diagnostics, key, &format!("`{key}` {needs_ca}"));
            }
        }
    }
    if config.issuance == Issuance::AutoEncryptServer && config.rpc.cert_file.is_none() {
        let text = "`auto_encrypt.allow_tls` has no effect without `cert_file` and `key_file`";
        diagnostics.warn(read::key_location(root, "auto_encrypt"), text);
        config.issuance = Issuance::Files;
    }
    if https.is_some()
        && config.https.cert_file.is_none()
        && !has_issued_certificate(&config.issuance)
    {
        let text = "HTTPS is disabled: `ports.https` needs `cert_file` and `key_file`";
        diagnostics.warn(read::key_location(root, "ports"), text);
        *https = None;
    }
    config
}

/// Returns whether the cluster CA issues a certificate to this agent.
fn has_issued_certificate(issuance: &Issuance) -> bool {
    matches!(issuance, Issuance::AutoEncryptClient { .. } | Issuance::Enrolled)
}

impl<'a> TlsLayers<'a> {
    /// Collects the TLS settings for the protocol whose block is `tls.STANZA`.
    /// `specific_verify_key` is the top-level key that requires client certificates for this
    /// protocol only, such as `verify_incoming_https`.
    fn new(root: &'a ConfigValue, stanza: &str, specific_verify_key: &'static str) -> Self {
        let layers = Self::without_client_auth(root, stanza);
        let general = layers.get_bool(VERIFY_INCOMING).then_some(VERIFY_INCOMING);
        let specific = (read::get_bool(root, specific_verify_key) == Some(true))
            .then_some(specific_verify_key);
        Self { verify_incoming_key: general.or(specific), ..layers }
    }

    /// Collects the TLS settings for DNS. `verify_incoming` is read only from `tls.dns` and is not
    /// inherited, because stub resolvers have no client certificates.
    fn for_dns(root: &'a ConfigValue) -> Self {
        let specific =
            root.get("tls").and_then(|tls| read::get_bool(tls.get("dns")?, VERIFY_INCOMING));
        let verify_incoming_key = (specific == Some(true)).then_some(VERIFY_INCOMING);
        Self { verify_incoming_key, ..Self::without_client_auth(root, "dns") }
    }

    fn without_client_auth(root: &'a ConfigValue, stanza: &str) -> Self {
        let tls = root.get("tls");
        let objects = [stanza, "defaults"].into_iter().filter_map(|key| tls?.get(key));
        Self { root, objects: objects.collect(), verify_incoming_key: None }
    }

    /// Returns the block from which `key` is read: the first that sets it among the protocol's own
    /// block, `tls.defaults` and the top level.
    fn find_block_with_key(&self, key: &str) -> Option<&'a ConfigValue> {
        let objects = self.objects.iter().copied().chain([self.root]);
        objects.into_iter().find(|object| object.get(key).is_some())
    }

    fn get_bool(&self, key: &str) -> bool {
        self.find_block_with_key(key)
            .and_then(|object| read::get_bool(object, key))
            .unwrap_or(false)
    }

    fn get_str(&self, key: &str) -> &'a str {
        self.find_block_with_key(key).map_or_default(|object| read::get_str(object, key))
    }

    fn get_path(&self, key: &str) -> Option<PathBuf> {
        Some(self.get_str(key)).filter(|text| !text.is_empty()).map(PathBuf::from)
    }

    /// Reports an error at `key` unless the same error was already reported, which happens when
    /// several protocols inherit one invalid setting.
    fn report_error_once(&self, diagnostics: &mut Diagnostics, key: &str, text: &str) {
        let location = read::key_location(self.find_block_with_key(key).unwrap_or(self.root), key);
        let error = ConfigError::at(location, text);
        if diagnostics.errors.iter().all(|problem| problem.error != error) {
            diagnostics.report(error, "");
        }
    }

    /// Rejects the RPC settings that replace the cluster CA or turn verification off.
    fn reject_conflicts_with_enrolment(&self, diagnostics: &mut Diagnostics) {
        for key in ["ca_file", "ca_path", "cert_file", "key_file"] {
            if let Some(block) = self.find_block_with_key(key)
                && !read::get_str(block, key).is_empty()
            {
                let reason = "RPC uses the certificates of the cluster CA";
                let error = conflict_error(read::key_location(block, key), key, reason);
                diagnostics.report(error.with_hint("set it in `tls.https` or `tls.dns`"), "");
            }
        }
        let incoming = [VERIFY_INCOMING, "verify_incoming_rpc"];
        let incoming = incoming.into_iter().filter(|_| self.verify_incoming_key.is_none());
        for key in incoming.chain(["verify_outgoing", "verify_server_hostname"]) {
            if let Some(block) = self.find_block_with_key(key)
                && read::get_bool(block, key) == Some(false)
            {
                let reason = "an enrolled cluster always verifies certificates for RPC";
                diagnostics.report(conflict_error(read::key_location(block, key), key, reason), "");
            }
        }
    }

    fn read_tls_files(&self, diagnostics: &mut Diagnostics, issuance: &Issuance) -> TlsFiles {
        let files = TlsFiles {
            ca_file: self.get_path("ca_file"),
            ca_path: self.get_path("ca_path"),
            cert_file: self.get_path("cert_file"),
            key_file: self.get_path("key_file"),
            verify_incoming: self.verify_incoming_key.is_some(),
            needs_tls13: self.requires_tls13(diagnostics),
            cipher_suites: self.read_cipher_suites(diagnostics),
            key_exchange_groups: self.read_key_exchange_groups(diagnostics),
        };
        if files.cert_file.is_some() != files.key_file.is_some() {
            let key = if files.cert_file.is_some() { "cert_file" } else { "key_file" };
            self.report_error_once(
                diagnostics,
                key,
                "`cert_file` and `key_file` must be set together",
            );
        }
        if let Some(key) = self.verify_incoming_key {
            if !files.has_ca() && *issuance != Issuance::Enrolled {
                let text = "needs `ca_file` or `ca_path` to verify client certificates";
                self.report_error_once(diagnostics, key, &format!("`{key}` {text}"));
            }
            if files.cert_file.is_none() && !has_issued_certificate(issuance) {
                let text = "needs `cert_file` and `key_file` for this agent's own certificate";
                self.report_error_once(diagnostics, key, &format!("`{key}` {text}"));
            }
        }
        files
    }

    fn requires_tls13(&self, diagnostics: &mut Diagnostics) -> bool {
        let text = self.get_str("tls_min_version");
        match text.to_ascii_lowercase().as_str() {
            "tls13" | "tlsv1_3" => true,
            // TLS 1.2 is the oldest supported version, so lower minimums are raised to it.
            "" | "tls10" | "tls11" | "tls12" | "tlsv1_0" | "tlsv1_1" | "tlsv1_2" | "tls_auto" => {
                false
            }
            _ => {
                let text = format!("`{text}` is not a TLS version; write tls12 or tls13");
                self.report_error_once(diagnostics, "tls_min_version", &text);
                false
            }
        }
    }

    /// Returns the configured cipher suites that lictor supports, skipping the others that Consul
    /// accepts. An empty result enables all secure suites.
    fn read_cipher_suites(&self, diagnostics: &mut Diagnostics) -> Vec<String> {
        let key = "tls_cipher_suites";
        let Some(object) = self.find_block_with_key(key) else { return Vec::new() };
        let text = read::get_str(object, key);
        let mut suites = Vec::new();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let name = name.to_ascii_uppercase();
            // Go omits the `_SHA256` suffix from some suite names.
            let is_match =
                |suite: &str| suite == name || suite.strip_suffix("_SHA256") == Some(name.as_str());
            match CIPHER_SUITES.into_iter().find(|suite| is_match(suite)) {
                Some(suite) => suites.push(suite.to_owned()),
                None if name.starts_with("TLS_") => {
                    let text = format!("`{name}` is ignored: it is unknown or no longer secure");
                    warn_once(diagnostics, read::key_location(object, key), text);
                }
                None => {
                    self.report_error_once(
                        diagnostics,
                        key,
                        &format!("`{name}` is not a cipher suite"),
                    );
                }
            }
        }
        suites
    }

    /// Returns the configured key exchange groups that lictor supports, and warns about the others.
    /// An empty result enables all supported groups.
    fn read_key_exchange_groups(&self, diagnostics: &mut Diagnostics) -> Vec<u16> {
        let key = "tls_ecdh_curves";
        let Some(object) = self.find_block_with_key(key) else { return Vec::new() };
        let mut groups = Vec::new();
        let mut unsupported = Vec::new();
        for name in read::get_str(object, key).split(',').map(str::trim) {
            let group = KEY_EXCHANGE_GROUPS
                .into_iter()
                .find(|(_, names)| names.iter().any(|known| known.eq_ignore_ascii_case(name)));
            match group {
                Some((number, _)) => groups.push(number),
                None if name.is_empty() => {}
                None => unsupported.push(name),
            }
        }
        if !unsupported.is_empty() {
            let used = if groups.is_empty() { "X25519, P256 and P384" } else { "the other groups" };
            let text = format!(
                "`{key}`: reduced security: lictor does not support {}; key exchange uses {used}, \
                 and is not post-quantum",
                unsupported.join(", ")
            );
            warn_once(diagnostics, read::key_location(object, key), text);
        }
        groups
    }
}

/// Adds a warning unless it already exists, which happens when several protocols inherit a setting.
fn warn_once(diagnostics: &mut Diagnostics, location: &SourceLocation, text: String) {
    if !diagnostics.warnings.contains(&format!("{location}: {text}")) {
        diagnostics.warn(location, text);
    }
}

const VERIFY_INCOMING: &str = "verify_incoming";

/// The top-level keys that indicate TLS is configured.
const TLS_KEYS: [&str; 9] = [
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
