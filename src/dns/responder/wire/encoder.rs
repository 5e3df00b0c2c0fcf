//! Encodes names and records, with name compression (RFC 1035 §4.1.4).

use std::net::IpAddr;

use hickory_proto::ProtoError;
use hickory_proto::rr::{Name, RData, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};
use lictor_base::model::number::Ttl;

use crate::responder::answer::AnswerOrder;
use crate::responder::record::{OwnerName, RecordData, ResourceRecord};
use crate::responder::wire::name::WireName;
use crate::responder::wire::qname::QName;
use crate::responder::wire::question::{CLASS_CHAOS, CLASS_IN, QuestionSection};

/// Appends records to a buffer in wire format.
pub(in crate::responder) struct RecordEncoder<'a> {
    pub(in crate::responder) bytes: Vec<u8>,
    /// The DNS class written to every record.
    class: u16,
    /// The query name as a target for compression pointers; `None` if there is no question or
    /// compression is disabled.
    compressible_qname: Option<&'a QName<'a>>,
    /// The query name, for writing uncompressed owner names.
    qname: Option<&'a QName<'a>>,
    /// The names written so far and their offsets in the message, for later names to point to.
    /// Empty if records are shuffled or may be omitted, since the offsets are then unknown.
    name_offsets: Vec<(Vec<u8>, u16)>,
    /// Whether the names written from now on may be targets of compression pointers.
    pub(in crate::responder) should_remember_names: bool,
    /// Whether name compression is case-sensitive (RFC 4343 §4.1). The bytes then depend on the
    /// case of the query name, so they must not be cached.
    pub(in crate::responder) is_case_preserved: bool,
    /// The offset at which `bytes` will start in the response, after the header and the question.
    /// Used to compute compression pointers between records.
    base_offset: usize,
}

impl<'a> RecordEncoder<'a> {
    pub(in crate::responder) fn new(
        question: Option<&'a QuestionSection<'a>>,
        is_compressed: bool,
        order: AnswerOrder,
    ) -> Self {
        let name = question.map(|question| &question.name);
        Self {
            bytes: Vec::new(),
            class: match question {
                Some(question) if question.class == CLASS_CHAOS => CLASS_CHAOS,
                Some(_) | None => CLASS_IN,
            },
            compressible_qname: if is_compressed { name } else { None },
            qname: name,
            name_offsets: Vec::new(),
            should_remember_names: is_compressed && order == AnswerOrder::Fixed,
            is_case_preserved: false,
            base_offset: HEADER_BYTES
                + name.map_or(0, |name| name.original().len() + QUESTION_TAIL_BYTES),
        }
    }

    /// Writes a record and returns the offset of its target name within the record, or 0 if it has
    /// none.
    pub(in crate::responder) fn write_record(
        &mut self,
        record: &ResourceRecord,
    ) -> Result<u16, ProtoError> {
        let start = self.bytes.len();
        self.write_owner(&record.owner)?;
        let target_at = self.write_record_after_owner(record.ttl, &record.data)?;
        Ok(target_at.map_or(0, |at| u16::try_from(at - start).unwrap_or_default()))
    }

    pub(in crate::responder) fn write_owner(
        &mut self,
        owner: &OwnerName,
    ) -> Result<(), ProtoError> {
        match owner {
            OwnerName::Question => {
                let labels = self.qname.map_or(0, QName::label_count);
                self.write_qname_suffix(labels)
            }
            OwnerName::Suffix(labels) => self.write_qname_suffix(*labels),
            OwnerName::Named(name) => {
                self.write_wire_name(name);
                Ok(())
            }
        }
    }

    /// Writes the last `labels` labels of the query name.
    fn write_qname_suffix(&mut self, labels: usize) -> Result<(), ProtoError> {
        let Some(question) = self.qname else { return Err(ProtoError::Message("no question")) };
        let at = question.suffix_offset(labels);
        if self.compressible_qname.is_some() && 0 < labels {
            self.write_pointer(HEADER_BYTES + at);
        } else {
            self.bytes.extend_from_slice(question.original().get(at..).unwrap_or_default());
        }
        Ok(())
    }

    fn write_pointer(&mut self, at: usize) {
        let at = u16::try_from(at).unwrap_or_default();
        self.bytes.extend_from_slice(&(POINTER_BITS | at).to_be_bytes());
    }

    /// Writes the type, class, TTL and RDATA of a record. Returns the buffer offset of the target
    /// name, if any.
    pub(in crate::responder) fn write_record_after_owner(
        &mut self,
        ttl: Ttl,
        data: &RecordData,
    ) -> Result<Option<usize>, ProtoError> {
        match data {
            RecordData::Address(IpAddr::V4(ip)) => {
                self.write_address(RecordType::A, ttl, &ip.octets());
            }
            RecordData::Address(IpAddr::V6(ip)) => {
                self.write_address(RecordType::AAAA, ttl, &ip.octets());
            }
            RecordData::Srv { priority, weight, port, target } => {
                return self.write_type_class_ttl_rdata(RecordType::SRV, ttl, |encoder| {
                    let at = encoder.write_srv_data([priority.0, *weight, *port], target.bytes());
                    encoder.bytes.get_mut(at..).unwrap_or_default().make_ascii_lowercase();
                    Ok(Some(at))
                });
            }
            RecordData::Other(data) => {
                return self.write_type_class_ttl_rdata(data.record_type(), ttl, |encoder| {
                    encoder.write_rdata(data)
                });
            }
        }
        Ok(None)
    }

    fn write_address(&mut self, record_type: RecordType, ttl: Ttl, octets: &[u8]) {
        self.write_type_class_ttl(record_type, ttl);
        // The length is 4 or 16, so the conversion cannot fail.
        self.write_u16(u16::try_from(octets.len()).unwrap_or_default());
        self.bytes.extend_from_slice(octets);
    }

    fn write_type_class_ttl(&mut self, record_type: RecordType, ttl: Ttl) {
        self.write_u16(record_type.into());
        self.write_u16(self.class);
        self.bytes.extend_from_slice(&ttl.0.to_be_bytes());
    }

    /// Writes the type, class and TTL, then the RDATA that `write` produces, preceded by its
    /// length.
    fn write_type_class_ttl_rdata(
        &mut self,
        record_type: RecordType,
        ttl: Ttl,
        write: impl FnOnce(&mut Self) -> Result<Option<usize>, ProtoError>,
    ) -> Result<Option<usize>, ProtoError> {
        self.write_type_class_ttl(record_type, ttl);
        let length_at = self.bytes.len();
        self.write_u16(0);
        let target_at = write(self)?;
        let bytes = self.bytes.len() - length_at - 2;
        let length = u16::try_from(bytes).map_err(|_| ProtoError::Message("record too long"))?;
        if let Some(position) = self.bytes.get_mut(length_at..length_at + 2) {
            position.copy_from_slice(&length.to_be_bytes());
        }
        Ok(target_at)
    }

    /// Writes SRV RDATA and returns the buffer offset of the target, which must not be compressed
    /// (RFC 2782).
    fn write_srv_data(&mut self, numbers: [u16; 3], target: &[u8]) -> usize {
        for number in numbers {
            self.write_u16(number);
        }
        let at = self.bytes.len();
        self.bytes.extend_from_slice(target);
        at
    }

    fn write_rdata(&mut self, data: &RData) -> Result<Option<usize>, ProtoError> {
        let mut target_at = None;
        match data {
            RData::CNAME(name) => target_at = Some(self.write_name(&name.0)),
            RData::NS(name) => target_at = Some(self.write_name(&name.0)),
            RData::PTR(name) => target_at = Some(self.write_name(&name.0)),
            RData::MX(mx) => {
                self.write_u16(mx.preference);
                target_at = Some(self.write_name(&mx.exchange));
            }
            RData::SRV(srv) => {
                let target = WireName::from(&srv.target);
                let numbers = [srv.priority, srv.weight, srv.port];
                target_at = Some(self.write_srv_data(numbers, target.bytes()));
            }
            RData::SOA(soa) => {
                self.write_name(&soa.mname);
                self.write_name(&soa.rname);
                self.bytes.extend_from_slice(&soa.serial.to_be_bytes());
                for seconds in [soa.refresh, soa.retry, soa.expire] {
                    self.bytes.extend_from_slice(&seconds.to_be_bytes());
                }
                self.bytes.extend_from_slice(&soa.minimum.to_be_bytes());
            }
            // RFC 3597 §4: names in the RDATA of newer types must not be compressed.
            other => {
                let mut bytes = Vec::new();
                let mut encoder = BinEncoder::new(&mut bytes);
                encoder.set_name_encoding(NameEncoding::Uncompressed);
                other.emit(&mut encoder)?;
                drop(encoder);
                self.bytes.extend_from_slice(&bytes);
            }
        }
        Ok(target_at)
    }

    fn write_name(&mut self, name: &Name) -> usize {
        self.write_wire_name(&WireName::from(name))
    }

    /// Writes a name, compressed if possible, and returns its buffer offset.
    fn write_wire_name(&mut self, name: &WireName) -> usize {
        let at = self.bytes.len();
        let folded = if self.is_case_preserved { name.bytes().into() } else { name.folded() };
        let mut written = 0;
        for label in name.labels() {
            if let Some(pointer) =
                self.find_compression_target(folded.get(written..).unwrap_or_default())
            {
                self.add_compression_targets(&folded, written, at);
                self.write_pointer(pointer);
                return at;
            }
            self.bytes.push(u8::try_from(label.len()).unwrap_or_default());
            self.bytes.extend_from_slice(label);
            written += 1 + label.len();
        }
        self.add_compression_targets(&folded, written, at);
        self.bytes.push(0);
        at
    }

    /// Returns the message offset of an earlier occurrence of the name.
    fn find_compression_target(&self, folded: &[u8]) -> Option<usize> {
        let question = self.compressible_qname?;
        let is_suffix = if self.is_case_preserved {
            question
                .original()
                .strip_suffix(folded)
                .is_some_and(|rest| question.is_label_start(rest.len()))
        } else {
            question.ends_with(folded)
        };
        if is_suffix {
            return Some(HEADER_BYTES + question.folded().len() - folded.len());
        }
        let entry = self.name_offsets.iter().find(|(entry, _)| entry == folded);
        entry.map(|(_, at)| usize::from(*at))
    }

    /// Remembers the suffixes of the name just written, so that later names can be compressed to
    /// point to them. `at` is the name's offset in the buffer, and `written` is the number of its
    /// bytes that were written as labels instead of as a pointer.
    fn add_compression_targets(&mut self, folded: &[u8], written: usize, at: usize) {
        let mut skipped = 0;
        while self.should_remember_names
            && skipped < written
            && self.name_offsets.len() < NAME_OFFSETS_MAX
        {
            let position = self.base_offset + at + skipped;
            if POINTER_OFFSET_MAX < position {
                return;
            }
            let Some(rest) = folded.get(skipped..) else { return };
            self.name_offsets.push((rest.to_vec(), u16::try_from(position).unwrap_or_default()));
            skipped += 1 + rest.first().copied().map_or(0, usize::from);
        }
    }

    fn write_u16(&mut self, number: u16) {
        self.bytes.extend_from_slice(&number.to_be_bytes());
    }
}

/// Size of the DNS message header (RFC 1035 §4.1.1).
pub(in crate::responder) const HEADER_BYTES: usize = 12;

/// Size of the QTYPE and QCLASS fields that follow the query name.
const QUESTION_TAIL_BYTES: usize = 4;

/// The two high bits that mark a compression pointer (RFC 1035 §4.1.4).
pub(in crate::responder) const POINTER_BITS: u16 = 0xC000;

/// The highest offset that a compression pointer can refer to.
pub(in crate::responder) const POINTER_OFFSET_MAX: usize = 0x3FFF;

/// Maximum number of compression targets. More would make long answers slow to encode.
const NAME_OFFSETS_MAX: usize = 64;
