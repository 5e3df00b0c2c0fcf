//! Translates a regular expression from Go's syntax (RE2) to that of the `regex` crate.
//!
//! The translation takes one pass without recursion, and its length is linear in the pattern's. It
//! preserves the numbers of the groups, but not their names. The `regex` crate validates the names
//! of Unicode classes, and is more lenient about their spelling than Go.

use std::mem;

/// Returns the translation, or Go's reason for rejecting the pattern.
pub(super) fn translate(pattern: &str) -> Result<String, &'static str> {
    let mut translator = Translator {
        rest: pattern,
        last_class_end: pattern.rfind(":]").map(|offset| pattern.len() - offset),
        ..Translator::default()
    };
    let mut follows_repetition = false;
    while !translator.rest.is_empty() {
        let repetition = translator.take_repetition();
        match repetition {
            Some(_) if follows_repetition => return Err("invalid nested repetition operator"),
            Some(repetition) => translator.write_repetition(repetition)?,
            None => translator.translate_token()?,
        }
        follows_repetition = repetition.is_some();
    }
    if translator.parents.is_empty() { Ok(translator.output) } else { Err("missing closing )") }
}

#[derive(Default)]
struct Translator<'a> {
    /// The part of the pattern that has not been read yet.
    rest: &'a str,
    /// The distance from the last `:]` to the end of the pattern. It saves a search for each `[:`,
    /// which would take quadratic time.
    last_class_end: Option<usize>,
    output: String,
    /// The innermost open group, or the whole pattern.
    group: Group,
    parents: Vec<Group>,
    /// The expression to which a repetition operator would apply.
    operand: Option<Operand>,
}

#[derive(Clone, Copy, Default)]
struct Group {
    /// The flags in effect in the pattern, as bits of [`FLAGS`] and [`UNGREEDY`].
    flags: u8,
    /// The flags in effect in the output. A change is written only before the next operand, because
    /// Go allows it between an operand and its repetition operator.
    written_flags: u8,
    /// The largest [`Operand::copies`] of the group's earlier operands.
    copies: u32,
}

#[derive(Clone, Copy)]
struct Operand {
    /// The largest product of nested repetition counts in the operand.
    copies: u32,
    is_repeated: bool,
}

#[derive(Clone, Copy)]
struct Repetition {
    min: u32,
    max: Option<u32>,
}

impl<'a> Translator<'a> {
    /// Translates the next token, which is not a repetition operator.
    fn translate_token(&mut self) -> Result<(), &'static str> {
        if self.eat("(") {
            self.open_group()?;
        } else if self.eat(")") {
            self.end_operand();
            let parent = self.parents.pop().ok_or("unexpected )")?;
            let copies = mem::replace(&mut self.group, parent).copies.max(1);
            self.operand = Some(Operand { copies, is_repeated: false });
            self.output.push(')');
        } else if self.eat("|") {
            self.end_operand();
            self.output.push('|');
        } else if self.eat(r"\Q") {
            let quoted = self.take_until(r"\E").unwrap_or_else(|| mem::take(&mut self.rest));
            quoted.chars().for_each(|ch| self.write_operand(&escape(ch.into())));
        } else {
            let operand = if let Some(&(_, text)) = SYMBOLS.iter().find(|it| self.eat(it.0)) {
                text.to_owned()
            } else if self.eat("[") {
                self.take_bracketed_class()?
            } else if let Some(class) = self.take_class_escape()? {
                format!("[{class}]")
            } else {
                escape(self.take_code_point()?)
            };
            self.write_operand(&operand);
        }
        Ok(())
    }

    /// Translates the text after a `(`, which opens a group, changes flags, or does both.
    fn open_group(&mut self) -> Result<(), &'static str> {
        let is_lookbehind = self.rest.starts_with("?<=") || self.rest.starts_with("?<!");
        let mut flags = self.group.flags;
        let mut opening = "(";
        if !is_lookbehind && (self.eat("?P<") || self.eat("?<")) {
            self.take_until(">").filter(|name| is_word(name)).ok_or("invalid named capture")?;
        } else if self.eat("?") {
            let is_flag = |ch| "imsU".contains(ch);
            flags |= flag_bits(self.take_while(is_flag));
            if self.eat("-") {
                let cleared = Some(self.take_while(is_flag)).filter(|it| !it.is_empty());
                flags &= !flag_bits(cleared.ok_or(UNSUPPORTED_SYNTAX)?);
            }
            if self.eat(")") {
                self.group.flags = flags;
                return Ok(());
            }
            opening = self.eat(":").then_some("(?:").ok_or(UNSUPPORTED_SYNTAX)?;
        }
        self.end_operand();
        self.output.push_str(opening);
        self.parents.push(self.group);
        self.group = Group { flags, copies: 0, ..self.group };
        Ok(())
    }

    fn write_operand(&mut self, text: &str) {
        self.end_operand();
        let Group { flags, written_flags, .. } = self.group;
        for (letter, bit) in FLAGS {
            if (flags ^ written_flags) & bit != 0 {
                self.output.extend([if flags & bit == 0 { "(?-" } else { "(?" }, letter, ")"]);
            }
        }
        self.group.written_flags = flags;
        self.output.push_str(text);
        self.operand = Some(Operand { copies: 1, is_repeated: false });
    }

    fn end_operand(&mut self) {
        let copies = self.operand.take().map_or(0, |operand| operand.copies);
        self.group.copies = self.group.copies.max(copies);
    }

    /// Reads a repetition operator. A brace that does not begin a well-formed one is a literal.
    fn take_repetition(&mut self) -> Option<Repetition> {
        let operators = [("*", 0, None), ("+", 1, None), ("?", 0, Some(1))];
        if let Some((_, min, max)) = operators.into_iter().find(|it| self.eat(it.0)) {
            return Some(Repetition { min, max });
        }
        let (min, rest) = split_count(self.rest.strip_prefix('{')?)?;
        let (max, rest) = match rest.strip_prefix(',') {
            Some(rest) => split_count(rest).map_or((None, rest), |(max, rest)| (Some(max), rest)),
            None => (Some(min), rest),
        };
        self.rest = rest.strip_prefix('}')?;
        Some(Repetition { min, max })
    }

    fn write_repetition(
        &mut self,
        Repetition { min, max }: Repetition,
    ) -> Result<(), &'static str> {
        let operand = self.operand.ok_or("missing argument to repetition operator")?;
        let count = max.unwrap_or(min.max(1));
        let copies = operand.copies.max(1).saturating_mul(count);
        if count < min || COPIES_MAX < copies {
            return Err("invalid repeat count");
        }
        let operator = match (min, max) {
            (0, None) => "*".to_owned(),
            (1, None) => "+".to_owned(),
            // After another operator, a `?` would make that operator lazy.
            (0, Some(1)) if !operand.is_repeated => "?".to_owned(),
            (_, None) => format!("{{{min},}}"),
            (_, Some(max)) => format!("{{{min},{max}}}"),
        };
        self.output.push_str(&operator);
        if self.eat("?") == (self.group.flags & UNGREEDY == 0) {
            self.output.push('?');
        }
        self.operand = Some(Operand { copies, is_repeated: true });
        Ok(())
    }

    /// Reads a character class after its `[`. Go has no nested classes and no set operations, and a
    /// hyphen that cannot form a range is a literal.
    fn take_bracketed_class(&mut self) -> Result<String, &'static str> {
        let opening = if self.eat("^") { "[^" } else { "[" };
        let mut items = String::new();
        // A `]` in the first position is a literal.
        while items.is_empty() || !self.eat("]") {
            let item = if let Some(class) = self.take_posix_class()? {
                class
            } else if let Some(class) = self.take_class_escape()? {
                class
            } else {
                self.take_range()?
            };
            items.push_str(&item);
        }
        Ok(format!("{opening}{items}]"))
    }

    /// Reads a single character or a range in a character class.
    fn take_range(&mut self) -> Result<String, &'static str> {
        let low = self.take_code_point()?;
        if self.rest.starts_with("-]") || !self.eat("-") {
            return Ok(escape(low));
        }
        let high = self.take_code_point()?;
        if high < low {
            return Err(INVALID_RANGE);
        }
        // The `regex` crate rejects surrogates, which no string contains.
        let low = char::from_u32(low).map_or(0xE000, u32::from);
        let high = char::from_u32(high).map_or(0xD7FF, u32::from);
        Ok(if high < low { NOTHING.to_owned() } else { [escape(low), escape(high)].join("-") })
    }

    /// Reads a class such as `[:alpha:]`.
    fn take_posix_class(&mut self) -> Result<Option<String>, &'static str> {
        let is_closed = self.last_class_end.is_some_and(|end| end + 2 <= self.rest.len());
        if !is_closed || !self.eat("[:") {
            return Ok(None);
        }
        let name = self.take_until(":]").unwrap_or_default();
        let is_known = POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name));
        if is_known { Ok(Some(format!("[:{name}:]"))) } else { Err(INVALID_RANGE) }
    }

    /// Reads a class such as `\d` or `\p{Greek}`, and returns it in a form that is valid between
    /// brackets.
    fn take_class_escape(&mut self) -> Result<Option<String>, &'static str> {
        if let Some(&(_, class)) = PERL_CLASSES.iter().find(|it| self.eat(it.0)) {
            return Ok(Some(class.to_owned()));
        }
        let is_upper = self.eat(r"\P");
        if !is_upper && !self.eat(r"\p") {
            return Ok(None);
        }
        let name = if self.eat("{") { self.take_until("}") } else { self.take_bytes(1) };
        let name = name.ok_or(INVALID_RANGE)?;
        let is_negated = is_upper != name.starts_with('^');
        let class = match name.strip_prefix('^').unwrap_or(name) {
            "Any" => r"\p{Any}".to_owned(),
            // This is the category of the surrogates.
            "Cs" => NOTHING.to_owned(),
            name if !is_word(name) => return Err(INVALID_RANGE),
            // Go has only general categories and scripts. No other script has such a short name.
            name if name.len() <= 2 && name != "Yi" => format!(r"\p{{gc={name}}}"),
            name => format!(r"\p{{sc={name}}}"),
        };
        Ok(Some(if is_negated { format!("[^{class}]") } else { class }))
    }

    /// Reads a literal or escaped character, which may be a surrogate.
    fn take_code_point(&mut self) -> Result<u32, &'static str> {
        // The pattern can end here only inside a character class.
        let first = self.take_char().ok_or("missing closing ]")?;
        if first == '\\' {
            self.take_escape().ok_or("invalid escape sequence")
        } else {
            Ok(first.into())
        }
    }

    /// Reads the escape sequence after a backslash.
    fn take_escape(&mut self) -> Option<u32> {
        let octal_digits = self.rest.chars().take(3).take_while(|ch| ch.is_digit(8)).count();
        // A single digit other than 0 would be a backreference.
        if 1 < octal_digits || self.rest.starts_with('0') {
            return u32::from_str_radix(self.take_bytes(octal_digits)?, 8).ok();
        }
        match self.take_char()? {
            'x' => {
                let digits = if self.eat("{") { self.take_until("}") } else { self.take_bytes(2) };
                let code = u32::from_str_radix(digits.filter(|it| is_word(it))?, 16).ok();
                code.filter(|code| *code <= char::MAX.into())
            }
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0A),
            'v' => Some(0x0B),
            'f' => Some(0x0C),
            'r' => Some(0x0D),
            ch => (ch.is_ascii() && !ch.is_ascii_alphanumeric()).then_some(ch.into()),
        }
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn take_char(&mut self) -> Option<char> {
        let ch = self.rest.chars().next()?;
        self.take_bytes(ch.len_utf8()).map(|_| ch)
    }

    fn take_bytes(&mut self, count: usize) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(taken)
    }

    fn take_while(&mut self, is_wanted: impl Fn(char) -> bool) -> &'a str {
        let count = self.rest.find(|ch| !is_wanted(ch)).unwrap_or(self.rest.len());
        self.take_bytes(count).unwrap_or_default()
    }

    /// Returns the text before `end`, and skips both.
    fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }
}

/// Returns an expression that matches the code point, both inside and outside a character class.
fn escape(code_point: u32) -> String {
    match char::from_u32(code_point) {
        // An unescaped colon could turn a class into a POSIX class.
        Some(':') => r"\:".to_owned(),
        Some(ch) => regex::escape(ch.encode_utf8(&mut [0; 4])),
        None => NOTHING.to_owned(),
    }
}

/// Splits off a leading repetition count. A number with a leading zero is not a count.
fn split_count(text: &str) -> Option<(u32, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let is_count = digits == "0" || !(digits.is_empty() || digits.starts_with('0'));
    is_count.then(|| (digits.parse().unwrap_or(u32::MAX), rest))
}

fn flag_bits(letters: &str) -> u8 {
    let flags = FLAGS.into_iter().chain([("U", UNGREEDY)]);
    flags.filter(|(letter, _)| letters.contains(letter)).map(|(_, bit)| bit).sum()
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|ch| ch.is_ascii_alphanumeric() || ch == '_')
}

/// The flags that are copied to the output, with their bits.
const FLAGS: [(&str, u8); 3] = [("i", 1), ("m", 2), ("s", 4)];

/// The bit of the flag `U`, which the translator applies to each repetition operator itself.
const UNGREEDY: u8 = 8;

/// The wildcard and the assertions, with their translations.
const SYMBOLS: [(&str, &str); 7] = [
    (".", "."),
    ("^", "^"),
    ("$", "$"),
    (r"\A", r"\A"),
    (r"\z", r"\z"),
    (r"\b", r"(?-u:\b)"),
    (r"\B", r"(?-u:\B)"),
];

/// Go's `\s` differs from `[:space:]`, which includes the vertical tab.
const PERL_CLASSES: [(&str, &str); 6] = [
    (r"\d", "0-9"),
    (r"\D", "[^0-9]"),
    (r"\s", r"\t\n\f\r "),
    (r"\S", r"[^\t\n\f\r ]"),
    (r"\w", "[:word:]"),
    (r"\W", "[:^word:]"),
];

const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// A class that matches no character.
const NOTHING: &str = r"\P{Any}";

/// Go's limit on a repetition count, and on the product of nested counts.
const COPIES_MAX: u32 = 1_000;

const INVALID_RANGE: &str = "invalid character class range";
const UNSUPPORTED_SYNTAX: &str = "invalid or unsupported Perl syntax";
