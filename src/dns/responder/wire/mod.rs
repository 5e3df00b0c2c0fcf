//! Reads queries from the wire format, and writes responses in it.

pub(super) mod cookie;
pub(super) mod cursor;
pub(super) mod encoded_answer;
pub(super) mod encoder;
pub(super) mod message;
pub(super) mod name;
pub(super) mod opt;
pub(super) mod qname;
pub(super) mod question;
pub(super) mod subnet;
