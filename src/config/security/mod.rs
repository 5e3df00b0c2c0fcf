//! Reads the settings for TLS, gossip encryption and enrolment, and warns about insecure ones.

pub(crate) mod auto_encrypt;
pub(crate) mod encryption;
pub(crate) mod enrolment;
pub(crate) mod exposure;
pub(crate) mod identity;
pub(crate) mod inline_secrets;
pub(crate) mod loopback;
pub(crate) mod tls;
