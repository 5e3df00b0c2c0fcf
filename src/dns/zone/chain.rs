//! NSEC or NSEC3 records of a signed zone → the one that speaks of a name (RFC 4034 §4, RFC 5155 §7).

use data_encoding::BASE32_DNSSEC;
use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::limits::NSEC3_ITERATIONS_MAX;
use lictor_base::model::number::Ttl;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::zone::field;
use crate::zone::set::{Set, Sets};

/// The denials of a zone. They are no part of its tree: names of NSEC3 records are not there (RFC 5155 §7.2.8).
#[derive(Clone, Debug)]
pub(super) struct Chain {
    /// In the order of their owners (RFC 4034 §6.1); at least one.
    pub(super) links: Box<[SignedDenial]>,
    /// How names become owners, where those are hashes.
    hashing: Option<Hashing>,
}

/// A denial with its signatures.
#[derive(Clone, Debug)]
pub(super) struct SignedDenial {
    /// A name, or its hash below the apex.
    pub(super) owner: Name,
    /// The NSEC or NSEC3 set, and the RRSIG set.
    pub(super) sets: Sets,
}

/// What names are hashed with, beside SHA-1 (RFC 5155 §5).
#[derive(Clone, Debug, PartialEq, Eq)]
struct Hashing {
    /// How often a hash is hashed again.
    iterations: u16,
    /// What is added each time.
    salt: Box<[u8]>,
}

impl Chain {
    /// The chain that a zone's answers are proved by, of links in the order of their owners; nothing where it has
    /// none, or none that this can follow.
    pub(super) fn new(
        links: impl IntoIterator<Item = SignedDenial>,
        apex: &Name,
        parameters: Option<&Set>,
    ) -> Option<Self> {
        let mut links: Vec<SignedDenial> =
            links.into_iter().filter(|it| apex.zone_of(&it.owner)).collect();
        let is_plain = links.iter().any(|link| link.owner == *apex && link.has(RecordType::NSEC));
        // RFC 5155 §4.1.2: only parameters without flags are in use.
        let in_use = |data| Hashing::of(data).filter(|(flags, _)| *flags == 0);
        let parameters = || Some(parameters?.data().iter().find_map(in_use)?.1);
        let hashing = if is_plain { None } else { Some(parameters()?) };
        links.retain(|link| match &hashing {
            None => link.has(RecordType::NSEC),
            Some(hashing) => link.sets.of(RecordType::NSEC3).is_some_and(|set| {
                set.data().iter().any(|data| Hashing::of(data).is_some_and(|it| it.1 == *hashing))
            }),
        });
        (!links.is_empty()).then(|| Self { links: links.into_boxed_slice(), hashing })
    }

    /// Whether owners are hashes.
    pub(super) fn is_hashed(&self) -> bool {
        self.hashing.is_some()
    }

    /// The link at a name, or the one before it, which says that nothing is in between; and whether it is the former.
    pub(super) fn find(&self, name: &Name) -> Option<(&SignedDenial, bool)> {
        let hashed = match &self.hashing {
            Some(hashing) => Some(hashing.owner(name, &self.links.first()?.owner.base_name())?),
            None => None,
        };
        let key = hashed.as_ref().unwrap_or(name);
        let after = self.links.partition_point(|link| link.owner <= *key);
        // The last link leads around to the first.
        let link = self.links.get(after.checked_sub(1).unwrap_or(self.links.len() - 1))?;
        Some((link, link.owner == *key))
    }
}

impl SignedDenial {
    /// The TTL of one of its sets.
    pub(super) fn ttl(&self, kind: RecordType) -> Ttl {
        self.sets.of(kind).map_or(Ttl(0), Set::ttl)
    }

    fn has(&self, kind: RecordType) -> bool {
        self.sets.of(kind).is_some()
    }
}

impl Hashing {
    /// The flags of NSEC3 or NSEC3PARAM data, and what it says of hashes, if they are SHA-1.
    fn of(data: &RData) -> Option<(u8, Self)> {
        let ([algorithm, flags, high, low, length], rest) =
            field::unread(data)?.split_first_chunk::<5>()?;
        let iterations = u16::from_be_bytes([*high, *low]);
        let is_known = *algorithm == 1 && iterations <= NSEC3_ITERATIONS_MAX;
        let salt = rest.get(..usize::from(*length))?;
        is_known.then(|| (*flags, Self { iterations, salt: salt.into() }))
    }

    /// The owner of a name's NSEC3 record (RFC 5155 §5).
    fn owner(&self, name: &Name, apex: &Name) -> Option<Name> {
        let mut bytes = Vec::new();
        for label in name {
            bytes.push(u8::try_from(label.len()).ok()?);
            bytes.extend(label.iter().map(u8::to_ascii_lowercase));
        }
        bytes.push(0);
        for _ in 0..=self.iterations {
            bytes.extend(&*self.salt);
            bytes = digest(&SHA1_FOR_LEGACY_USE_ONLY, &bytes).as_ref().to_vec();
        }
        let label = BASE32_DNSSEC.encode(&bytes);
        Name::from_labels(std::iter::once(label.as_bytes()).chain(apex.iter())).ok()
    }
}
