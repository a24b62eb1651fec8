//! Evaluates the tree of a template.
//!
//! Invariants: evaluation ends. Steps, output and calls of templates by templates are bounded.

use super::Machine;
use super::functions;
use super::parse::Templates;
use super::syntax::{Branches, Node, Operand, Pipeline, Term};
use super::value::Value;

const STEPS_MAX: usize = 100_000;
const OUTPUT_BYTES_MAX: usize = 64 * 1024;
const CALLS_MAX: usize = 32;

/// The output of a template.
pub(super) fn run(templates: &Templates, machine: &Machine<'_>) -> Result<String, String> {
    let data = Value::Addresses(machine.addresses());
    let mut run = Run {
        templates,
        machine,
        variables: vec![(String::new(), data.clone())],
        out: String::new(),
        steps: 0,
        calls: 0,
    };
    run.nodes(&templates.main, &data)?;
    Ok(run.out)
}

struct Run<'a> {
    templates: &'a Templates,
    machine: &'a Machine<'a>,
    /// By name, the innermost last.
    variables: Vec<(String, Value)>,
    out: String,
    steps: usize,
    calls: usize,
}

/// How a list of nodes ended.
#[derive(PartialEq)]
enum Flow {
    On,
    Break,
    Continue,
}

impl Run<'_> {
    fn nodes(&mut self, nodes: &[Node], dot: &Value) -> Result<Flow, String> {
        for node in nodes {
            self.step()?;
            match node {
                Node::Text(text) => self.write(text)?,
                Node::Output(pipeline) => {
                    let value = self.pipeline(pipeline, dot)?;
                    if pipeline.variables.is_empty() {
                        self.write(&value.to_string())?;
                    }
                }
                Node::Template { name, data } => self.template(name, data.as_ref(), dot)?,
                Node::Break => return Ok(Flow::Break),
                Node::Continue => return Ok(Flow::Continue),
                Node::If(branches) | Node::With(branches) | Node::Range(branches) => {
                    let known = self.variables.len();
                    let flow = match node {
                        Node::Range(_) => self.range(branches, dot),
                        _ => self.branch(branches, dot, matches!(node, Node::With(_))),
                    }?;
                    self.variables.truncate(known);
                    if flow != Flow::On {
                        return Ok(flow);
                    }
                }
            }
        }
        Ok(Flow::On)
    }

    fn step(&mut self) -> Result<(), String> {
        self.steps += 1;
        if self.steps > STEPS_MAX { Err(format!("more than {STEPS_MAX} steps")) } else { Ok(()) }
    }

    fn write(&mut self, text: &str) -> Result<(), String> {
        self.out.push_str(text);
        if self.out.len() > OUTPUT_BYTES_MAX { Err(format!("more than {OUTPUT_BYTES_MAX} bytes")) } else { Ok(()) }
    }

    /// `if`, and `with`, whose value becomes the dot.
    fn branch(&mut self, branches: &Branches, dot: &Value, sets_dot: bool) -> Result<Flow, String> {
        let value = self.pipeline(&branches.pipeline, dot)?;
        if value.is_true() {
            self.nodes(&branches.body, if sets_dot { &value } else { dot })
        } else {
            self.nodes(&branches.otherwise, dot)
        }
    }

    fn range(&mut self, branches: &Branches, dot: &Value) -> Result<Flow, String> {
        let items: Vec<Value> = match self.pipeline(&branches.pipeline, dot)? {
            Value::Addresses(list) => list.into_iter().map(Value::Address).collect(),
            Value::Integer(count) => (0..count).take(STEPS_MAX).map(Value::Integer).collect(),
            Value::Nil => Vec::new(),
            other => return Err(format!("range can't iterate over {other}")),
        };
        if items.is_empty() {
            return self.nodes(&branches.otherwise, dot);
        }
        let variables = &branches.pipeline.variables;
        let known = self.variables.len();
        for (index, item) in items.into_iter().enumerate() {
            self.step()?;
            let index = Value::Integer(i64::try_from(index).unwrap_or(i64::MAX));
            // A single variable gets the item. Of two, the first gets the index.
            let values = if variables.len() == 2 { vec![index, item.clone()] } else { vec![item.clone()] };
            for (name, value) in variables.iter().zip(values) {
                self.set(name, value, branches.pipeline.is_assignment);
            }
            let flow = self.nodes(&branches.body, &item)?;
            self.variables.truncate(known);
            if flow == Flow::Break {
                break;
            }
        }
        Ok(Flow::On)
    }

    fn template(&mut self, name: &str, data: Option<&Pipeline>, dot: &Value) -> Result<(), String> {
        let templates = self.templates;
        let body = templates.named.get(name).ok_or_else(|| format!("template {name:?} not defined"))?;
        let data = data.map_or(Ok(Value::Nil), |data| self.pipeline(data, dot))?;
        self.calls += 1;
        if self.calls > CALLS_MAX {
            return Err(format!("templates call each other more than {CALLS_MAX} levels deep"));
        }
        let variables = std::mem::replace(&mut self.variables, vec![(String::new(), data.clone())]);
        self.nodes(body, &data)?;
        self.variables = variables;
        self.calls -= 1;
        Ok(())
    }

    fn set(&mut self, name: &str, value: Value, is_assignment: bool) {
        let known = self.variables.iter_mut().rev().find(|(known, _)| known == name);
        match known {
            Some((_, slot)) if is_assignment => *slot = value,
            _ => self.variables.push((name.to_owned(), value)),
        }
    }

    fn pipeline(&mut self, pipeline: &Pipeline, dot: &Value) -> Result<Value, String> {
        let mut last = None;
        for command in &pipeline.commands {
            last = Some(self.command(command, last, dot)?);
        }
        let value = last.unwrap_or(Value::Nil);
        // The variables of a range are set for each item instead.
        if let [name] = &pipeline.variables[..] {
            self.set(name, value.clone(), pipeline.is_assignment);
        }
        Ok(value)
    }

    /// Evaluates one command; `last` is the result of the one before it.
    fn command(&mut self, operands: &[Operand], last: Option<Value>, dot: &Value) -> Result<Value, String> {
        let Some((first, others)) = operands.split_first() else { return Ok(Value::Nil) };
        let Term::Function(name) = &first.term else {
            return self.plain(first, others, last, dot);
        };
        if functions::is_lazy(name) {
            return self.lazy(name == "and", others, last, dot);
        }
        let mut arguments: Vec<Value> =
            others.iter().map(|operand| self.operand(operand, dot)).collect::<Result<_, _>>()?;
        arguments.extend(last);
        let value = functions::call(name, self.machine, &arguments)?;
        let size = match &value {
            Value::Text(text) => text.len(),
            Value::Addresses(list) => list.len(),
            _ => 0,
        };
        if size > OUTPUT_BYTES_MAX {
            return Err(format!("{name} gives more than {OUTPUT_BYTES_MAX} bytes or addresses"));
        }
        fields(value, &first.fields)
    }

    /// A value on its own, or the method `.Attr "name"`, the only one that takes an argument.
    fn plain(
        &mut self,
        first: &Operand,
        others: &[Operand],
        last: Option<Value>,
        dot: &Value,
    ) -> Result<Value, String> {
        let mut arguments: Vec<Value> =
            others.iter().map(|operand| self.operand(operand, dot)).collect::<Result<_, _>>()?;
        arguments.extend(last);
        if first.term == Term::Value(Value::Nil) {
            return Err("nil is not a command".to_owned());
        }
        match (first.fields.split_last(), &arguments[..]) {
            (Some((method, path)), [Value::Text(name)]) if method == "Attr" => {
                let of = Operand { term: first.term.clone(), fields: path.to_vec() };
                match self.operand(&of, dot)? {
                    Value::Address(address) => functions::attribute(name, &address).map(Value::Text),
                    other => Err(format!("can't evaluate field Attr in type {}", other.type_name())),
                }
            }
            (_, []) => self.operand(first, dot),
            _ => Err("can't give argument to non-function".to_owned()),
        }
    }

    /// `and` and `or`: the first argument that decides, or the last one.
    fn lazy(&mut self, is_and: bool, operands: &[Operand], last: Option<Value>, dot: &Value) -> Result<Value, String> {
        let mut value = None;
        for operand in operands {
            let next = self.operand(operand, dot)?;
            if next.is_true() != is_and {
                return Ok(next);
            }
            value = Some(next);
        }
        last.or(value).ok_or_else(|| "wrong number of args: want at least 1 got 0".to_owned())
    }

    fn operand(&mut self, operand: &Operand, dot: &Value) -> Result<Value, String> {
        let value = match &operand.term {
            Term::Dot => dot.clone(),
            Term::Value(value) => value.clone(),
            Term::Function(name) => functions::call(name, self.machine, &[])?,
            Term::Pipeline(pipeline) => self.pipeline(pipeline, dot)?,
            Term::Variable(name) => {
                let found = self.variables.iter().rev().find(|(known, _)| known == name);
                found.map(|(_, value)| value.clone()).ok_or_else(|| format!("undefined variable: ${name}"))?
            }
        };
        fields(value, &operand.fields)
    }
}

/// Reads fields of a value: those of an interface address, and its methods without arguments.
fn fields(value: Value, names: &[String]) -> Result<Value, String> {
    names.iter().try_fold(value, |value, name| match (&value, name.as_str()) {
        (Value::Address(address), "Name") => Ok(Value::Text(address.interface.clone())),
        (Value::Address(address), "Flags") => Ok(Value::Text(address.flags.to_string())),
        (Value::Address(address), "SockAddr") => Ok(Value::Text(address.with_prefix())),
        (Value::Address(address), "String") => Ok(Value::Text(address.to_string())),
        (Value::Address(_), "Interface") => Ok(value),
        (Value::Addresses(list), "Len") => Ok(Value::Integer(i64::try_from(list.len()).unwrap_or(i64::MAX))),
        _ => Err(format!("can't evaluate field {name} in type {}", value.type_name())),
    })
}
