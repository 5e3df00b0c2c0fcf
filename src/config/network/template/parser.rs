//! Parses template chunks into a syntax tree.

use std::collections::VecDeque;

use lictor_base::model::limits::TEMPLATE_DEPTH_MAX;

use crate::network::template::functions;
use crate::network::template::lexer::{TemplateChunk, TemplateToken};

#[derive(Clone, Debug)]
pub(super) enum TemplateNode {
    /// Literal text.
    Text(String),
    /// An action of the form `{{ pipeline }}`, which prints its result.
    Print(TemplatePipeline),
    /// An `{{ if … }}`, `{{ with … }}` or `{{ range … }}` block, up to its `{{ end }}`.
    Block {
        kind: TemplateBlockKind,
        pipeline: TemplatePipeline,
        body: Vec<TemplateNode>,
        else_body: Vec<TemplateNode>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TemplateBlockKind {
    /// Runs the body if the value is not empty.
    If,
    /// Runs the body with `.` set to the value, if the value is not empty.
    With,
    /// Runs the body once per interface address, with `.` set to that address.
    Range,
}

/// A sequence of commands, each of which receives the previous result as its last argument.
#[derive(Clone, Debug)]
pub(super) struct TemplatePipeline {
    /// The variables that the result is assigned to.
    pub(super) variables: Vec<String>,
    /// Whether the variables are declared with `:=` rather than assigned with `=`.
    pub(super) is_declaration: bool,
    /// There is at least one command, and each has at least one operand.
    pub(super) commands: Vec<Vec<TemplateOperand>>,
}

#[derive(Clone, Debug)]
pub(super) enum TemplateOperand {
    Dot,
    /// A variable reference such as `$name`.
    Variable(String),
    Text(String),
    Number(i64),
    Bool(bool),
    Function(String),
    Parenthesized(TemplatePipeline),
    /// A field access on an operand, such as `$addr.Name`.
    Field(Box<TemplateOperand>, String),
}

pub(super) fn parse_template(chunks: Vec<TemplateChunk>) -> Result<Vec<TemplateNode>, String> {
    let mut parser = TemplateParser { chunks: chunks.into(), depth: 0 };
    let (nodes, end) = parser.parse_nodes()?;
    match end {
        None => Ok(nodes),
        Some(tokens) => {
            Err(format!("`{{{{ {} }}}}` has no matching block", leading_keyword(&tokens)))
        }
    }
}

struct TemplateParser {
    chunks: VecDeque<TemplateChunk>,
    depth: usize,
}

impl TemplateParser {
    /// Parses nodes until an `end` or `else` action, whose tokens are also returned, or until the
    /// input ends.
    fn parse_nodes(&mut self) -> Result<(Vec<TemplateNode>, Option<Vec<TemplateToken>>), String> {
        let mut nodes = Vec::new();
        while let Some(chunk) = self.chunks.pop_front() {
            let tokens = match chunk {
                TemplateChunk::Text(text) => {
                    nodes.push(TemplateNode::Text(text));
                    continue;
                }
                TemplateChunk::Action(tokens) => tokens,
            };
            match leading_keyword(&tokens) {
                "end" | "else" => return Ok((nodes, Some(tokens))),
                "if" => nodes.push(self.parse_block(TemplateBlockKind::If, tokens, 1)?),
                "with" => nodes.push(self.parse_block(TemplateBlockKind::With, tokens, 1)?),
                "range" => nodes.push(self.parse_block(TemplateBlockKind::Range, tokens, 1)?),
                word @ ("block" | "break" | "continue" | "define" | "template") => {
                    return Err(format!("`{{{{ {word} }}}}` is not supported"));
                }
                _ => nodes.push(TemplateNode::Print(self.parse_pipeline(tokens)?)),
            }
        }
        Ok((nodes, None))
    }

    /// Parses an `if`, `with` or `range` block up to its `end`. `tokens` is the opening action, and
    /// `keyword_count` the number of keywords at its start: 1, or 2 for `else if`.
    fn parse_block(
        &mut self,
        kind: TemplateBlockKind,
        mut tokens: Vec<TemplateToken>,
        keyword_count: usize,
    ) -> Result<TemplateNode, String> {
        self.increase_nesting_depth()?;
        tokens.drain(..keyword_count);
        let pipeline = self.parse_pipeline(tokens)?;
        let (body, end) = self.parse_nodes()?;
        let end = end.ok_or("a block has no `{{ end }}`")?;
        let mut else_body = Vec::new();
        if leading_keyword(&end) == "else" {
            match end.get(1) {
                // An `else if` shares the `end` of the enclosing `if`.
                Some(TemplateToken::Identifier(word)) if word == "if" => {
                    else_body.push(self.parse_block(TemplateBlockKind::If, end, 2)?);
                }
                Some(TemplateToken::Identifier(word)) if word == "with" => {
                    else_body.push(self.parse_block(TemplateBlockKind::With, end, 2)?);
                }
                Some(_) => return Err("`{{ else }}` takes only `if` or `with`".to_owned()),
                None => {
                    let (nodes, end) = self.parse_nodes()?;
                    if end.as_deref().map(leading_keyword) != Some("end") {
                        return Err("a block has no `{{ end }}` after its `{{ else }}`".to_owned());
                    }
                    else_body = nodes;
                }
            }
        }
        self.depth -= 1;
        Ok(TemplateNode::Block { kind, pipeline, body, else_body })
    }

    fn parse_pipeline(&mut self, tokens: Vec<TemplateToken>) -> Result<TemplatePipeline, String> {
        let mut tokens = VecDeque::from(tokens);
        let pipeline = self.parse_commands(&mut tokens)?;
        if tokens.is_empty() { Ok(pipeline) } else { Err("`)` has no matching `(`".to_owned()) }
    }

    /// Parses a pipeline up to the end of the action or a closing `)`, which is not consumed.
    fn parse_commands(
        &mut self,
        tokens: &mut VecDeque<TemplateToken>,
    ) -> Result<TemplatePipeline, String> {
        let (variables, is_declaration) = parse_assignment(tokens)?;
        let mut commands = Vec::new();
        let mut command: Vec<TemplateOperand> = Vec::new();
        while let Some(token) = tokens.pop_front() {
            match token {
                TemplateToken::Punct('|') => {
                    commands.push(validate_command(std::mem::take(&mut command))?);
                }
                TemplateToken::Punct(')') => {
                    tokens.push_front(token);
                    break;
                }
                TemplateToken::Punct('(') => {
                    self.increase_nesting_depth()?;
                    let inner = self.parse_commands(tokens)?;
                    tokens.pop_front().ok_or("`(` is not closed")?;
                    self.depth -= 1;
                    command.push(TemplateOperand::Parenthesized(inner));
                }
                TemplateToken::Field { name, is_joined: true } if !command.is_empty() => {
                    let object = command.pop().unwrap_or(TemplateOperand::Dot);
                    command.push(TemplateOperand::Field(Box::new(object), name));
                }
                token => command.push(parse_operand(token)?),
            }
        }
        commands.push(validate_command(command)?);
        if let Some(literal) =
            commands.iter().skip(1).find_map(|command| describe_non_function_operand(command))
        {
            return Err(format!("`| {literal}` does nothing: a function has to follow `|`"));
        }
        Ok(TemplatePipeline { variables, is_declaration, commands })
    }

    fn increase_nesting_depth(&mut self) -> Result<(), String> {
        self.depth += 1;
        if TEMPLATE_DEPTH_MAX < self.depth {
            return Err(format!("the template is nested deeper than {TEMPLATE_DEPTH_MAX} levels"));
        }
        Ok(())
    }
}

fn parse_operand(token: TemplateToken) -> Result<TemplateOperand, String> {
    Ok(match token {
        TemplateToken::Dot => TemplateOperand::Dot,
        TemplateToken::Variable(name) => TemplateOperand::Variable(name),
        TemplateToken::Text(text) => TemplateOperand::Text(text),
        TemplateToken::Number(number) => TemplateOperand::Number(number),
        TemplateToken::Field { name, .. } => {
            TemplateOperand::Field(Box::new(TemplateOperand::Dot), name)
        }
        TemplateToken::Identifier(word) if word == "true" || word == "false" => {
            TemplateOperand::Bool(word == "true")
        }
        TemplateToken::Identifier(word) => match functions::lookup_function_usage(&word) {
            Ok(_) => TemplateOperand::Function(word),
            Err(text) => return Err(text),
        },
        TemplateToken::Punct(sign) => return Err(format!("expected a value, but found `{sign}`")),
    })
}

/// Consumes a leading `$name :=`, `$name =` or `$index, $name :=`. Returns the variable names and
/// whether they are declared.
fn parse_assignment(tokens: &mut VecDeque<TemplateToken>) -> Result<(Vec<String>, bool), String> {
    let sign = tokens.iter().take(4).position(|t| matches!(t, TemplateToken::Punct(':' | '=')));
    let Some(end) = sign else { return Ok((Vec::new(), true)) };
    let is_declaration = tokens.get(end) == Some(&TemplateToken::Punct(':'));
    let names: Vec<TemplateToken> = tokens.drain(..=end).take(end).collect();
    match names.as_slice() {
        [TemplateToken::Variable(name)] => Ok((vec![name.clone()], is_declaration)),
        [
            TemplateToken::Variable(index),
            TemplateToken::Punct(','),
            TemplateToken::Variable(name),
        ] => Ok((vec![index.clone(), name.clone()], is_declaration)),
        _ => Err("only variables such as `$name` can be assigned".to_owned()),
    }
}

fn validate_command(command: Vec<TemplateOperand>) -> Result<Vec<TemplateOperand>, String> {
    let is_call = matches!(command.first(), Some(TemplateOperand::Function(_)));
    if command.is_empty() {
        return Err("a value is missing".to_owned());
    }
    if 1 < command.len() && !is_call {
        return Err("only a function can have arguments; `|` or a name is missing".to_owned());
    }
    Ok(command)
}

/// If a pipeline command starts with a value instead of a function name, returns that value
/// formatted for an error message. Otherwise returns `None`.
fn describe_non_function_operand(command: &[TemplateOperand]) -> Option<String> {
    match command.first()? {
        TemplateOperand::Text(text) => Some(format!("{text:?}")),
        TemplateOperand::Number(number) => Some(number.to_string()),
        TemplateOperand::Bool(flag) => Some(flag.to_string()),
        TemplateOperand::Dot => Some(".".to_owned()),
        TemplateOperand::Variable(name) => Some(name.clone()),
        TemplateOperand::Parenthesized(_) => Some("(…)".to_owned()),
        TemplateOperand::Field(_, name) => Some(format!(".{name}")),
        TemplateOperand::Function(_) => None,
    }
}

fn leading_keyword(tokens: &[TemplateToken]) -> &str {
    match tokens.first() {
        Some(TemplateToken::Identifier(word)) => word,
        _ => "",
    }
}
