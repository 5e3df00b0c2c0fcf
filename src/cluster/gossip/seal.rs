//! Messages between agents ⇄ encrypted ones: AES-GCM with a key that all agents of the pool share.
//!
//! A sealed message is a nonce, the encrypted bytes and a tag that proves the key. While encryption is introduced, an agent
//! may accept plain messages too, and send them. While the key changes, it has several: the first encrypts, and all of them
//! decrypt.

use std::borrow::Cow;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use lictor_base::model::gossip_key::{GossipKey, KeyringOperation, KeyringReport};
use lictor_base::model::lock::lock;
use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::gossip::key_file;
use crate::gossip::wire::{SEALED_BYTE, VERSION_BYTE, VersionFault};

/// How the messages of a pool are encrypted; clones share the keys.
#[derive(Clone, Default)]
pub struct Seal(Option<Arc<Encryption>>);

struct Encryption {
    /// At least one.
    keys: ArcSwap<Vec<Key>>,
    random: SystemRandom,
    accepts_plain: bool,
    sends_plain: bool,
    /// Where changes are kept for the next start, if anywhere. Locked while keys change.
    file: Mutex<Option<PathBuf>>,
}

#[derive(Clone)]
struct Key {
    text: GossipKey,
    cipher: Arc<LessSafeKey>,
}

impl Key {
    fn new(key: &GossipKey) -> Option<Self> {
        let algorithm = if key.as_bytes().len() == 16 { &AES_128_GCM } else { &AES_256_GCM };
        // Keys have one of these two lengths.
        let cipher = UnboundKey::new(algorithm, key.as_bytes()).ok().map(LessSafeKey::new)?;
        Some(Self { text: key.clone(), cipher: Arc::new(cipher) })
    }
}

impl Seal {
    /// Encrypts with a key. Plain messages are accepted and sent as the two flags say.
    #[must_use]
    pub fn new(key: &GossipKey, accepts_plain: bool, sends_plain: bool) -> Self {
        Self::with_file(key, accepts_plain, sends_plain, None)
    }

    /// The same with the keys of a file, if it is there: they were changed while agents ran. Further changes are written to
    /// it.
    #[must_use]
    pub fn with_file(
        key: &GossipKey,
        accepts_plain: bool,
        sends_plain: bool,
        file: Option<PathBuf>,
    ) -> Self {
        let kept = file.as_deref().map(key_file::read).unwrap_or_default();
        if let Some(file) = file.as_ref().filter(|_| !kept.is_empty() && !kept.contains(key)) {
            tracing::warn!(
                "`encrypt` does not count: {} has other keys, from changes with `lictor keyring`",
                file.display()
            );
        }
        let keys: Vec<Key> = kept.iter().filter_map(Key::new).collect();
        let keys = if keys.is_empty() { Key::new(key).into_iter().collect() } else { keys };
        let random = SystemRandom::new();
        let keys = ArcSwap::from_pointee(keys);
        let file = Mutex::new(file);
        Self(Some(Arc::new(Encryption { keys, random, accepts_plain, sends_plain, file })))
    }

    /// Whether messages are encrypted, or may be.
    #[must_use]
    pub fn has_keys(&self) -> bool {
        self.0.is_some()
    }

    /// Shows or changes the keys. The texts of refusals are Consul's.
    pub(in crate::gossip) fn carry_out(&self, order: &KeyringOperation) -> KeyringReport {
        let Some(encryption) = &self.0 else {
            let refusal = Some("Keyring is empty (encryption not enabled)".to_owned());
            return KeyringReport { keys: Vec::new(), refusal };
        };
        let file = lock(&encryption.file);
        let before = encryption.keys.load_full();
        let place = |key: &GossipKey| before.iter().position(|known| known.text == *key);
        let mut keys = before.to_vec();
        let mut refusal = None;
        match order {
            KeyringOperation::Install(key) if place(key).is_none() => keys.extend(Key::new(key)),
            KeyringOperation::List | KeyringOperation::Install(_) => {}
            KeyringOperation::Use(key) => match place(key) {
                Some(place) => keys.swap(0, place),
                None => refusal = Some("Requested key is not in the keyring"),
            },
            KeyringOperation::Remove(key) => match place(key) {
                Some(0) => refusal = Some("Removing the primary key is not allowed"),
                Some(place) => drop(keys.remove(place)),
                None => {}
            },
        }
        let texts: Vec<GossipKey> = keys.iter().map(|key| key.text.clone()).collect();
        let mut refusal = refusal.map(str::to_owned);
        if !texts.iter().eq(before.iter().map(|key| &key.text)) {
            encryption.keys.store(Arc::new(keys));
            let kept = file.as_deref().map(|file| key_file::write(file, &texts));
            if let Some(Err(fault)) = kept {
                refusal =
                    Some(format!("done until the next start, but it cannot be kept: {fault}"));
            }
        }
        KeyringReport { keys: texts, refusal }
    }

    /// A datagram as it is sent.
    pub(in crate::gossip) fn close(&self, datagram: Vec<u8>) -> Vec<u8> {
        let sealed = datagram.get(1..).and_then(|rest| self.close_body(rest));
        match sealed {
            Some(sealed) => [&[SEALED_BYTE], &*sealed].concat(),
            None => datagram,
        }
    }

    /// A datagram as it was before it was sealed.
    pub(in crate::gossip) fn open<'a>(
        &self,
        datagram: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, VersionFault> {
        match datagram.split_first() {
            Some((&SEALED_BYTE, sealed)) => {
                Ok(Cow::Owned([&[VERSION_BYTE], &*self.open_body(sealed)?].concat()))
            }
            Some(_) => self.accept_plain().map(|()| Cow::Borrowed(datagram)),
            None => Ok(Cow::Borrowed(datagram)),
        }
    }

    /// Seals what follows the version; nothing where messages are sent as they are.
    pub(in crate::gossip) fn close_body(&self, body: &[u8]) -> Option<Vec<u8>> {
        let sends_plain = self.0.as_ref().is_none_or(|encryption| encryption.sends_plain);
        if sends_plain { None } else { self.close_secret(body) }
    }

    /// Seals what must not be seen, if there is a key.
    pub(in crate::gossip) fn close_secret(&self, body: &[u8]) -> Option<Vec<u8>> {
        let encryption = self.0.as_ref()?;
        let mut nonce = [0; NONCE_LEN];
        encryption.random.fill(&mut nonce).ok()?;
        let mut sealed = body.to_vec();
        let number = Nonce::assume_unique_for_key(nonce);
        let keys = encryption.keys.load();
        keys.first()?.cipher.seal_in_place_append_tag(number, Aad::empty(), &mut sealed).ok()?;
        Some([&nonce[..], &sealed].concat())
    }

    pub(in crate::gossip) fn open_body(&self, sealed: &[u8]) -> Result<Vec<u8>, VersionFault> {
        let encryption = self.0.as_ref().ok_or(VersionFault::Sealed)?;
        let (nonce, body) = sealed.split_first_chunk().ok_or(VersionFault::Key)?;
        for key in &**encryption.keys.load() {
            // A key that does not fit leaves nothing of the bytes.
            let mut body = body.to_vec();
            let nonce = Nonce::assume_unique_for_key(*nonce);
            if let Ok(opened) = key.cipher.open_in_place(nonce, Aad::empty(), &mut body) {
                let length = opened.len();
                body.truncate(length);
                return Ok(body);
            }
        }
        Err(VersionFault::Key)
    }

    /// Refuses a plain message where only sealed ones count.
    pub(in crate::gossip) fn accept_plain(&self) -> Result<(), VersionFault> {
        match &self.0 {
            Some(encryption) if !encryption.accepts_plain => Err(VersionFault::Plain),
            Some(_) | None => Ok(()),
        }
    }
}

impl fmt::Debug for Seal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if self.0.is_some() { "Seal(hidden key)" } else { "Seal(none)" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seal(byte: u8, accepts_plain: bool, sends_plain: bool) -> Seal {
        let key = GossipKey::from_bytes(&[byte; 32]).unwrap();
        Seal::new(&key, accepts_plain, sends_plain)
    }

    #[test]
    fn only_the_key_opens_what_it_closed() {
        let (one, other) = (seal(1, false, false), seal(2, false, false));
        let datagram = vec![VERSION_BYTE, 1, 2, 3];
        let sealed = one.close(datagram.clone());
        assert_ne!(sealed, one.close(datagram.clone()), "a nonce is used once");
        assert_eq!(one.open(&sealed).as_deref(), Ok(&datagram[..]));
        assert_eq!(other.open(&sealed), Err(VersionFault::Key));
        assert_eq!(Seal::default().open(&sealed), Err(VersionFault::Sealed));
        for at in 1..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert_eq!(one.open(&damaged), Err(VersionFault::Key), "{at}");
            assert_eq!(one.open(&sealed[..at]), Err(VersionFault::Key), "{at}");
        }
    }

    #[test]
    fn a_pool_changes_its_key_while_it_talks() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("serf/local.keyring");
        let key = |byte| GossipKey::from_bytes(&[byte; 32]).unwrap();
        let (one, other) = (seal(1, false, false), seal(1, false, false));
        let kept = Seal::with_file(&key(1), false, false, Some(file.clone()));
        let orders = [
            KeyringOperation::Install(key(2)),
            KeyringOperation::Use(key(2)),
            KeyringOperation::Remove(key(1)),
        ];
        for (order, count) in orders.iter().zip([2, 2, 1]) {
            for agent in [&one, &kept, &other] {
                let report = agent.carry_out(order);
                assert_eq!((report.keys.len(), report.refusal), (count, None), "{order:?}");
                // Whoever has carried it out and who has not understand each other.
                for (from, to) in [(&one, &other), (&other, &kept), (&kept, &one)] {
                    let datagram = vec![VERSION_BYTE, 1];
                    assert_eq!(to.open(&from.close(datagram.clone())).as_deref(), Ok(&*datagram));
                }
            }
        }
        let refused = kept.carry_out(&KeyringOperation::Remove(key(2)));
        assert_eq!(refused.refusal.as_deref(), Some("Removing the primary key is not allowed"));
        let again = Seal::with_file(&key(1), false, false, Some(file));
        assert_eq!(again.carry_out(&KeyringOperation::List).keys, [key(2)]);
    }

    #[test]
    fn plain_messages_count_while_encryption_is_introduced() {
        let datagram = vec![VERSION_BYTE, 1, 2, 3];
        let strict = seal(1, false, false);
        assert_eq!(strict.open(&datagram), Err(VersionFault::Plain));
        let lenient = seal(1, true, true);
        assert_eq!(lenient.close(datagram.clone()), datagram);
        assert_eq!(lenient.open(&datagram).as_deref(), Ok(&datagram[..]));
        assert_eq!(lenient.open(&strict.close(datagram.clone())).as_deref(), Ok(&datagram[..]));
    }
}
