//! Canonical Value → how agents encrypt what they tell each other (`encrypt…`).

use lictor_base::model::gossip_key::GossipKey;

use crate::build::{report_at_key, set_if_some};
use crate::keys::UNPROTECTED_KEY;
use crate::read::{self, Diagnostics};
use crate::value::ConfigValue;

/// How gossip is encrypted. Without one of the flags, agents that have no key yet can still take part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipEncryption {
    /// What all agents share.
    pub key: GossipKey,
    /// Whether messages must be encrypted.
    pub verifies_incoming: bool,
    /// Whether this agent encrypts its own.
    pub encrypts_outgoing: bool,
    /// Whether keys that change while it runs are there after a restart (`disable_keyring_file`).
    pub persists_keyring: bool,
}

/// Reads the key and its two flags. An empty key means none.
pub(crate) fn read_encryption(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> Option<GossipEncryption> {
    let text = read::get_str(root, "encrypt");
    if text.is_empty() {
        return None;
    }
    if read::get_bool(root, UNPROTECTED_KEY) == Some(true) {
        // Such an agent talked openly before there was encryption, and so do those that it knows.
        let text =
            format!("gossip stays open, because of `{UNPROTECTED_KEY}`: remove it to encrypt");
        diagnostics.warn(read::key_location(root, UNPROTECTED_KEY), text);
        return None;
    }
    let key = match GossipKey::new(text) {
        Ok(key) => key,
        Err(error) => {
            report_at_key(diagnostics, root, "encrypt", &error.to_string());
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
