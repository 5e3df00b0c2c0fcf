//! Serializes the records of an `Answer`, so that they can be copied into any response to the same
//! question.
//!
//! Records are selected and ordered per response, so their offsets are not known here. Compression
//! pointers therefore refer only to the question, whose offset is constant, unless the order of the
//! records is fixed. The bytes of a catalog answer do not depend on the case of the query name, so
//! one `EncodedAnswer` serves all case variants.

use hickory_proto::ProtoError;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;

use crate::responder::answer::{Answer, AnswerOrder};
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::record::{AnswerRecord, Glue, RecordData};
use crate::responder::wire::encoder::RecordEncoder;
use crate::responder::wire::question::QuestionSection;

/// An `Answer` in wire format. Rarely used sections are boxed separately, so that a cached answer
/// is small and has good memory locality.
#[derive(Clone, Debug)]
pub(in crate::responder) struct EncodedAnswer {
    pub(in crate::responder) rcode: ResponseCode,
    /// The AA flag.
    pub(in crate::responder) is_authoritative: bool,
    /// Whether the records come from the service catalog. If so, the response is marked as stale
    /// while this agent's catalog data is out of date.
    pub(in crate::responder) is_from_catalog: bool,
    /// The number of leading answer records (a CNAME chain) that do not count towards
    /// `udp_answer_limit`; `None` if that limit does not apply.
    pub(in crate::responder) udp_limit_exempt_count: Option<u8>,
    /// Whether name compression is enabled.
    pub(in crate::responder) is_compressed: bool,
    /// Whether the answer depends on the client's address.
    pub(in crate::responder) is_client_specific: bool,
    pub(in crate::responder) order: AnswerOrder,
    /// Maximum number of answer records to send. Records beyond it are dropped without setting TC.
    pub(in crate::responder) answers_max: usize,
    /// Whether some instances of a large service have no record here, because the full set would
    /// not fit into any DNS message.
    pub(in crate::responder) is_sampled: bool,
    /// Whether the answer or authority section has an RRSIG record.
    pub(in crate::responder) is_signed: bool,
    /// The Extended DNS Error (RFC 8914) to send with the answer.
    pub(in crate::responder) ede: Option<ExtendedErrorKind>,
    answers: AnswerSection,
    /// The buffer that every `ByteSpan` refers to.
    bytes: Box<[u8]>,
    /// `None` if there are no weights, priorities, authority records or additional records.
    extra: Option<Box<ExtraSections>>,
}

#[derive(Clone, Debug)]
enum AnswerSection {
    /// Records that all have the same length and no additional records, typically A or AAAA. Record
    /// `i` starts at byte `i * length`, so no index is stored.
    Uniform {
        count: usize,
        /// Length of each record in bytes.
        length: usize,
    },
    Indexed(Box<[EncodedRecord]>),
}

/// The shuffle weights, the authority section and the additional section.
#[derive(Clone, Debug)]
struct ExtraSections {
    weights: Vec<u32>,
    priority_starts: Box<[usize]>,
    authorities: Box<[EncodedRecord]>,
    /// Indexes of the additional record sets in `sets` that are sent regardless of which answer
    /// records are sent.
    additionals: Vec<usize>,
    /// Whether TC must be set if an authority record, or a record set listed in `additionals`, does
    /// not fit into the response.
    requires_all_sections: bool,
    /// The start and end index in `set_records` of each set of additional records.
    sets: Vec<(u32, u32)>,
    set_records: Vec<EncodedAdditional>,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::responder) struct EncodedRecord {
    span: ByteSpan,
    /// Offset of the target name within the record, or 0 if it has none.
    pub(in crate::responder) target_at: u16,
    /// The address records of the record's target.
    pub(in crate::responder) address_glue: Option<Glue>,
    /// A link to the additional TXT records that hold the metadata of the node that this record
    /// refers to.
    pub(in crate::responder) txt_glue: Option<Glue>,
}

#[derive(Clone, Copy, Debug)]
struct EncodedAdditional {
    owner: ByteSpan,
    /// The rest of the record after the owner name.
    body: ByteSpan,
}

/// A range of `EncodedAnswer::bytes`.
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

/// Serializes the records of `answer`.
///
/// # Errors
/// Returns an error if a record cannot be encoded because it is longer than 65,535 bytes.
pub(in crate::responder) fn encode_answer(
    answer: &Answer,
    question: Option<&QuestionSection<'_>>,
    is_compressed: bool,
) -> Result<EncodedAnswer, ProtoError> {
    let mut encoder = RecordEncoder::new(question, is_compressed, answer.order);
    // Preserve letter case in compression, except for catalog answers. Those are cached and reused
    // for queries in any case, so their bytes must not depend on it.
    encoder.is_case_preserved = !answer.is_from_catalog;
    encoder
        .bytes
        .reserve((answer.answers.len() + answer.additional_sets.len()) * TYPICAL_RECORD_BYTES);
    let answers = encode_records(&mut encoder, &answer.answers)?;
    let authorities = encode_records(&mut encoder, &answer.authorities)?;
    let targets = srv_target_spans(answer, &answers);
    // Additional records may be omitted from a response, so compression pointers must not refer to
    // them.
    encoder.should_remember_names = false;
    let mut sets = Vec::with_capacity(answer.additional_sets.len());
    let mut set_records = Vec::with_capacity(answer.additional_sets.len());
    for (number, set) in answer.additional_sets.iter().enumerate() {
        let start = to_offset(set_records.len())?;
        let target = targets.get(number).copied().flatten();
        for (ttl, data) in &set.records {
            let owner = match target {
                Some(target) => target,
                None => write_and_get_byte_range(&mut encoder, |encoder| {
                    encoder.write_owner(&set.owner)
                })?,
            };
            let body = write_and_get_byte_range(&mut encoder, |encoder| {
                encoder.write_record_after_owner(*ttl, data).map(drop)
            })?;
            set_records.push(EncodedAdditional { owner, body });
        }
        sets.push((start, to_offset(set_records.len())?));
    }
    let extra = ExtraSections {
        weights: answer.weights.clone(),
        priority_starts: answer.priority_starts().collect(),
        authorities: authorities.into(),
        additionals: answer.additionals.clone(),
        requires_all_sections: answer.requires_all_sections,
        sets,
        set_records,
    };
    let has_extra = !extra.authorities.is_empty()
        || !extra.sets.is_empty()
        || !extra.weights.is_empty()
        || !extra.priority_starts.is_empty();
    Ok(EncodedAnswer {
        rcode: answer.rcode,
        is_authoritative: answer.is_authoritative,
        is_from_catalog: answer.is_from_catalog,
        udp_limit_exempt_count: udp_limit_exempt_count(answer, question),
        is_compressed,
        is_client_specific: answer.is_client_specific,
        order: answer.order,
        answers_max: answer.answers_max,
        is_sampled: answer.is_sampled,
        is_signed: (answer.answers.iter().chain(&answer.authorities))
            .any(|it| it.record.data.is_rrsig()),
        ede: answer.ede,
        answers: AnswerSection::from_records(answers),
        bytes: encoder.bytes.into(),
        extra: has_extra.then(|| Box::new(extra)),
    })
}

/// Returns the number of leading answer records that are exempt from `udp_answer_limit`, or `None`
/// if the limit does not apply.
///
/// The limit applies to catalog instances. It does not count the CNAME chain that leads to them,
/// and it does not apply to DNS-SD, whose clients need either all instances or the TC flag.
fn udp_limit_exempt_count(answer: &Answer, question: Option<&QuestionSection<'_>>) -> Option<u8> {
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

/// Returns, for each set of additional records, the byte range of the SRV target name whose
/// addresses it holds, if any. SRV targets are written uncompressed, so the same bytes can serve as
/// the owner name of those address records.
fn srv_target_spans(answer: &Answer, records: &[EncodedRecord]) -> Vec<Option<ByteSpan>> {
    let mut targets = vec![None; answer.additional_sets.len()];
    for (entry, record) in answer.answers.iter().zip(records) {
        let (RecordData::Srv { .. }, Some(glue)) = (&entry.record.data, entry.address_glue) else {
            continue;
        };
        if glue.is_for_target
            && let Some(target) = targets.get_mut(glue.set_index)
        {
            let start = record.span.start + u32::from(record.target_at);
            *target = Some(ByteSpan { start, end: record.span.end });
        }
    }
    targets
}

fn encode_records(
    encoder: &mut RecordEncoder<'_>,
    entries: &[AnswerRecord],
) -> Result<Vec<EncodedRecord>, ProtoError> {
    let mut records = Vec::with_capacity(entries.len());
    for entry in entries {
        let mut target_at = 0;
        let span = write_and_get_byte_range(encoder, |encoder| {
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

/// Calls `write` and returns the span of the bytes that it appended.
fn write_and_get_byte_range<'a>(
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
    pub(in crate::responder) fn answer_count(&self) -> usize {
        match &self.answers {
            AnswerSection::Uniform { count, .. } => *count,
            AnswerSection::Indexed(records) => records.len(),
        }
    }

    /// Returns the bytes of the answer record at index `number`, and the `EncodedRecord` that says
    /// which additional records belong to it. The latter is `None` if the answer section is stored
    /// as `AnswerSection::Uniform`.
    pub(in crate::responder) fn answer_record(
        &self,
        number: usize,
    ) -> Option<(&[u8], Option<&EncodedRecord>)> {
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

    /// Returns the shuffle weight of each answer record; empty for a uniform shuffle.
    pub(in crate::responder) fn weights(&self) -> &[u32] {
        self.extra.as_ref().map_or_default(|extra| &*extra.weights)
    }

    /// See [`Answer::priority_starts`].
    pub(in crate::responder) fn priority_starts(&self) -> &[usize] {
        self.extra.as_ref().map_or_default(|extra| &*extra.priority_starts)
    }

    pub(in crate::responder) fn authorities(&self) -> &[EncodedRecord] {
        self.extra.as_ref().map_or_default(|extra| &*extra.authorities)
    }

    /// Returns the indexes of the additional record sets that do not depend on which answer records
    /// are sent, and whether TC must be set if one of them does not fit.
    pub(in crate::responder) fn additionals(&self) -> (&[usize], bool) {
        let extra =
            self.extra.as_ref().map(|extra| (&*extra.additionals, extra.requires_all_sections));
        extra.unwrap_or_default()
    }

    pub(in crate::responder) fn record_bytes(&self, record: &EncodedRecord) -> &[u8] {
        self.bytes(record.span)
    }

    /// Returns the records of an additional set, each as its owner name and the remaining bytes.
    pub(in crate::responder) fn additional_set_records(
        &self,
        number: usize,
    ) -> impl Iterator<Item = (&[u8], &[u8])> {
        let records = self.extra.as_ref().and_then(|extra| {
            let (start, end) = *extra.sets.get(number)?;
            extra.set_records.get(start as usize..end as usize)
        });
        let records = records.unwrap_or_default().iter();
        records.map(|record| (self.bytes(record.owner), self.bytes(record.body)))
    }

    pub(in crate::responder) fn additional_set_count(&self) -> usize {
        self.extra.as_ref().map_or(0, |extra| extra.sets.len())
    }

    /// Estimates the memory used, in bytes.
    pub(in crate::responder) fn memory_bytes(&self) -> usize {
        let answers = match &self.answers {
            AnswerSection::Uniform { .. } => 0,
            AnswerSection::Indexed(records) => records.len(),
        };
        let extra = self.extra.as_ref().map_or(0, |extra| {
            size_of::<ExtraSections>()
                + size_of_val(&*extra.weights)
                + size_of_val(&*extra.priority_starts)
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

/// Estimated record size for preallocation. An SRV record with its target takes about 40 bytes.
const TYPICAL_RECORD_BYTES: usize = 48;
