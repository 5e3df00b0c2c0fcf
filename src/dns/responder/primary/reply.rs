//! Builds and signs the replies to updates, zone transfers and signed queries.

use hickory_proto::op::ResponseCode;
use lictor_base::model::limits::EDNS_UDP_SIZE;
use lictor_base::model::time::Now;

use crate::responder::primary::tsig::TsigSigner;
use crate::responder::wire::message::{
    FLAG_AA, FLAG_QR, FLAG_RD, FLAG_TC, MessageBudget, ResponseEnvelope,
};
use crate::responder::wire::opt;
use crate::responder::wire::question::{QueryHeader, Question};
use crate::responder::{DnsTransport, IncomingQuery, QueryContext};

/// Builds and signs the replies to one request.
pub struct ReplyBuilder {
    header: QueryHeader,
    /// The question section (for an update, the zone section) in wire format, as received.
    question: Vec<u8>,
    has_edns: bool,
    wants_padding: bool,
    bytes_max: usize,
    pub(super) signer: Option<TsigSigner>,
}

impl ReplyBuilder {
    pub(super) fn new(
        Question { header, section, edns, .. }: &Question<'_>,
        incoming: &IncomingQuery<'_>,
        context: &QueryContext<'_>,
    ) -> Self {
        let envelope = ResponseEnvelope {
            header: *header,
            question: None,
            edns: edns.as_ref(),
            incoming,
            context,
        };
        Self {
            header: *header,
            question: [
                section.name.original(),
                &u16::from(section.qtype).to_be_bytes(),
                &section.class.to_be_bytes(),
            ]
            .concat(),
            has_edns: edns.is_some(),
            wants_padding: opt::wants_padding(&envelope),
            bytes_max: match incoming.transport {
                DnsTransport::Udp => MessageBudget::new(&envelope, None).bytes,
                DnsTransport::Tcp
                | DnsTransport::Tls
                | DnsTransport::Https
                | DnsTransport::Quic => u16::MAX.into(),
            },
            signer: None,
        }
    }

    /// Builds a reply with an rcode and no records.
    pub fn build_rcode_reply(&mut self, rcode: ResponseCode, now: Now) -> Vec<u8> {
        self.sign(self.build_message(rcode.into(), 0, &[]), now)
    }

    /// Signs an answer. If the signature does not fit, returns an empty reply with TC set, so that
    /// the client retries over TCP (RFC 8945 §5.3).
    pub fn sign_answer(&mut self, answer: Vec<u8>, now: Now) -> Vec<u8> {
        let fits = answer.len() + self.signer.as_ref().map_or(0, TsigSigner::signature_bytes)
            <= self.bytes_max;
        self.sign(if fits { answer } else { self.build_message(FLAG_TC, 0, &[]) }, now)
    }

    /// Builds one message of a zone transfer. Every message repeats the question, because
    /// compression pointers refer to it.
    pub(super) fn build_transfer_message(
        &mut self,
        count: u16,
        records: &[u8],
        now: Now,
    ) -> Vec<u8> {
        self.sign_answer(self.build_message(FLAG_AA, count, records), now)
    }

    fn build_message(&self, flags: u16, count: u16, records: &[u8]) -> Vec<u8> {
        let QueryHeader { id, opcode, recursion_desired, .. } = self.header;
        let flags = flags
            | FLAG_QR
            | u16::from(u8::from(opcode)) << 11
            | if recursion_desired { FLAG_RD } else { 0 };
        let header = [id, flags, 1, count, 0, self.has_edns.into()].map(u16::to_be_bytes);
        let [high, low] = EDNS_UDP_SIZE.to_be_bytes();
        let opt: &[u8] = if self.has_edns { &[0, 0, 41, high, low, 0, 0, 0, 0, 0, 0] } else { &[] };
        let mut message = [header.as_flattened(), &self.question, records, opt].concat();
        if self.wants_padding {
            opt::pad_message(&mut message, opt.len());
        }
        message
    }

    fn sign(&mut self, mut message: Vec<u8>, now: Now) -> Vec<u8> {
        if let Some(signer) = &mut self.signer {
            signer.sign(&mut message, now);
        }
        message
    }
}
