//! Parses HCL and JSON into one document tree that retains source locations.

pub(crate) mod duplicates;
pub(crate) mod hcl;
pub(crate) mod json;
pub(crate) mod lexer;
pub(crate) mod unicode;
pub(crate) mod value;
