//! Evaluates a parsed template against a set of network interfaces.

use lictor_base::model::limits::{TEMPLATE_BYTES_MAX, TEMPLATE_STEPS_MAX};

use crate::network::template::functions;
use crate::network::template::interfaces::{InterfaceAddress, NetworkInterfaces};
use crate::network::template::parser::{
    TemplateBlockKind, TemplateNode, TemplateOperand, TemplatePipeline,
};

/// The result of evaluating a pipeline or operand.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum TemplateValue {
    Text(String),
    Number(i64),
    Bool(bool),
    Address(InterfaceAddress),
    Addresses(Vec<InterfaceAddress>),
}

/// The number of evaluation steps that a template may still take. The limit bounds the time spent
/// rendering one template.
#[derive(Debug)]
pub(super) struct TemplateBudget(usize);

pub(super) fn evaluate(
    nodes: &[TemplateNode],
    interfaces: &NetworkInterfaces,
) -> Result<String, String> {
    let all = TemplateValue::Addresses(interfaces.addresses.clone());
    let variables = vec![("$".to_owned(), all.clone())];
    let budget = TemplateBudget(TEMPLATE_STEPS_MAX);
    let mut evaluator = TemplateEvaluator { interfaces, variables, budget, out: String::new() };
    evaluator.eval_nodes(nodes, &all)?;
    Ok(evaluator.out)
}

struct TemplateEvaluator<'a> {
    interfaces: &'a NetworkInterfaces,
    /// The variables in scope. Names include the `$`, and later entries shadow earlier ones.
    variables: Vec<(String, TemplateValue)>,
    budget: TemplateBudget,
    out: String,
}

impl TemplateEvaluator<'_> {
    fn eval_nodes(&mut self, nodes: &[TemplateNode], dot: &TemplateValue) -> Result<(), String> {
        for node in nodes {
            self.budget.deduct_steps(1)?;
            match node {
                TemplateNode::Text(text) => self.out.push_str(text),
                TemplateNode::Print(pipeline) => {
                    let value = self.eval_pipeline(pipeline, dot)?;
                    if pipeline.variables.is_empty() {
                        self.out.push_str(&value.to_text()?);
                    }
                }
                TemplateNode::Block { kind, pipeline, body, else_body } => {
                    let scope_start = self.variables.len();
                    self.eval_block(*kind, pipeline, [body, else_body], dot)?;
                    self.variables.truncate(scope_start);
                }
            }
            if TEMPLATE_BYTES_MAX < self.out.len() {
                return Err(format!("the template produces more than {TEMPLATE_BYTES_MAX} bytes"));
            }
        }
        Ok(())
    }

    fn eval_block(
        &mut self,
        kind: TemplateBlockKind,
        pipeline: &TemplatePipeline,
        [body, else_body]: [&[TemplateNode]; 2],
        dot: &TemplateValue,
    ) -> Result<(), String> {
        if kind == TemplateBlockKind::Range {
            return self.eval_range(pipeline, [body, else_body], dot);
        }
        let value = self.eval_pipeline(pipeline, dot)?;
        match (value.is_truthy(), kind) {
            (true, TemplateBlockKind::With) => self.eval_nodes(body, &value),
            (true, TemplateBlockKind::If | TemplateBlockKind::Range) => self.eval_nodes(body, dot),
            (false, _) => self.eval_nodes(else_body, dot),
        }
    }

    fn eval_range(
        &mut self,
        pipeline: &TemplatePipeline,
        [body, else_body]: [&[TemplateNode]; 2],
        dot: &TemplateValue,
    ) -> Result<(), String> {
        let unnamed = TemplatePipeline { variables: Vec::new(), ..pipeline.clone() };
        let list = match self.eval_pipeline(&unnamed, dot)? {
            TemplateValue::Addresses(list) => list,
            other => {
                return Err(format!(
                    "`range` needs a list of interfaces, not {}",
                    other.describe()
                ));
            }
        };
        if list.is_empty() {
            return self.eval_nodes(else_body, dot);
        }
        self.budget.deduct_steps(list.len())?;
        let scope_start = self.variables.len();
        for (index, address) in list.into_iter().enumerate() {
            let value = TemplateValue::Address(address);
            let index = TemplateValue::Number(i64::try_from(index).unwrap_or(i64::MAX));
            match pipeline.variables.as_slice() {
                [name] => self.set_variable(name, value.clone(), pipeline.is_declaration)?,
                [first, name, ..] => {
                    self.set_variable(first, index, pipeline.is_declaration)?;
                    self.set_variable(name, value.clone(), pipeline.is_declaration)?;
                }
                [] => {}
            }
            self.eval_nodes(body, &value)?;
            self.variables.truncate(scope_start);
        }
        Ok(())
    }

    fn eval_pipeline(
        &mut self,
        pipeline: &TemplatePipeline,
        dot: &TemplateValue,
    ) -> Result<TemplateValue, String> {
        let mut result: Option<TemplateValue> = None;
        for command in &pipeline.commands {
            let mut operands = command.iter();
            result = match operands.next() {
                Some(TemplateOperand::Function(name)) => {
                    let mut arguments = Vec::with_capacity(command.len());
                    for operand in operands {
                        arguments.push(self.eval_operand(operand, dot)?);
                    }
                    arguments.extend(result);
                    Some(functions::call_function(
                        name,
                        &arguments,
                        self.interfaces,
                        &mut self.budget,
                    )?)
                }
                Some(operand) => Some(self.eval_operand(operand, dot)?),
                None => result,
            };
        }
        let value = result.ok_or("a value is missing")?;
        if let TemplateValue::Addresses(list) = &value {
            self.budget.deduct_steps(list.len())?;
        }
        match pipeline.variables.as_slice() {
            [] => {}
            [name] => self.set_variable(name, value.clone(), pipeline.is_declaration)?,
            _ => return Err("only `range` can set two variables".to_owned()),
        }
        Ok(value)
    }

    fn eval_operand(
        &mut self,
        operand: &TemplateOperand,
        dot: &TemplateValue,
    ) -> Result<TemplateValue, String> {
        Ok(match operand {
            TemplateOperand::Dot => dot.clone(),
            TemplateOperand::Text(text) => TemplateValue::Text(text.clone()),
            TemplateOperand::Number(number) => TemplateValue::Number(*number),
            TemplateOperand::Bool(flag) => TemplateValue::Bool(*flag),
            TemplateOperand::Parenthesized(pipeline) => self.eval_pipeline(pipeline, dot)?,
            TemplateOperand::Function(name) => {
                functions::call_function(name, &[], self.interfaces, &mut self.budget)?
            }
            TemplateOperand::Variable(name) => {
                let existing = self.variables.iter().rev().find(|(existing, _)| existing == name);
                existing
                    .map(|(_, value)| value.clone())
                    .ok_or_else(|| unset_variable_error(name))?
            }
            TemplateOperand::Field(object, name) => {
                match (self.eval_operand(object, dot)?, name.as_str()) {
                    (TemplateValue::Address(address), "Name") => {
                        TemplateValue::Text(address.name.to_string())
                    }
                    (TemplateValue::Address(address), "Flags") => {
                        TemplateValue::Text(address.format_flags())
                    }
                    (TemplateValue::Address(address), "SockAddr") => {
                        TemplateValue::Text(address.to_sockaddr_string())
                    }
                    (TemplateValue::Address(_), _) => {
                        return Err(format!(
                            "`.{name}` is not supported; valid fields are `.Name`, `.Flags` and `.SockAddr`"
                        ));
                    }
                    (other, _) => {
                        return Err(format!("`.{name}`: {} has no fields", other.describe()));
                    }
                }
            }
        })
    }

    fn set_variable(
        &mut self,
        name: &str,
        value: TemplateValue,
        is_declaration: bool,
    ) -> Result<(), String> {
        if is_declaration {
            self.variables.push((name.to_owned(), value));
            return Ok(());
        }
        let existing = self.variables.iter_mut().rev().find(|(existing, _)| existing == name);
        existing.ok_or_else(|| unset_variable_error(name))?.1 = value;
        Ok(())
    }
}

impl TemplateValue {
    /// Describes the value for an error message.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Text(text) => format!("the string {text:?}"),
            Self::Number(number) => format!("the number {number}"),
            Self::Bool(flag) => format!("`{flag}`"),
            Self::Address(_) => "an interface".to_owned(),
            Self::Addresses(list) => format!("a list of {} interface addresses", list.len()),
        }
    }

    /// Returns whether Go templates treat the value as true.
    pub(super) fn is_truthy(&self) -> bool {
        match self {
            Self::Text(text) => !text.is_empty(),
            Self::Number(number) => *number != 0,
            Self::Bool(flag) => *flag,
            Self::Address(_) => true,
            Self::Addresses(list) => !list.is_empty(),
        }
    }

    /// Formats a scalar value as a string. Fails for interface addresses.
    pub(super) fn to_text(&self) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::Number(number) => Ok(number.to_string()),
            Self::Bool(flag) => Ok(flag.to_string()),
            // Fail for an interface address: Go would print the fields of its struct, which is not
            // a usable IP address.
            Self::Address(_) | Self::Addresses(_) => Err(format!(
                "it yields {}, not an address; end with `| attr \"address\"`",
                self.describe()
            )),
        }
    }
}

impl TemplateBudget {
    pub(super) fn deduct_steps(&mut self, steps: usize) -> Result<(), String> {
        let left = self.0.checked_sub(steps);
        self.0 = left.ok_or_else(|| format!("it takes more than {TEMPLATE_STEPS_MAX} steps"))?;
        Ok(())
    }
}

fn unset_variable_error(name: &str) -> String {
    format!("the variable `{name}` is not set")
}
