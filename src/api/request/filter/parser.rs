//! Parses `?filter` expressions by recursive descent.
//!
//! Parsing takes linear time, because the parser commits to the first grammar alternative that
//! matches. The exception is `not`, which is parsed again as a name if no expression follows it.

use lictor_base::model::limits::{FILTER_BYTES_MAX, FILTER_COMPARISONS_MAX, FILTER_DEPTH_MAX};

use crate::request::filter::error::{FilterError, FilterPosition};
use crate::request::filter::expression::{
    FieldSelector, FilterExpr, MatchOperator, OperatorKind, ParsedComparison,
};
use crate::request::filter::literal::unquote;

/// Parses a filter expression.
///
/// # Errors
/// Returns an error if the syntax is invalid or a limit is exceeded.
pub(in crate::request::filter) fn parse(
    text: &str,
) -> Result<FilterExpr<ParsedComparison>, FilterError> {
    if FILTER_BYTES_MAX < text.len() {
        return Err(FilterError::TooLong(text.len()));
    }
    let mut parser =
        FilterParser { text, offset: 0, furthest: (0, "a comparison"), depth: 0, comparisons: 0 };
    let parsed = parser.parse_filter();
    parsed.map_err(|failure| match failure {
        ParseFailure::Fatal(error) => error,
        ParseFailure::Mismatch => {
            let (offset, expected) = parser.furthest;
            FilterError::Unexpected { at: FilterPosition::from_offset(text, offset), expected }
        }
    })
}

struct FilterParser<'t> {
    text: &'t str,
    /// Current byte offset in `text`.
    offset: usize,
    /// The furthest offset at which parsing failed, and what was expected there.
    furthest: (usize, &'static str),
    /// Current nesting depth of parentheses and `not`.
    depth: usize,
    /// The number of comparisons parsed so far.
    comparisons: usize,
}

enum ParseFailure {
    /// This rule does not match, but another one may.
    Mismatch,
    /// No rule can match, so parsing stops.
    Fatal(FilterError),
}

type ParseResult<T> = Result<T, ParseFailure>;

impl FilterParser<'_> {
    fn parse_filter(&mut self) -> ParseResult<FilterExpr<ParsedComparison>> {
        self.skip_whitespace();
        let expression = self.parse_or()?;
        self.skip_whitespace();
        if self.remaining().is_empty() {
            Ok(expression)
        } else {
            self.fail_expecting("`and`, `or` or the end")
        }
    }

    fn parse_or(&mut self) -> ParseResult<FilterExpr<ParsedComparison>> {
        let mut operands = vec![self.parse_and()?];
        while self.eat_logical_operator("or")? {
            operands.push(self.parse_and()?);
        }
        Ok(join_operands(operands, FilterExpr::Or))
    }

    fn parse_and(&mut self) -> ParseResult<FilterExpr<ParsedComparison>> {
        let mut operands = vec![self.parse_not()?];
        while self.eat_logical_operator("and")? {
            operands.push(self.parse_not()?);
        }
        Ok(join_operands(operands, FilterExpr::And))
    }

    /// Consumes the keyword `word` (`and` or `or`) and the whitespace around it. If the keyword is
    /// absent, also leaves the whitespace, which may instead precede `)` or the end of input.
    fn eat_logical_operator(&mut self, word: &str) -> ParseResult<bool> {
        let start = self.offset;
        if !(self.skip_whitespace() && self.eat_prefix(word)) {
            self.offset = start;
            return Ok(false);
        }
        self.require_whitespace()?;
        Ok(true)
    }

    fn parse_not(&mut self) -> ParseResult<FilterExpr<ParsedComparison>> {
        let start = self.offset;
        if self.eat_prefix("not") && self.skip_whitespace() {
            let inner = self.parse_with_depth_limit(Self::parse_not);
            match inner {
                // A double negation cancels out.
                Ok(FilterExpr::Not(operand)) => return Ok(*operand),
                Ok(operand) => return Ok(FilterExpr::Not(Box::new(operand))),
                Err(ParseFailure::Fatal(error)) => return Err(ParseFailure::Fatal(error)),
                // No expression follows, so this `not` may be a field name or value, as in
                // `not == x`. Backtrack and parse it as such.
                Err(ParseFailure::Mismatch) => {}
            }
        }
        self.offset = start;
        self.parse_parens_or_comparison()
    }

    fn parse_parens_or_comparison(&mut self) -> ParseResult<FilterExpr<ParsedComparison>> {
        if !self.eat_prefix("(") {
            return self.parse_comparison().map(FilterExpr::Comparison);
        }
        self.skip_whitespace();
        let inner = self.parse_with_depth_limit(Self::parse_or)?;
        self.skip_whitespace();
        if self.eat_prefix(")") {
            Ok(inner)
        } else {
            self.syntax_error(self.offset, "grouping", "Unmatched parentheses")
        }
    }

    /// Runs `read` one nesting level deeper. The depth limit checked here bounds all recursion in
    /// the parser.
    fn parse_with_depth_limit<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<T> {
        if FILTER_DEPTH_MAX <= self.depth {
            return Err(ParseFailure::Fatal(FilterError::TooDeep(FilterPosition::from_offset(
                self.text,
                self.offset,
            ))));
        }
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        result
    }

    fn parse_comparison(&mut self) -> ParseResult<ParsedComparison> {
        if FILTER_COMPARISONS_MAX <= self.comparisons {
            return Err(ParseFailure::Fatal(FilterError::TooManyComparisons(
                FilterPosition::from_offset(self.text, self.offset),
            )));
        }
        let comparison = match self.parse_selector() {
            Ok(selector) => self.parse_operator_and_operand(selector),
            Err(ParseFailure::Mismatch) => match self.parse_literal() {
                Ok(value) => self.parse_in_comparison(value),
                Err(ParseFailure::Mismatch) => self.fail_expecting("a comparison"),
                Err(ParseFailure::Fatal(error)) => Err(ParseFailure::Fatal(error)),
            },
            Err(ParseFailure::Fatal(error)) => Err(ParseFailure::Fatal(error)),
        }?;
        self.comparisons += 1;
        Ok(comparison)
    }

    /// Parses the rest of a comparison that starts with a selector. In `a in b`, the word `a` was
    /// parsed as a selector but is really the value to search for.
    fn parse_operator_and_operand(
        &mut self,
        selector: FieldSelector,
    ) -> ParseResult<ParsedComparison> {
        let start = self.offset;
        for (words, kind) in BINARY_OPERATORS {
            for is_negated in [false, true] {
                self.offset = start;
                if self.eat_operator(words, is_negated) {
                    let operator = MatchOperator { kind: *kind, is_negated };
                    return Ok(ParsedComparison { selector, operator, value: self.parse_value()? });
                }
            }
        }
        for (words, is_negated) in UNARY_OPERATORS {
            self.offset = start;
            if self.eat_keywords(words) {
                let operator = MatchOperator { kind: OperatorKind::Empty, is_negated: *is_negated };
                return Ok(ParsedComparison { selector, operator, value: String::new() });
            }
        }
        self.offset = start;
        self.parse_in_comparison(selector.to_string())
    }

    /// Parses `[not] in SELECTOR` after a leading value.
    fn parse_in_comparison(&mut self, value: String) -> ParseResult<ParsedComparison> {
        let start = self.offset;
        for is_negated in [false, true] {
            self.offset = start;
            if self.eat_operator("in", is_negated) {
                let at = self.offset;
                let operator = MatchOperator { kind: OperatorKind::In, is_negated };
                return match self.parse_selector() {
                    Ok(selector) => Ok(ParsedComparison { selector, operator, value }),
                    Err(ParseFailure::Mismatch) => {
                        self.syntax_error(at, "match", "Invalid selector")
                    }
                    Err(ParseFailure::Fatal(error)) => Err(ParseFailure::Fatal(error)),
                };
            }
        }
        self.offset = start;
        self.skip_whitespace();
        self.fail_expecting("an operator")
    }

    /// Consumes an operator and its surrounding whitespace, which is required for keywords and
    /// optional for symbols.
    fn eat_operator(&mut self, word: &str, is_negated: bool) -> bool {
        match (word, is_negated) {
            ("==", _) => {
                self.skip_whitespace();
                let is_found = self.eat_prefix(if is_negated { "!=" } else { "==" });
                if is_found {
                    self.skip_whitespace();
                }
                is_found
            }
            (word, false) => self.eat_keywords(&[word]) && self.skip_whitespace(),
            (word, true) => self.eat_keywords(&["not", word]) && self.skip_whitespace(),
        }
    }

    /// Consumes a sequence of keywords, each preceded by whitespace.
    fn eat_keywords(&mut self, words: &[&str]) -> bool {
        let is_match = words.iter().all(|word| self.skip_whitespace() && self.eat_prefix(word));
        if !is_match {
            self.record_expected_token("an operator");
        }
        is_match
    }

    fn parse_value(&mut self) -> ParseResult<String> {
        match self.parse_selector() {
            Ok(selector) => Ok(selector.to_string()),
            Err(ParseFailure::Mismatch) => self.parse_literal(),
            Err(ParseFailure::Fatal(error)) => Err(ParseFailure::Fatal(error)),
        }
    }

    fn parse_selector(&mut self) -> ParseResult<FieldSelector> {
        let start = self.offset;
        let mut names = vec![self.parse_identifier()?];
        loop {
            if self.eat_prefix(".") {
                let name = self.parse_identifier();
                if name.is_err() {
                    self.offset = start;
                }
                names.push(name?);
            } else if self.eat_prefix("[") {
                names.push(self.parse_bracketed_key()?);
            } else {
                return Ok(FieldSelector(names));
            }
        }
    }

    fn parse_identifier(&mut self) -> ParseResult<String> {
        if !self.remaining().starts_with(|first: char| first.is_ascii_alphabetic()) {
            return self.fail_expecting("a name");
        }
        Ok(self.eat_while(|c| c.is_ascii_alphanumeric() || c == '_').to_owned())
    }

    /// Parses the quoted key and the closing bracket after `[`.
    fn parse_bracketed_key(&mut self) -> ParseResult<String> {
        self.skip_whitespace();
        if !self.remaining().starts_with(['"', '`']) {
            return self.syntax_error(self.offset, "index", "Invalid index");
        }
        let name = self.parse_string()?;
        self.skip_whitespace();
        if self.eat_prefix("]") {
            Ok(name)
        } else {
            self.syntax_error(self.offset, "index", "Unclosed index expression")
        }
    }

    fn parse_literal(&mut self) -> ParseResult<String> {
        match self.remaining().chars().next() {
            Some('"' | '`') => self.parse_string(),
            Some('-' | '0'..='9') => self.parse_number(),
            Some(_) | None => self.fail_expecting("a value"),
        }
    }

    fn parse_number(&mut self) -> ParseResult<String> {
        let start = self.offset;
        self.eat_prefix("-");
        if !self.eat_prefix("0") && self.eat_while(|c| c.is_ascii_digit()).is_empty() {
            return self.fail_expecting("a digit");
        }
        let integer_end = self.offset;
        if self.eat_prefix(".") && self.eat_while(|c| c.is_ascii_digit()).is_empty() {
            self.offset = integer_end;
        }
        if !(self.remaining().is_empty()
            || self.remaining().starts_with(is_space)
            || self.remaining().starts_with(')'))
        {
            return self.syntax_error(self.offset, "number", "Invalid number literal");
        }
        Ok(self.text.get(start..self.offset).unwrap_or_default().to_owned())
    }

    /// Parses a double-quoted string with escapes, or a raw string in backticks.
    fn parse_string(&mut self) -> ParseResult<String> {
        let start = self.offset;
        let (delimiter, is_raw) =
            if self.remaining().starts_with('`') { ('`', true) } else { ('"', false) };
        let contents = self.remaining().get(1..).unwrap_or_default();
        let Some(length) = contents.find(delimiter) else {
            return self.syntax_error(self.text.len(), "string", "Unterminated string literal");
        };
        let contents = contents.get(..length).unwrap_or_default();
        // Go strips carriage returns from raw strings.
        let value = if is_raw { Some(contents.replace('\r', "")) } else { unquote(contents) };
        let Some(value) = value else {
            return self.syntax_error(start, "string", "invalid syntax");
        };
        self.offset += length + 2;
        Ok(value)
    }

    /// Skips whitespace and returns whether there was any.
    fn skip_whitespace(&mut self) -> bool {
        !self.eat_while(is_space).is_empty()
    }

    fn require_whitespace(&mut self) -> ParseResult<()> {
        if self.skip_whitespace() { Ok(()) } else { self.fail_expecting("white space") }
    }

    /// Consumes `word` if the remaining input starts with it.
    fn eat_prefix(&mut self, word: &str) -> bool {
        let is_match = self.remaining().starts_with(word);
        if is_match {
            self.offset += word.len();
        }
        is_match
    }

    fn eat_while(&mut self, predicate: impl Fn(char) -> bool) -> &str {
        let start = self.offset;
        self.offset += self.remaining().find(|c| !predicate(c)).unwrap_or(self.remaining().len());
        self.text.get(start..self.offset).unwrap_or_default()
    }

    fn remaining(&self) -> &str {
        self.text.get(self.offset..).unwrap_or_default()
    }

    fn fail_expecting<T>(&mut self, expected: &'static str) -> ParseResult<T> {
        self.record_expected_token(expected);
        Err(ParseFailure::Mismatch)
    }

    /// Records what was expected at the current offset, for the syntax error message. Only the
    /// failure furthest into the input is reported, so earlier ones are ignored.
    fn record_expected_token(&mut self, expected: &'static str) {
        if self.furthest.0 <= self.offset {
            self.furthest = (self.offset, expected);
        }
    }

    fn syntax_error<T>(
        &self,
        at: usize,
        rule: &'static str,
        message: &'static str,
    ) -> ParseResult<T> {
        let at = FilterPosition::from_offset(self.text, at);
        Err(ParseFailure::Fatal(FilterError::Malformed { at, rule, message }))
    }
}

/// Combines the operands with `join`, or returns a single operand unchanged.
fn join_operands(
    mut operands: Vec<FilterExpr<ParsedComparison>>,
    join: fn(Vec<FilterExpr<ParsedComparison>>) -> FilterExpr<ParsedComparison>,
) -> FilterExpr<ParsedComparison> {
    match (operands.len(), operands.pop()) {
        (1, Some(only)) => only,
        (_, last) => {
            operands.extend(last);
            join(operands)
        }
    }
}

fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n')
}

/// Binary operators, in the order in which they are tried. `!=` is parsed as a negated `==`.
const BINARY_OPERATORS: &[(&str, OperatorKind)] = &[
    ("==", OperatorKind::Equal),
    ("contains", OperatorKind::In),
    ("matches", OperatorKind::Matches),
];

/// The keywords of each postfix operator, and whether it is negated.
const UNARY_OPERATORS: &[(&[&str], bool)] =
    &[(&["is", "empty"], false), (&["is", "not", "empty"], true)];
