//! Sheet → bytes ≤ budget: what is told and what is left out, and whether that is said.
//!
//! Order of sacrifice: additional texts, additional addresses, then answers from the last. Additional
//! records vanish silently (RFC 2181 §9: only required data sets TC), a whole set at a time; answers set
//! TC. Where answers are missing over UDP, those that are told keep the addresses of what they point at, as in
//! Consul: some clients take them from there and nowhere else. Room for the OPT record is kept free from the
//! start, so that it is never lost (RFC 6891 §7).
//!
//! Nothing is allocated once the [`ScratchBuffers`] has grown: a message is made of copies.

use hickory_proto::op::ResponseCode;
use lictor_base::model::dns_config::TruncationPolicy;
use lictor_base::model::limits::{TCP_ANSWER_RECORDS_MAX, UDP_ANSWER_BYTES_PLAIN};

use crate::responder::answer::AnswerOrder;
use crate::responder::encoded_answer::{EncodedAnswer, EncodedRecord};
use crate::responder::encoder::{HEADER_BYTES, POINTER_BITS, POINTER_OFFSET_MAX};
use crate::responder::question::{ClientEdns, QueryHeader, QuestionSection};
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::record::Glue;
use crate::responder::{AnswerStats, DnsTransport, IncomingQuery, QueryContext};
use crate::responder::{opt, shuffle};

/// What an answer repeats of its query, and whom it is for.
pub(super) struct ResponseEnvelope<'a> {
    pub(super) header: QueryHeader,
    pub(super) question: Option<&'a QuestionSection<'a>>,
    /// The client's OPT record, if it sent one.
    pub(super) edns: Option<&'a ClientEdns<'a>>,
    pub(super) incoming: &'a IncomingQuery<'a>,
    /// What answers are made of.
    pub(super) context: &'a QueryContext<'a>,
}

impl ResponseEnvelope<'_> {
    /// What there is to say of the age of what is told.
    pub(super) fn stale_ede(
        &self,
        is_from_catalog: bool,
        rcode: ResponseCode,
    ) -> Option<ExtendedErrorKind> {
        let age = self.context.age;
        (is_from_catalog && self.context.is_stale()).then(|| ExtendedErrorKind::stale(age, rcode))
    }

    /// What there is to count of a message that was made anew.
    pub(super) fn stats(&self, encoded: &EncodedAnswer, is_truncated: bool) -> AnswerStats {
        AnswerStats {
            qtype: self.question.map(|question| question.qtype),
            rcode: encoded.rcode,
            is_truncated,
            is_cached: false,
            is_stale: self.stale_ede(encoded.is_from_catalog, encoded.rcode).is_some(),
        }
    }
}

/// Room that each message needs while it is made, kept for the next one.
#[derive(Debug, Default)]
pub(super) struct ScratchBuffers {
    /// Answers by number, those that are told first.
    order: Vec<u32>,
    /// Answers that were written, and where.
    written: Vec<(EncodedRecord, usize)>,
    /// Which sets were dealt with.
    sets_seen: BitSet,
    opt: Vec<u8>,
}

/// Numbers of sets, a bit each.
#[derive(Debug, Default)]
struct BitSet(Vec<u64>);

impl BitSet {
    /// Forgets all, and makes room for so many.
    fn reset(&mut self, count: usize) {
        self.0.clear();
        self.0.resize(count.div_ceil(64), 0);
    }

    /// Notes a set; says whether it is new.
    fn insert(&mut self, set: usize) -> bool {
        let Some(word) = self.0.get_mut(set / 64) else { return false };
        let bit = 1 << (set % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }
}

/// Writes the message; says whether it lacks answers (TC).
pub(super) fn write_message(
    envelope: &ResponseEnvelope<'_>,
    encoded: &EncodedAnswer,
    scratch: &mut ScratchBuffers,
    rng: &mut fastrand::Rng,
    out: &mut Vec<u8>,
) -> bool {
    let budget = MessageBudget::new(envelope, encoded.limit_offset);
    scratch.opt.clear();
    opt::write_opt(envelope, encoded, &mut scratch.opt);
    let bytes_max = budget.bytes.saturating_sub(scratch.opt.len());
    out.clear();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    if let Some(question) = envelope.question {
        out.extend_from_slice(question.name.original());
        out.extend_from_slice(&u16::from(question.qtype).to_be_bytes());
        out.extend_from_slice(&question.class.to_be_bytes());
    }
    let mut writer = MessageWriter { out, bytes_max, encoded };
    scratch.written.clear();
    let wanted = encoded.answer_count().min(encoded.answers_max);
    let limit = wanted.min(budget.records);
    let mut answers = writer.write_answers(limit, scratch, rng);
    let mut is_truncated = answers < limit;
    // Over TCP nobody can ask for the rest, so that more answers are worth more than their addresses.
    let can_retry_over_tcp = envelope.incoming.transport == DnsTransport::Udp;
    if is_truncated && can_retry_over_tcp && encoded.order != AnswerOrder::Fixed {
        answers = writer.truncate_to_fit_glue(answers, scratch);
    }
    let mut authorities = 0;
    let mut additionals = 0;
    // Where the order is fixed, what follows may point at what is missing.
    let may_follow = answers == wanted || encoded.order != AnswerOrder::Fixed;
    if may_follow {
        authorities = writer.write_authorities(scratch);
        let is_required = answers == 0 || encoded.additionals().1;
        is_truncated |= authorities < encoded.authorities().len() && is_required;
    }
    if may_follow
        && authorities == encoded.authorities().len()
        && 0 < encoded.additional_set_count()
    {
        additionals += writer.write_glue(scratch, |record| record.address_glue);
        additionals += writer.write_glue(scratch, |record| record.txt_glue);
        let (additional_sets, is_required) = encoded.additionals();
        let (count, is_complete) = writer.write_additionals(additional_sets);
        additionals += count;
        is_truncated |= is_required && !is_complete;
    }
    if !scratch.opt.is_empty() {
        writer.out.extend_from_slice(&scratch.opt);
        additionals += 1;
        if opt::wants_padding(envelope) {
            opt::pad_message(writer.out, scratch.opt.len());
        }
    }
    let is_truncated = match envelope.context.config.settings.truncation {
        TruncationPolicy::Never => false,
        TruncationPolicy::WhenFull => is_truncated,
        TruncationPolicy::Always => is_truncated || limit < wanted,
    };
    let questions = usize::from(envelope.question.is_some());
    let counts = [questions, answers, authorities, additionals];
    write_header(envelope, encoded, is_truncated, counts, out);
    is_truncated
}

/// What may be sent.
pub(super) struct MessageBudget {
    pub(super) bytes: usize,
    /// Records in the answer section.
    pub(super) records: usize,
}

impl MessageBudget {
    /// `limit_offset` is [`EncodedAnswer::limit_offset`].
    pub(super) fn new(envelope: &ResponseEnvelope<'_>, limit_offset: Option<u8>) -> Self {
        let plain = UDP_ANSWER_BYTES_PLAIN;
        let settings = &envelope.context.config.settings;
        match envelope.incoming.transport {
            DnsTransport::Tcp | DnsTransport::Tls | DnsTransport::Https | DnsTransport::Quic => {
                // The query may have been signed, and its client cannot ask again for more room.
                let may_sign = !envelope.context.config.primary.keys.is_empty();
                let bytes = usize::from(u16::MAX) - if may_sign { SIGNATURE_BYTES_MAX } else { 0 };
                Self { bytes, records: TCP_ANSWER_RECORDS_MAX }
            }
            // RFC 6891 §6.2.3: less than 512 is taken for 512.
            DnsTransport::Udp => {
                match (envelope.edns.map_or(plain, |it| it.udp_size.max(plain)), limit_offset) {
                    // For clients that know nothing newer.
                    (size, Some(offset)) if size <= plain => Self {
                        bytes: usize::from(plain),
                        records: usize::from(settings.udp_answer_limit.clamp(1, 8))
                            + usize::from(offset),
                    },
                    (size, _) => {
                        Self { bytes: size.min(settings.max_udp_size).into(), records: usize::MAX }
                    }
                }
            }
        }
    }
}

/// A message that is being written.
struct MessageWriter<'a> {
    out: &'a mut Vec<u8>,
    /// How long it may become.
    bytes_max: usize,
    encoded: &'a EncodedAnswer,
}

impl MessageWriter<'_> {
    /// Appends bytes, unless they do not fit; says where they stand.
    fn push(&mut self, bytes: &[u8]) -> Option<usize> {
        let at = self.out.len();
        if self.bytes_max < at + bytes.len() {
            return None;
        }
        self.out.extend_from_slice(bytes);
        Some(at)
    }

    /// Writes so many answers, or as many as fit.
    fn write_answers(
        &mut self,
        limit: usize,
        scratch: &mut ScratchBuffers,
        rng: &mut fastrand::Rng,
    ) -> usize {
        let encoded = self.encoded;
        let is_shuffled = encoded.order == AnswerOrder::Shuffled;
        if is_shuffled {
            let count = u32::try_from(encoded.answer_count()).unwrap_or(u32::MAX);
            scratch.order.clear();
            scratch.order.extend(0..count);
        }
        for index in 0..limit {
            let chosen = if is_shuffled {
                shuffle::pick_next(&mut scratch.order, index, encoded.weights(), rng)
            } else {
                index
            };
            let Some((bytes, record)) = encoded.answer(chosen) else { return index };
            let Some(at) = self.push(bytes) else { return index };
            if let Some(record) = record {
                scratch.written.push((*record, at));
            }
        }
        limit
    }

    /// Takes back the last answers until there is room for the addresses of what the others point at; says how
    /// many stay.
    fn truncate_to_fit_glue(&mut self, answers: usize, scratch: &mut ScratchBuffers) -> usize {
        let mut length = 0;
        scratch.sets_seen.reset(self.encoded.additional_set_count());
        let mut fits = |(record, at): &(EncodedRecord, usize)| {
            let end = at + self.encoded.record_bytes(record).len();
            let glue = record.address_glue.filter(|glue| scratch.sets_seen.insert(glue.set_index));
            length += glue.map_or(0, |glue| {
                self.additional_set_bytes(glue, at + usize::from(record.target_at))
            });
            end + length <= self.bytes_max
        };
        let retained = scratch.written.iter().take_while(|written| fits(written)).count();
        // One answer without its address is still one.
        let Some((_, at)) = scratch.written.get(retained.max(1)) else { return answers };
        self.out.truncate(*at);
        scratch.written.truncate(retained.max(1));
        retained.max(1)
    }

    fn write_authorities(&mut self, scratch: &mut ScratchBuffers) -> usize {
        for (index, record) in self.encoded.authorities().iter().enumerate() {
            let Some(at) = self.push(self.encoded.record_bytes(record)) else { return index };
            scratch.written.push((*record, at));
        }
        self.encoded.authorities().len()
    }

    /// Writes the sets that help with what was written, each whole if it fits; says how many records.
    fn write_glue(
        &mut self,
        scratch: &mut ScratchBuffers,
        glue: fn(&EncodedRecord) -> Option<Glue>,
    ) -> usize {
        let mut count = 0;
        scratch.sets_seen.reset(self.encoded.additional_set_count());
        for (record, at) in &scratch.written {
            let Some(glue) = glue(record).filter(|glue| scratch.sets_seen.insert(glue.set_index))
            else {
                continue;
            };
            count += self.write_additional_set(glue, at + usize::from(record.target_at));
        }
        count
    }

    /// Writes the sets that help with nothing in particular, each whole if it fits; says how many records, and
    /// whether all did.
    fn write_additionals(&mut self, sets: &[usize]) -> (usize, bool) {
        let (mut count, mut is_complete) = (0, true);
        for set in sets {
            let written =
                self.write_additional_set(Glue { set_index: *set, is_for_target: false }, 0);
            is_complete &= written != 0;
            count += written;
        }
        (count, is_complete)
    }

    /// How long a set becomes, in bytes.
    fn additional_set_bytes(&self, glue: Glue, target_at: usize) -> usize {
        let is_compressible =
            glue.is_for_target && self.encoded.is_compressed && target_at <= POINTER_OFFSET_MAX;
        let owner_length =
            |owner: &[u8]| if is_compressible { owner.len().min(2) } else { owner.len() };
        let records = self.encoded.additional_set(glue.set_index);
        records.map(|(owner, body)| owner_length(owner) + body.len()).sum()
    }

    /// Writes a set, or nothing of it; says how many records.
    fn write_additional_set(&mut self, glue: Glue, target_at: usize) -> usize {
        let start = self.out.len();
        // Names that stand in the message already, as far as a pointer reaches them.
        let is_in_pointer_range =
            |at: &usize| self.encoded.is_compressed && *at <= POINTER_OFFSET_MAX;
        let mut owner_at =
            Some(target_at).filter(|at| glue.is_for_target && is_in_pointer_range(at));
        let mut count = 0;
        for (owner, body) in self.encoded.additional_set(glue.set_index) {
            let pointer =
                owner_at.and_then(|at| u16::try_from(at).ok()).map(|at| POINTER_BITS | at);
            let written = match pointer {
                Some(pointer) if 2 < owner.len() => self.push(&pointer.to_be_bytes()),
                Some(_) | None => self.push(owner),
            };
            if written.is_none() || self.push(body).is_none() {
                self.out.truncate(start);
                return 0;
            }
            owner_at = owner_at
                .or(written.filter(|at| self.encoded.is_compressed && *at <= POINTER_OFFSET_MAX));
            count += 1;
        }
        count
    }
}

/// Writes the header. Bits that have no meaning yet stay 0, and AD and CD are clear, since we do not
/// validate (RFC 4035 §3.1.6).
fn write_header(
    envelope: &ResponseEnvelope<'_>,
    encoded: &EncodedAnswer,
    is_truncated: bool,
    counts: [usize; 4],
    out: &mut [u8],
) {
    let header = envelope.header;
    let bit = |is_set: bool, bit: u16| if is_set { bit } else { 0 };
    // Other opcodes give flags other meanings (RFC 8906 §8.1.4).
    let is_query = header.opcode == hickory_proto::op::OpCode::Query;
    let flags = FLAG_QR
        | u16::from(u8::from(header.opcode)) << 11
        | bit(encoded.is_authoritative, FLAG_AA)
        | bit(is_truncated, FLAG_TC)
        | bit(header.recursion_desired, FLAG_RD)
        | bit(is_query && envelope.context.config.is_recursive, FLAG_RA)
        | u16::from(encoded.rcode) & 0xF;
    let words =
        [header.id, flags].into_iter().chain(counts.map(|n| u16::try_from(n).unwrap_or(u16::MAX)));
    for (slot, word) in out.chunks_exact_mut(2).zip(words) {
        slot.copy_from_slice(&word.to_be_bytes());
    }
}

/// What is sent where even the code could not be written: SERVFAIL, in twelve bytes.
pub(super) fn write_servfail_header(header: QueryHeader, out: &mut Vec<u8>) {
    let flags = (FLAG_QR | u16::from(ResponseCode::ServFail)).to_be_bytes();
    out.clear();
    out.extend(header.id.to_be_bytes().into_iter().chain(flags).chain([0; 8]));
}

/// A TSIG record with the longest name and MAC.
const SIGNATURE_BYTES_MAX: usize = 360;

/// This is an answer.
pub(super) const FLAG_QR: u16 = 0x8000;

/// We are the authority.
pub(super) const FLAG_AA: u16 = 0x0400;

/// Answers were left out.
pub(super) const FLAG_TC: u16 = 0x0200;

/// The client wanted us to ask others.
pub(super) const FLAG_RD: u16 = 0x0100;

const FLAG_RA: u16 = 0x0080;
