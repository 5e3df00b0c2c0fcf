//! Signatures of messages by a shared key (TSIG, RFC 8945). hickory's lack SHA-1, the later messages of a transfer, and the
//! server's time in BADTIME.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::model::limits::TSIG_FUDGE_SECONDS;
use lictor_base::model::primary_config::TsigKeyConfig;
use lictor_base::model::time::Now;
use lictor_base::model::zone_update::UpdateReceipt;
use ring::hmac;

use crate::responder::Known;
use crate::responder::cursor::Cursor;
use crate::responder::primary::Refusal;
use crate::responder::question::CLASS_ANY;
use crate::responder::wire::WireName;
use crate::zone::{folded_name, zone_name};

/// A message whose signature is good.
pub(super) struct Signed<'k> {
    pub(super) key_name: String,
    pub(super) key: &'k TsigKeyConfig,
    /// The message without the signature.
    pub(super) message: Vec<u8>,
    pub(super) receipt: UpdateReceipt,
}

/// Signs the messages of one exchange, each behind the one before.
pub(super) struct Signer {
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
    at: usize,
    known: &Known<'k>,
    signer: &mut Option<Signer>,
) -> Result<Signed<'k>, Refusal> {
    let record = TsigRecord::read(Cursor { bytes, at })
        .ok_or_else(|| Refusal::new(ResponseCode::FormErr, "the TSIG record cannot be read"))?;
    let (key_name, algorithm) = (folded_name(&record.key_name), folded_name(&record.algorithm));
    let mut reply_with = |key: Option<&TsigKeyConfig>, error: ResponseCode| {
        let last = TsigRecord { error: error.into(), other: Vec::new(), ..record.clone() };
        *signer = Some(Signer { key: key.map(hmac_key), last, is_first: true });
    };
    let mut refuse = |key, error, cause: &str| {
        reply_with(key, error);
        Err(Refusal::new(ResponseCode::NotAuth, format!("key `{key_name}`: {cause}")))
    };
    let Some(key) = known.config.primary.keys.get(&key_name) else {
        return refuse(None, ResponseCode::BADKEY, "`dns_keys` has no such key");
    };
    if algorithm.strip_suffix('.') != Some(key.algorithm.0) {
        return refuse(
            None,
            ResponseCode::BADKEY,
            &format!("it is for {}, and the client uses {algorithm}", key.algorithm.0),
        );
    }
    let mut message = bytes.get(..at).unwrap_or_default().to_vec();
    count_additionals(&mut message, -1);
    let secret = hmac_key(key);
    let expected = hmac::sign(&secret, &record.digested(&message, &record.variables()));
    let (sent, whole) = (record.mac.len(), expected.as_ref().len());
    let cut = || format!("the MAC has {sent} bytes instead of {whole}");
    let Some(expected) = expected.as_ref().get(..sent).filter(|_| whole / 2 <= sent) else {
        // §5.2.2.1: a MAC that is too long, or shorter than half, is a fault of form.
        return Err(Refusal::new(ResponseCode::FormErr, format!("key `{key_name}`: {}", cut())));
    };
    // ring compares only whole MACs in constant time, so it compares a MAC of each of the two.
    if hmac::verify(&secret, &record.mac, hmac::sign(&secret, expected).as_ref()).is_err() {
        return refuse(
            None,
            ResponseCode::BADSIG,
            "the signature is wrong; the secrets may differ",
        );
    }
    let (now, fudge) = (known.now.0 / 1_000, u64::from(record.fudge.min(TSIG_FUDGE_SECONDS)));
    if fudge < now.abs_diff(record.time) {
        let (apart, side) =
            (now.abs_diff(record.time), if now < record.time { "ahead" } else { "behind" });
        return refuse(
            Some(key),
            ResponseCode::BADTIME,
            &format!("the client's clock is {apart} s {side}, and {fudge} s are allowed"),
        );
    }
    if sent < whole {
        return refuse(Some(key), ResponseCode::BADTRUNC, &cut());
    }
    reply_with(Some(key), ResponseCode::NoError);
    let mac = expected.first_chunk().copied().map_or(0, u64::from_be_bytes);
    Ok(Signed { key_name, key, message, receipt: UpdateReceipt::new(record.time, fudge, mac) })
}

/// The message id that the signature at offset `at` covers. Unlike the id in the header, it cannot be forged.
pub(super) fn signed_id(bytes: &[u8], at: usize) -> Option<u16> {
    TsigRecord::read(Cursor { bytes, at }).map(|record| record.original_id)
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
        key_name: zone_name(name)?,
        algorithm: zone_name(key.algorithm.0)?,
        original_id: u16::from_be_bytes(*message.first_chunk()?),
        fudge: TSIG_FUDGE_SECONDS,
        ..TsigRecord::default()
    };
    Signer { key: Some(hmac_key(key)), last, is_first: true }.sign(&mut message, now);
    Some(message)
}

impl Signer {
    /// How much longer a signature makes a reply.
    pub(super) fn length(&self) -> usize {
        self.last.to_bytes().len()
    }

    pub(super) fn sign(&mut self, message: &mut Vec<u8>, now: Now) {
        let record = &mut self.last;
        if record.error == u16::from(ResponseCode::BADTIME) {
            // §5.2.3: the client's own time stays, so that it can verify the reply.
            record.other = u48(now.0 / 1_000).into();
        } else {
            record.time = now.0 / 1_000;
        }
        let before = std::mem::take(&mut record.mac);
        if let Some(key) = &self.key {
            // §4.3.1: a request has no MAC before it. §5.3.1: later messages digest only the timers.
            let before = if before.is_empty() { before } else { counted(&before) };
            let tail = if std::mem::take(&mut self.is_first) {
                record.variables()
            } else {
                record.timers()
            };
            record.mac = hmac::sign(key, &[before, record.digested(message, &tail)].concat())
                .as_ref()
                .into();
        }
        message.extend(record.to_bytes());
        count_additionals(message, 1);
    }
}

impl TsigRecord {
    fn read(mut cursor: Cursor<'_>) -> Option<Self> {
        let key_name = cursor.name()?;
        let (_kind, class, ttl, _length) =
            (cursor.u16()?, cursor.u16()?, cursor.u32()?, cursor.u16()?);
        let record = Self {
            key_name,
            algorithm: cursor.name()?,
            time: u64::from(cursor.u16()?) << 32 | u64::from(cursor.u32()?),
            fudge: cursor.u16()?,
            mac: cursor.counted()?.into(),
            original_id: cursor.u16()?,
            error: cursor.u16()?,
            other: cursor.counted()?.into(),
        };
        (class == CLASS_ANY && ttl == 0 && cursor.rest().is_empty()).then_some(record)
    }

    fn to_bytes(&self) -> Vec<u8> {
        let (id, error) = (self.original_id.to_be_bytes(), self.error.to_be_bytes());
        let data = [
            &*canonical(&self.algorithm),
            &self.timers(),
            &counted(&self.mac),
            &id,
            &error,
            &counted(&self.other),
        ];
        let kind = u16::from(RecordType::TSIG).to_be_bytes();
        [&*canonical(&self.key_name), &kind, &CLASS_AND_TTL, &counted(&data.concat())].concat()
    }

    /// §4.3.2: a forwarder may have given the message another id.
    fn digested(&self, message: &[u8], tail: &[u8]) -> Vec<u8> {
        [&self.original_id.to_be_bytes(), message.get(2..).unwrap_or_default(), tail].concat()
    }

    /// The fields of this record that the MAC covers (§4.3.3).
    fn variables(&self) -> Vec<u8> {
        let (key, algorithm) = (canonical(&self.key_name), canonical(&self.algorithm));
        [
            &*key,
            &CLASS_AND_TTL,
            &algorithm,
            &self.timers(),
            &self.error.to_be_bytes(),
            &counted(&self.other),
        ]
        .concat()
    }

    fn timers(&self) -> Vec<u8> {
        u48(self.time).into_iter().chain(self.fudge.to_be_bytes()).collect()
    }
}

fn hmac_key(key: &TsigKeyConfig) -> hmac::Key {
    hmac::Key::new(key.algorithm.1, &key.secret.0)
}

/// A name in wire form, uncompressed and in lower case.
pub(super) fn canonical(name: &Name) -> Vec<u8> {
    WireName::from(name).folded().into_vec()
}

fn counted(bytes: &[u8]) -> Vec<u8> {
    [&u16::try_from(bytes.len()).unwrap_or(u16::MAX).to_be_bytes(), bytes].concat()
}

fn u48(number: u64) -> [u8; 6] {
    let [_, _, low @ ..] = number.to_be_bytes();
    low
}

fn count_additionals(message: &mut [u8], more: i16) {
    if let Some([high, low]) = message.get_mut(10..12) {
        [*high, *low] = u16::from_be_bytes([*high, *low]).wrapping_add_signed(more).to_be_bytes();
    }
}

/// Every TSIG record has the class ANY and the TTL 0.
const CLASS_AND_TTL: [u8; 6] = [0, 255, 0, 0, 0, 0];
