//! Decodes a DNS message without changing or rejecting record data that a zone can hold.
//!
//! hickory's own decoder rejects a whole message for a SIG record, empty data or a long CAA tag,
//! normalizes some data, and leaves compression pointers in the types that it does not know.

use hickory_proto::op::{Edns, Header, Message, Query};
use hickory_proto::rr::{DNSClass, Name, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

use crate::zone::{decompress_rdata, field};

/// Decodes a DNS message. Returns `None` if it is malformed or has trailing bytes.
#[must_use]
pub fn decode_message(bytes: &[u8]) -> Option<Message> {
    let mut decoder = BinDecoder::new(bytes);
    let header = Header::read(&mut decoder).ok()?;
    let (metadata, counts) = (header.metadata, header.counts);
    let mut message = Message::new(metadata.id, metadata.message_type, metadata.op_code);
    message.metadata = metadata;
    for _ in 0..counts.queries {
        message.queries.push(Query::read(&mut decoder).ok()?);
    }
    let mut section = |count: u16| -> Option<Vec<Record>> {
        (0..count).map(|_| decode_record(bytes, &mut decoder)).collect()
    };
    let is_opt = |record: &Record| record.record_type() == RecordType::OPT;
    message.answers = section(counts.answers)?;
    message.authorities = section(counts.authorities)?;
    let options: Vec<Record>;
    (options, message.additionals) = section(counts.additionals)?.into_iter().partition(is_opt);
    // RFC 6891 §6.1.1: at most one OPT record, in the additional section.
    if 1 < options.len() || message.answers.iter().chain(&message.authorities).any(is_opt) {
        return None;
    }
    message.edns = options.first().map(Edns::from);
    if let Some(edns) = &message.edns {
        message.metadata.merge_response_code(edns.rcode_high());
    }
    decoder.is_empty().then_some(message)
}

fn decode_record(message: &[u8], decoder: &mut BinDecoder<'_>) -> Option<Record> {
    let start = decoder.index();
    let owner = Name::read(decoder).ok()?;
    let type_code = decoder.read_u16().ok()?.unverified();
    let class = decoder.read_u16().ok()?.unverified();
    let ttl = decoder.read_u32().ok()?.unverified();
    let length = usize::from(decoder.read_u16().ok()?.unverified());
    let range = decoder.index()..decoder.index() + length;
    let raw = decoder.read_slice(length).ok()?.unverified();
    if RecordType::from(type_code) == RecordType::OPT {
        let mut decoder = BinDecoder::new(message);
        decoder.read_slice(start).ok()?;
        return Record::read(&mut decoder).ok();
    }
    // If the names cannot be decompressed, keep the raw bytes. `rdata_from_wire` still rejects
    // malformed data for the common types, such as A, CNAME and SRV.
    let wire = decompress_rdata(type_code, message, range).unwrap_or_else(|| raw.to_vec());
    let data = field::rdata_from_wire(type_code, &wire, u16::try_from(wire.len()).ok()?)?;
    let mut record = Record::from_rdata(owner, ttl, data);
    record.dns_class = DNSClass::from(class);
    Some(record)
}
