//! Renders go-sockaddr address templates against a host's network interfaces.
//!
//! ```text
//! text ─ lexer ─► chunks ─ parser ─► nodes ─ eval, functions ─► text
//! ```
//!
//! Invariants:
//! - Only [`NetworkInterfaces::read`] performs I/O. Interfaces are passed in as data, so
//!   tests can be table-driven.
//! - The output matches Consul 1.8.7 on the same host, including its quirks:
//!   `include "flags" "forwardable|up"` matches either flag, and `exclude "type" "ipv4|ipv6"`
//!   excludes nothing. The only difference is the order of equal addresses when `sort` is given
//!   more than 12.
//! - Templates are limited by [`TEMPLATE_BYTES_MAX`], [`TEMPLATE_DEPTH_MAX`] and
//!   [`TEMPLATE_STEPS_MAX`].
//!
//! Not supported by design: Go's `define`, `template` and `block` actions; its `call`, `html`,
//! `js`, `slice` and `urlquery` functions; and floating-point numbers. Each is rejected with an
//! error that names it.
//!
//! [`TEMPLATE_BYTES_MAX`]: lictor_base::model::limits::TEMPLATE_BYTES_MAX
//! [`TEMPLATE_DEPTH_MAX`]: lictor_base::model::limits::TEMPLATE_DEPTH_MAX
//! [`TEMPLATE_STEPS_MAX`]: lictor_base::model::limits::TEMPLATE_STEPS_MAX

mod interfaces;

mod lexer;

mod parser;

mod eval;

mod functions;

mod filter;

mod reserved;

mod sort;

mod attribute;

mod math;

use lictor_base::model::limits::TEMPLATE_BYTES_MAX;

pub use self::interfaces::{LocalAddress, NetworkInterfaces};

pub(crate) fn is_template(text: &str) -> bool {
    text.contains("{{")
}

/// Replaces each template action in `text` with its result.
///
/// # Errors
/// Returns a message, phrased to follow a colon, if the template is invalid or exceeds a limit.
pub(crate) fn render_template(
    text: &str,
    interfaces: &NetworkInterfaces,
) -> Result<String, String> {
    if TEMPLATE_BYTES_MAX < text.len() {
        return Err(format!(
            "a template may have at most {TEMPLATE_BYTES_MAX} bytes, but this one has {}",
            text.len()
        ));
    }
    let nodes = parser::parse_template(lexer::tokenize(text)?)?;
    eval::evaluate(&nodes, &interfaces.visible_to_templates())
}

#[cfg(test)]
pub(crate) mod tests;
