//! Expands BIND's `$GENERATE RANGE OWNER [TTL] [CLASS] TYPE DATA` directive into records.
//!
//! `$` is replaced by the iterator value. `${OFFSET,WIDTH,BASE}` adds an offset to the value,
//! zero-pads it to a width, and formats it in base `d`, `o`, `x` or `X`, or as dot-separated
//! nibbles, least significant first (`n`, `N`). `\$` and `$$` are a literal dollar sign.

use std::fmt::Write;

use lictor_base::model::limits::{
    GENERATE_STEPS_MAX, GENERATE_TEMPLATE_BYTES_MAX, GENERATE_WIDTH_MAX,
};

use crate::zone::field::TokenCursor;
use crate::zone::layout::{self, RdataField};
use crate::zone::lexer::{ZoneLexer, ZoneSyntaxError, ZoneToken};
use crate::zone::reader::{FileContext, ZoneReader, is_class};

/// Expands a `$GENERATE` directive into records, stopping at the first error.
pub(super) fn expand_generate_directive(
    reader: &mut ZoneReader<'_>,
    context: &mut FileContext,
    at: u32,
    mut tokens: TokenCursor<'_, '_>,
) -> Result<(), ZoneSyntaxError> {
    let range = GenerateRange::parse(tokens.expect_token("a range")?)?;
    let segments = parse_template(&read_generate_record_template(&mut tokens)?, at)?;
    let mut step = range.first;
    let mut line = String::new();
    while step <= range.last && !reader.draft.is_over_record_limit() {
        line.clear();
        for segment in &segments {
            segment
                .write(step, &mut line)
                .map_err(|reason| ZoneSyntaxError::new(at, format!("step {step}: {reason}")))?;
        }
        let result = match ZoneLexer::new(&line).next_entry() {
            Some(entry) => entry.and_then(|entry| reader.read_record(context, &entry, Some(at))),
            None => Err(ZoneSyntaxError::new(at, "nothing is generated")),
        };
        result.map_err(|error| ZoneSyntaxError {
            offset: at,
            message: format!("step {step}: {}", error.message),
            hint: error.hint,
        })?;
        let Some(next) = step.checked_add(range.step) else { break };
        step = next;
    }
    Ok(())
}

/// The range of a `$GENERATE` directive, written `FIRST-LAST[/STEP]`.
struct GenerateRange {
    first: u32,
    /// Inclusive upper bound.
    last: u32,
    step: u32,
}

impl GenerateRange {
    fn parse(token: ZoneToken<'_>) -> Result<Self, ZoneSyntaxError> {
        let number = |text: &str| {
            let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
            text.parse::<u32>().ok().filter(|number| is_digits && *number <= NUMBER_MAX)
        };
        let (bounds, step) = token.raw.split_once('/').unwrap_or((token.raw, "1"));
        let range = bounds.split_once('-').and_then(|(first, last)| {
            Some(Self { first: number(first)?, last: number(last)?, step: number(step)? })
        });
        let range = range.filter(|range| 0 < range.step && range.first <= range.last);
        let range = range.ok_or_else(|| {
            token.error("is not a valid range").hint("write `FIRST-LAST` or `FIRST-LAST/STEP`")
        })?;
        let steps = (range.last - range.first) / range.step;
        if GENERATE_STEPS_MAX <= steps {
            let text = format!("a range of more than {GENERATE_STEPS_MAX} steps");
            return Err(ZoneSyntaxError::new(token.offset, text).hint("split it into several"));
        }
        Ok(range)
    }
}

/// Joins the remaining tokens into the record template, preserving quotes and escapes.
fn read_generate_record_template(
    tokens: &mut TokenCursor<'_, '_>,
) -> Result<String, ZoneSyntaxError> {
    let at = tokens.offset();
    let mut line = token_with_quotes(tokens.expect_token("an owner")?);
    let mnemonic = loop {
        let token = tokens.expect_token("a type")?;
        let _ = write!(line, " {}", token_with_quotes(token));
        let is_ttl = token.raw.starts_with(|ch: char| ch.is_ascii_digit());
        if !is_ttl && !is_class(token.raw) {
            break token.raw;
        }
    };
    let first = tokens.expect_token("data")?;
    // BIND accepts all data fields inside one pair of quotes, as in `MX "10 mail$"`. Remove those
    // quotes, unless the type's data starts with a string, as for TXT.
    let is_string = layout::find_by_mnemonic(mnemonic)
        .and_then(|layout| layout.fields.first())
        .is_some_and(|field| matches!(field, RdataField::String | RdataField::Strings));
    if first.is_quoted && !is_string && tokens.peek().is_none() {
        let _ = write!(line, " {}", first.raw);
    } else {
        let _ = write!(line, " {}", token_with_quotes(first));
    }
    while let Some(token) = tokens.next() {
        let _ = write!(line, " {}", token_with_quotes(token));
        if GENERATE_TEMPLATE_BYTES_MAX < line.len() {
            break;
        }
    }
    if line.len() <= GENERATE_TEMPLATE_BYTES_MAX {
        return Ok(line);
    }
    Err(ZoneSyntaxError::new(
        at,
        format!("a template of more than {GENERATE_TEMPLATE_BYTES_MAX} bytes"),
    ))
}

fn token_with_quotes(token: ZoneToken<'_>) -> String {
    if token.is_quoted { format!("\"{}\"", token.raw) } else { token.raw.to_owned() }
}

enum GenerateSegment {
    Text(String),
    Number {
        /// The `OFFSET` of `${OFFSET,WIDTH,BASE}`, which is added to the `$GENERATE` counter before
        /// it is formatted.
        offset: i64,
        /// Minimum width in characters.
        width: usize,
        base: NumberFormat,
    },
}

#[derive(Clone, Copy)]
enum NumberFormat {
    Decimal,
    Octal,
    Hex(HexCase),
    /// Dot-separated hexadecimal digits, least significant first.
    Nibbles(HexCase),
}

#[derive(Clone, Copy)]
enum HexCase {
    Lower,
    Upper,
}

fn parse_template(template: &str, at: u32) -> Result<Vec<GenerateSegment>, ZoneSyntaxError> {
    let mut segments = Vec::new();
    let mut text = String::new();
    let mut rest = template;
    while let Some(ch) = rest.chars().next() {
        let after = rest.get(ch.len_utf8()..).unwrap_or_default();
        rest = after;
        if ch == '\\' {
            let Some(escaped) = after.chars().next() else { break };
            rest = after.get(escaped.len_utf8()..).unwrap_or_default();
            if escaped != '$' {
                text.push('\\');
            }
            text.push(escaped);
        } else if ch != '$' {
            text.push(ch);
        } else if let Some(after) = after.strip_prefix('$') {
            text.push('$');
            rest = after;
        } else {
            let (segment, after) = parse_dollar_modifiers(after, at)?;
            segments.push(GenerateSegment::Text(std::mem::take(&mut text)));
            segments.push(segment);
            rest = after;
        }
    }
    segments.push(GenerateSegment::Text(text));
    Ok(segments)
}

/// Parses the optional `{OFFSET,WIDTH,BASE}` after a `$`. Returns the segment and the remaining
/// text.
fn parse_dollar_modifiers(text: &str, at: u32) -> Result<(GenerateSegment, &str), ZoneSyntaxError> {
    let Some(modifier) = text.strip_prefix('{') else {
        return Ok((
            GenerateSegment::Number { offset: 0, width: 0, base: NumberFormat::Decimal },
            text,
        ));
    };
    let invalid = || {
        let error = ZoneSyntaxError::new(at, "`${…}` is malformed");
        error.hint(format!(
            "write `${{OFFSET,WIDTH,BASE}}` with a width up to {GENERATE_WIDTH_MAX} and a base of \
             d, o, x, X, n or N"
        ))
    };
    let (inside, rest) = modifier.split_once('}').ok_or_else(invalid)?;
    let mut parts = inside.split(',').map(str::trim);
    let offset = parts.next().and_then(|part| part.parse::<i32>().ok()).ok_or_else(invalid)?;
    let width = parts.next().unwrap_or("0").parse::<usize>().ok();
    let width = width.filter(|width| *width <= GENERATE_WIDTH_MAX).ok_or_else(invalid)?;
    let base = match parts.next().unwrap_or("d") {
        "d" => NumberFormat::Decimal,
        "o" => NumberFormat::Octal,
        "x" => NumberFormat::Hex(HexCase::Lower),
        "X" => NumberFormat::Hex(HexCase::Upper),
        "n" => NumberFormat::Nibbles(HexCase::Lower),
        "N" => NumberFormat::Nibbles(HexCase::Upper),
        _ => return Err(invalid()),
    };
    if parts.next().is_some() {
        return Err(invalid());
    }
    Ok((GenerateSegment::Number { offset: i64::from(offset), width, base }, rest))
}

impl GenerateSegment {
    fn write(&self, step: u32, line: &mut String) -> Result<(), &'static str> {
        match self {
            Self::Text(text) => line.push_str(text),
            Self::Number { offset, width, base } => {
                let number = u64::try_from(i64::from(step) + offset)
                    .map_err(|_| "the offset makes the number negative")?;
                let _ = match base {
                    NumberFormat::Decimal => write!(line, "{number:0width$}"),
                    NumberFormat::Octal => write!(line, "{number:0width$o}"),
                    NumberFormat::Hex(HexCase::Lower) => write!(line, "{number:0width$x}"),
                    NumberFormat::Hex(HexCase::Upper) => write!(line, "{number:0width$X}"),
                    NumberFormat::Nibbles(case) => {
                        write_nibbles(number, *width, *case, line);
                        Ok(())
                    }
                };
            }
        }
        Ok(())
    }
}

/// Writes dot-separated hexadecimal digits, least significant first. `width` includes the dots.
fn write_nibbles(number: u64, width: usize, case: HexCase, line: &mut String) {
    let mut rest = number;
    let mut left = width;
    loop {
        let _ = match case {
            HexCase::Lower => write!(line, "{:x}", rest & 15),
            HexCase::Upper => write!(line, "{:X}", rest & 15),
        };
        rest >>= 4;
        left = left.saturating_sub(1);
        if rest == 0 && left == 0 {
            return;
        }
        line.push('.');
        left = left.saturating_sub(1);
        // All digits are written and the dot filled the width. Remove the dot, because a trailing
        // dot would produce an empty label.
        if rest == 0 && left == 0 {
            line.pop();
            return;
        }
    }
}

/// Maximum value in a `$GENERATE` range, as in BIND.
const NUMBER_MAX: u32 = 0x7FFF_FFFF;
