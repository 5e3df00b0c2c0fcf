//! Pieces → nodes: what a template prints, and under which conditions.

use std::collections::VecDeque;

use lictor_base::model::limits::TEMPLATE_DEPTH_MAX;

use crate::template::functions;
use crate::template::lexer::{Piece, Token};

/// A part of a template.
#[derive(Clone, Debug)]
pub(super) enum TemplateNode {
    /// Text as it is.
    Text(String),
    /// `{{ pipeline }}`
    Print(Pipeline),
    /// `{{ if … }}`, `{{ with … }}` or `{{ range … }}`, up to its `{{ end }}`.
    Block {
        kind: BlockKind,
        pipeline: Pipeline,
        body: Vec<TemplateNode>,
        otherwise: Vec<TemplateNode>,
    },
}

/// What a block does with its pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockKind {
    /// Its body stands where the value is not empty.
    If,
    /// The same, with the value as `.`.
    With,
    /// Its body stands once for each interface, with that as `.`.
    Range,
}

/// Commands, each of which gets the result of the one before it as its last argument.
#[derive(Clone, Debug)]
pub(super) struct Pipeline {
    /// What the result is called from now on.
    pub(super) variables: Vec<String>,
    /// Whether those names are new, `:=`, or known, `=`.
    pub(super) is_new: bool,
    /// Never empty; nor is one of them.
    pub(super) commands: Vec<Vec<Operand>>,
}

/// A word of a command.
#[derive(Clone, Debug)]
pub(super) enum Operand {
    /// `.`
    Dot,
    /// `$name`
    Variable(String),
    Text(String),
    Number(i64),
    /// `true` or `false`.
    Flag(bool),
    Function(String),
    /// `(…)`
    Inner(Pipeline),
    /// `….Name`
    Field(Box<Operand>, String),
}

/// Builds the tree of a template.
pub(super) fn parse(pieces: Vec<Piece>) -> Result<Vec<TemplateNode>, String> {
    let mut parser = TemplateParser { pieces: pieces.into(), depth: 0 };
    let (nodes, end) = parser.nodes()?;
    match end {
        None => Ok(nodes),
        Some(tokens) => Err(format!("`{{{{ {} }}}}` ends nothing", keyword(&tokens))),
    }
}

struct TemplateParser {
    pieces: VecDeque<Piece>,
    depth: usize,
}

impl TemplateParser {
    /// Nodes up to `end` or `else`, which is returned, or up to the end of the text.
    fn nodes(&mut self) -> Result<(Vec<TemplateNode>, Option<Vec<Token>>), String> {
        let mut nodes = Vec::new();
        while let Some(piece) = self.pieces.pop_front() {
            let tokens = match piece {
                Piece::Text(text) => {
                    nodes.push(TemplateNode::Text(text));
                    continue;
                }
                Piece::Action(tokens) => tokens,
            };
            match keyword(&tokens) {
                "end" | "else" => return Ok((nodes, Some(tokens))),
                "if" => nodes.push(self.block(BlockKind::If, tokens, 1)?),
                "with" => nodes.push(self.block(BlockKind::With, tokens, 1)?),
                "range" => nodes.push(self.block(BlockKind::Range, tokens, 1)?),
                word @ ("block" | "break" | "continue" | "define" | "template") => {
                    return Err(format!("`{{{{ {word} }}}}` is not supported"));
                }
                _ => nodes.push(TemplateNode::Print(self.pipeline(tokens)?)),
            }
        }
        Ok((nodes, None))
    }

    /// A block, of whose first action `before` tokens are its keywords.
    fn block(
        &mut self,
        kind: BlockKind,
        mut tokens: Vec<Token>,
        before: usize,
    ) -> Result<TemplateNode, String> {
        self.deepen()?;
        tokens.drain(..before);
        let pipeline = self.pipeline(tokens)?;
        let (body, end) = self.nodes()?;
        let end = end.ok_or("a block has no `{{ end }}`")?;
        let mut otherwise = Vec::new();
        if keyword(&end) == "else" {
            match end.get(1) {
                // `else if` shares the `end` of the first `if`.
                Some(Token::Word(word)) if word == "if" => {
                    otherwise.push(self.block(BlockKind::If, end, 2)?);
                }
                Some(Token::Word(word)) if word == "with" => {
                    otherwise.push(self.block(BlockKind::With, end, 2)?);
                }
                Some(_) => return Err("`{{ else }}` takes only `if` or `with`".to_owned()),
                None => {
                    let (nodes, end) = self.nodes()?;
                    if end.as_deref().map(keyword) != Some("end") {
                        return Err("a block has no `{{ end }}` after its `{{ else }}`".to_owned());
                    }
                    otherwise = nodes;
                }
            }
        }
        self.depth -= 1;
        Ok(TemplateNode::Block { kind, pipeline, body, otherwise })
    }

    fn pipeline(&mut self, tokens: Vec<Token>) -> Result<Pipeline, String> {
        let mut tokens = VecDeque::from(tokens);
        let pipeline = self.commands(&mut tokens)?;
        if tokens.is_empty() { Ok(pipeline) } else { Err("`)` closes nothing".to_owned()) }
    }

    /// A pipeline up to its `)`, which stays, or to the end of the action.
    fn commands(&mut self, tokens: &mut VecDeque<Token>) -> Result<Pipeline, String> {
        let (variables, is_new) = declared(tokens)?;
        let mut commands = Vec::new();
        let mut command: Vec<Operand> = Vec::new();
        while let Some(token) = tokens.pop_front() {
            match token {
                Token::Sign('|') => commands.push(finished(std::mem::take(&mut command))?),
                Token::Sign(')') => {
                    tokens.push_front(token);
                    break;
                }
                Token::Sign('(') => {
                    self.deepen()?;
                    let inner = self.commands(tokens)?;
                    tokens.pop_front().ok_or("`(` is not closed")?;
                    self.depth -= 1;
                    command.push(Operand::Inner(inner));
                }
                Token::Field { name, is_joined: true } if !command.is_empty() => {
                    let object = command.pop().unwrap_or(Operand::Dot);
                    command.push(Operand::Field(Box::new(object), name));
                }
                token => command.push(operand(token)?),
            }
        }
        commands.push(finished(command)?);
        if let Some(literal) = commands.iter().skip(1).find_map(|command| not_callable(command)) {
            return Err(format!("`| {literal}` does nothing: a function has to follow `|`"));
        }
        Ok(Pipeline { variables, is_new, commands })
    }

    fn deepen(&mut self) -> Result<(), String> {
        self.depth += 1;
        if TEMPLATE_DEPTH_MAX < self.depth {
            return Err(format!("the template is nested deeper than {TEMPLATE_DEPTH_MAX} levels"));
        }
        Ok(())
    }
}

fn operand(token: Token) -> Result<Operand, String> {
    Ok(match token {
        Token::Dot => Operand::Dot,
        Token::Variable(name) => Operand::Variable(name),
        Token::Text(text) => Operand::Text(text),
        Token::Number(number) => Operand::Number(number),
        Token::Field { name, .. } => Operand::Field(Box::new(Operand::Dot), name),
        Token::Word(word) if word == "true" || word == "false" => Operand::Flag(word == "true"),
        Token::Word(word) => match functions::find(&word) {
            Ok(_) => Operand::Function(word),
            Err(text) => return Err(text),
        },
        Token::Sign(sign) => return Err(format!("`{sign}` stands where a value has to")),
    })
}

/// The names of `$name :=`, `$name =` and `$index, $name :=`.
fn declared(tokens: &mut VecDeque<Token>) -> Result<(Vec<String>, bool), String> {
    let sign = tokens.iter().take(4).position(|t| matches!(t, Token::Sign(':' | '=')));
    let Some(end) = sign else { return Ok((Vec::new(), true)) };
    let is_new = tokens.get(end) == Some(&Token::Sign(':'));
    let names: Vec<Token> = tokens.drain(..=end).take(end).collect();
    match names.as_slice() {
        [Token::Variable(name)] => Ok((vec![name.clone()], is_new)),
        [Token::Variable(index), Token::Sign(','), Token::Variable(name)] => {
            Ok((vec![index.clone(), name.clone()], is_new))
        }
        _ => Err("only variables as `$name` can be set".to_owned()),
    }
}

fn finished(command: Vec<Operand>) -> Result<Vec<Operand>, String> {
    let is_call = matches!(command.first(), Some(Operand::Function(_)));
    if command.is_empty() {
        return Err("a value is missing".to_owned());
    }
    if 1 < command.len() && !is_call {
        return Err("only a function can have arguments; `|` or a name is missing".to_owned());
    }
    Ok(command)
}

/// The value that stands where a function has to.
fn not_callable(command: &[Operand]) -> Option<String> {
    match command.first()? {
        Operand::Text(text) => Some(format!("{text:?}")),
        Operand::Number(number) => Some(number.to_string()),
        Operand::Flag(flag) => Some(flag.to_string()),
        Operand::Dot => Some(".".to_owned()),
        Operand::Variable(name) => Some(name.clone()),
        Operand::Inner(_) => Some("(…)".to_owned()),
        Operand::Field(_, name) => Some(format!(".{name}")),
        Operand::Function(_) => None,
    }
}

fn keyword(tokens: &[Token]) -> &str {
    match tokens.first() {
        Some(Token::Word(word)) => word,
        _ => "",
    }
}
