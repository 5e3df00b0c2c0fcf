//! Reads the `auto_encrypt` block, and reports `auto_config` on client agents.

use std::net::IpAddr;

use lictor_base::model::config::tls::Issuance;

use crate::config::Config;
use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::security::enrolment::LoadPurpose;
use crate::syntax::value::{ConfigValue, ValueKind};

/// Determines where the agent's certificate comes from. `config` must already have the agent's
/// role, enrolment settings and ACL settings.
pub(crate) fn read_issuance(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &Config,
) -> Issuance {
    if config.enrolment.is_enabled() {
        return Issuance::Enrolled;
    }
    let Some(block) = root.get("auto_encrypt") else { return Issuance::Files };
    let is_on = |key: &str| read::get_bool(block, key) == Some(true);
    let (key, other_key, role) = if config.server {
        ("allow_tls", "tls", "server")
    } else {
        ("tls", "allow_tls", "client agent")
    };
    if is_on(other_key) {
        let text = format!("`auto_encrypt.{other_key}` has no effect on a {role}");
        diagnostics.warn(read::key_location(block, other_key), text);
    }
    if is_on("allow_tls") && !config.acl.enabled {
        let text = "without ACLs, `auto_encrypt.allow_tls` issues a client certificate to any \
                    host that can reach the RPC port";
        diagnostics.warn(read::key_location(block, "allow_tls"), text);
    }
    let ip_san = read_ip_san(diagnostics, block);
    match (is_on(key), config.server) {
        (false, _) => Issuance::Files,
        (true, true) => Issuance::AutoEncryptServer,
        (true, false) => {
            Issuance::AutoEncryptClient { dns_san: read::get_strings(block, "dns_san"), ip_san }
        }
    }
}

/// Reads `ip_san`. An invalid address is only a warning, as in Consul.
fn read_ip_san(diagnostics: &mut Diagnostics, block: &ConfigValue) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for item in read::get_list(block, "ip_san") {
        let text = read::as_str(item).unwrap_or_default();
        match text.parse() {
            Ok(address) => addresses.push(address),
            Err(_) => diagnostics.warn(
                &item.location,
                format!("`auto_encrypt.ip_san`: `{text}` is not an IP address and is ignored"),
            ),
        }
    }
    addresses
}

/// Reports `auto_config.enabled`: such a client lacks the certificate, gossip key and token that it
/// expects from the servers. Only validation fails, because the agent can still answer from its files.
pub(crate) fn report_auto_config(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    purpose: LoadPurpose<'_>,
) {
    let Some(value) = root.get("auto_config") else { return };
    // The block has no schema, so it is not in canonical form.
    let blocks = match &value.kind {
        ValueKind::List(blocks) | ValueKind::Blocks(blocks) => blocks.as_slice(),
        _ => std::slice::from_ref(value),
    };
    let mut fields = blocks.iter().flat_map(ConfigValue::fields);
    if let Some(field) = fields.rfind(|field| field.key.eq_ignore_ascii_case("enabled"))
        && field.value.kind == ValueKind::Bool(true)
    {
        let location = &field.value.location;
        let text = "`auto_config` is not supported";
        let hint = "use a join token (`lictor help invite`) or `auto_encrypt`";
        if purpose == LoadPurpose::Validation {
            diagnostics.report(ConfigError::at(location, text).with_hint(hint), "");
        } else {
            let effect = "this agent receives no certificate, gossip key or token from it";
            diagnostics.warn(location, format!("{text}, so {effect}; {hint}"));
        }
    }
}
