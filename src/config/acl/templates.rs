//! Parses the HCL or JSON file that the `-templated-policy-file` flags of `lictor acl` name.

use std::sync::Arc;

use lictor_state::acl::stored::TemplatedPolicy;

use crate::acl::rules::{as_str, block_attributes, labeled_blocks, object_fields};
use crate::syntax::hcl;
use crate::syntax::value::{ConfigValue, ValueKind};

/// Parses blocks such as `TemplatedPolicy "builtin/service" { Name = "web" }`. `path` is used in
/// error messages.
///
/// # Errors
/// Returns a message that describes the syntax error or the unknown key.
pub fn parse_templated_policies(path: &str, text: &str) -> Result<Vec<TemplatedPolicy>, String> {
    let source: Arc<str> = Arc::from(path);
    let document = hcl::parse_hcl(&source, text).map_err(|error| error.to_string())?;
    let mut policies = Vec::new();
    for field in object_fields(&document) {
        if !field.key.eq_ignore_ascii_case("TemplatedPolicy") || as_str(&field.value).is_some() {
            return Err(format!("{path}: expected `TemplatedPolicy \"TEMPLATE\" {{ … }}`"));
        }
        for (template, body) in labeled_blocks(field) {
            // In JSON, a list instantiates the same template several times.
            let blocks = match &body.kind {
                ValueKind::List(items) | ValueKind::Blocks(items) => items.as_slice(),
                _ => std::slice::from_ref(body),
            };
            for block in blocks {
                let name = read_name_variable(block).ok_or_else(|| {
                    format!("{path}: {template:?} must be a block with only the string `Name`")
                })?;
                let template = template.to_owned();
                let name = name.to_owned();
                policies.push(TemplatedPolicy { template, name, datacenters: Vec::new() });
            }
        }
    }
    Ok(policies)
}

/// Returns the block's `Name`, or `""` if the block is empty. Returns `None` for any other content.
fn read_name_variable(block: &ConfigValue) -> Option<&str> {
    if !matches!(block.kind, ValueKind::Object(_)) {
        return None;
    }
    block_attributes(block).try_fold("", |_, field| {
        if field.key.eq_ignore_ascii_case("Name") { as_str(&field.value) } else { None }
    })
}
