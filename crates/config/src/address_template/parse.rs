//! Parses the pieces of a template into a tree.
//!
//! Invariants: nesting is bounded by [`DEPTH_MAX`]; a function or variable that does not exist is found here, before
//! anything is evaluated.

use std::collections::BTreeMap;

use super::functions;
use super::scan::{Piece, Token, TokenKind, pieces};
use super::syntax::{Branches, Node, Operand, Pipeline, Term};
use super::value::Value;

const DEPTH_MAX: usize = 64;

/// The templates of a text: the text itself, and those that it defines by name.
#[derive(Debug, Default)]
pub(super) struct Templates {
    pub main: Vec<Node>,
    pub named: BTreeMap<String, Vec<Node>>,
}

/// Reads a template; the error is worded as Go's `text/template` does.
pub(super) fn parse(template: &str) -> Result<Templates, String> {
    let told = |(line, reason): (usize, String)| format!("template: sockaddr.Parse:{line}: {reason}");
    let pieces = pieces(template).map_err(told)?;
    let mut parser = Parser {
        pieces: pieces.into_iter(),
        line: 1,
        depth: 0,
        loops: 0,
        variables: vec![String::new()],
        named: BTreeMap::new(),
    };
    let main = match parser.nodes() {
        Ok((nodes, Ending::Text)) => Ok(nodes),
        Ok((_, ending)) => Err(format!("unexpected {{{{{}}}}}", ending.word())),
        Err(reason) => Err(reason),
    };
    let main = main.map_err(|reason| told((parser.line, reason)))?;
    Ok(Templates { main, named: parser.named })
}

/// What ended a list of nodes.
enum Ending {
    Text,
    End,
    /// With the rest of the action: `else if …`.
    Else(Vec<Token>),
}

impl Ending {
    fn word(&self) -> &'static str {
        match self {
            Ending::Text => "EOF",
            Ending::End => "end",
            Ending::Else(_) => "else",
        }
    }
}

struct Parser {
    pieces: std::vec::IntoIter<Piece>,
    line: usize,
    depth: usize,
    loops: usize,
    /// The variables in scope.
    variables: Vec<String>,
    named: BTreeMap<String, Vec<Node>>,
}

impl Parser {
    fn nodes(&mut self) -> Result<(Vec<Node>, Ending), String> {
        let mut nodes = Vec::new();
        while let Some(piece) = self.pieces.next() {
            let (line, tokens) = match piece {
                Piece::Text(text) => {
                    nodes.push(Node::Text(text));
                    continue;
                }
                Piece::Action { line, tokens } => (line, tokens),
            };
            self.line = line;
            let word = match tokens.first().map(|token| &token.kind) {
                Some(TokenKind::Word(word)) => word.clone(),
                _ => String::new(),
            };
            let rest = || tokens[1..].to_vec();
            match word.as_str() {
                "end" if tokens.len() == 1 => return Ok((nodes, Ending::End)),
                "else" => return Ok((nodes, Ending::Else(rest()))),
                "if" | "with" | "range" => nodes.push(self.branches(&word, rest())?),
                "break" | "continue" if tokens.len() == 1 => {
                    if self.loops == 0 {
                        return Err(format!("{{{{{word}}}}} outside {{{{range}}}}"));
                    }
                    nodes.push(if word == "break" { Node::Break } else { Node::Continue });
                }
                "define" => self.define(&rest())?,
                "block" => {
                    let (name, data) = self.named_pipeline(rest())?;
                    let body = self.definition()?;
                    self.named.insert(name.clone(), body);
                    nodes.push(Node::Template { name, data });
                }
                "template" => {
                    let (name, data) = self.named_pipeline(rest())?;
                    nodes.push(Node::Template { name, data });
                }
                _ => nodes.push(Node::Output(self.whole_pipeline(tokens, "command")?)),
            }
        }
        Ok((nodes, Ending::Text))
    }

    /// `if`, `with` and `range`, up to their `end`.
    fn branches(&mut self, word: &str, tokens: Vec<Token>) -> Result<Node, String> {
        self.enter()?;
        let known = self.variables.len();
        let pipeline = self.whole_pipeline(tokens, word)?;
        let is_loop = word == "range";
        self.loops += usize::from(is_loop);
        let (body, ending) = self.nodes()?;
        self.loops -= usize::from(is_loop);
        let otherwise = match ending {
            Ending::Text => return Err("unexpected EOF".to_owned()),
            Ending::End => Vec::new(),
            Ending::Else(tokens) => match tokens.split_first() {
                None => match self.nodes()? {
                    (nodes, Ending::End) => nodes,
                    (_, ending) => return Err(format!("expected end; found {{{{{}}}}}", ending.word())),
                },
                // `else if` shares the `end` of its `if`.
                Some((Token { kind: TokenKind::Word(next), .. }, rest)) if next == word && !is_loop => {
                    vec![self.branches(word, rest.to_vec())?]
                }
                Some(_) => return Err(format!("unexpected words after {{{{else}}}} in {word}")),
            },
        };
        self.variables.truncate(known);
        self.depth -= 1;
        let branches = Branches { pipeline, body, otherwise };
        Ok(match word {
            "if" => Node::If(branches),
            "with" => Node::With(branches),
            _ => Node::Range(branches),
        })
    }

    fn define(&mut self, tokens: &[Token]) -> Result<(), String> {
        let [Token { kind: TokenKind::Text(name), .. }] = tokens else {
            return Err("unexpected token in define clause".to_owned());
        };
        let body = self.definition()?;
        self.named.insert(name.clone(), body);
        Ok(())
    }

    /// The nodes of a template with a name. It sees no variables but `$`.
    fn definition(&mut self) -> Result<Vec<Node>, String> {
        self.enter()?;
        let variables = std::mem::replace(&mut self.variables, vec![String::new()]);
        let loops = std::mem::take(&mut self.loops);
        let (nodes, ending) = self.nodes()?;
        (self.variables, self.loops) = (variables, loops);
        self.depth -= 1;
        match ending {
            Ending::End => Ok(nodes),
            other => Err(format!("unexpected {} in define clause", other.word())),
        }
    }

    fn named_pipeline(&mut self, tokens: Vec<Token>) -> Result<(String, Option<Pipeline>), String> {
        let mut tokens = tokens.into_iter();
        let Some(Token { kind: TokenKind::Text(name), .. }) = tokens.next() else {
            return Err("expected the name of a template in quotes".to_owned());
        };
        let rest: Vec<Token> = tokens.collect();
        let data = if rest.is_empty() { None } else { Some(self.whole_pipeline(rest, "template clause")?) };
        Ok((name, data))
    }

    fn whole_pipeline(&mut self, tokens: Vec<Token>, context: &str) -> Result<Pipeline, String> {
        let mut tokens = tokens.into_iter().peekable();
        let pipeline = self.pipeline(&mut tokens, context)?;
        match tokens.next() {
            None => Ok(pipeline),
            Some(_) => Err("unexpected right paren".to_owned()),
        }
    }

    fn pipeline(&mut self, tokens: &mut Tokens, context: &str) -> Result<Pipeline, String> {
        self.enter()?;
        let mut pipeline = self.declaration(tokens, context)?;
        let mut operands = Vec::new();
        loop {
            let is_end = tokens.peek().is_none_or(|token| token.kind == TokenKind::RightParenthesis);
            if is_end || tokens.next_if(|token| token.kind == TokenKind::Pipe).is_some() {
                if operands.is_empty() {
                    return Err(format!("missing value for {context}"));
                }
                pipeline.commands.push(std::mem::take(&mut operands));
                if is_end {
                    break;
                }
                continue;
            }
            operands.push(self.operand(tokens)?);
        }
        self.depth -= 1;
        Ok(pipeline)
    }

    /// `$x :=`, `$x =`, and `$i, $x :=` of a range.
    fn declaration(&mut self, tokens: &mut Tokens, context: &str) -> Result<Pipeline, String> {
        let mut ahead = tokens.clone();
        let mut variables = Vec::new();
        while let Some(Token { kind: TokenKind::Variable(name), .. }) = ahead.next() {
            variables.push(name);
            let is_assignment = match ahead.next().map(|token| token.kind) {
                Some(TokenKind::Declare) => false,
                Some(TokenKind::Assign) => true,
                Some(TokenKind::Comma) if context == "range" && variables.len() < 2 => continue,
                _ => break,
            };
            *tokens = ahead;
            for name in &variables {
                if is_assignment {
                    self.check_variable(name)?;
                } else {
                    self.variables.push(name.clone());
                }
            }
            return Ok(Pipeline { variables, is_assignment, commands: Vec::new() });
        }
        Ok(Pipeline::default())
    }

    fn check_variable(&self, name: &String) -> Result<(), String> {
        if self.variables.contains(name) { Ok(()) } else { Err(format!("undefined variable \"${name}\"")) }
    }

    fn operand(&mut self, tokens: &mut Tokens) -> Result<Operand, String> {
        let Some(token) = tokens.next() else { return Err("unexpected end of action".to_owned()) };
        let mut fields = Vec::new();
        let term = match token.kind {
            TokenKind::Dot => Term::Dot,
            TokenKind::Field(name) => {
                fields.push(name);
                Term::Dot
            }
            TokenKind::Variable(name) => {
                self.check_variable(&name)?;
                Term::Variable(name)
            }
            TokenKind::Text(text) => Term::Value(Value::Text(text)),
            TokenKind::Integer(value) => Term::Value(Value::Integer(value)),
            TokenKind::Float(value) => Term::Value(Value::Float(value)),
            TokenKind::Word(word) => match word.as_str() {
                "true" | "false" => Term::Value(Value::Bool(word == "true")),
                "nil" => Term::Value(Value::Nil),
                _ if functions::exists(&word) => Term::Function(word),
                _ => return Err(format!("function {word:?} not defined")),
            },
            TokenKind::LeftParenthesis => {
                let inner = self.pipeline(tokens, "parenthesized pipeline")?;
                if tokens.next_if(|token| token.kind == TokenKind::RightParenthesis).is_none() {
                    return Err("unclosed left paren".to_owned());
                }
                Term::Pipeline(Box::new(inner))
            }
            other => return Err(format!("unexpected {other:?} in operand")),
        };
        while let Some(Token { kind: TokenKind::Field(name), .. }) =
            tokens.next_if(|token| !token.is_apart && matches!(token.kind, TokenKind::Field(_)))
        {
            fields.push(name);
        }
        Ok(Operand { term, fields })
    }

    fn enter(&mut self) -> Result<(), String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err(format!("nested deeper than {DEPTH_MAX} levels")) } else { Ok(()) }
    }
}

type Tokens = std::iter::Peekable<std::vec::IntoIter<Token>>;
