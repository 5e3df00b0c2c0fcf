//! Sheet → bytes ≤ budget: what is told and what is left out, and whether that is said.
//!
//! Order of sacrifice: additional texts, additional addresses, then answers from the last. Additional
//! records vanish silently (RFC 2181 §9: only required data sets TC), a whole set at a time; answers set
//! TC. Where answers are missing over UDP, those that are told keep the addresses of what they point at, as in
//! Consul: some clients take them from there and nowhere else. Room for the OPT record is kept free from the
//! start, so that it is never lost (RFC 6891 §7).
//!
//! Nothing is allocated once the [`Scratch`] has grown: a message is made of copies.

use hickory_proto::op::ResponseCode;
use lictor_base::model::dns_config::TruncationPolicy;
use lictor_base::model::limits::{TCP_ANSWER_RECORDS_MAX, UDP_ANSWER_BYTES_PLAIN};

use crate::responder::answer::AnswerOrder;
use crate::responder::pen::{HEADER_BYTES, POINTED_MAX, POINTER};
use crate::responder::question::{AnswerHead, Asked, Edns};
use crate::responder::reason::Why;
use crate::responder::record::Help;
use crate::responder::sheet::{Line, Sheet};
use crate::responder::{DnsTransport, Incoming, Known, Said};
use crate::responder::{lot, opt};

/// What an answer repeats of its query, and whom it is for.
pub(super) struct AnswerEnvelope<'a> {
    pub(super) head: AnswerHead,
    pub(super) asked: Option<&'a Asked<'a>>,
    /// The client's OPT record, if it sent one.
    pub(super) edns: Option<&'a Edns<'a>>,
    pub(super) incoming: &'a Incoming<'a>,
    /// What answers are made of.
    pub(super) known: &'a Known<'a>,
}

impl AnswerEnvelope<'_> {
    /// What there is to say of the age of what is told.
    pub(super) fn age_why(&self, is_from_catalog: bool, rcode: ResponseCode) -> Option<Why> {
        let age = self.known.age;
        (is_from_catalog && self.known.is_stale()).then(|| Why::stale(age, rcode))
    }

    /// What there is to count of a message that was made anew.
    pub(super) fn said(&self, sheet: &Sheet, is_truncated: bool) -> Said {
        Said {
            kind: self.asked.map(|asked| asked.kind),
            rcode: sheet.rcode,
            is_truncated,
            is_cached: false,
            is_stale: self.age_why(sheet.is_from_catalog, sheet.rcode).is_some(),
        }
    }
}

/// Room that each message needs while it is made, kept for the next one.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    /// Answers by number, those that are told first.
    order: Vec<u32>,
    /// Answers that were written, and where.
    written: Vec<(Line, usize)>,
    /// Which sets were dealt with.
    sets_seen: SetNumbers,
    opt: Vec<u8>,
}

/// Numbers of sets, a bit each.
#[derive(Debug, Default)]
struct SetNumbers(Vec<u64>);

impl SetNumbers {
    /// Forgets all, and makes room for so many.
    fn clear(&mut self, count: usize) {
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
pub(super) fn fit(
    envelope: &AnswerEnvelope<'_>,
    sheet: &Sheet,
    scratch: &mut Scratch,
    rng: &mut fastrand::Rng,
    out: &mut Vec<u8>,
) -> bool {
    let budget = Budget::new(envelope, sheet.limit_offset);
    scratch.opt.clear();
    opt::write(envelope, sheet, &mut scratch.opt);
    let bytes_max = budget.bytes.saturating_sub(scratch.opt.len());
    out.clear();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    if let Some(asked) = envelope.asked {
        out.extend_from_slice(asked.name.spelled());
        out.extend_from_slice(&u16::from(asked.kind).to_be_bytes());
        out.extend_from_slice(&asked.class.to_be_bytes());
    }
    let mut page = MessageDraft { out, bytes_max, sheet };
    scratch.written.clear();
    let wanted = sheet.answer_count().min(sheet.told_max);
    let told = wanted.min(budget.records);
    let mut answers = page.answers(told, scratch, rng);
    let mut is_cut = answers < told;
    // Over TCP nobody can ask for the rest, so that more answers are worth more than their addresses.
    let may_ask_again = envelope.incoming.transport == DnsTransport::Udp;
    if is_cut && may_ask_again && sheet.order != AnswerOrder::Fixed {
        answers = page.keep_with_addresses(answers, scratch);
    }
    let mut authorities = 0;
    let mut additionals = 0;
    // Where the order is fixed, what follows may point at what is missing.
    let may_follow = answers == wanted || sheet.order != AnswerOrder::Fixed;
    if may_follow {
        authorities = page.authorities(scratch);
        let is_required = answers == 0 || sheet.additionals().1;
        is_cut |= authorities < sheet.authorities().len() && is_required;
    }
    if may_follow && authorities == sheet.authorities().len() && 0 < sheet.set_count() {
        additionals += page.sets(scratch, |line| line.addresses);
        additionals += page.sets(scratch, |line| line.texts);
        let (others, is_required) = sheet.additionals();
        let (count, is_whole) = page.others(others);
        additionals += count;
        is_cut |= is_required && !is_whole;
    }
    if !scratch.opt.is_empty() {
        page.out.extend_from_slice(&scratch.opt);
        additionals += 1;
        if opt::wants_padding(envelope) {
            opt::pad(page.out, scratch.opt.len());
        }
    }
    let is_cut = match envelope.known.config.settings.truncation {
        TruncationPolicy::Never => false,
        TruncationPolicy::WhenFull => is_cut,
        TruncationPolicy::Always => is_cut || told < wanted,
    };
    let questions = usize::from(envelope.asked.is_some());
    let counts = [questions, answers, authorities, additionals];
    write_header(envelope, sheet, is_cut, counts, out);
    is_cut
}

/// What may be sent.
pub(super) struct Budget {
    pub(super) bytes: usize,
    /// Records in the answer section.
    pub(super) records: usize,
}

impl Budget {
    /// `limit_offset` is [`Sheet::limit_offset`].
    pub(super) fn new(envelope: &AnswerEnvelope<'_>, limit_offset: Option<u8>) -> Self {
        let plain = UDP_ANSWER_BYTES_PLAIN;
        let settings = &envelope.known.config.settings;
        match envelope.incoming.transport {
            DnsTransport::Tcp | DnsTransport::Tls | DnsTransport::Https | DnsTransport::Quic => {
                // The query may have been signed, and its client cannot ask again for more room.
                let may_sign = !envelope.known.config.primary.keys.is_empty();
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
struct MessageDraft<'a> {
    out: &'a mut Vec<u8>,
    /// How long it may become.
    bytes_max: usize,
    sheet: &'a Sheet,
}

impl MessageDraft<'_> {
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
    fn answers(&mut self, told: usize, scratch: &mut Scratch, rng: &mut fastrand::Rng) -> usize {
        let sheet = self.sheet;
        let is_shuffled = sheet.order == AnswerOrder::Shuffled;
        if is_shuffled {
            let count = u32::try_from(sheet.answer_count()).unwrap_or(u32::MAX);
            scratch.order.clear();
            scratch.order.extend(0..count);
        }
        for number in 0..told {
            let chosen = if is_shuffled {
                lot::next(&mut scratch.order, number, sheet.weights(), rng)
            } else {
                number
            };
            let Some((bytes, line)) = sheet.answer(chosen) else { return number };
            let Some(at) = self.push(bytes) else { return number };
            if let Some(line) = line {
                scratch.written.push((*line, at));
            }
        }
        told
    }

    /// Takes back the last answers until there is room for the addresses of what the others point at; says how
    /// many stay.
    fn keep_with_addresses(&mut self, answers: usize, scratch: &mut Scratch) -> usize {
        let mut length = 0;
        scratch.sets_seen.clear(self.sheet.set_count());
        let mut fits = |(line, at): &(Line, usize)| {
            let end = at + self.sheet.line(line).len();
            let help = line.addresses.filter(|help| scratch.sets_seen.insert(help.set));
            length +=
                help.map_or(0, |help| self.set_length(help, at + usize::from(line.target_at)));
            end + length <= self.bytes_max
        };
        let kept = scratch.written.iter().take_while(|written| fits(written)).count();
        // One answer without its address is still one.
        let Some((_, at)) = scratch.written.get(kept.max(1)) else { return answers };
        self.out.truncate(*at);
        scratch.written.truncate(kept.max(1));
        kept.max(1)
    }

    fn authorities(&mut self, scratch: &mut Scratch) -> usize {
        for (number, line) in self.sheet.authorities().iter().enumerate() {
            let Some(at) = self.push(self.sheet.line(line)) else { return number };
            scratch.written.push((*line, at));
        }
        self.sheet.authorities().len()
    }

    /// Writes the sets that help with what was written, each whole if it fits; says how many records.
    fn sets(&mut self, scratch: &mut Scratch, help: fn(&Line) -> Option<Help>) -> usize {
        let mut count = 0;
        scratch.sets_seen.clear(self.sheet.set_count());
        for (line, at) in &scratch.written {
            let Some(help) = help(line).filter(|help| scratch.sets_seen.insert(help.set)) else {
                continue;
            };
            count += self.set(help, at + usize::from(line.target_at));
        }
        count
    }

    /// Writes the sets that help with nothing in particular, each whole if it fits; says how many records, and
    /// whether all did.
    fn others(&mut self, sets: &[usize]) -> (usize, bool) {
        let (mut count, mut is_whole) = (0, true);
        for set in sets {
            let written = self.set(Help { set: *set, is_about_target: false }, 0);
            is_whole &= written != 0;
            count += written;
        }
        (count, is_whole)
    }

    /// How long a set becomes, in bytes.
    fn set_length(&self, help: Help, target_at: usize) -> usize {
        let is_pointed_at =
            help.is_about_target && self.sheet.is_compressed && target_at <= POINTED_MAX;
        let owner_length =
            |owner: &[u8]| if is_pointed_at { owner.len().min(2) } else { owner.len() };
        let records = self.sheet.set(help.set);
        records.map(|(owner, body)| owner_length(owner) + body.len()).sum()
    }

    /// Writes a set, or nothing of it; says how many records.
    fn set(&mut self, help: Help, target_at: usize) -> usize {
        let start = self.out.len();
        // Names that stand in the message already, as far as a pointer reaches them.
        let is_near = |at: &usize| self.sheet.is_compressed && *at <= POINTED_MAX;
        let mut owner_at = Some(target_at).filter(|at| help.is_about_target && is_near(at));
        let mut count = 0;
        for (owner, body) in self.sheet.set(help.set) {
            let pointer = owner_at.and_then(|at| u16::try_from(at).ok()).map(|at| POINTER | at);
            let written = match pointer {
                Some(pointer) if 2 < owner.len() => self.push(&pointer.to_be_bytes()),
                Some(_) | None => self.push(owner),
            };
            if written.is_none() || self.push(body).is_none() {
                self.out.truncate(start);
                return 0;
            }
            owner_at =
                owner_at.or(written.filter(|at| self.sheet.is_compressed && *at <= POINTED_MAX));
            count += 1;
        }
        count
    }
}

/// Writes the header. Bits that have no meaning yet stay 0, and AD and CD are clear, since we do not
/// validate (RFC 4035 §3.1.6).
fn write_header(
    envelope: &AnswerEnvelope<'_>,
    sheet: &Sheet,
    is_cut: bool,
    counts: [usize; 4],
    out: &mut [u8],
) {
    let head = envelope.head;
    let bit = |is_set: bool, bit: u16| if is_set { bit } else { 0 };
    // Other opcodes give flags other meanings (RFC 8906 §8.1.4).
    let is_query = head.opcode == hickory_proto::op::OpCode::Query;
    let flags = FLAG_QR
        | u16::from(u8::from(head.opcode)) << 11
        | bit(sheet.is_authoritative, FLAG_AA)
        | bit(is_cut, FLAG_TC)
        | bit(head.recursion_desired, FLAG_RD)
        | bit(is_query && envelope.known.config.is_recursive, FLAG_RA)
        | u16::from(sheet.rcode) & 0xF;
    let words =
        [head.id, flags].into_iter().chain(counts.map(|n| u16::try_from(n).unwrap_or(u16::MAX)));
    for (place, word) in out.chunks_exact_mut(2).zip(words) {
        place.copy_from_slice(&word.to_be_bytes());
    }
}

/// What is sent where even the code could not be written: SERVFAIL, in twelve bytes.
pub(super) fn header_only(head: AnswerHead, out: &mut Vec<u8>) {
    let flags = (FLAG_QR | u16::from(ResponseCode::ServFail)).to_be_bytes();
    out.clear();
    out.extend(head.id.to_be_bytes().into_iter().chain(flags).chain([0; 8]));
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
