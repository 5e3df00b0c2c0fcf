//! Rules of before Consul 1.4 → the same in today's language, with their comments.

use std::fmt::Write as _;
use std::iter::Peekable;
use std::sync::Arc;
use std::vec::IntoIter;

use lictor_state::acl::{NamedResource, quote_hcl_string};

use crate::acl_rules::{acl_rules, fields, named, own_text, parse, settings};
use crate::fault::SourceLocation;
use crate::lexer::{Comment, comments};
use crate::unicode::mend;

/// Rules of before Consul 1.4 → the same in today's language.
///
/// # Errors
/// As [`acl_rules`].
pub fn translate_acl_rules(text: &str) -> Result<String, String> {
    acl_rules(text)?;
    // JSON has no comments.
    let comments = comments(&Arc::from("rules"), &mend(text.as_bytes())).unwrap_or_default();
    let mut page = Translation { text: String::new(), comments: comments.into_iter().peekable() };
    let parsed = parse(text)?;
    let fields = fields(&parsed);
    for (field, next) in fields.iter().zip(fields.iter().skip(1).map(Some).chain([None])) {
        let next = next.map(|next| &next.place);
        let folded = field.key.to_ascii_lowercase();
        let is_named = folded.parse::<NamedResource>().is_ok();
        let key = if is_named { format!("{folded}_prefix") } else { key(&field.key) };
        page.leave_a_line();
        page.comment(Some(&field.place), "", |_| true);
        if let Some(text) = own_text(&field.value) {
            let _ = writeln!(page.text, "{key} = {}", quote_hcl_string(text));
        }
        for (name, block) in named(field) {
            if page.text.ends_with("}\n") {
                page.leave_a_line();
            }
            let _ = writeln!(page.text, "{key} {} {{", quote_hcl_string(name));
            for setting in settings(block) {
                page.comment(Some(&setting.place), "  ", |_| true);
                if let Some(text) = own_text(&setting.value) {
                    let key = self::key(&setting.key);
                    let _ = writeln!(page.text, "  {key} = {}", quote_hcl_string(text));
                }
            }
            page.comment(next, "  ", |comment| comment.is_inside);
            page.text.push_str("}\n");
        }
        page.comment(next, "", |comment| comment.is_behind);
    }
    page.leave_a_line();
    page.comment(None, "", |_| true);
    page.text.truncate(page.text.trim_end().len());
    Ok(page.text)
}

/// What is written so far, and the comments that are still to come.
struct Translation {
    text: String,
    comments: Peekable<IntoIter<Comment>>,
}

impl Translation {
    fn leave_a_line(&mut self) {
        if !self.text.is_empty() {
            self.text.push('\n');
        }
    }

    /// Writes the comments that stood before a place, as long as they belong here.
    fn comment(
        &mut self,
        end: Option<&SourceLocation>,
        margin: &str,
        belongs: impl Fn(&Comment) -> bool,
    ) {
        let is_before = |comment: &Comment| {
            let SourceLocation { line, column, .. } = &comment.place;
            end.is_none_or(|end| (line, column) < (&end.line, &end.column))
        };
        while let Some(comment) = self.comments.next_if(|next| is_before(next) && belongs(next)) {
            if comment.is_behind && self.text.ends_with('\n') {
                self.text.pop();
                let _ = writeln!(self.text, " {}", comment.text);
            } else {
                let _ = writeln!(self.text, "{margin}{}", comment.text);
            }
        }
    }
}

/// A key as HCL has it.
fn key(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_plain { name.to_owned() } else { quote_hcl_string(name) }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::legacy_acl_rules;

    #[test]
    fn old_rules_are_about_prefixes() {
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
        assert_eq!(legacy_acl_rules(old), acl_rules(&translate_acl_rules(old).unwrap()));
    }

    #[test]
    fn comments_stay_where_they_were() {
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
        assert_eq!(legacy_acl_rules(old), acl_rules(&translate_acl_rules(old).unwrap()));
    }
}
