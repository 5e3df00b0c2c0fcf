//! Parses a template string into an [`InterpolatedString`].

use lictor_base::model::limits::QUERY_TEMPLATE_DEPTH_MAX;

use crate::catalog::prepared::interpolation::{
    ArithmeticOp, InterpolatedString, InterpolationError, InterpolationExpr, InterpolationSegment,
    InterpolationVariable, TemplatePosition,
};

/// A recursive-descent parser for template strings.
pub(in crate::catalog::prepared) struct InterpolationParser<'t> {
    input: &'t str,
    /// The unparsed remainder of `input`.
    rest: &'t str,
    /// Current nesting depth of strings, parentheses and calls.
    depth: usize,
    /// The first semantic error found, such as an unknown variable. Parsing continues after it,
    /// because a syntax error later in the input is reported in preference to it.
    deferred_error: Option<InterpolationError>,
}

impl<'t> InterpolationParser<'t> {
    pub(in crate::catalog::prepared) fn new(input: &'t str) -> Self {
        Self { input, rest: input, depth: 0, deferred_error: None }
    }

    /// Parses the entire input.
    pub(in crate::catalog::prepared) fn parse(
        mut self,
    ) -> Result<InterpolatedString, InterpolationError> {
        let text = self.parse_string(StringDelimiter::Bare)?;
        if !self.rest.is_empty() {
            return Err(InterpolationError::Syntax);
        }
        self.deferred_error.map_or(Ok(text), Err)
    }

    fn parse_string(
        &mut self,
        delimiter: StringDelimiter,
    ) -> Result<InterpolatedString, InterpolationError> {
        let mut segments = Vec::new();
        let mut literal = String::new();
        while let Some(ch) = self.rest.chars().next() {
            if self.consume_if_next("$$") {
                literal.push('$');
            } else if self.consume_if_next("${") {
                if !literal.is_empty() {
                    segments.push(InterpolationSegment::Literal(std::mem::take(&mut literal)));
                }
                segments.push(InterpolationSegment::Interpolated(
                    self.parse_with_depth_limit(Self::parse_sum)?,
                ));
                self.expect("}")?;
            } else if ch == '"' && delimiter == StringDelimiter::Quotes {
                break;
            } else if ch == '\\' && delimiter == StringDelimiter::Quotes {
                literal.push(self.parse_escape());
            } else {
                literal.push(ch);
                self.skip_char(ch);
            }
        }
        if !literal.is_empty() {
            segments.push(InterpolationSegment::Literal(literal));
        }
        Ok(InterpolatedString { segments })
    }

    /// Parses an escape sequence. An unknown escape yields a literal backslash.
    fn parse_escape(&mut self) -> char {
        for (escape, ch) in [("\\n", '\n'), ("\\\"", '"'), ("\\\\", '\\')] {
            if self.consume_if_next(escape) {
                return ch;
            }
        }
        self.skip_char('\\');
        '\\'
    }

    fn parse_sum(&mut self) -> Result<InterpolationExpr, InterpolationError> {
        let mut left = self.parse_product()?;
        loop {
            let Some(operator) =
                self.parse_operator(&[('+', ArithmeticOp::Add), ('-', ArithmeticOp::Subtract)])
            else {
                return Ok(left);
            };
            left = InterpolationExpr::Binary(
                Box::new(left),
                operator,
                Box::new(self.parse_product()?),
            );
        }
    }

    fn parse_product(&mut self) -> Result<InterpolationExpr, InterpolationError> {
        let mut left = self.parse_factor()?;
        let operators = [
            ('*', ArithmeticOp::Multiply),
            ('/', ArithmeticOp::Divide),
            ('%', ArithmeticOp::Remainder),
        ];
        while let Some(operator) = self.parse_operator(&operators) {
            left =
                InterpolationExpr::Binary(Box::new(left), operator, Box::new(self.parse_factor()?));
        }
        Ok(left)
    }

    fn parse_factor(&mut self) -> Result<InterpolationExpr, InterpolationError> {
        self.skip_whitespace();
        if self.consume_if_next("-") {
            return Ok(InterpolationExpr::Negative(Box::new(
                self.parse_with_depth_limit(Self::parse_factor)?,
            )));
        }
        if self.consume_if_next("(") {
            let inner = self.parse_with_depth_limit(Self::parse_sum)?;
            self.expect(")")?;
            return Ok(inner);
        }
        if self.consume_if_next("\"") {
            let text =
                self.parse_with_depth_limit(|parser| parser.parse_string(StringDelimiter::Quotes))?;
            return if self.consume_if_next("\"") {
                Ok(InterpolationExpr::Quoted(text))
            } else {
                Err(InterpolationError::Syntax)
            };
        }
        let position = self.current_line_and_column();
        let word = self.parse_identifier();
        if word.starts_with(|ch: char| ch.is_ascii_digit()) {
            return word
                .parse()
                .map(InterpolationExpr::Number)
                .map_err(|_| InterpolationError::Syntax);
        }
        self.skip_whitespace();
        match word {
            "" => Err(InterpolationError::Syntax),
            _ if self.consume_if_next("(") => self.parse_call(position, word),
            "name.full" => Ok(InterpolationExpr::Variable(InterpolationVariable::Full)),
            "name.prefix" => Ok(InterpolationExpr::Variable(InterpolationVariable::Prefix)),
            "name.suffix" => Ok(InterpolationExpr::Variable(InterpolationVariable::Suffix)),
            "agent.segment" => Ok(InterpolationExpr::Variable(InterpolationVariable::Segment)),
            unknown => {
                Ok(self
                    .defer_error(InterpolationError::UnknownVariable(position, unknown.to_owned())))
            }
        }
    }

    /// Parses a call's arguments. The function name and `(` have already been consumed.
    fn parse_call(
        &mut self,
        position: TemplatePosition,
        function: &str,
    ) -> Result<InterpolationExpr, InterpolationError> {
        let mut arguments = Vec::new();
        self.skip_whitespace();
        while !self.consume_if_next(")") {
            if !arguments.is_empty() {
                self.expect(",")?;
            }
            arguments.push(self.parse_with_depth_limit(Self::parse_sum)?);
            self.skip_whitespace();
        }
        if function != "match" {
            return Ok(self
                .defer_error(InterpolationError::UnknownFunction(position, function.to_owned())));
        }
        let count = arguments.len();
        match (arguments.pop(), count) {
            (Some(group), 1) => Ok(InterpolationExpr::Match(Box::new(group))),
            _ => Ok(self.defer_error(InterpolationError::ArgumentCount(position, count))),
        }
    }

    /// Records a semantic error and returns a placeholder expression, so that parsing can continue.
    fn defer_error(&mut self, error: InterpolationError) -> InterpolationExpr {
        self.deferred_error.get_or_insert(error);
        InterpolationExpr::Number(0)
    }

    /// Runs `read` one nesting level deeper. The depth is limited to prevent a stack overflow.
    fn parse_with_depth_limit<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, InterpolationError>,
    ) -> Result<T, InterpolationError> {
        if QUERY_TEMPLATE_DEPTH_MAX <= self.depth {
            return Err(InterpolationError::Syntax);
        }
        self.depth += 1;
        let found = read(self);
        self.depth -= 1;
        found
    }

    fn parse_operator(&mut self, candidates: &[(char, ArithmeticOp)]) -> Option<ArithmeticOp> {
        self.skip_whitespace();
        let ch = self.rest.chars().next()?;
        let (_, operator) = candidates.iter().find(|(candidates, _)| *candidates == ch)?;
        self.skip_char(ch);
        Some(*operator)
    }

    fn parse_identifier(&mut self) -> &'t str {
        let is_in_word = |ch: char| ch.is_alphanumeric() || matches!(ch, '_' | '.');
        let end = self.rest.find(|ch| !is_in_word(ch)).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest;
        word
    }

    fn current_line_and_column(&self) -> TemplatePosition {
        let read = self.input.strip_suffix(self.rest).unwrap_or_default();
        let line = read.rsplit('\n').next().unwrap_or_default();
        TemplatePosition { line: 1 + read.matches('\n').count(), column: 1 + line.chars().count() }
    }

    fn skip_whitespace(&mut self) {
        self.rest = self.rest.trim_start();
    }

    fn expect(&mut self, word: &str) -> Result<(), InterpolationError> {
        self.skip_whitespace();
        if self.consume_if_next(word) { Ok(()) } else { Err(InterpolationError::Syntax) }
    }

    fn consume_if_next(&mut self, word: &str) -> bool {
        let rest = self.rest.strip_prefix(word);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn skip_char(&mut self, ch: char) {
        self.rest = self.rest.get(ch.len_utf8()..).unwrap_or_default();
    }
}

/// The delimiter that ends the string being parsed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StringDelimiter {
    /// The string ends at the end of the input, because it is a whole field of a prepared query and
    /// not a quoted string inside `${…}`.
    Bare,
    Quotes,
}
