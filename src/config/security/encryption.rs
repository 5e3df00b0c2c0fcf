//! Reads the gossip encryption settings (`encrypt` and related keys).

use lictor_base::model::cluster::gossip_key::GossipKey;

use crate::build::{report_error_at_key, set_if_some};
use crate::read::{self, Diagnostics};
use crate::schema::keys::UNPROTECTED_KEY;
use crate::syntax::value::ConfigValue;

/// Gossip encryption settings. Turning off `verifies_incoming` and `encrypts_outgoing` allows
/// gossip with agents that have no key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipEncryption {
    /// The key shared by all agents.
    pub key: GossipKey,
    /// Whether unencrypted incoming messages are rejected.
    pub verifies_incoming: bool,
    pub encrypts_outgoing: bool,
    /// Whether keyring changes survive a restart (the inverse of `disable_keyring_file`).
    pub persists_keyring: bool,
}

/// Reads the encryption key and its options. Returns `None` if the key is empty or invalid, or if
/// `run_without_protection` is set.
pub(crate) fn read_gossip_encryption(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> Option<GossipEncryption> {
    let text = read::get_str(root, "encrypt");
    if text.is_empty() {
        return None;
    }
    if read::get_bool(root, UNPROTECTED_KEY) == Some(true) {
        // Earlier lictor versions did not encrypt gossip, so the other agents of such a cluster
        // still use plaintext. `run_without_protection` keeps encryption off after an upgrade.
        let text = format!(
            "gossip encryption is disabled by `{UNPROTECTED_KEY}`: remove it to enable encryption"
        );
        diagnostics.warn(read::key_location(root, UNPROTECTED_KEY), text);
        return None;
    }
    let key = match GossipKey::new(text) {
        Ok(key) => key,
        Err(error) => {
            report_error_at_key(diagnostics, root, "encrypt", &error.to_string());
            return None;
        }
    };
    let persists_keyring = read::get_bool(root, "disable_keyring_file") != Some(true);
    let mut encryption = GossipEncryption {
        key,
        verifies_incoming: true,
        encrypts_outgoing: true,
        persists_keyring,
    };
    set_if_some(&mut encryption.verifies_incoming, read::get_bool(root, "encrypt_verify_incoming"));
    set_if_some(&mut encryption.encrypts_outgoing, read::get_bool(root, "encrypt_verify_outgoing"));
    Some(encryption)
}
