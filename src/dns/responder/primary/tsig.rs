//! Signatures of messages by a shared key (TSIG, RFC 8945). hickory's lack SHA-1, the later messages of a transfer, and the
//! server's time in BADTIME.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::model::limits::TSIG_FUDGE_SECONDS;
use lictor_base::model::primary_config::TsigKeyConfig;
use lictor_base::model::time::Now;
use lictor_base::model::zone_update::UpdateReceipt;
use ring::hmac;

use crate::responder::QueryContext;
use crate::responder::cursor::MessageCursor;
use crate::responder::primary::PrimaryError;
use crate::responder::question::CLASS_ANY;
use crate::responder::wire_name::WireName;
use crate::zone::{folded_name, parse_zone_name};

/// A message whose signature is good.
pub(super) struct VerifiedMessage<'k> {
    pub(super) key_name: String,
    pub(super) key: &'k TsigKeyConfig,
    /// The message without the signature.
    pub(super) message: Vec<u8>,
    pub(super) receipt: UpdateReceipt,
}

/// Signs the messages of one exchange, each behind the one before.
pub(super) struct TsigSigner {
    /// Nothing where the client's signature was wrong: such a reply has a record without a MAC (§5.3.2).
    key: Option<hmac::Key>,
    /// The record of the message before, with the error that the next one reports.
    last: TsigRecord,
    is_first: bool,
}

/// The record at the end of a message that carries its signature (§4.2).
#[derive(Clone, Default)]
struct TsigRecord {
    key_name: Name,
    algorithm: Name,
    /// Seconds since 1970, in 48 bits.
    time: u64,
    fudge: u16,
    mac: Vec<u8>,
    original_id: u16,
    error: u16,
    other: Vec<u8>,
}

/// Checks the signature that begins `at` a place of a message: key, MAC, time, truncation (§5.2). Leaves in `signer` what
/// the reply is signed with, also where it is a refusal.
pub(super) fn verify<'k>(
    bytes: &[u8],
    offset: usize,
    context: &QueryContext<'k>,
    signer: &mut Option<TsigSigner>,
) -> Result<VerifiedMessage<'k>, PrimaryError> {
    let record = TsigRecord::parse(MessageCursor { bytes, offset }).ok_or_else(|| {
        PrimaryError::new(ResponseCode::FormErr, "the TSIG record cannot be read")
    })?;
    let (key_name, algorithm) = (folded_name(&record.key_name), folded_name(&record.algorithm));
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
            &format!("it is for {}, and the client uses {algorithm}", key.algorithm.0),
        );
    }
    let mut message = bytes.get(..offset).unwrap_or_default().to_vec();
    adjust_additional_count(&mut message, -1);
    let secret = hmac_key(key);
    let expected = hmac::sign(&secret, &record.digest_input(&message, &record.variables()));
    let (sent, full) = (record.mac.len(), expected.as_ref().len());
    let length_message = || format!("the MAC has {sent} bytes instead of {full}");
    let Some(expected) = expected.as_ref().get(..sent).filter(|_| full / 2 <= sent) else {
        // §5.2.2.1: a MAC that is too long, or shorter than half, is a fault of form.
        return Err(PrimaryError::new(
            ResponseCode::FormErr,
            format!("key `{key_name}`: {}", length_message()),
        ));
    };
    // ring compares only whole MACs in constant time, so it compares a MAC of each of the two.
    if hmac::verify(&secret, &record.mac, hmac::sign(&secret, expected).as_ref()).is_err() {
        return refuse(
            None,
            ResponseCode::BADSIG,
            "the signature is wrong; the secrets may differ",
        );
    }
    let (now, fudge) = (context.now.0 / 1_000, u64::from(record.fudge.min(TSIG_FUDGE_SECONDS)));
    if fudge < now.abs_diff(record.time) {
        let (skew, direction) =
            (now.abs_diff(record.time), if now < record.time { "ahead" } else { "behind" });
        return refuse(
            Some(key),
            ResponseCode::BADTIME,
            &format!("the client's clock is {skew} s {direction}, and {fudge} s are allowed"),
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

/// The message id that the signature at offset `at` covers. Unlike the id in the header, it cannot be forged.
pub(super) fn original_id_at(bytes: &[u8], offset: usize) -> Option<u16> {
    TsigRecord::parse(MessageCursor { bytes, offset }).map(|record| record.original_id)
}

/// Signs a request of ours; nothing where it has no id, or the key's name is no name.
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
    /// How much longer a signature makes a reply.
    pub(super) fn signature_bytes(&self) -> usize {
        self.last.to_bytes().len()
    }

    pub(super) fn sign(&mut self, message: &mut Vec<u8>, now: Now) {
        let record = &mut self.last;
        if record.error == u16::from(ResponseCode::BADTIME) {
            // §5.2.3: the client's own time stays, so that it can verify the reply.
            record.other = u48_to_be_bytes(now.0 / 1_000).into();
        } else {
            record.time = now.0 / 1_000;
        }
        let previous_mac = std::mem::take(&mut record.mac);
        if let Some(key) = &self.key {
            // §4.3.1: a request has no MAC before it. §5.3.1: later messages digest only the timers.
            let previous_mac =
                if previous_mac.is_empty() { previous_mac } else { length_prefixed(&previous_mac) };
            let tail = if std::mem::take(&mut self.is_first) {
                record.variables()
            } else {
                record.timers()
            };
            record.mac =
                hmac::sign(key, &[previous_mac, record.digest_input(message, &tail)].concat())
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
        let (_kind, class, ttl, _length) =
            (cursor.read_u16()?, cursor.read_u16()?, cursor.read_u32()?, cursor.read_u16()?);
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
        let (id, error) = (self.original_id.to_be_bytes(), self.error.to_be_bytes());
        let data = [
            &*canonical_wire_name(&self.algorithm),
            &self.timers(),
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

    /// §4.3.2: a forwarder may have given the message another id.
    fn digest_input(&self, message: &[u8], tail: &[u8]) -> Vec<u8> {
        [&self.original_id.to_be_bytes(), message.get(2..).unwrap_or_default(), tail].concat()
    }

    /// The fields of this record that the MAC covers (§4.3.3).
    fn variables(&self) -> Vec<u8> {
        let (key, algorithm) =
            (canonical_wire_name(&self.key_name), canonical_wire_name(&self.algorithm));
        [
            &*key,
            &CLASS_AND_TTL,
            &algorithm,
            &self.timers(),
            &self.error.to_be_bytes(),
            &length_prefixed(&self.other),
        ]
        .concat()
    }

    fn timers(&self) -> Vec<u8> {
        u48_to_be_bytes(self.time).into_iter().chain(self.fudge.to_be_bytes()).collect()
    }
}

fn hmac_key(key: &TsigKeyConfig) -> hmac::Key {
    hmac::Key::new(key.algorithm.1, &key.secret.0)
}

/// A name in wire form, uncompressed and in lower case.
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
