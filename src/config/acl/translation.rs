//! Translates legacy ACL rules (before Consul 1.4) to the current syntax, preserving comments.

use std::fmt::Write as _;
use std::iter::Peekable;
use std::sync::Arc;
use std::vec::IntoIter;

use lictor_state::acl::{NamedResource, quote_hcl_string};

use crate::acl::rules::{
    as_str, block_attributes, labeled_blocks, object_fields, parse_acl_rules, parse_document,
};
use crate::error::SourceLocation;
use crate::syntax::lexer::{HclComment, extract_comments};
use crate::syntax::unicode::replace_invalid_unicode;

/// Translates legacy rules (before Consul 1.4) to the current syntax.
///
/// # Errors
/// Fails in the same cases as `parse_acl_rules`.
pub fn translate_acl_rules(text: &str) -> Result<String, String> {
    parse_acl_rules(text)?;
    // JSON input may fail to tokenize as HCL, but it has no comments to preserve.
    let comments = extract_comments(&Arc::from("rules"), &replace_invalid_unicode(text.as_bytes()))
        .unwrap_or_default();
    let mut writer = RuleWriter { text: String::new(), comments: comments.into_iter().peekable() };
    let parsed = parse_document(text)?;
    let fields = object_fields(&parsed);
    for (field, next) in fields.iter().zip(fields.iter().skip(1).map(Some).chain([None])) {
        let next = next.map(|next| &next.location);
        let folded = field.key.to_ascii_lowercase();
        let is_named = folded.parse::<NamedResource>().is_ok();
        let key = if is_named { format!("{folded}_prefix") } else { format_hcl_key(&field.key) };
        writer.write_blank_line();
        writer.copy_comments_before(Some(&field.location), "", |_| true);
        if let Some(text) = as_str(&field.value) {
            let _ = writeln!(writer.text, "{key} = {}", quote_hcl_string(text));
        }
        for (name, block) in labeled_blocks(field) {
            if writer.text.ends_with("}\n") {
                writer.write_blank_line();
            }
            let _ = writeln!(writer.text, "{key} {} {{", quote_hcl_string(name));
            for setting in block_attributes(block) {
                writer.copy_comments_before(Some(&setting.location), "  ", |_| true);
                if let Some(text) = as_str(&setting.value) {
                    let key = format_hcl_key(&setting.key);
                    let _ = writeln!(writer.text, "  {key} = {}", quote_hcl_string(text));
                }
            }
            writer.copy_comments_before(next, "  ", |comment| comment.is_in_block);
            writer.text.push_str("}\n");
        }
        writer.copy_comments_before(next, "", |comment| comment.is_trailing);
    }
    writer.write_blank_line();
    writer.copy_comments_before(None, "", |_| true);
    writer.text.truncate(writer.text.trim_end().len());
    Ok(writer.text)
}

/// The translated output so far, and the source comments that remain to be written.
struct RuleWriter {
    text: String,
    comments: Peekable<IntoIter<HclComment>>,
}

impl RuleWriter {
    fn write_blank_line(&mut self) {
        if !self.text.is_empty() {
            self.text.push('\n');
        }
    }

    /// Copies the source comments that precede `end` and are not yet written to the output; `None`
    /// means all remaining ones. Stops early at a comment for which `should_write` returns false.
    fn copy_comments_before(
        &mut self,
        end: Option<&SourceLocation>,
        indent: &str,
        should_write: impl Fn(&HclComment) -> bool,
    ) {
        let is_before = |comment: &HclComment| {
            let SourceLocation { line, column, .. } = &comment.location;
            end.is_none_or(|end| (line, column) < (&end.line, &end.column))
        };
        while let Some(comment) =
            self.comments.next_if(|next| is_before(next) && should_write(next))
        {
            if comment.is_trailing && self.text.ends_with('\n') {
                self.text.pop();
                let _ = writeln!(self.text, " {}", comment.text);
            } else {
                let _ = writeln!(self.text, "{indent}{}", comment.text);
            }
        }
    }
}

/// Formats an HCL key, quoting it unless it is a plain identifier.
fn format_hcl_key(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_plain { name.to_owned() } else { quote_hcl_string(name) }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::parse_legacy_acl_rules;

    #[test]
    fn legacy_rules_become_prefix_rules() {
        let old =
            r#"key "a" { policy = "write" } service "" { policy = "read" } operator = "read""#;
        expect![[r#"
            key_prefix "a" {
              policy = "write"
            }

            service_prefix "" {
              policy = "read"
            }

            operator = "read""#]]
        .assert_eq(&translate_acl_rules(old).unwrap());
        assert_eq!(
            parse_legacy_acl_rules(old),
            parse_acl_rules(&translate_acl_rules(old).unwrap())
        );
    }

    #[test]
    fn translation_preserves_comments() {
        let old = r#"# of the web team
key "web/" { # theirs
  // all of it
  policy = "write" # since May
  # nothing more
} # checked
/* for
   all */
agent "" { policy = "read" }

operator = "read" // on call
# the end"#;
        expect![[r#"
            # of the web team
            key_prefix "web/" { # theirs
              // all of it
              policy = "write" # since May
              # nothing more
            } # checked

            /* for
               all */
            agent_prefix "" {
              policy = "read"
            }

            operator = "read" // on call

            # the end"#]]
        .assert_eq(&translate_acl_rules(old).unwrap());
        assert_eq!(
            parse_legacy_acl_rules(old),
            parse_acl_rules(&translate_acl_rules(old).unwrap())
        );
    }
}
