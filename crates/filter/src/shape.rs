//! The type of a row: which fields a selector may name, and which operators they accept.

use crate::grammar::Operator;

/// The kind of a value, known before any row is seen.
#[derive(Debug, PartialEq, Eq)]
pub enum Shape {
    String,
    Bool,
    Int,
    Uint,
    /// Narrow numbers refuse operands that do not fit. Their values are given as `Value::Uint` too.
    Uint8,
    Uint16,
    Uint32,
    Float,
    /// A list of scalars accepts `in` and `is empty`. A list of structs accepts `is empty`, and selectors continue into
    /// its elements.
    List(&'static Shape),
    /// A map with string keys, which selectors and `in` can refer to.
    Map(&'static Shape),
    /// The fields by name.
    Struct(&'static [(&'static str, Shape)]),
    /// A field that exists but accepts no operator. As the value of a map: its keys cannot be selected.
    Opaque,
}

impl Shape {
    fn is_scalar(&self) -> bool {
        matches!(self, Shape::String) || self.is_plain()
    }

    /// Numbers and bools, which can only be compared.
    fn is_plain(&self) -> bool {
        use Shape::{Bool, Float, Int, Uint, Uint8, Uint16, Uint32};
        matches!(self, Bool | Int | Uint | Uint8 | Uint16 | Uint32 | Float)
    }

    /// The shape of the field or entry `name`.
    pub(crate) fn step(&'static self, name: &str) -> Option<&'static Shape> {
        match self {
            Shape::Struct(fields) => fields.iter().find(|(field, _)| *field == name).map(|(_, shape)| shape),
            Shape::Map(Shape::Opaque) => None,
            Shape::Map(value) => Some(value),
            Shape::List(element) => element.step(name),
            _ => None,
        }
    }

    pub(crate) fn takes(&self, operator: Operator) -> bool {
        use Operator::{Equal, In, IsEmpty, IsNotEmpty, Matches, NotEqual, NotIn, NotMatches};
        match self {
            Shape::String => matches!(operator, Equal | NotEqual | In | NotIn | Matches | NotMatches),
            plain if plain.is_plain() => matches!(operator, Equal | NotEqual),
            Shape::List(element) if !element.is_scalar() => matches!(operator, IsEmpty | IsNotEmpty),
            Shape::List(_) | Shape::Map(_) => matches!(operator, In | NotIn | IsEmpty | IsNotEmpty),
            _ => false,
        }
    }
}
