//! A text with templates → pieces: text, and actions as tokens.

/// A part of the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    /// What stands between actions, already trimmed where an action asks for it.
    Text(String),
    /// What stands between `{{` and `}}`.
    Action(Vec<Token>),
}

/// A word of an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// A function or a keyword.
    Word(String),
    /// `$` or `$name`, with the dollar.
    Variable(String),
    /// `.`
    Dot,
    /// `.Name`; joined to what stands before it, or by itself.
    Field {
        name: String,
        is_joined: bool,
    },
    /// `"…"` or `` `…` ``, escapes resolved.
    Text(String),
    Number(i64),
    /// One of `|`, `(`, `)`, `,`, `=`, and `:` for `:=`.
    Sign(char),
}

/// Cuts a text into its pieces.
pub(super) fn pieces(text: &str) -> Result<Vec<Piece>, String> {
    let mut pieces = Vec::new();
    let mut rest = text;
    let mut is_trimmed = false;
    while !rest.is_empty() {
        let (before, action) = match rest.split_once("{{") {
            Some((before, action)) => (before, Some(action)),
            None => (rest, None),
        };
        let before = if is_trimmed { before.trim_start_matches(SPACES) } else { before };
        let trims = action.and_then(|action| action.strip_prefix('-'));
        let trims = trims.filter(|inner| inner.starts_with(SPACES));
        let before = if trims.is_some() { before.trim_end_matches(SPACES) } else { before };
        if !before.is_empty() {
            pieces.push(Piece::Text(before.to_owned()));
        }
        let Some(action) = action else { break };
        let mut scanner = Scanner { rest: trims.unwrap_or(action), is_spaced: true };
        let tokens = scanner.action()?;
        if let Some(tokens) = tokens {
            pieces.push(Piece::Action(tokens));
        }
        (rest, is_trimmed) = scanner.end()?;
    }
    Ok(pieces)
}

struct Scanner<'a> {
    rest: &'a str,
    /// Whether a space stands before `rest`.
    is_spaced: bool,
}

impl<'a> Scanner<'a> {
    /// The tokens up to the end of the action; `None` for a comment.
    fn action(&mut self) -> Result<Option<Vec<Token>>, String> {
        self.skip_spaces();
        if let Some(comment) = self.rest.strip_prefix("/*") {
            let (_, rest) = comment.split_once("*/").ok_or("a comment does not end with `*/`")?;
            self.rest = rest;
            self.skip_spaces();
            return Ok(None);
        }
        let mut tokens = Vec::new();
        while !self.is_at_end() {
            let token = self.token()?;
            tokens.push(token);
            self.skip_spaces();
        }
        Ok(Some(tokens))
    }

    /// What follows the action, and whether its beginning is trimmed.
    fn end(&self) -> Result<(&'a str, bool), String> {
        let trims = self.rest.strip_prefix("-}}");
        let plain = self.rest.strip_prefix("}}").map(|rest| (rest, false));
        trims.map(|rest| (rest, true)).or(plain).ok_or_else(unclosed)
    }

    fn is_at_end(&self) -> bool {
        self.rest.starts_with("}}") || (self.is_spaced && self.rest.starts_with("-}}"))
    }

    fn skip_spaces(&mut self) {
        let rest = self.rest.trim_start_matches(SPACES);
        self.is_spaced = rest.len() < self.rest.len();
        self.rest = rest;
    }

    fn token(&mut self) -> Result<Token, String> {
        let first = self.rest.chars().next().ok_or_else(unclosed)?;
        match first {
            '"' => self.quoted(),
            '`' => {
                let inner = self.rest.get(1..).unwrap_or_default();
                let (text, rest) =
                    inner.split_once('`').ok_or("a text does not end with `` ` ``")?;
                self.rest = rest;
                Ok(Token::Text(text.to_owned()))
            }
            '|' | '(' | ')' | ',' | '=' => {
                self.take(1);
                Ok(Token::Sign(first))
            }
            ':' if self.rest.starts_with(":=") => {
                self.take(2);
                Ok(Token::Sign(':'))
            }
            '$' => {
                let name = self.name(1);
                Ok(Token::Variable(name))
            }
            '.' => {
                let is_joined = !self.is_spaced;
                let name = self.name(1);
                let name = name.trim_start_matches('.');
                Ok(match name {
                    "" => Token::Dot,
                    name => Token::Field { name: name.to_owned(), is_joined },
                })
            }
            '0'..='9' | '+' | '-' => self.number(),
            first if is_letter(first) => Ok(Token::Word(self.name(0))),
            '}' => Err(unclosed()),
            '\'' => Err("a text stands between `\"`, not `'`".to_owned()),
            first => Err(format!("`{}` has no meaning in a template", first.escape_default())),
        }
    }

    /// A name, with `before` characters that are no letters.
    fn name(&mut self, before: usize) -> String {
        let tail = self.rest.get(before..).unwrap_or_default();
        let length = tail.find(|letter| !is_letter(letter)).unwrap_or(tail.len());
        self.take(before + length).to_owned()
    }

    fn number(&mut self) -> Result<Token, String> {
        let tail = self.rest.get(1..).unwrap_or_default();
        let is_digit = |letter: char| is_letter(letter) || letter == '.';
        let length = tail.find(|letter| !is_digit(letter)).unwrap_or(tail.len());
        let text = self.take(1 + length);
        text.parse().map(Token::Number).map_err(|_| format!("`{text}` is no whole number"))
    }

    fn quoted(&mut self) -> Result<Token, String> {
        let mut text = String::new();
        let mut letters = self.rest.char_indices().skip(1);
        while let Some((at, letter)) = letters.next() {
            match letter {
                '"' => {
                    self.take(at + 1);
                    return Ok(Token::Text(text));
                }
                '\\' => text.push(match letters.next() {
                    Some((_, 'n')) => '\n',
                    Some((_, 't')) => '\t',
                    Some((_, 'r')) => '\r',
                    Some((_, same @ ('"' | '\\'))) => same,
                    Some((_, digits @ ('x' | 'u'))) => {
                        let length = if digits == 'x' { 2 } else { 4 };
                        let digits: String =
                            letters.by_ref().take(length).map(|(_, digit)| digit).collect();
                        let code = u32::from_str_radix(&digits, 16).ok().and_then(char::from_u32);
                        code.filter(|_| digits.len() == length)
                            .ok_or_else(|| format!("`{digits}` stands for no character"))?
                    }
                    Some((_, other)) => {
                        let other = other.escape_default();
                        return Err(format!(
                            "`\\{other}` stands for no character; write `\\\\{other}`, or the text between `` ` ``"
                        ));
                    }
                    None => break,
                }),
                letter => text.push(letter),
            }
        }
        Err("a text does not end with `\"`".to_owned())
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at_checked(length).unwrap_or((self.rest, ""));
        self.rest = rest;
        taken
    }
}

fn is_letter(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn unclosed() -> String {
    "`{{` is not followed by `}}`".to_owned()
}

/// What Go trims and skips.
const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];
