//! The first byte of a datagram or a frame → whether this agent can read the rest.
//!
//! Versions count from 0x80 on, where neither text nor the messages of Consul's agents begin.

/// Why a datagram or a frame cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::gossip) enum WireFormatError {
    #[error("the other agent speaks version {0} of the protocol, and this one version {VERSION}")]
    UnsupportedVersion(u8),
    #[error("it seems to come from an agent of Consul, which cannot be in one pool with this one")]
    ConsulProtocol,
    #[error("it is no message between agents")]
    UnknownProtocol,
    #[error("it is encrypted, and this agent has no key: set `encrypt`")]
    MissingKey,
    #[error(
        "it is not encrypted, and this agent accepts only what is (`encrypt`, `encrypt_verify_incoming`)"
    )]
    Unencrypted,
    #[error("it is encrypted with another key than this agent has (`encrypt`)")]
    WrongKey,
}

/// Checks the first byte.
pub(super) fn check_version_byte(byte: u8) -> Result<(), WireFormatError> {
    match byte {
        VERSION_BYTE => Ok(()),
        VERSIONS_BEGIN..=VERSIONS_END => {
            Err(WireFormatError::UnsupportedVersion(byte - VERSIONS_BEGIN))
        }
        ..=CONSUL_KINDS_END | CONSUL_LABEL => Err(WireFormatError::ConsulProtocol),
        _ => Err(WireFormatError::UnknownProtocol),
    }
}

/// The version of this agent's datagrams and frames.
const VERSION: u8 = 1;

/// What they begin with.
pub(in crate::gossip) const VERSION_BYTE: u8 = VERSIONS_BEGIN + VERSION;

/// What encrypted ones begin with.
pub(in crate::gossip) const ENCRYPTED_BYTE: u8 = VERSIONS_BEGIN + 2;

const VERSIONS_BEGIN: u8 = 0x80;

const VERSIONS_END: u8 = 0x8f;

/// memberlist numbers the kinds of its messages from 0 to 13, and marks a label in front of them with 244.
const CONSUL_KINDS_END: u8 = 13;

const CONSUL_LABEL: u8 = 244;
