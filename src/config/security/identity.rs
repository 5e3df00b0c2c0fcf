//! Adds the settings of an enrolled agent to the merged document, and rejects contradicting ones.
//!
//! The configuration summary is built earlier, so a reload never reports these settings as changed.

use std::net::SocketAddr;
use std::sync::Arc;

use lictor_base::model::cluster::enrolment::Membership;

use crate::error::{ConfigError, SourceLocation};
use crate::read::{self, Diagnostics};
use crate::schema::keys::UNPROTECTED_KEY;
use crate::syntax::value::{ConfigValue, ValueKind};

/// Adds the names, gossip key and server addresses from the identity file at `file`.
pub(crate) fn apply_membership(
    diagnostics: &mut Diagnostics,
    root: &mut ConfigValue,
    membership: &Membership,
    file: &SourceLocation,
) {
    let fixed = [
        ("node_name", membership.node.as_str()),
        ("datacenter", membership.datacenter.as_str()),
        ("domain", membership.domain.as_str()),
        ("server", if membership.is_server { "true" } else { "false" }),
    ];
    let normalize = |text: &str| text.trim_matches('.').to_lowercase();
    for (key, enrolled) in fixed {
        if let Some((configured, location)) = find_setting(root, key)
            && normalize(configured) != normalize(enrolled)
        {
            let text =
                format!("`{key}` is `{configured}`, but this agent enrolled with `{enrolled}`");
            let hint = format!("remove the setting; {file} provides it");
            diagnostics.report(ConfigError::at(location, text).with_hint(hint), "");
        }
    }
    set(root, &file.source, "node_name", membership.node.as_str());
    set(root, &file.source, "datacenter", membership.datacenter.as_str());
    set(root, &file.source, "domain", membership.domain.as_str());
    set(root, &file.source, "server", membership.is_server);
    // A configured key takes precedence, for an agent that cannot fetch the keys after a rotation.
    if find_setting(root, "encrypt").is_none()
        && let Some(key) = membership.gossip_keys.first()
    {
        set(root, &file.source, "encrypt", key.to_string().as_str());
    }
    for server in &membership.servers {
        let address = SocketAddr::new(server.ip, server.gossip_port).to_string();
        let entry = ConfigValue { kind: ValueKind::Text(address), location: file.clone() };
        set(root, &file.source, "retry_join", ValueKind::List(vec![entry]));
    }
}

/// Enables ACLs, and rejects the settings that would weaken or replace the protection of an
/// enrolled cluster. The `tls` module does the same for the TLS settings.
pub(crate) fn apply_protection(diagnostics: &mut Diagnostics, root: &mut ConfigValue) {
    for (key, required, reason) in RESTRICTED_SETTINGS {
        if let Some((configured, location)) = find_setting(root, key)
            && !configured.eq_ignore_ascii_case(required)
        {
            diagnostics.report(conflict_error(location, key, reason), "");
        }
    }
    // Before it enrols with a join token, an agent may not know its datacenter.
    let datacenter = match find_setting(root, "datacenter") {
        Some((name, _)) => Some(name),
        None => (read::get_bool(root, "init") == Some(true)).then_some("dc1"),
    };
    for key in ["primary_datacenter", "acl_datacenter"] {
        if let Some((primary, location)) = find_setting(root, key)
            && datacenter.is_some_and(|name| !name.eq_ignore_ascii_case(primary))
        {
            let reason = "an enrolled cluster cannot be federated with another datacenter";
            diagnostics.report(conflict_error(location, key, reason), "");
        }
    }
    set(root, "enrolment", "acl.enabled", true);
    set(root, "enrolment", "acl.default_policy", "deny");
    if find_setting(root, "acl.dns_reads_all").is_none() {
        set(root, "enrolment", "acl.dns_reads_all", true);
    }
}

/// Creates the error for a setting that an enrolled agent cannot have.
pub(crate) fn conflict_error(location: &SourceLocation, key: &str, reason: &str) -> ConfigError {
    ConfigError::at(location, format!("`{key}` conflicts with enrolment: {reason}"))
}

/// Sets the dotted `key`, or appends to it if it is a list. Errors name `source` as its origin.
pub(crate) fn set(root: &mut ConfigValue, source: &str, key: &str, value: impl Into<ValueKind>) {
    let location = SourceLocation::whole_source(&Arc::from(source));
    root.merge(ConfigValue { kind: value.into(), location }.nest_under(key));
}

/// Returns the string or boolean at the dotted `key`. An empty string counts as unset.
fn find_setting<'a>(root: &'a ConfigValue, key: &str) -> Option<(&'a str, &'a SourceLocation)> {
    let value = key.split('.').try_fold(root, ConfigValue::get)?;
    let text = match &value.kind {
        ValueKind::Bool(true) => "true",
        ValueKind::Bool(false) => "false",
        _ => read::as_str(value)?,
    };
    (!text.is_empty()).then_some((text, &value.location))
}

/// The settings that enrolment restricts: the key, its only allowed value, and the reason.
const RESTRICTED_SETTINGS: [(&str, &str, &str); 13] = [
    (UNPROTECTED_KEY, "false", "an enrolled cluster is always protected"),
    ("encrypt_verify_incoming", "true", ENCRYPTS_GOSSIP),
    ("encrypt_verify_outgoing", "true", ENCRYPTS_GOSSIP),
    ("auto_encrypt.allow_tls", "false", HAS_CERTIFICATES),
    ("auto_encrypt.tls", "false", HAS_CERTIFICATES),
    ("acl.enabled", "true", DENIES_BY_DEFAULT),
    ("acl.default_policy", "deny", DENIES_BY_DEFAULT),
    ("acl_default_policy", "deny", DENIES_BY_DEFAULT),
    ("acl.tokens.agent", "", HAS_AGENT_TOKEN),
    ("acl_agent_token", "", HAS_AGENT_TOKEN),
    ("acl.tokens.initial_management", "", HAS_MANAGEMENT_TOKEN),
    ("acl.tokens.master", "", HAS_MANAGEMENT_TOKEN),
    ("acl_master_token", "", HAS_MANAGEMENT_TOKEN),
];

const ENCRYPTS_GOSSIP: &str = "an enrolled cluster always encrypts gossip";

const HAS_CERTIFICATES: &str = "an enrolled cluster issues certificates only to its machines";

const DENIES_BY_DEFAULT: &str = "an enrolled cluster has ACLs with the default policy `deny`";

const HAS_AGENT_TOKEN: &str = "the servers issue the agent token";

const HAS_MANAGEMENT_TOKEN: &str = "`init` generates the management token";
