//! Decodes a DNS message without changing or rejecting record data that a zone can hold.
//!
//! hickory's own decoder rejects a whole message for a SIG record, empty data or a long CAA tag,
//! normalizes some data, moves a TSIG record out of its section, and leaves compression pointers in
//! the types that it does not know.

use hickory_proto::op::{Edns, Header, HeaderCounts, Message, Query};
use hickory_proto::rr::{DNSClass, Name, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

use crate::zone::{decompress_rdata, field};

/// Decodes a DNS message. Returns `None` if it is malformed or has trailing bytes.
#[must_use]
pub fn decode_message(bytes: &[u8]) -> Option<Message> {
    let mut decoder = BinDecoder::new(bytes);
    let (mut message, counts) = decode_through_answers(bytes, &mut decoder)?;
    decode_after_answers(&mut message, counts, bytes, &mut decoder)?;
    decoder.is_empty().then_some(message)
}

/// Decodes a DNS message as stub resolvers do, which read no further than the answer section. A
/// malformed section after it is omitted, together with all that follows.
pub(crate) fn decode_message_leniently(bytes: &[u8]) -> Option<Message> {
    let mut decoder = BinDecoder::new(bytes);
    let (mut message, counts) = decode_through_answers(bytes, &mut decoder)?;
    _ = decode_after_answers(&mut message, counts, bytes, &mut decoder);
    Some(message)
}

fn decode_through_answers(
    bytes: &[u8],
    decoder: &mut BinDecoder<'_>,
) -> Option<(Message, HeaderCounts)> {
    let Header { metadata, counts } = Header::read(decoder).ok()?;
    let mut message = Message::new(metadata.id, metadata.message_type, metadata.op_code);
    message.metadata = metadata;
    for _ in 0..counts.queries {
        message.queries.push(Query::read(decoder).ok()?);
    }
    message.answers = decode_section(bytes, decoder, counts.answers).filter(|it| lacks_opt(it))?;
    Some((message, counts))
}

/// Adds the authority and additional sections to `message`, until one of them is malformed.
fn decode_after_answers(
    message: &mut Message,
    counts: HeaderCounts,
    bytes: &[u8],
    decoder: &mut BinDecoder<'_>,
) -> Option<()> {
    message.authorities =
        decode_section(bytes, decoder, counts.authorities).filter(|it| lacks_opt(it))?;
    let mut additionals = decode_section(bytes, decoder, counts.additionals)?;
    if let Some(at) = additionals.iter().position(|it| it.record_type() == RecordType::OPT) {
        let edns = Edns::from(&additionals.remove(at));
        message.metadata.merge_response_code(edns.rcode_high());
        message.edns = Some(edns);
    }
    message.additionals = Some(additionals).filter(|it| lacks_opt(it))?;
    Some(())
}

fn decode_section(bytes: &[u8], decoder: &mut BinDecoder<'_>, count: u16) -> Option<Vec<Record>> {
    // A record takes about 300 bytes in memory, so avoid a vector's minimum capacity of four.
    let mut records = Vec::with_capacity(count.min(8).into());
    for _ in 0..count {
        records.push(decode_record(bytes, decoder)?);
    }
    Some(records)
}

/// A message has at most one OPT record, which is in the additional section (RFC 6891 §6.1.1).
fn lacks_opt(records: &[Record]) -> bool {
    records.iter().all(|record| record.record_type() != RecordType::OPT)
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

#[cfg(test)]
mod tests {
    use hickory_proto::rr::RData;

    use super::*;

    /// Returns a response whose additional section has one record at the root.
    fn response_with(type_code: u16, data: &[u8]) -> Vec<u8> {
        let header = [0, 0x8000, 0, 0, 0, 1].map(u16::to_be_bytes);
        let fields = [type_code, 1, 0, 0, u16::try_from(data.len()).unwrap()].map(u16::to_be_bytes);
        [header.as_flattened(), &[0], fields.as_flattened(), data].concat()
    }

    #[test]
    fn dnssec_data_stays_undecoded() {
        let key: &[u8] = b"\x01\x01\x03\x0fkey";
        let digest: &[u8] = b"\0\x01\x0d\x02digest";
        let signature: &[u8] = b"\0\x01\x0d\x01\0\0\0\x09\0\0\0\x02\0\0\0\x01\0\x07\x01A\0sig";
        let cases = [
            (RecordType::DNSKEY, key),
            (RecordType::CDNSKEY, key),
            (RecordType::KEY, key),
            (RecordType::DS, digest),
            (RecordType::CDS, digest),
            (RecordType::RRSIG, signature),
            (RecordType::SIG, signature),
            (RecordType::NSEC, b"\x01A\0\0\x01\x40"),
            (RecordType::NSEC3PARAM, b"\x01\0\0\0\0"),
        ];
        for (record_type, wire) in cases {
            let message = decode_message(&response_with(record_type.into(), wire)).unwrap();
            let data = &message.additionals[0].data;
            let is_raw = matches!(data, RData::Unknown { rdata, .. } if rdata.anything == wire);
            assert!(is_raw, "{data:?}");
        }
    }
}
