//! Validates the `!PATTERN!REPLACEMENT!FLAGS` field of a NAPTR record (RFC 3402 §3.2).
//!
//! The pattern is a POSIX extended regular expression. The `regex` crate has a different grammar:
//! it accepts `^+46`, for which BIND rejects the zone.

/// Returns whether `text` is empty or a valid NAPTR substitution expression.
pub(super) fn is_valid_naptr_regexp(text: &[u8]) -> bool {
    let Some((delimiter, rest)) = text.split_first() else { return true };
    let mut is_escaped = false;
    let parts = rest.split(|byte| {
        let is_end = byte == delimiter && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_end
    });
    let [pattern, replacement, flags] = *parts.collect::<Vec<_>>() else { return false };
    !matches!(delimiter, b'0'..=b'9' | b'\\' | b'i')
        && !text.contains(&0)
        && flags.iter().all(|flag| *flag == b'i')
        && validate_and_count_groups(pattern)
            .is_some_and(|groups| has_valid_backrefs(replacement, groups))
}

/// The kind of the most recently parsed token in a regular expression.
#[derive(Clone, Copy, PartialEq)]
enum LastRegexToken {
    /// The start of the pattern, or `|`.
    Start,
    /// An opening parenthesis. A group may be empty.
    GroupStart,
    /// An expression that a repetition operator may follow.
    Atom,
    /// An anchor or a repetition operator.
    Unrepeatable,
}

/// Returns the number of capture groups, or `None` if the pattern is invalid.
fn validate_and_count_groups(mut rest: &[u8]) -> Option<u8> {
    let mut groups = 0_u8;
    let mut open = 0_u8;
    let mut last = LastRegexToken::Start;
    while !rest.is_empty() {
        (last, rest) = match (rest, last) {
            ([b'\\', digit @ b'1'..=b'9', ..], _) if groups < digit - b'0' => return None,
            ([b'*' | b'+' | b'?', rest @ ..], LastRegexToken::Atom)
            | ([b'^' | b'$', rest @ ..], _) => (LastRegexToken::Unrepeatable, rest),
            ([b'{', b'0'..=b'9', ..], LastRegexToken::Atom) => {
                (LastRegexToken::Unrepeatable, skip_repetition_bound(rest)?)
            }
            ([b'|', rest @ ..], LastRegexToken::Atom | LastRegexToken::Unrepeatable) => {
                (LastRegexToken::Start, rest)
            }
            ([] | [b'\\'] | [b'*' | b'+' | b'?' | b'|', ..] | [b'{', b'0'..=b'9', ..], _) => {
                return None;
            }
            ([b'[', rest @ ..], _) => (LastRegexToken::Atom, skip_bracket_expression(rest)?),
            ([b'(', rest @ ..], _) => {
                groups = groups.checked_add(1)?;
                open += 1;
                (LastRegexToken::GroupStart, rest)
            }
            ([b')', ..], LastRegexToken::Start) if 0 < open => return None,
            ([b')', rest @ ..], _) => {
                open = open.saturating_sub(1);
                (LastRegexToken::Atom, rest)
            }
            ([b'\\', _, rest @ ..] | [_, rest @ ..], _) => (LastRegexToken::Atom, rest),
        };
    }
    (open == 0 && last != LastRegexToken::Start).then_some(groups)
}

/// Skips `{N}`, `{N,}` or `{N,M}` and returns the rest of the pattern.
fn skip_repetition_bound(pattern: &[u8]) -> Option<&[u8]> {
    let end = pattern.iter().position(|byte| *byte == b'}')?;
    let bound = str::from_utf8(pattern.get(1..end)?).ok().filter(|it| !it.contains('+'))?;
    let (min, max) = bound.split_once(',').unwrap_or((bound, ""));
    let min: u8 = min.parse().ok()?;
    let max = if max.is_empty() { min } else { max.parse().ok()? };
    if min <= max { pattern.get(end + 1..) } else { None }
}

/// Skips a bracket expression and returns the rest of the pattern. `list` starts after the `[`.
fn skip_bracket_expression(list: &[u8]) -> Option<&[u8]> {
    let list = list.strip_prefix(b"^").unwrap_or(list);
    let mut rest = list;
    loop {
        let is_first = rest.len() == list.len();
        rest = match rest {
            [b']', rest @ ..] if !is_first => return Some(rest),
            [b'[', b':', rest @ ..] => {
                let after = |class: &&str| rest.strip_prefix(class.as_bytes())?.strip_prefix(b":]");
                match CHARACTER_CLASSES.iter().find_map(after)? {
                    // POSIX forbids a dash directly after a character class, as in `[[:alnum:]-_]`
                    // or `[[:alnum:]-.]`. Accept these two forms, because they are common and BIND
                    // accepts them.
                    [b'-', b'_' | b'.', rest @ ..] | rest => rest,
                }
            }
            [b'[', mark @ (b'.' | b'='), _, end, b']', rest @ ..] if mark == end => rest,
            [] | [b'[', b'.' | b'=', ..] | [_, b'-', b'[', b':' | b'.' | b'=', ..] => return None,
            // A dash is literal only at the start or end of the bracket expression.
            [b'-', next, ..] if !is_first && *next != b']' => return None,
            [low, b'-', high, rest @ ..] if *high != b']' => (low <= high).then_some(rest)?,
            [_, rest @ ..] => rest,
        };
    }
}

fn has_valid_backrefs(mut replacement: &[u8], groups: u8) -> bool {
    loop {
        replacement = match replacement {
            [] => return true,
            [b'\\', digit @ b'0'..=b'9', ..] if !(1..=groups).contains(&(digit - b'0')) => {
                return false;
            }
            [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
    }
}

const CHARACTER_CLASSES: [&str; 12] = [
    "alnum", "alpha", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space",
    "upper", "xdigit",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn naptr_regexps_are_validated_like_bind() {
        let good = r"!^.*$!sip:a@b! !^\+46(.*)$!\1!i /a|(b)\1{2,}()/\2\/\\0/ #[^]a-z[:digit:]-]{1,3}){,#x# ![[:alnum:]-_]!!";
        let bad = r"!^+46!x! !a!b !a!b!c !!b! 1a1b1 !a**!! !(a!! !a|!! !(a|)!! !a!\1! !(a)!\0! !\1!! !a{2,1}!!
            !a{256}!! ![z-a]!! ![a-c-e]!! ![[:word:]]!! ![]!!";
        for (rules, expected) in [(good, true), (bad, false)] {
            for rule in rules.split_whitespace() {
                assert_eq!(is_valid_naptr_regexp(rule.as_bytes()), expected, "{rule}");
            }
        }
    }
}
