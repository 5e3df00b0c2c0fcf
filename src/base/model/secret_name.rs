//! Which names say that their value is a secret, for everything that is shown to people.

use std::sync::LazyLock;

use regex::Regex;

/// What such a name ends in, as a regular expression.
pub const SECRET_NAME: &str = "(?i:token|secret(?:_?id)?|pass(?:word|wd)?|pwd|key|auth(?:orization)?|cookie|credentials?|sig(?:nature)?)";

#[must_use]
pub fn is_secret_name(name: &str) -> bool {
    static ENDING: LazyLock<Option<Regex>> =
        LazyLock::new(|| Regex::new(&format!("{SECRET_NAME}$")).ok());
    ENDING.as_ref().is_none_or(|ending| ending.is_match(name))
}
