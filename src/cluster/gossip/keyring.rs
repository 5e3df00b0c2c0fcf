//! Encrypts and decrypts gossip messages with AES-GCM, using keys shared by all agents of the pool.
//!
//! An encrypted message consists of a nonce, the ciphertext and an authentication tag. While
//! encryption is being enabled, an agent may also accept and send plaintext. During key rotation it
//! has several keys: the first (primary) key encrypts, and all keys decrypt.

use std::borrow::Cow;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use lictor_base::model::cluster::gossip_key::{GossipKey, KeyringOperation, KeyringReport};
use parking_lot::Mutex;
use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::gossip::key_file;
use crate::gossip::wire::{ENCRYPTED_BYTE, VERSION_BYTE, WireFormatError};

/// The encryption keys and settings of a pool. Clones share the keys.
#[derive(Clone, Default)]
pub struct Keyring(Option<Arc<KeyringInner>>);

struct KeyringInner {
    /// Never empty. The first is the primary key.
    keys: ArcSwap<Vec<KeyringEntry>>,
    random: SystemRandom,
    accepts_plain: bool,
    sends_plain: bool,
    /// The file in which key changes are persisted, if any. The lock also serializes key changes.
    file: Mutex<Option<PathBuf>>,
}

#[derive(Clone)]
struct KeyringEntry {
    secret: GossipKey,
    cipher: Arc<LessSafeKey>,
}

impl KeyringEntry {
    fn new(key: &GossipKey) -> Option<Self> {
        let algorithm = if key.as_bytes().len() == 16 { &AES_128_GCM } else { &AES_256_GCM };
        // A `GossipKey` is always 16 or 32 bytes long.
        let cipher = UnboundKey::new(algorithm, key.as_bytes()).ok().map(LessSafeKey::new)?;
        Some(Self { secret: key.clone(), cipher: Arc::new(cipher) })
    }
}

impl Keyring {
    /// Creates a keyring with one key. The flags control whether plaintext messages are accepted
    /// and sent.
    #[must_use]
    pub fn new(key: &GossipKey, accepts_plain: bool, sends_plain: bool) -> Self {
        Self::with_file(key, accepts_plain, sends_plain, None)
    }

    /// Creates a keyring that persists key changes in `file`. Keys already in the file take
    /// precedence over `key`, since they result from changes at runtime.
    #[must_use]
    pub fn with_file(
        key: &GossipKey,
        accepts_plain: bool,
        sends_plain: bool,
        file: Option<PathBuf>,
    ) -> Self {
        let persisted = file.as_deref().map_or_default(key_file::load_keys);
        if let Some(file) = &file
            && !persisted.is_empty()
            && !persisted.contains(key)
        {
            tracing::warn!(
                "`encrypt` is ignored: {} contains different keys, set with `lictor keyring`",
                file.display()
            );
        }
        let keys: Vec<KeyringEntry> = persisted.iter().filter_map(KeyringEntry::new).collect();
        let keys =
            if keys.is_empty() { KeyringEntry::new(key).into_iter().collect() } else { keys };
        let random = SystemRandom::new();
        let keys = ArcSwap::from_pointee(keys);
        let file = Mutex::new(file);
        Self(Some(Arc::new(KeyringInner { keys, random, accepts_plain, sends_plain, file })))
    }

    /// Returns whether a key is configured, even if plaintext is still allowed.
    #[must_use]
    pub fn has_keys(&self) -> bool {
        self.0.is_some()
    }

    /// Lists or changes the keys. The error messages match Consul's.
    pub(in crate::gossip) fn list_or_change_keys(
        &self,
        operation: &KeyringOperation,
    ) -> KeyringReport {
        let Some(encryption) = &self.0 else {
            let refusal = Some("Keyring is empty (encryption not enabled)".to_owned());
            return KeyringReport { keys: Vec::new(), refusal };
        };
        let file = encryption.file.lock();
        let before = encryption.keys.load_full();
        let position = |key: &GossipKey| before.iter().position(|entry| entry.secret == *key);
        let mut keys = before.to_vec();
        let mut refusal = None;
        match operation {
            KeyringOperation::Install(key) if position(key).is_none() => {
                keys.extend(KeyringEntry::new(key));
            }
            KeyringOperation::List | KeyringOperation::Install(_) => {}
            KeyringOperation::Use(key) => match position(key) {
                Some(position) => keys.swap(0, position),
                None => refusal = Some("Requested key is not in the keyring"),
            },
            KeyringOperation::Remove(key) => match position(key) {
                Some(0) => refusal = Some("Removing the primary key is not allowed"),
                Some(position) => drop(keys.remove(position)),
                None => {}
            },
        }
        let secrets: Vec<GossipKey> = keys.iter().map(|key| key.secret.clone()).collect();
        let mut refusal = refusal.map(str::to_owned);
        if !secrets.iter().eq(before.iter().map(|key| &key.secret)) {
            encryption.keys.store(Arc::new(keys));
            let persisted = file.as_deref().map(|file| key_file::save_keys(file, &secrets));
            if let Some(Err(error)) = persisted {
                refusal = Some(format!(
                    "applied, but the change cannot be saved and will be lost on restart: {error}"
                ));
            }
        }
        KeyringReport { keys: secrets, refusal }
    }

    /// Encrypts an outgoing datagram, or returns it unchanged if this agent sends plaintext.
    pub(in crate::gossip) fn encrypt_datagram(&self, datagram: Vec<u8>) -> Vec<u8> {
        let encrypted = datagram.get(1..).and_then(|rest| self.encrypt_if_enabled(rest));
        match encrypted {
            Some(encrypted) => [&[ENCRYPTED_BYTE], &*encrypted].concat(),
            None => datagram,
        }
    }

    /// Decrypts an incoming datagram. A plaintext datagram is returned unchanged, if allowed.
    pub(in crate::gossip) fn decrypt_datagram<'a>(
        &self,
        datagram: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, WireFormatError> {
        match datagram.split_first() {
            Some((&ENCRYPTED_BYTE, encrypted)) => {
                Ok(Cow::Owned([&[VERSION_BYTE], &*self.decrypt_body(encrypted)?].concat()))
            }
            Some(_) => self.check_plaintext_allowed().map(|()| Cow::Borrowed(datagram)),
            None => Ok(Cow::Borrowed(datagram)),
        }
    }

    /// Encrypts a message body, which excludes the leading version byte. Returns `None` if this
    /// agent sends plaintext.
    pub(in crate::gossip) fn encrypt_if_enabled(&self, body: &[u8]) -> Option<Vec<u8>> {
        let sends_plain = self.0.as_ref().is_none_or(|encryption| encryption.sends_plain);
        if sends_plain { None } else { self.encrypt_body(body) }
    }

    /// Encrypts `body` even if this agent normally sends plaintext. Returns `None` if there is no
    /// key.
    pub(in crate::gossip) fn encrypt_body(&self, body: &[u8]) -> Option<Vec<u8>> {
        let encryption = self.0.as_ref()?;
        let mut nonce = [0; NONCE_LEN];
        encryption.random.fill(&mut nonce).ok()?;
        let mut encrypted = body.to_vec();
        let number = Nonce::assume_unique_for_key(nonce);
        let keys = encryption.keys.load();
        keys.first()?.cipher.seal_in_place_append_tag(number, Aad::empty(), &mut encrypted).ok()?;
        Some([&nonce[..], &encrypted].concat())
    }

    pub(in crate::gossip) fn decrypt_body(
        &self,
        encrypted: &[u8],
    ) -> Result<Vec<u8>, WireFormatError> {
        let encryption = self.0.as_ref().ok_or(WireFormatError::MissingKey)?;
        let (nonce, body) = encrypted.split_first_chunk().ok_or(WireFormatError::WrongKey)?;
        for key in &**encryption.keys.load() {
            // Decrypt a copy, since a failed attempt overwrites the buffer.
            let mut body = body.to_vec();
            let nonce = Nonce::assume_unique_for_key(*nonce);
            if let Ok(plaintext) = key.cipher.open_in_place(nonce, Aad::empty(), &mut body) {
                let length = plaintext.len();
                body.truncate(length);
                return Ok(body);
            }
        }
        Err(WireFormatError::WrongKey)
    }

    /// Returns an error if this agent accepts only encrypted messages.
    pub(in crate::gossip) fn check_plaintext_allowed(&self) -> Result<(), WireFormatError> {
        match &self.0 {
            Some(encryption) if !encryption.accepts_plain => Err(WireFormatError::Unencrypted),
            Some(_) | None => Ok(()),
        }
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if self.0.is_some() { "Keyring(hidden key)" } else { "Keyring(none)" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_keyring(byte: u8, accepts_plain: bool, sends_plain: bool) -> Keyring {
        let key = GossipKey::from_bytes(&[byte; 32]).unwrap();
        Keyring::new(&key, accepts_plain, sends_plain)
    }

    #[test]
    fn decryption_requires_matching_key() {
        let one = test_keyring(1, false, false);
        let other = test_keyring(2, false, false);
        let datagram = vec![VERSION_BYTE, 1, 2, 3];
        let encrypted = one.encrypt_datagram(datagram.clone());
        assert_ne!(encrypted, one.encrypt_datagram(datagram.clone()), "nonces must not repeat");
        assert_eq!(one.decrypt_datagram(&encrypted).as_deref(), Ok(&datagram[..]));
        assert_eq!(other.decrypt_datagram(&encrypted), Err(WireFormatError::WrongKey));
        assert_eq!(
            Keyring::default().decrypt_datagram(&encrypted),
            Err(WireFormatError::MissingKey)
        );
        for at in 1..encrypted.len() {
            let mut damaged = encrypted.clone();
            damaged[at] ^= 1;
            assert_eq!(one.decrypt_datagram(&damaged), Err(WireFormatError::WrongKey), "{at}");
            assert_eq!(
                one.decrypt_datagram(&encrypted[..at]),
                Err(WireFormatError::WrongKey),
                "{at}"
            );
        }
    }

    #[test]
    fn key_rotation_does_not_interrupt_traffic() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("serf/local.keyring");
        let key = |byte| GossipKey::from_bytes(&[byte; 32]).unwrap();
        let one = test_keyring(1, false, false);
        let other = test_keyring(1, false, false);
        let persisted = Keyring::with_file(&key(1), false, false, Some(file.clone()));
        let operations = [
            KeyringOperation::Install(key(2)),
            KeyringOperation::Use(key(2)),
            KeyringOperation::Remove(key(1)),
        ];
        for (operation, count) in operations.iter().zip([2, 2, 1]) {
            for agent in [&one, &persisted, &other] {
                let report = agent.list_or_change_keys(operation);
                assert_eq!((report.keys.len(), report.refusal), (count, None), "{operation:?}");
                // Agents that have applied the keyring operation can still communicate with those
                // that have not.
                for (from, to) in [(&one, &other), (&other, &persisted), (&persisted, &one)] {
                    let datagram = vec![VERSION_BYTE, 1];
                    assert_eq!(
                        to.decrypt_datagram(&from.encrypt_datagram(datagram.clone())).as_deref(),
                        Ok(&*datagram)
                    );
                }
            }
        }
        let refused = persisted.list_or_change_keys(&KeyringOperation::Remove(key(2)));
        assert_eq!(refused.refusal.as_deref(), Some("Removing the primary key is not allowed"));
        let restarted = Keyring::with_file(&key(1), false, false, Some(file));
        assert_eq!(restarted.list_or_change_keys(&KeyringOperation::List).keys, [key(2)]);
    }

    #[test]
    fn plaintext_is_accepted_during_encryption_rollout() {
        let datagram = vec![VERSION_BYTE, 1, 2, 3];
        let strict = test_keyring(1, false, false);
        assert_eq!(strict.decrypt_datagram(&datagram), Err(WireFormatError::Unencrypted));
        let lenient = test_keyring(1, true, true);
        assert_eq!(lenient.encrypt_datagram(datagram.clone()), datagram);
        assert_eq!(lenient.decrypt_datagram(&datagram).as_deref(), Ok(&datagram[..]));
        assert_eq!(
            lenient.decrypt_datagram(&strict.encrypt_datagram(datagram.clone())).as_deref(),
            Ok(&datagram[..])
        );
    }
}
