//! Writes the OPT record of a response (RFC 6891 §6.1.1).
//!
//! Options are only sent to clients whose query has an OPT record, and unknown options are not
//! echoed (§6.1.2).

use lictor_base::model::limits::{DNS_TCP_IDLE_TIMEOUT, EDNS_UDP_SIZE};

use crate::responder::DnsTransport;
use crate::responder::wire::cookie;
use crate::responder::wire::encoded_answer::EncodedAnswer;
use crate::responder::wire::message::ResponseEnvelope;
use crate::responder::wire::question::{
    OPTION_COOKIE, OPTION_KEEPALIVE, OPTION_PADDING, OPTION_SERVER_ID, OPTION_SUBNET,
};

/// Writes the response's OPT record, if the query has one.
pub(in crate::responder) fn write_opt(
    envelope: &ResponseEnvelope<'_>,
    encoded: &EncodedAnswer,
    out: &mut Vec<u8>,
) {
    let Some(edns) = envelope.edns else { return };
    // The fields are: root owner, type, UDP payload size, extended rcode, version 0, flags. DO is
    // copied from the query (RFC 3225 §3).
    let [size_high, size_low] = EDNS_UDP_SIZE.to_be_bytes();
    let rcode_high = u8::try_from(u16::from(encoded.rcode) >> 4).unwrap_or_default();
    let flags = if edns.dnssec_ok { FLAG_DO } else { 0 };
    out.extend_from_slice(&[0, 0, TYPE_OPT, size_high, size_low, rcode_high, 0, flags, 0, 0, 0]);
    let length_at = out.len() - 2;
    for ede in envelope.extended_errors(encoded.ede, encoded.is_from_catalog, encoded.rcode) {
        write_option(out, OPTION_EXTENDED_ERROR, |out| {
            out.extend_from_slice(&ede.code().to_be_bytes());
            // Writing to a `Vec` cannot fail.
            let _ = std::io::Write::write_fmt(out, format_args!("{ede}"));
        });
    }
    let config = envelope.context.config;
    let options = &edns.options;
    if options.wants_server_id && config.settings.enable_identity {
        write_option(out, OPTION_SERVER_ID, |out| {
            let name = config.node.as_str().as_bytes();
            out.extend_from_slice(name.get(..SERVER_ID_BYTES_MAX).unwrap_or(name));
        });
    }
    if let Some(client_cookie) = options.cookie {
        let context = envelope.context;
        let source = envelope.incoming.source.ip();
        let server_cookie =
            cookie::generate_cookie(client_cookie, source, context.now, context.cookie_secret);
        write_option(out, OPTION_COOKIE, |out| out.extend_from_slice(&server_cookie));
    }
    if options.wants_keepalive
        && matches!(envelope.incoming.transport, DnsTransport::Tcp | DnsTransport::Tls)
    {
        // RFC 7828 §3.1: the idle timeout is in units of 100 ms.
        let units = u16::try_from(DNS_TCP_IDLE_TIMEOUT.as_millis() / 100).unwrap_or(u16::MAX);
        write_option(out, OPTION_KEEPALIVE, |out| out.extend_from_slice(&units.to_be_bytes()));
    }
    if let Some(subnet) = options.subnet {
        // RFC 7871 §7.2.1: echo the client subnet option. SCOPE PREFIX-LENGTH stays 0, meaning that
        // the answer is valid for all clients, unless the answer depends on the client's address.
        write_option(out, OPTION_SUBNET, |out| {
            let scope_at = out.len() + SUBNET_SCOPE_AT;
            out.extend_from_slice(subnet);
            if let (true, Some(prefix)) =
                (encoded.is_client_specific, subnet.get(SUBNET_SCOPE_AT - 1))
                && let Some(scope) = out.get_mut(scope_at)
            {
                *scope = *prefix;
            }
        });
    }
    let length = u16::try_from(out.len() - length_at - 2).unwrap_or_default();
    patch_u16(out, length_at, length);
}

/// Returns whether to pad the response to hide its length. Padding is useless on unencrypted
/// transports (RFC 7830 §6).
pub(in crate::responder) fn wants_padding(envelope: &ResponseEnvelope<'_>) -> bool {
    envelope.edns.is_some_and(|edns| match envelope.incoming.transport {
        DnsTransport::Udp | DnsTransport::Tcp => false,
        DnsTransport::Tls | DnsTransport::Https => edns.options.is_padded,
        // RFC 9250 §5.4: always pad, even if the client did not.
        DnsTransport::Quic => true,
    })
}

/// Pads a message to a multiple of the block size (RFC 8467 §4.1). The message must end with an OPT
/// record of `opt_bytes` bytes. Padding is skipped if it would leave less than one block below the
/// 65,535-byte limit, since a TSIG record may need that space.
pub(in crate::responder) fn pad_message(message: &mut Vec<u8>, opt_bytes: usize) {
    let padded = (message.len() + OPTION_HEADER_BYTES).next_multiple_of(PADDING_BLOCK_BYTES);
    if usize::from(u16::MAX) < padded + PADDING_BLOCK_BYTES {
        return;
    }
    let length_at = message.len() - opt_bytes + OPT_LENGTH_AT;
    write_option(message, OPTION_PADDING, |out| out.resize(padded, 0));
    patch_u16(message, length_at, u16::try_from(padded - length_at - 2).unwrap_or_default());
}

fn write_option(out: &mut Vec<u8>, code: u16, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&code.to_be_bytes());
    let length_at = out.len();
    out.extend_from_slice(&[0, 0]);
    write(out);
    let length = u16::try_from(out.len() - length_at - 2).unwrap_or_default();
    patch_u16(out, length_at, length);
}

fn patch_u16(out: &mut [u8], at: usize, number: u16) {
    if let Some(slot) = out.get_mut(at..at + 2) {
        slot.copy_from_slice(&number.to_be_bytes());
    }
}

const TYPE_OPT: u8 = 41;

/// The DNSSEC OK bit in the first byte of the EDNS flags (RFC 3225 §3).
const FLAG_DO: u8 = 0x80;

/// Offset of the scope prefix length in a client subnet option. The source prefix length precedes
/// it (RFC 7871 §6).
const SUBNET_SCOPE_AT: usize = 3;

/// Offset of the RDLENGTH field in an OPT record.
const OPT_LENGTH_AT: usize = 9;

/// Size of the code and length fields of an EDNS option.
const OPTION_HEADER_BYTES: usize = 4;

const PADDING_BLOCK_BYTES: usize = 468;

/// EDNS option code of Extended DNS Errors (RFC 8914 §2).
const OPTION_EXTENDED_ERROR: u16 = 15;

/// Maximum length of the NSID, which must fit into a 512-byte response together with all other
/// options.
const SERVER_ID_BYTES_MAX: usize = 64;
