//! Matches owner names, label by label, against the `names` patterns that restrict what a TSIG key
//! may update.

/// Returns whether `pattern` matches `name`. `zone` and `name` are absolute; all three are in
/// lowercase zone file syntax.
///
/// A pattern is absolute if it ends with a dot or with the labels of the zone, and relative to the
/// zone otherwise.
pub(super) fn matches_name_pattern(pattern: &str, zone: &str, name: &str) -> bool {
    if pattern == "@" || pattern == "@." {
        return name == zone;
    }
    let (mut pattern, has_final_dot) = parse_labels(pattern);
    let (zone, _) = parse_labels(zone);
    let (name, _) = parse_labels(name);
    let is_absolute = has_final_dot || pattern.ends_with(&zone);
    let labels = if is_absolute { Some(&*name) } else { name.strip_suffix(&*zone) };
    let Some(labels) = labels else { return false };
    // A final `*` label also matches zero labels, so that `_acme-challenge.*` matches
    // `_acme-challenge` directly below the apex, as well as `_acme-challenge.www`.
    let is_open_ended = pattern.pop_if(|label| *label == [PatternSymbol::Star]).is_some();
    let mut steps = Vec::new();
    for label in &pattern {
        steps.push(Some(label));
        if *label == [PatternSymbol::Star] {
            steps.push(None);
        }
    }
    if is_open_ended {
        steps.push(None);
    }
    is_glob_match(steps, labels, |pattern, label| is_label_match(pattern, label))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PatternSymbol {
    /// An unescaped `*`. It is a wildcard only in a pattern.
    Star,
    Byte(u8),
}

/// Splits a name into labels and resolves escapes (RFC 1035 §5.1). Also returns whether it ends
/// with a dot.
fn parse_labels(text: &str) -> (Vec<Vec<PatternSymbol>>, bool) {
    let mut labels = Vec::new();
    let mut label = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((&first, tail)) = rest.split_first() {
        rest = tail;
        match first {
            b'.' => labels.push(std::mem::take(&mut label)),
            b'*' => label.push(PatternSymbol::Star),
            b'\\' => {
                let (byte, length) = unescape(tail);
                label.push(PatternSymbol::Byte(byte.to_ascii_lowercase()));
                rest = tail.get(length..).unwrap_or_default();
            }
            byte => label.push(PatternSymbol::Byte(byte)),
        }
    }
    let has_final_dot = label.is_empty();
    labels.extend((!has_final_dot).then_some(label));
    (labels, has_final_dot)
}

/// Decodes the escape sequence after a backslash. Returns the byte and the length of the sequence.
fn unescape(text: &[u8]) -> (u8, usize) {
    let digits = text.get(..3).filter(|digits| digits.iter().all(u8::is_ascii_digit));
    match digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok()) {
        Some(byte) => (byte, 3),
        None => (text.first().copied().unwrap_or(b'\\'), 1),
    }
}

fn is_label_match(pattern: &[PatternSymbol], label: &[PatternSymbol]) -> bool {
    let steps = pattern.iter().map(|symbol| match symbol {
        PatternSymbol::Star => None,
        PatternSymbol::Byte(byte) => Some(*byte),
    });
    is_glob_match(steps, label, |byte, symbol| match symbol {
        PatternSymbol::Star => *byte == b'*',
        PatternSymbol::Byte(other) => byte == other,
    })
}

/// Returns whether the glob pattern `steps` matches all of `items`. A `None` step matches any
/// number of items, and a `Some` step matches one item for which `accepts` is true.
fn is_glob_match<S, T>(
    steps: impl IntoIterator<Item = Option<S>>,
    items: &[T],
    accepts: impl Fn(&S, &T) -> bool,
) -> bool {
    // Each number in `consumed` is a count of leading `items` that the pattern steps processed so
    // far can match. The numbers are in ascending order.
    let mut consumed = vec![0];
    for step in steps {
        let Some(&fewest) = consumed.first() else { return false };
        consumed = match step {
            None => (fewest..=items.len()).collect(),
            Some(step) => {
                let is_accepted = |at: &usize| items.get(*at).is_some_and(|it| accepts(&step, it));
                consumed.into_iter().filter(is_accepted).map(|at| at + 1).collect()
            }
        };
    }
    consumed.last() == Some(&items.len())
}

#[cfg(test)]
mod tests {
    use super::matches_name_pattern;

    #[test]
    fn pattern_is_absolute_or_relative_and_matches_whole_labels() {
        // Names are relative to the zone `example.dev`; the empty one is the apex.
        let cases: &[(&str, &[&str], &[&str])] = &[
            ("@", &[""], &["a"]),
            ("*", &["", "a", "a.b", "*"], &[]),
            ("www", &["www"], &["", "www.a", "a.www", "wwww"]),
            ("*.dev", &["a.dev", "a.b.dev", "*.dev"], &["", "www", "dev"]),
            ("*dev", &["dev", "mydev"], &["", "www", "a.dev"]),
            ("example.*", &["example", "example.a"], &["", "www"]),
            ("e*", &["e1"], &["", "e1.a"]),
            ("*.lab", &["a.lab", r"a\.b.lab"], &["lab", r"www\.lab", r"a.www\.lab"]),
            (
                "_acme-challenge.*",
                &["_acme-challenge", "_acme-challenge.a.b"],
                &["x._acme-challenge", "_acme-challenges", r"_acme-challenge\.a"],
            ),
            ("a-*-b.*", &["a-1-b", "a--b.c"], &["a-b", "a-1.2-b"]),
            ("www.example.dev", &["www"], &["www.example.dev"]),
            ("*.dyn.example.dev.", &["a.b.dyn"], &["dyn", r"a\.dyn"]),
            ("www.", &[], &["www"]),
            ("*2", &["a2"], &[r"a\032"]),
            (r"a\ b", &[r"a\032b"], &["a032b"]),
            (r"\*.apps", &["*.apps"], &["x.apps"]),
        ];
        for (pattern, matching, others) in cases {
            for name in matching.iter().chain(*others) {
                let owner = format!("{name}.example.dev.");
                let found =
                    matches_name_pattern(pattern, "example.dev.", owner.trim_start_matches('.'));
                assert_eq!(found, matching.contains(name), "`{pattern}` and `{owner}`");
            }
        }
    }
}
