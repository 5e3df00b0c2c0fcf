//! Assembles a response from an `EncodedAnswer`, truncating it to the size limit.
//!
//! Additional TXT records are dropped first, then additional addresses, then answer records from
//! the end. Additional records are dropped a whole RRset at a time and without setting TC (RFC 2181 §9).
//! Dropping answer records sets TC over UDP. In a signed response, dropping answer or authority
//! records sets TC whatever `enable_truncate` is.
//!
//! In a truncated UDP response, the remaining answer records keep their address glue, as in Consul,
//! because some clients read addresses only from there. Space for the OPT record is reserved first,
//! so it is never dropped (RFC 6891 §7).
//!
//! Assembly only copies bytes, and does not allocate once the [`ScratchBuffers`] have grown.

use hickory_proto::op::ResponseCode;
use lictor_base::model::config::dns::TruncationPolicy;
use lictor_base::model::limits::{TCP_ANSWER_RECORDS_MAX, UDP_ANSWER_BYTES_PLAIN};

use crate::responder::answer::AnswerOrder;
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::record::Glue;
use crate::responder::wire::encoded_answer::{EncodedAnswer, EncodedRecord};
use crate::responder::wire::encoder::{HEADER_BYTES, POINTER_BITS, POINTER_OFFSET_MAX};
use crate::responder::wire::opt;
use crate::responder::wire::question::{ClientEdns, QueryHeader, QuestionSection};
use crate::responder::{AnswerStats, DnsTransport, IncomingQuery, QueryContext, shuffle};

/// Everything apart from the answer that is needed to write a response: the query's header,
/// question, EDNS options and transport, and the agent's state.
pub(in crate::responder) struct ResponseEnvelope<'a> {
    pub(in crate::responder) header: QueryHeader,
    pub(in crate::responder) question: Option<&'a QuestionSection<'a>>,
    /// The client's OPT record, if it sent one.
    pub(in crate::responder) edns: Option<&'a ClientEdns<'a>>,
    pub(in crate::responder) incoming: &'a IncomingQuery<'a>,
    pub(in crate::responder) context: &'a QueryContext<'a>,
}

impl ResponseEnvelope<'_> {
    /// Returns an answer's own extended error, and "stale answer" if it comes from a stale catalog.
    /// A server's earlier response already has that error, with its own age.
    pub(in crate::responder) fn extended_errors(
        &self,
        own: Option<ExtendedErrorKind>,
        is_from_catalog: bool,
        rcode: ResponseCode,
    ) -> impl Iterator<Item = ExtendedErrorKind> {
        let is_stale = is_from_catalog
            && self.context.is_catalog_stale()
            && !own.is_some_and(ExtendedErrorKind::is_stale);
        own.into_iter().chain(is_stale.then(|| ExtendedErrorKind::stale(self.context.age, rcode)))
    }

    /// Returns the statistics for a response, with `is_cached` set to `false`.
    pub(in crate::responder) fn stats(
        &self,
        encoded: &EncodedAnswer,
        is_truncated: bool,
    ) -> AnswerStats {
        AnswerStats {
            qtype: self.question.map(|question| question.qtype),
            rcode: encoded.rcode,
            is_truncated,
            is_cached: false,
            is_stale: encoded.is_from_catalog && self.context.is_catalog_stale(),
            is_failing_open: matches!(encoded.ede, Some(ExtendedErrorKind::FailingOpen(_))),
        }
    }
}

/// Buffers that are reused across responses to avoid allocation.
#[derive(Debug, Default)]
pub(in crate::responder) struct ScratchBuffers {
    /// A permutation of the answer record indexes, for shuffling.
    order: Vec<u32>,
    /// The records written so far, with their message offsets.
    written: Vec<(EncodedRecord, usize)>,
    /// Indexes of the additional record sets that were already written or skipped, so that none is
    /// written twice.
    sets_seen: BitSet,
    opt: Vec<u8>,
}

#[derive(Debug, Default)]
struct BitSet(Vec<u64>);

impl BitSet {
    /// Clears the set and resizes it to hold `count` bits.
    fn reset(&mut self, count: usize) {
        self.0.clear();
        self.0.resize(count.div_ceil(64), 0);
    }

    /// Sets a bit, and returns whether it was previously clear.
    fn insert(&mut self, set: usize) -> bool {
        let Some(word) = self.0.get_mut(set / 64) else { return false };
        let bit = 1 << (set % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }
}

/// Writes the response to `out`, and returns whether the TC flag was set.
pub(in crate::responder) fn write_message(
    envelope: &ResponseEnvelope<'_>,
    encoded: &EncodedAnswer,
    scratch: &mut ScratchBuffers,
    rng: &mut fastrand::Rng,
    out: &mut Vec<u8>,
) -> bool {
    let budget = MessageBudget::new(envelope, encoded.udp_limit_exempt_count);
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
    // In a truncated UDP response, drop more answer records to make space for the addresses of the
    // remaining ones, since the client can get the rest over TCP. On other transports no retry can
    // return more, so keep as many answer records as possible.
    let can_retry_over_tcp = envelope.incoming.transport == DnsTransport::Udp;
    if is_truncated && can_retry_over_tcp && encoded.order != AnswerOrder::Fixed {
        answers = writer.truncate_to_fit_glue(answers, scratch);
    }
    // RFC 4035 §3.1.1 and §3.1.3: a resolver cannot validate part of a signed response.
    let must_be_complete = encoded.is_signed && envelope.edns.is_some_and(|edns| edns.dnssec_ok);
    let mut authorities = 0;
    let mut additionals = 0;
    // If answer records with a fixed order were omitted, omit the authority and additional sections
    // too: they may contain compression pointers into the omitted records.
    let may_follow = answers == wanted || encoded.order != AnswerOrder::Fixed;
    if may_follow {
        authorities = writer.write_authorities(scratch);
        let is_required = answers == 0 || must_be_complete || encoded.additionals().1;
        is_truncated |= authorities < encoded.authorities().len() && is_required;
    }
    if may_follow
        && authorities == encoded.authorities().len()
        && 0 < encoded.additional_set_count()
    {
        let is_for_agent = !can_retry_over_tcp && envelope.context.upstream.is_response_for_agent();
        writer.bytes_max += if is_for_agent { FORWARDED_GLUE_BYTES } else { 0 };
        additionals += writer.write_glue(scratch, |record| record.address_glue);
        writer.bytes_max = bytes_max;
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
    let configured = envelope.context.config.settings.truncation;
    let policy = if must_be_complete { TruncationPolicy::Always } else { configured };
    let is_truncated = match policy {
        TruncationPolicy::Never => false,
        // Resolvers discard a truncated response that they cannot retry.
        TruncationPolicy::WhenFull => is_truncated && (can_retry_over_tcp || answers == 0),
        TruncationPolicy::Always => is_truncated || limit < wanted,
    };
    let questions = usize::from(envelope.question.is_some());
    let counts = [questions, answers, authorities, additionals];
    write_header(envelope, encoded, is_truncated, counts, out);
    is_truncated
}

/// The size limits for one response.
pub(in crate::responder) struct MessageBudget {
    pub(in crate::responder) bytes: usize,
    /// Maximum number of records in the answer section.
    pub(in crate::responder) records: usize,
}

impl MessageBudget {
    /// Computes the limits for a query's transport. `limit_offset` is the number of leading answer
    /// records that are exempt from `udp_answer_limit`, or `None` if that limit does not apply.
    pub(in crate::responder) fn new(
        envelope: &ResponseEnvelope<'_>,
        limit_offset: Option<u8>,
    ) -> Self {
        let plain = UDP_ANSWER_BYTES_PLAIN;
        let settings = &envelope.context.config.settings;
        match envelope.incoming.transport {
            DnsTransport::Tcp | DnsTransport::Tls | DnsTransport::Https | DnsTransport::Quic => {
                // If TSIG keys are configured, reserve space for a signature within the 65,535
                // bytes. A signed response that exceeded this size could not be sent over any
                // transport.
                let may_sign = !envelope.context.config.primary.keys.is_empty();
                let bytes = usize::from(u16::MAX) - if may_sign { SIGNATURE_BYTES_MAX } else { 0 };
                Self { bytes, records: TCP_ANSWER_RECORDS_MAX }
            }
            // RFC 6891 §6.2.3: sizes below 512 are treated as 512.
            DnsTransport::Udp => {
                match (envelope.edns.map_or(plain, |it| it.udp_size.max(plain)), limit_offset) {
                    // `udp_answer_limit` only applies to clients that are limited to 512 bytes.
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

struct MessageWriter<'a> {
    out: &'a mut Vec<u8>,
    bytes_max: usize,
    encoded: &'a EncodedAnswer,
}

impl MessageWriter<'_> {
    /// Appends `bytes` and returns their offset, or `None` if they do not fit.
    fn append_if_fits(&mut self, bytes: &[u8]) -> Option<usize> {
        let at = self.out.len();
        if self.bytes_max < at + bytes.len() {
            return None;
        }
        self.out.extend_from_slice(bytes);
        Some(at)
    }

    /// Writes up to `limit` answer records, and returns how many fit.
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
        let weights = encoded.weights();
        let mut later_groups = encoded.priority_starts().iter();
        let mut group_end = 0;
        for index in 0..limit {
            let chosen = if is_shuffled {
                if index == group_end {
                    group_end = later_groups.next().copied().unwrap_or(scratch.order.len());
                }
                let order = scratch.order.get_mut(..group_end).unwrap_or_default();
                shuffle::pick_next_shuffled_index(order, index, weights, rng)
            } else {
                index
            };
            let Some((bytes, record)) = encoded.answer_record(chosen) else { return index };
            let Some(at) = self.append_if_fits(bytes) else { return index };
            if let Some(record) = record {
                scratch.written.push((*record, at));
            }
        }
        limit
    }

    /// Removes answer records from the end until the address glue of the others fits. Returns the
    /// number of remaining records.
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
        // Always keep one answer record, even if its glue does not fit.
        let Some((_, at)) = scratch.written.get(retained.max(1)) else { return answers };
        self.out.truncate(*at);
        scratch.written.truncate(retained.max(1));
        retained.max(1)
    }

    fn write_authorities(&mut self, scratch: &mut ScratchBuffers) -> usize {
        for (index, record) in self.encoded.authorities().iter().enumerate() {
            let Some(at) = self.append_if_fits(self.encoded.record_bytes(record)) else {
                return index;
            };
            scratch.written.push((*record, at));
        }
        self.encoded.authorities().len()
    }

    /// Writes the additional records that belong to the answer and authority records already
    /// written. `glue` selects their addresses or their TXT records. A set that does not fit
    /// completely is skipped. Returns the number of records written.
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

    /// Writes each of the given additional sets that fits completely. Returns the number of records
    /// written, and whether all sets fit.
    fn write_additionals(&mut self, sets: &[usize]) -> (usize, bool) {
        let mut count = 0;
        let mut is_complete = true;
        for set in sets {
            let written =
                self.write_additional_set(Glue { set_index: *set, is_for_target: false }, 0);
            is_complete &= written != 0;
            count += written;
        }
        (count, is_complete)
    }

    /// Returns the size that an additional set will have in the message.
    fn additional_set_bytes(&self, glue: Glue, target_at: usize) -> usize {
        let is_compressible =
            glue.is_for_target && self.encoded.is_compressed && target_at <= POINTER_OFFSET_MAX;
        let owner_length =
            |owner: &[u8]| if is_compressible { owner.len().min(2) } else { owner.len() };
        let records = self.encoded.additional_set_records(glue.set_index);
        records.map(|(owner, body)| owner_length(owner) + body.len()).sum()
    }

    /// Writes an additional set if it fits completely. Returns the number of records written.
    fn write_additional_set(&mut self, glue: Glue, target_at: usize) -> usize {
        let start = self.out.len();
        // A compression pointer can only refer to offsets up to `POINTER_OFFSET_MAX`.
        let is_in_pointer_range =
            |at: &usize| self.encoded.is_compressed && *at <= POINTER_OFFSET_MAX;
        let mut owner_at =
            Some(target_at).filter(|at| glue.is_for_target && is_in_pointer_range(at));
        let mut count = 0;
        for (owner, body) in self.encoded.additional_set_records(glue.set_index) {
            let pointer =
                owner_at.and_then(|at| u16::try_from(at).ok()).map(|at| POINTER_BITS | at);
            let written = match pointer {
                Some(pointer) if 2 < owner.len() => self.append_if_fits(&pointer.to_be_bytes()),
                Some(_) | None => self.append_if_fits(owner),
            };
            if written.is_none() || self.append_if_fits(body).is_none() {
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

/// Writes the message header. Reserved bits are 0, and AD and CD are clear because lictor does not
/// validate DNSSEC (RFC 4035 §3.1.6).
fn write_header(
    envelope: &ResponseEnvelope<'_>,
    encoded: &EncodedAnswer,
    is_truncated: bool,
    counts: [usize; 4],
    out: &mut [u8],
) {
    let header = envelope.header;
    let bit = |is_set: bool, bit: u16| if is_set { bit } else { 0 };
    // RA is only set for queries, because other opcodes interpret the flags differently (RFC 8906 §8.1.4).
    let is_query = header.opcode == hickory_proto::op::OpCode::Query;
    let flags = FLAG_QR
        | u16::from(u8::from(header.opcode)) << 11
        | bit(encoded.is_authoritative, FLAG_AA)
        | bit(is_truncated, FLAG_TC)
        | bit(header.recursion_desired, FLAG_RD)
        | bit(is_query && envelope.context.config.offers_recursion(), FLAG_RA)
        | u16::from(encoded.rcode) & 0xF;
    let words =
        [header.id, flags].into_iter().chain(counts.map(|n| u16::try_from(n).unwrap_or(u16::MAX)));
    for (slot, word) in out.as_chunks_mut::<2>().0.iter_mut().zip(words) {
        slot.copy_from_slice(&word.to_be_bytes());
    }
}

/// Writes a SERVFAIL response that consists of only the 12-byte header.
pub(in crate::responder) fn write_servfail_header(header: QueryHeader, out: &mut Vec<u8>) {
    let flags = (FLAG_QR | u16::from(ResponseCode::ServFail)).to_be_bytes();
    out.clear();
    out.extend(header.id.to_be_bytes().into_iter().chain(flags).chain([0; 8]));
}

/// The space for addresses beyond the largest message, in a response to another agent. That agent may
/// truncate the response for UDP, where the first records need their addresses.
const FORWARDED_GLUE_BYTES: usize = 16 * 1024;

/// Size of a TSIG record with the longest key name and MAC.
const SIGNATURE_BYTES_MAX: usize = 360;

pub(in crate::responder) const FLAG_QR: u16 = 0x8000;

pub(in crate::responder) const FLAG_AA: u16 = 0x0400;

pub(in crate::responder) const FLAG_TC: u16 = 0x0200;

pub(in crate::responder) const FLAG_RD: u16 = 0x0100;

const FLAG_RA: u16 = 0x0080;
