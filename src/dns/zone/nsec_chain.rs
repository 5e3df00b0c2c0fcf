//! Finds the NSEC or NSEC3 record that matches or covers a name (RFC 4034 §4, RFC 5155 §7).

use data_encoding::BASE32_DNSSEC;
use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::limits::NSEC3_ITERATIONS_MAX;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::zone::field;
use crate::zone::rrset::{NodeRrsets, Rrset};

/// The NSEC or NSEC3 records of a zone. They are stored outside the name tree, because NSEC3 owner
/// names must not appear to exist (RFC 5155 §7.2.8).
#[derive(Clone, Debug)]
pub(super) struct NsecChain {
    /// The zone's NSEC or NSEC3 records, sorted by owner in canonical order (RFC 4034 §6.1). Never
    /// empty.
    pub(super) links: Box<[NsecLink]>,
    /// The hash parameters, or `None` if the chain uses NSEC.
    nsec3: Option<Nsec3Params>,
}

/// One NSEC or NSEC3 record and its signatures.
#[derive(Clone, Debug)]
pub(super) struct NsecLink {
    /// The owner name. For NSEC3, this is a hash label below the apex.
    pub(super) owner: Name,
    /// The NSEC or NSEC3 RRset and its RRSIG RRset.
    pub(super) rrsets: NodeRrsets,
}

/// The parameters for hashing names with SHA-1 (RFC 5155 §5).
#[derive(Clone, Debug, PartialEq, Eq)]
struct Nsec3Params {
    /// Number of additional hash iterations.
    iterations: u16,
    /// Appended to the input of each iteration.
    salt: Box<[u8]>,
}

impl NsecChain {
    /// Builds a zone's NSEC or NSEC3 chain from `links`, which must be sorted by owner. Returns
    /// `None` if the zone has no usable chain, for example because NSEC3 uses an unsupported hash
    /// or too many iterations.
    pub(super) fn new(
        links: impl IntoIterator<Item = NsecLink>,
        apex: &Name,
        parameters: Option<&Rrset>,
    ) -> Option<Self> {
        let mut links: Vec<NsecLink> =
            links.into_iter().filter(|it| apex.zone_of(&it.owner)).collect();
        let is_nsec =
            links.iter().any(|link| link.owner == *apex && link.has_type(RecordType::NSEC));
        // RFC 5155 §4.1.2: ignore NSEC3PARAM records with nonzero flags.
        let in_use = |data| Nsec3Params::from_rdata(data).filter(|(flags, _)| *flags == 0);
        let parameters = || Some(parameters?.data().iter().find_map(in_use)?.1);
        let nsec3 = if is_nsec { None } else { Some(parameters()?) };
        links.retain(|link| match &nsec3 {
            None => link.has_type(RecordType::NSEC),
            Some(nsec3) => link.rrsets.get(RecordType::NSEC3).is_some_and(|set| {
                set.data()
                    .iter()
                    .any(|data| Nsec3Params::from_rdata(data).is_some_and(|it| it.1 == *nsec3))
            }),
        });
        (!links.is_empty()).then(|| Self { links: links.into_boxed_slice(), nsec3 })
    }

    pub(super) fn is_nsec3(&self) -> bool {
        self.nsec3.is_some()
    }

    /// Returns the NSEC or NSEC3 record that matches `name`, or else the preceding one, which
    /// covers `name`. The flag is `true` for an exact match.
    pub(super) fn find_matching_or_covering(&self, name: &Name) -> Option<(&NsecLink, bool)> {
        let hashed = match &self.nsec3 {
            Some(nsec3) => Some(nsec3.hashed_owner(name, &self.links.first()?.owner.base_name())?),
            None => None,
        };
        let key = hashed.as_ref().unwrap_or(name);
        let after = self.links.partition_point(|link| link.owner <= *key);
        // The NSEC chain wraps around: a name that sorts before the first owner is covered by the
        // last record.
        let link = self.links.get(after.checked_sub(1).unwrap_or(self.links.len() - 1))?;
        Some((link, link.owner == *key))
    }
}

impl NsecLink {
    fn has_type(&self, record_type: RecordType) -> bool {
        self.rrsets.get(record_type).is_some()
    }
}

impl Nsec3Params {
    /// Parses the flags and hash parameters of an NSEC3 or NSEC3PARAM record. Returns `None` unless
    /// it uses SHA-1 and a supported iteration count.
    fn from_rdata(data: &RData) -> Option<(u8, Self)> {
        let ([algorithm, flags, high, low, length], rest) =
            field::undecoded_rdata_bytes(data)?.split_first_chunk::<5>()?;
        let iterations = u16::from_be_bytes([*high, *low]);
        let is_supported = *algorithm == 1 && iterations <= NSEC3_ITERATIONS_MAX;
        let salt = rest.get(..usize::from(*length))?;
        is_supported.then(|| (*flags, Self { iterations, salt: salt.into() }))
    }

    /// Computes the hashed owner name of the NSEC3 record for `name` (RFC 5155 §5).
    fn hashed_owner(&self, name: &Name, apex: &Name) -> Option<Name> {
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
