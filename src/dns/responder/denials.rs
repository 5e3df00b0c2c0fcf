//! Shares the encoding of the catalog's negative answers between query names.
//!
//! Such an answer has only an SOA record, whose compression pointers refer to the query name. A flood
//! of random names therefore needs no memory, and a new serial outdates only a few encodings.

use std::collections::HashMap;
use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;
use lictor_base::model::number::{Revision, Ttl};
use lictor_state::catalog::View;

use crate::responder::answer::AnswerContext;
use crate::responder::target::MatchedZone;
use crate::responder::wire::encoded_answer::EncodedAnswer;
use crate::responder::wire::question::QuestionSection;

#[derive(Default)]
pub(super) struct SharedDenials {
    answers: HashMap<DenialKey, EncodedAnswer, FixedState>,
    /// The revision whose serial the answers contain.
    revision: Revision,
}

/// Everything in which the records of two negative answers can differ.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct DenialKey {
    kind: DenialKind,
    /// The byte offset of the domain in the query name.
    domain_at: usize,
    soa_owner_at: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum DenialKind {
    NxDomain,
    NoData(Ttl),
}

/// The fingerprints of recently denied questions. The table has a fixed size once it is used.
#[derive(Default)]
pub(super) struct RecentDenials(Vec<u32>);

impl RecentDenials {
    /// Records a question, and returns whether it has been recorded before.
    #[expect(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
    pub(super) fn is_repeated(&mut self, question: &QuestionSection<'_>) -> bool {
        let key = (question.name.folded(), u16::from(question.qtype));
        let hash = FixedState::default().hash_one(key);
        self.0.resize(FINGERPRINTS, 0);
        let slot = self.0.get_mut(hash as usize % FINGERPRINTS);
        let fingerprint = (hash >> 32) as u32;
        slot.is_some_and(|slot| std::mem::replace(slot, fingerprint) == fingerprint)
    }
}

impl SharedDenials {
    pub(super) fn get(&mut self, key: DenialKey, view: &View) -> Option<&mut EncodedAnswer> {
        if self.revision == view.revision() { self.answers.get_mut(&key) } else { None }
    }

    pub(super) fn insert(&mut self, key: DenialKey, encoded: EncodedAnswer, view: &View) {
        if self.revision != view.revision() || self.answers.len() == ANSWERS_MAX {
            self.answers.clear();
            self.revision = view.revision();
        }
        self.answers.insert(key, encoded);
    }
}

impl DenialKey {
    /// Returns `None` if other names cannot use the encoding of this name's answer.
    pub(super) fn new(
        kind: DenialKind,
        AnswerContext { question, target, context }: &AnswerContext<'_>,
    ) -> Option<Self> {
        let name = &question.name;
        let config = context.config;
        let MatchedZone::Domain(domain) = target.zone else { return None };
        // The SOA record contains `ns.DOMAIN` and `hostmaster.DOMAIN`. At or below those, it would be
        // compressed to point at labels that other query names lack.
        let below_domain = name.label_count().checked_sub(domain.label_count + 1)?;
        let is_shared = !matches!(name.labels().nth(below_domain)?, b"ns" | b"hostmaster")
            && std::ptr::eq(domain, config.main_domain())
            && config.is_compression_enabled()
            && !config.is_duplicate_cluster();
        is_shared.then(|| Self {
            kind,
            domain_at: name.suffix_offset(domain.label_count),
            soa_owner_at: name.suffix_offset(target.soa_labels),
        })
    }
}

/// Allows for every length of a name with several SOA owners, such as `consul` and `service.consul`.
const ANSWERS_MAX: usize = 2_048;

const FINGERPRINTS: usize = 16_384;
