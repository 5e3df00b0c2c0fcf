//! Nodes × Interfaces → the text that a template gives.

use lictor_base::model::limits::{TEMPLATE_BYTES_MAX, TEMPLATE_STEPS_MAX};

use crate::template::functions;
use crate::template::interfaces::{InterfaceAddress, Interfaces};
use crate::template::parser::{BlockKind, Operand, Pipeline, TemplateNode};

/// What a pipeline can give.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Item {
    Text(String),
    Number(i64),
    Flag(bool),
    /// One address of an interface.
    One(InterfaceAddress),
    Many(Vec<InterfaceAddress>),
}

/// What a template may still do.
#[derive(Debug)]
pub(super) struct TemplateBudget(usize);

pub(super) fn run(nodes: &[TemplateNode], interfaces: &Interfaces) -> Result<String, String> {
    let all = Item::Many(interfaces.addresses.clone());
    let variables = vec![("$".to_owned(), all.clone())];
    let budget = TemplateBudget(TEMPLATE_STEPS_MAX);
    let mut run = Run { interfaces, variables, budget, out: String::new() };
    run.nodes(nodes, &all)?;
    Ok(run.out)
}

struct Run<'a> {
    interfaces: &'a Interfaces,
    /// With the dollar; the last of a name counts.
    variables: Vec<(String, Item)>,
    budget: TemplateBudget,
    out: String,
}

impl Run<'_> {
    fn nodes(&mut self, nodes: &[TemplateNode], dot: &Item) -> Result<(), String> {
        for node in nodes {
            self.budget.spend(1)?;
            match node {
                TemplateNode::Text(text) => self.out.push_str(text),
                TemplateNode::Print(pipeline) => {
                    let item = self.pipeline(pipeline, dot)?;
                    if pipeline.variables.is_empty() {
                        self.out.push_str(&item.print()?);
                    }
                }
                TemplateNode::Block { kind, pipeline, body, otherwise } => {
                    let outside = self.variables.len();
                    self.block(*kind, pipeline, [body, otherwise], dot)?;
                    self.variables.truncate(outside);
                }
            }
            if TEMPLATE_BYTES_MAX < self.out.len() {
                return Err(format!("the template gives more than {TEMPLATE_BYTES_MAX} bytes"));
            }
        }
        Ok(())
    }

    fn block(
        &mut self,
        kind: BlockKind,
        pipeline: &Pipeline,
        [body, otherwise]: [&[TemplateNode]; 2],
        dot: &Item,
    ) -> Result<(), String> {
        if kind == BlockKind::Range {
            return self.range(pipeline, [body, otherwise], dot);
        }
        let item = self.pipeline(pipeline, dot)?;
        match (item.is_something(), kind) {
            (true, BlockKind::With) => self.nodes(body, &item),
            (true, BlockKind::If | BlockKind::Range) => self.nodes(body, dot),
            (false, _) => self.nodes(otherwise, dot),
        }
    }

    fn range(
        &mut self,
        pipeline: &Pipeline,
        [body, otherwise]: [&[TemplateNode]; 2],
        dot: &Item,
    ) -> Result<(), String> {
        let unnamed = Pipeline { variables: Vec::new(), ..pipeline.clone() };
        let list = match self.pipeline(&unnamed, dot)? {
            Item::Many(list) => list,
            other => return Err(format!("`range` goes through interfaces, not {}", other.kind())),
        };
        if list.is_empty() {
            return self.nodes(otherwise, dot);
        }
        self.budget.spend(list.len())?;
        let outside = self.variables.len();
        for (index, address) in list.into_iter().enumerate() {
            let item = Item::One(address);
            let index = Item::Number(i64::try_from(index).unwrap_or(i64::MAX));
            match pipeline.variables.as_slice() {
                [name] => self.set(name, item.clone(), pipeline.is_new)?,
                [first, name, ..] => {
                    self.set(first, index, pipeline.is_new)?;
                    self.set(name, item.clone(), pipeline.is_new)?;
                }
                [] => {}
            }
            self.nodes(body, &item)?;
            self.variables.truncate(outside);
        }
        Ok(())
    }

    fn pipeline(&mut self, pipeline: &Pipeline, dot: &Item) -> Result<Item, String> {
        let mut result: Option<Item> = None;
        for command in &pipeline.commands {
            let mut operands = command.iter();
            result = match operands.next() {
                Some(Operand::Function(name)) => {
                    let mut arguments = Vec::with_capacity(command.len());
                    for operand in operands {
                        arguments.push(self.operand(operand, dot)?);
                    }
                    arguments.extend(result);
                    Some(functions::call(name, &arguments, self.interfaces, &mut self.budget)?)
                }
                Some(operand) => Some(self.operand(operand, dot)?),
                None => result,
            };
        }
        let item = result.ok_or("a value is missing")?;
        if let Item::Many(list) = &item {
            self.budget.spend(list.len())?;
        }
        match pipeline.variables.as_slice() {
            [] => {}
            [name] => self.set(name, item.clone(), pipeline.is_new)?,
            _ => return Err("only `range` sets two variables".to_owned()),
        }
        Ok(item)
    }

    fn operand(&mut self, operand: &Operand, dot: &Item) -> Result<Item, String> {
        Ok(match operand {
            Operand::Dot => dot.clone(),
            Operand::Text(text) => Item::Text(text.clone()),
            Operand::Number(number) => Item::Number(*number),
            Operand::Flag(flag) => Item::Flag(*flag),
            Operand::Inner(pipeline) => self.pipeline(pipeline, dot)?,
            Operand::Function(name) => {
                functions::call(name, &[], self.interfaces, &mut self.budget)?
            }
            Operand::Variable(name) => {
                let known = self.variables.iter().rev().find(|(known, _)| known == name);
                known.map(|(_, item)| item.clone()).ok_or_else(|| unset(name))?
            }
            Operand::Field(object, name) => match (self.operand(object, dot)?, name.as_str()) {
                (Item::One(address), "Name") => Item::Text(address.name.to_string()),
                (Item::One(address), "Flags") => Item::Text(address.flags_text()),
                (Item::One(address), "SockAddr") => Item::Text(address.text()),
                (Item::One(_), _) => {
                    return Err(format!(
                        "`.{name}` is not supported; known are `.Name`, `.Flags` and `.SockAddr`"
                    ));
                }
                (other, _) => return Err(format!("`.{name}`: {} has no fields", other.kind())),
            },
        })
    }

    fn set(&mut self, name: &str, item: Item, is_new: bool) -> Result<(), String> {
        if is_new {
            self.variables.push((name.to_owned(), item));
            return Ok(());
        }
        let known = self.variables.iter_mut().rev().find(|(known, _)| known == name);
        known.ok_or_else(|| unset(name))?.1 = item;
        Ok(())
    }
}

impl Item {
    /// What it is called in errors.
    pub(super) fn kind(&self) -> String {
        match self {
            Self::Text(text) => format!("the text {text:?}"),
            Self::Number(number) => format!("the number {number}"),
            Self::Flag(flag) => format!("`{flag}`"),
            Self::One(_) => "an interface".to_owned(),
            Self::Many(list) => format!("a list of {} interface addresses", list.len()),
        }
    }

    /// Go's idea of what is true.
    pub(super) fn is_something(&self) -> bool {
        match self {
            Self::Text(text) => !text.is_empty(),
            Self::Number(number) => *number != 0,
            Self::Flag(flag) => *flag,
            Self::One(_) => true,
            Self::Many(list) => !list.is_empty(),
        }
    }

    /// The text of what has one.
    pub(super) fn print(&self) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::Number(number) => Ok(number.to_string()),
            Self::Flag(flag) => Ok(flag.to_string()),
            // Go prints the fields of its structures, which are no address.
            Self::One(_) | Self::Many(_) => Err(format!(
                "it gives {}, not an address; end with `| attr \"address\"`",
                self.kind()
            )),
        }
    }
}

impl TemplateBudget {
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), String> {
        let left = self.0.checked_sub(steps);
        self.0 = left.ok_or_else(|| format!("it takes more than {TEMPLATE_STEPS_MAX} steps"))?;
        Ok(())
    }
}

fn unset(name: &str) -> String {
    format!("the variable `{name}` is not set")
}
