//! Checks the version byte that begins every datagram and frame.
//!
//! Version bytes start at 0x80, so that they cannot be confused with the start of ASCII text or of
//! a Consul gossip message.

use lictor_base::model::marker::GOSSIP_KEY_SETTING;

/// A protocol or encryption mismatch that makes a datagram or frame unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::gossip) enum WireFormatError {
    #[error("the other agent uses protocol version {0}, but this agent uses version {VERSION}")]
    UnsupportedVersion(u8),
    #[error("it appears to come from a Consul agent, which cannot share a pool with lictor")]
    ConsulProtocol,
    #[error("it is not a gossip message")]
    UnknownProtocol,
    #[error("it is encrypted, and this agent has no key: set {GOSSIP_KEY_SETTING}")]
    MissingKey,
    #[error(
        "it is not encrypted, and this agent accepts only encrypted messages ({GOSSIP_KEY_SETTING}, `encrypt_verify_incoming`)"
    )]
    Unencrypted,
    #[error("it is encrypted with a key that this agent does not have ({GOSSIP_KEY_SETTING})")]
    WrongKey,
}

impl WireFormatError {
    pub(in crate::gossip) fn is_key_mismatch(self) -> bool {
        matches!(self, Self::MissingKey | Self::Unencrypted | Self::WrongKey)
    }
}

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

/// The gossip protocol version of this agent.
const VERSION: u8 = 1;

/// The first byte of a plaintext datagram or frame.
pub(in crate::gossip) const VERSION_BYTE: u8 = VERSIONS_BEGIN + VERSION;

/// The first byte of an encrypted datagram or frame.
pub(in crate::gossip) const ENCRYPTED_BYTE: u8 = VERSIONS_BEGIN + 2;

const VERSIONS_BEGIN: u8 = 0x80;

const VERSIONS_END: u8 = 0x8f;

/// Consul's memberlist library uses message types 0 to 13, and 244 for a label header.
const CONSUL_KINDS_END: u8 = 13;

const CONSUL_LABEL: u8 = 244;
