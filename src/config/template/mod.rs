//! Texts with go-sockaddr's templates × the interfaces of a machine → texts with addresses.
//!
//! ```text
//!   text ─ lexer ─► pieces ─ parser ─► nodes ─ run × functions × Interfaces ─► text
//! ```
//! Invariants
//! - Pure, but for [`NetworkInterfaces::read`]: the interfaces come in as data, so that tests are tables.
//! - What a template gives is what Consul 1.8.7 makes of it on the same machine, its peculiarities included:
//!   `include "flags" "forwardable|up"` means one of both, `exclude "type" "ipv4|ipv6"` excludes nothing.
//!   Only for more than a dozen interface addresses that a `sort` finds equal is their order our own.
//! - A template can be no longer than [`TEMPLATE_BYTES_MAX`], no deeper than [`TEMPLATE_DEPTH_MAX`], and do
//!   no more than [`TEMPLATE_STEPS_MAX`].
//!
//! Deliberately absent: Go's `define`, `template` and `block`, its functions `call`, `html`, `js`, `slice` and
//! `urlquery`, and numbers with a point. Each is refused by its name.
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

pub(crate) use self::interfaces::NetworkInterfaces;

/// Whether a text holds a template.
pub(crate) fn is_template(text: &str) -> bool {
    text.contains("{{")
}

/// The text with the results of its templates in their places.
///
/// # Errors
/// What is wrong with a template, as half a sentence.
pub(crate) fn render_template(
    text: &str,
    interfaces: &NetworkInterfaces,
) -> Result<String, String> {
    if TEMPLATE_BYTES_MAX < text.len() {
        return Err(format!(
            "a template has at most {TEMPLATE_BYTES_MAX} bytes, this one {}",
            text.len()
        ));
    }
    let nodes = parser::parse_template(lexer::tokenize(text)?)?;
    eval::evaluate(&nodes, interfaces)
}

#[cfg(test)]
pub(crate) mod tests;
