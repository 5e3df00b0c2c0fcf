//! Signs and verifies messages with TSIG (RFC 8945).
//!
//! hickory's implementation is not used because it lacks SHA-1, multi-message transfers and the
//! server time in BADTIME replies.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::model::config::primary::TsigKeyConfig;
use lictor_base::model::limits::TSIG_FUDGE_SECONDS;
use lictor_base::model::time::Now;
use lictor_base::model::zone_update::UpdateReceipt;
use ring::hmac;

use crate::responder::QueryContext;
use crate::responder::primary::PrimaryError;
use crate::responder::wire::cursor::MessageCursor;
use crate::responder::wire::name::WireName;
use crate::responder::wire::question::CLASS_ANY;
use crate::zone::{folded_name, parse_zone_name};

/// A message with a valid TSIG signature.
pub(super) struct VerifiedMessage<'k> {
    pub(super) key_name: String,
    pub(super) key: &'k TsigKeyConfig,
    /// The message without its TSIG record.
    pub(super) message: Vec<u8>,
    pub(super) receipt: UpdateReceipt,
}

/// Signs the messages of one exchange, chaining each MAC to the previous one.
pub(super) struct TsigSigner {
    /// `None` if the client's key or signature was invalid. The reply then has a TSIG record
    /// without a MAC (RFC 8945 §5.3.2).
    key: Option<hmac::Key>,
    /// The TSIG record of the previous message, with the error code to report in the next one.
    last: TsigRecord,
    is_first: bool,
}

/// The TSIG record at the end of a signed message (RFC 8945 §4.2).
#[derive(Clone, Default)]
struct TsigRecord {
    key_name: Name,
    algorithm: Name,
    /// Unix time in seconds; 48 bits on the wire.
    time: u64,
    fudge: u16,
    mac: Vec<u8>,
    original_id: u16,
    error: u16,
    other: Vec<u8>,
}

/// Verifies the TSIG record at `offset`, checking key, MAC, time and truncation in that order (RFC
/// 8945 §5.2). Stores the signer for the reply in `signer`, even if the request is refused.
pub(super) fn verify_signature<'k>(
    bytes: &[u8],
    offset: usize,
    context: &QueryContext<'k>,
    signer: &mut Option<TsigSigner>,
) -> Result<VerifiedMessage<'k>, PrimaryError> {
    let record = TsigRecord::parse(MessageCursor { bytes, offset }).ok_or_else(|| {
        PrimaryError::new(ResponseCode::FormErr, "the TSIG record cannot be read")
    })?;
    let key_name = folded_name(&record.key_name);
    let algorithm = folded_name(&record.algorithm);
    let mut reply_with = |key: Option<&TsigKeyConfig>, error: ResponseCode| {
        let last = TsigRecord { error: error.into(), other: Vec::new(), ..record.clone() };
        *signer = Some(TsigSigner { key: key.map(hmac_key), last, is_first: true });
    };
    let mut refuse = |key, error, cause: &str| {
        reply_with(key, error);
        Err(PrimaryError::new(ResponseCode::NotAuth, format!("key `{key_name}`: {cause}")))
    };
    let Some(key) = context.config.primary.keys.get(&key_name) else {
        return refuse(None, ResponseCode::BADKEY, "`dns_keys` has no such key");
    };
    if algorithm.strip_suffix('.') != Some(key.algorithm.0) {
        return refuse(
            None,
            ResponseCode::BADKEY,
            &format!("its algorithm is {}, but the client uses {algorithm}", key.algorithm.0),
        );
    }
    let mut message = bytes.get(..offset).unwrap_or_default().to_vec();
    adjust_additional_count(&mut message, -1);
    let secret = hmac_key(key);
    let expected =
        hmac::sign(&secret, &record.bytes_to_sign(&message, &record.encode_tsig_variables()));
    let sent = record.mac.len();
    let full = expected.as_ref().len();
    let length_message = || format!("the MAC has {sent} bytes instead of {full}");
    let Some(expected) = expected.as_ref().get(..sent).filter(|_| full / 2 <= sent) else {
        // RFC 8945 §5.2.2.1: a MAC that is too long, or less than half the full length, is a
        // FORMERR.
        return Err(PrimaryError::new(
            ResponseCode::FormErr,
            format!("key `{key_name}`: {}", length_message()),
        ));
    };
    // The client's MAC may be truncated, but `ring` only verifies full-length MACs. To compare in
    // constant time anyway, compute an HMAC of the received MAC and of the expected prefix, and
    // compare those.
    if hmac::verify(&secret, &record.mac, hmac::sign(&secret, expected).as_ref()).is_err() {
        return refuse(
            None,
            ResponseCode::BADSIG,
            "the signature is wrong; the secrets may differ",
        );
    }
    let now = context.now.0 / 1_000;
    let fudge = u64::from(record.fudge.min(TSIG_FUDGE_SECONDS));
    if fudge < now.abs_diff(record.time) {
        let skew = now.abs_diff(record.time);
        let direction = if now < record.time { "ahead" } else { "behind" };
        return refuse(
            Some(key),
            ResponseCode::BADTIME,
            &format!("the client's clock is {skew} s {direction}, but the limit is {fudge} s"),
        );
    }
    if sent < full {
        return refuse(Some(key), ResponseCode::BADTRUNC, &length_message());
    }
    reply_with(Some(key), ResponseCode::NoError);
    let mac = expected.first_chunk().copied().map_or(0, u64::from_be_bytes);
    Ok(VerifiedMessage {
        key_name,
        key,
        message,
        receipt: UpdateReceipt::new(record.time, fudge, mac),
    })
}

/// Returns the original message id from the TSIG record at `offset`. Unlike the id in the header,
/// it is covered by the signature.
pub(super) fn read_tsig_original_id(bytes: &[u8], offset: usize) -> Option<u16> {
    TsigRecord::parse(MessageCursor { bytes, offset }).map(|record| record.original_id)
}

/// Signs an outgoing request. Returns `None` if the message is too short to have an id, or if the
/// key name is invalid.
#[must_use]
pub fn sign_request(
    mut message: Vec<u8>,
    name: &str,
    key: &TsigKeyConfig,
    now: Now,
) -> Option<Vec<u8>> {
    let last = TsigRecord {
        key_name: parse_zone_name(name)?,
        algorithm: parse_zone_name(key.algorithm.0)?,
        original_id: u16::from_be_bytes(*message.first_chunk()?),
        fudge: TSIG_FUDGE_SECONDS,
        ..TsigRecord::default()
    };
    TsigSigner { key: Some(hmac_key(key)), last, is_first: true }.sign(&mut message, now);
    Some(message)
}

impl TsigSigner {
    /// Returns the number of bytes that signing adds to a reply.
    pub(super) fn signature_bytes(&self) -> usize {
        self.last.to_bytes().len()
    }

    pub(super) fn sign(&mut self, message: &mut Vec<u8>, now: Now) {
        let record = &mut self.last;
        if record.error == u16::from(ResponseCode::BADTIME) {
            // RFC 8945 §5.2.3: a BADTIME reply keeps the client's Time Signed, so that it passes
            // the client's time check, and reports this server's time in Other Data.
            record.other = u48_to_be_bytes(now.0 / 1_000).into();
        } else {
            record.time = now.0 / 1_000;
        }
        let previous_mac = std::mem::take(&mut record.mac);
        if let Some(key) = &self.key {
            // When a request is signed, there is no previous MAC to include (RFC 8945 §4.3.1). For
            // each message after the first, the MAC covers the TSIG timers instead of all TSIG
            // variables (§5.3.1).
            let previous_mac =
                if previous_mac.is_empty() { previous_mac } else { length_prefixed(&previous_mac) };
            let tail = if std::mem::take(&mut self.is_first) {
                record.encode_tsig_variables()
            } else {
                record.encode_time_and_fudge()
            };
            record.mac =
                hmac::sign(key, &[previous_mac, record.bytes_to_sign(message, &tail)].concat())
                    .as_ref()
                    .into();
        }
        message.extend(record.to_bytes());
        adjust_additional_count(message, 1);
    }
}

impl TsigRecord {
    fn parse(mut cursor: MessageCursor<'_>) -> Option<Self> {
        let key_name = cursor.read_name()?;
        let _kind = cursor.read_u16()?;
        let class = cursor.read_u16()?;
        let ttl = cursor.read_u32()?;
        let _length = cursor.read_u16()?;
        let record = Self {
            key_name,
            algorithm: cursor.read_name()?,
            time: u64::from(cursor.read_u16()?) << 32 | u64::from(cursor.read_u32()?),
            fudge: cursor.read_u16()?,
            mac: cursor.read_length_prefixed()?.into(),
            original_id: cursor.read_u16()?,
            error: cursor.read_u16()?,
            other: cursor.read_length_prefixed()?.into(),
        };
        (class == CLASS_ANY && ttl == 0 && cursor.remaining().is_empty()).then_some(record)
    }

    fn to_bytes(&self) -> Vec<u8> {
        let id = self.original_id.to_be_bytes();
        let error = self.error.to_be_bytes();
        let data = [
            &*canonical_wire_name(&self.algorithm),
            &self.encode_time_and_fudge(),
            &length_prefixed(&self.mac),
            &id,
            &error,
            &length_prefixed(&self.other),
        ];
        let kind = u16::from(RecordType::TSIG).to_be_bytes();
        [
            &*canonical_wire_name(&self.key_name),
            &kind,
            &CLASS_AND_TTL,
            &length_prefixed(&data.concat()),
        ]
        .concat()
    }

    /// Returns the bytes to sign. They use the original message id, since a forwarder may have
    /// changed it (RFC 8945 §4.3.2).
    fn bytes_to_sign(&self, message: &[u8], tail: &[u8]) -> Vec<u8> {
        [&self.original_id.to_be_bytes(), message.get(2..).unwrap_or_default(), tail].concat()
    }

    /// Returns the fields of this record that the MAC covers (RFC 8945 §4.3.3).
    fn encode_tsig_variables(&self) -> Vec<u8> {
        let key = canonical_wire_name(&self.key_name);
        let algorithm = canonical_wire_name(&self.algorithm);
        [
            &*key,
            &CLASS_AND_TTL,
            &algorithm,
            &self.encode_time_and_fudge(),
            &self.error.to_be_bytes(),
            &length_prefixed(&self.other),
        ]
        .concat()
    }

    fn encode_time_and_fudge(&self) -> Vec<u8> {
        u48_to_be_bytes(self.time).into_iter().chain(self.fudge.to_be_bytes()).collect()
    }
}

fn hmac_key(key: &TsigKeyConfig) -> hmac::Key {
    hmac::Key::new(key.algorithm.1, &key.secret.0)
}

/// Returns a name in uncompressed, lowercase wire format.
pub(super) fn canonical_wire_name(name: &Name) -> Vec<u8> {
    WireName::from(name).folded().into_vec()
}

fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    [&u16::try_from(bytes.len()).unwrap_or(u16::MAX).to_be_bytes(), bytes].concat()
}

fn u48_to_be_bytes(number: u64) -> [u8; 6] {
    let [_, _, low @ ..] = number.to_be_bytes();
    low
}

fn adjust_additional_count(message: &mut [u8], delta: i16) {
    if let Some([high, low]) = message.get_mut(10..12) {
        [*high, *low] = u16::from_be_bytes([*high, *low]).wrapping_add_signed(delta).to_be_bytes();
    }
}

/// Every TSIG record has the class ANY and the TTL 0.
const CLASS_AND_TTL: [u8; 6] = [0, 255, 0, 0, 0, 0];
