//! Canonical Value → how agents encrypt what they tell each other (`encrypt…`).

use lictor_base::model::gossip_key::GossipKey;

use crate::build::{note, set};
use crate::keys::ACCEPTS;
use crate::read::{self, Notes};
use crate::value::Value;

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
    pub keeps_changes: bool,
}

/// Reads the key and its two flags. An empty key means none.
pub(crate) fn settings(notes: &mut Notes, root: &Value) -> Option<GossipEncryption> {
    let text = read::text(root, "encrypt");
    if text.is_empty() {
        return None;
    }
    if read::flag(root, ACCEPTS) == Some(true) {
        // Such an agent talked openly before there was encryption, and so do those that it knows.
        let text = format!("gossip stays open, because of `{ACCEPTS}`: remove it to encrypt");
        notes.warn(read::place(root, ACCEPTS), text);
        return None;
    }
    let key = match GossipKey::new(text) {
        Ok(key) => key,
        Err(fault) => {
            note(notes, root, "encrypt", &fault.to_string());
            return None;
        }
    };
    let keeps_changes = read::flag(root, "disable_keyring_file") != Some(true);
    let mut encryption =
        GossipEncryption { key, verifies_incoming: true, encrypts_outgoing: true, keeps_changes };
    set(&mut encryption.verifies_incoming, read::flag(root, "encrypt_verify_incoming"));
    set(&mut encryption.encrypts_outgoing, read::flag(root, "encrypt_verify_outgoing"));
    Some(encryption)
}
