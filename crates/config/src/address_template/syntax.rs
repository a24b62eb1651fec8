//! The tree of a template.

use super::value::Value;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Node {
    Text(String),
    /// `{{ … }}`: its value is written, unless it only sets a variable.
    Output(Pipeline),
    If(Branches),
    With(Branches),
    Range(Branches),
    /// `{{ template "name" … }}`.
    Template {
        name: String,
        data: Option<Pipeline>,
    },
    Break,
    Continue,
}

/// `if`, `with` or `range`: the condition or the list, the body, and the `else` branch.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Branches {
    pub pipeline: Pipeline,
    pub body: Vec<Node>,
    pub otherwise: Vec<Node>,
}

/// `$x := command | command`.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Pipeline {
    /// Without their `$`.
    pub variables: Vec<String>,
    /// `=` instead of `:=`.
    pub is_assignment: bool,
    /// Each gets the value of the one before it as its last argument.
    pub commands: Vec<Vec<Operand>>,
}

/// A term and the fields accessed on it: `$x.Name`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Operand {
    pub term: Term,
    pub fields: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Term {
    Dot,
    /// Without its `$`; the empty name is the data of the template.
    Variable(String),
    Function(String),
    Value(Value),
    Pipeline(Box<Pipeline>),
}
