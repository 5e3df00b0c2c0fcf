//! Encodes DNS queries and validates their responses.

#[derive(Clone, Copy, Debug)]
pub(crate) enum ExpectedResponse {
    Echo,
    /// Any response of exactly this length.
    Bytes(usize),
    Dns {
        rcode: u8,
        /// Minimum number of answer records.
        answers_min: u16,
    },
}

/// Encodes a query. It uses EDNS, as resolvers do, unless `is_plain` is set.
pub(crate) fn encode(name: &str, qtype: u16, id: u16, is_plain: bool) -> Vec<u8> {
    let [id_high, id_low] = id.to_be_bytes();
    let additionals = u8::from(!is_plain);
    let recursion_desired = 1;
    let mut query = vec![id_high, id_low, recursion_desired, 0, 0, 1, 0, 0, 0, 0, 0, additionals];
    for label in name.split('.') {
        query.push(u8::try_from(label.len()).unwrap_or(0));
        query.extend(label.bytes());
    }
    query.push(0);
    query.extend(qtype.to_be_bytes());
    query.extend(CLASS_IN.to_be_bytes());
    if !is_plain {
        query.push(0);
        query.extend(TYPE_OPT.to_be_bytes());
        query.extend(UDP_BYTES_MAX.to_be_bytes());
        // Extended RCODE, version and flags are zero, and there are no options.
        query.extend([0; 6]);
    }
    query
}

/// Returns whether `answer` matches `expected`. If the query is given as `sent`, the answer must
/// also echo its question.
pub(crate) fn is_expected(answer: &[u8], sent: Option<&[u8]>, expected: ExpectedResponse) -> bool {
    let (rcode, answers_min) = match expected {
        ExpectedResponse::Echo => return sent.is_none_or(|sent| sent == answer),
        ExpectedResponse::Bytes(bytes) => return answer.len() == bytes,
        ExpectedResponse::Dns { rcode, answers_min } => (rcode, answers_min),
    };
    let Some(&[_, _, flags, flags_low, 0, 1, high, low, ..]) = answer.get(..12) else {
        return false;
    };
    let is_response = flags & 0x80 != 0;
    // The question (name, type and class) has the same offset in both messages, and ends a query
    // without EDNS.
    let question_end = sent.and_then(|sent| {
        let name = sent.get(FIRST_LABEL_OFFSET..)?.iter().position(|&byte| byte == 0)?;
        Some(FIRST_LABEL_OFFSET + name + 5)
    });
    let is_same_question = match (sent, question_end) {
        (Some(sent), Some(end)) => sent.get(12..end) == answer.get(12..end),
        (Some(_), None) => false,
        (None, _) => true,
    };
    is_response
        && flags_low & 0x0F == rcode
        && answers_min <= u16::from_be_bytes([high, low])
        && is_same_question
}

pub(crate) fn message_id(message: &[u8]) -> usize {
    match message {
        [high, low, ..] => usize::from(u16::from_be_bytes([*high, *low])),
        _ => 0,
    }
}

/// Offset of the first label in a query, after the header and the length byte.
pub(crate) const FIRST_LABEL_OFFSET: usize = 13;

pub(crate) const TYPE_A: u16 = 1;

/// The SRV record type (RFC 2782).
pub(crate) const TYPE_SRV: u16 = 33;

/// The OPT pseudo-record type of EDNS (RFC 6891).
const TYPE_OPT: u16 = 41;

const CLASS_IN: u16 = 1;

pub(crate) const NOERROR: u8 = 0;

pub(crate) const NXDOMAIN: u8 = 3;

/// Advertised EDNS payload size, as recommended by DNS Flag Day 2020.
const UDP_BYTES_MAX: u16 = 1_232;
