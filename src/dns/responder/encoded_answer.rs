//! Answer → Sheet: records as bytes that can be copied into any message that asks the same.
//!
//! A record's place in a message is not known here: which records are told, and in which order, is decided
//! for each message anew. So names point at the question and at nothing else, since that stands in the same
//! place of each message; where the records' order is fixed, they point at each other too. How the client
//! spelled the question does not matter to the bytes, and one Sheet serves all spellings.

use hickory_proto::ProtoError;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;

use crate::responder::answer::{Answer, AnswerOrder};
use crate::responder::encoder::RecordEncoder;
use crate::responder::question::QuestionSection;
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::record::{AnswerRecord, Glue, RecordData};

/// An Answer in bytes. What most answers lack is kept apart, so that one that is kept takes little room and is
/// found in few places of it.
#[derive(Clone, Debug)]
pub(super) struct EncodedAnswer {
    pub(super) rcode: ResponseCode,
    /// Whether we are the authority for it (AA).
    pub(super) is_authoritative: bool,
    /// Whether it is told from the catalog, and so as old as that.
    pub(super) is_from_catalog: bool,
    /// The number of answer records after which `udp_answer_limit` starts to count; `None` if it does not apply.
    pub(super) limit_offset: Option<u8>,
    /// Whether names may point at names.
    pub(super) is_compressed: bool,
    /// Whether clients at other addresses are told otherwise.
    pub(super) is_client_specific: bool,
    /// In which order answers are told.
    pub(super) order: AnswerOrder,
    /// How many answers are told at most, and nobody is told that there are more.
    pub(super) answers_max: usize,
    /// Whether the answers were drawn from more than a message holds.
    pub(super) is_sampled: bool,
    /// Why it is so, for people.
    pub(super) ede: Option<ExtendedErrorKind>,
    answers: AnswerSection,
    /// What all spans point into.
    bytes: Box<[u8]>,
    /// The other sections, where there are any.
    extra: Option<Box<ExtraSections>>,
}

#[derive(Clone, Debug)]
enum AnswerSection {
    /// Records of one length that need no help, one behind the other: addresses.
    Uniform {
        count: usize,
        /// How long each is, in bytes.
        length: usize,
    },
    Indexed(Box<[EncodedRecord]>),
}

/// Weights, and the authority and additional section.
#[derive(Clone, Debug)]
struct ExtraSections {
    weights: Vec<u32>,
    authorities: Box<[EncodedRecord]>,
    /// Sets that are told whatever else is.
    additionals: Vec<usize>,
    /// Whether these have to be told.
    requires_all_sections: bool,
    /// Additional records, each set a range of `set_lines`.
    sets: Vec<(u32, u32)>,
    /// Records of all sets.
    set_records: Vec<EncodedAdditional>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EncodedRecord {
    /// Its bytes.
    span: ByteSpan,
    /// Where in them the name stands that it points at; 0 if there is none.
    pub(super) target_at: u16,
    /// Addresses of what it points at.
    pub(super) address_glue: Option<Glue>,
    /// Texts about the machine behind it.
    pub(super) txt_glue: Option<Glue>,
}

#[derive(Clone, Copy, Debug)]
struct EncodedAdditional {
    owner: ByteSpan,
    /// All behind the owner.
    body: ByteSpan,
}

/// A part of a Sheet's bytes.
#[derive(Clone, Copy, Debug)]
struct ByteSpan {
    start: u32,
    end: u32,
}

impl ByteSpan {
    fn length(self) -> usize {
        self.end.saturating_sub(self.start) as usize
    }
}

/// Writes the records of an Answer.
///
/// # Errors
/// Data that DNS cannot write: a record of more than 65,535 bytes.
pub(super) fn encode_answer(
    answer: &Answer,
    question: Option<&QuestionSection<'_>>,
    is_compressed: bool,
) -> Result<EncodedAnswer, ProtoError> {
    let mut encoder = RecordEncoder::new(question, is_compressed, answer.order);
    // Only answers from the catalog are cached, and shared by all spellings of a question.
    encoder.is_case_preserved = !answer.is_from_catalog;
    encoder
        .bytes
        .reserve((answer.answers.len() + answer.additional_sets.len()) * TYPICAL_RECORD_BYTES);
    let answers = encode_records(&mut encoder, &answer.answers)?;
    let authorities = encode_records(&mut encoder, &answer.authorities)?;
    let targets = srv_target_spans(answer, &answers);
    // What follows may be left out, so that nothing may point into it.
    encoder.should_remember_names = false;
    let mut sets = Vec::with_capacity(answer.additional_sets.len());
    let mut set_records = Vec::with_capacity(answer.additional_sets.len());
    for (number, set) in answer.additional_sets.iter().enumerate() {
        let start = to_offset(set_records.len())?;
        let target = targets.get(number).copied().flatten();
        for (ttl, data) in &set.records {
            let owner = match target {
                Some(target) => target,
                None => encode_span(&mut encoder, |encoder| encoder.write_owner(&set.owner))?,
            };
            let body =
                encode_span(&mut encoder, |encoder| encoder.write_body(*ttl, data).map(drop))?;
            set_records.push(EncodedAdditional { owner, body });
        }
        sets.push((start, to_offset(set_records.len())?));
    }
    let extra = ExtraSections {
        weights: answer.weights.clone(),
        authorities: authorities.into(),
        additionals: answer.additionals.clone(),
        requires_all_sections: answer.requires_all_sections,
        sets,
        set_records,
    };
    let has_extra =
        !extra.authorities.is_empty() || !extra.sets.is_empty() || !extra.weights.is_empty();
    Ok(EncodedAnswer {
        rcode: answer.rcode,
        is_authoritative: answer.is_authoritative,
        is_from_catalog: answer.is_from_catalog,
        limit_offset: limit_offset(answer, question),
        is_compressed,
        is_client_specific: answer.is_client_specific,
        order: answer.order,
        answers_max: answer.answers_max,
        is_sampled: answer.is_sampled,
        ede: answer.ede,
        answers: AnswerSection::from_records(answers),
        bytes: encoder.bytes.into(),
        extra: has_extra.then(|| Box::new(extra)),
    })
}

/// `udp_answer_limit` limits the instances of the catalog. It does not count the CNAME chain that leads to them, and it
/// does not apply to DNS-SD, whose clients need either all instances or the TC flag.
fn limit_offset(answer: &Answer, question: Option<&QuestionSection<'_>>) -> Option<u8> {
    if !answer.is_from_catalog || question.is_some_and(|question| question.qtype == RecordType::PTR)
    {
        return None;
    }
    let last_cname = match answer.order {
        AnswerOrder::Fixed => {
            answer.answers.iter().rposition(|it| it.record.data.cname_target().is_some())
        }
        AnswerOrder::Shuffled | AnswerOrder::Ranked => None,
    };
    Some(last_cname.map_or(0, |at| u8::try_from(at + 1).unwrap_or(u8::MAX)))
}

/// Where the owner of each set stands already: as what a location points at, in full.
fn srv_target_spans(answer: &Answer, records: &[EncodedRecord]) -> Vec<Option<ByteSpan>> {
    let mut targets = vec![None; answer.additional_sets.len()];
    for (entry, record) in answer.answers.iter().zip(records) {
        let (RecordData::Srv { .. }, Some(glue)) = (&entry.record.data, entry.address_glue) else {
            continue;
        };
        if let Some(target) = targets.get_mut(glue.set_index).filter(|_| glue.is_for_target) {
            let start = record.span.start + u32::from(record.target_at);
            *target = Some(ByteSpan { start, end: record.span.end });
        }
    }
    targets
}

/// Writes the records of a section.
fn encode_records(
    encoder: &mut RecordEncoder<'_>,
    entries: &[AnswerRecord],
) -> Result<Vec<EncodedRecord>, ProtoError> {
    let mut records = Vec::with_capacity(entries.len());
    for entry in entries {
        let mut target_at = 0;
        let span = encode_span(encoder, |encoder| {
            target_at = encoder.write_record(&entry.record)?;
            Ok(())
        })?;
        records.push(EncodedRecord {
            span,
            target_at,
            address_glue: entry.address_glue,
            txt_glue: entry.txt_glue,
        });
    }
    Ok(records)
}

/// Writes something, and says where it stands.
fn encode_span<'a>(
    encoder: &mut RecordEncoder<'a>,
    write: impl FnOnce(&mut RecordEncoder<'a>) -> Result<(), ProtoError>,
) -> Result<ByteSpan, ProtoError> {
    let start = to_offset(encoder.bytes.len())?;
    write(encoder)?;
    Ok(ByteSpan { start, end: to_offset(encoder.bytes.len())? })
}

impl AnswerSection {
    fn from_records(records: Vec<EncodedRecord>) -> Self {
        let length = records.first().map_or(0, |record| record.span.length());
        let is_uniform = |(number, record): (usize, &EncodedRecord)| {
            let start = number.checked_mul(length);
            start == Some(record.span.start as usize)
                && record.span.length() == length
                && record.address_glue.is_none()
                && record.txt_glue.is_none()
        };
        if records.iter().enumerate().all(is_uniform) {
            return Self::Uniform { count: records.len(), length };
        }
        Self::Indexed(records.into())
    }
}

impl EncodedAnswer {
    /// How many answers there are.
    pub(super) fn answer_count(&self) -> usize {
        match &self.answers {
            AnswerSection::Uniform { count, .. } => *count,
            AnswerSection::Indexed(records) => records.len(),
        }
    }

    /// An answer's bytes, and what helps with it if anything does.
    pub(super) fn answer(&self, number: usize) -> Option<(&[u8], Option<&EncodedRecord>)> {
        match &self.answers {
            AnswerSection::Uniform { length, .. } => {
                let start = number * length;
                Some((self.bytes.get(start..start + length)?, None))
            }
            AnswerSection::Indexed(records) => {
                let record = records.get(number)?;
                Some((self.bytes(record.span), Some(record)))
            }
        }
    }

    /// The chance of each answer in a shuffle; empty where all have the same.
    pub(super) fn weights(&self) -> &[u32] {
        self.extra.as_ref().map(|extra| &*extra.weights).unwrap_or_default()
    }

    /// The records of the authority section.
    pub(super) fn authorities(&self) -> &[EncodedRecord] {
        self.extra.as_ref().map(|extra| &*extra.authorities).unwrap_or_default()
    }

    /// Sets that are told whatever else is, and whether they have to be.
    pub(super) fn additionals(&self) -> (&[usize], bool) {
        let extra =
            self.extra.as_ref().map(|extra| (&*extra.additionals, extra.requires_all_sections));
        extra.unwrap_or_default()
    }

    /// The bytes of a record.
    pub(super) fn record_bytes(&self, record: &EncodedRecord) -> &[u8] {
        self.bytes(record.span)
    }

    /// The records of a set: owner, and all behind it.
    pub(super) fn additional_set(&self, number: usize) -> impl Iterator<Item = (&[u8], &[u8])> {
        let records = self.extra.as_ref().and_then(|extra| {
            let (start, end) = *extra.sets.get(number)?;
            extra.set_records.get(start as usize..end as usize)
        });
        let records = records.unwrap_or_default().iter();
        records.map(|record| (self.bytes(record.owner), self.bytes(record.body)))
    }

    /// How many sets there are.
    pub(super) fn additional_set_count(&self) -> usize {
        self.extra.as_ref().map_or(0, |extra| extra.sets.len())
    }

    /// Roughly what it occupies, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        let answers = match &self.answers {
            AnswerSection::Uniform { .. } => 0,
            AnswerSection::Indexed(records) => records.len(),
        };
        let extra = self.extra.as_ref().map_or(0, |extra| {
            size_of::<ExtraSections>()
                + size_of_val(&*extra.weights)
                + extra.authorities.len() * size_of::<EncodedRecord>()
                + extra.additionals.capacity() * size_of::<usize>()
                + extra.sets.capacity() * size_of::<(u32, u32)>()
                + extra.set_records.capacity() * size_of::<EncodedAdditional>()
        });
        size_of::<Self>() + self.bytes.len() + answers * size_of::<EncodedRecord>() + extra
    }

    fn bytes(&self, span: ByteSpan) -> &[u8] {
        self.bytes.get(span.start as usize..span.end as usize).unwrap_or_default()
    }
}

fn to_offset(number: usize) -> Result<u32, ProtoError> {
    u32::try_from(number).map_err(|_| ProtoError::Message("too many records"))
}

/// Room that most records need: a location with its name takes some 40 bytes.
const TYPICAL_RECORD_BYTES: usize = 48;
