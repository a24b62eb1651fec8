//! Splits a template into pieces: plain text, and the tokens of actions.
//!
//! Invariants: comments are removed, and so are the spaces next to `{{- ` and ` -}}`.

const LEFT: &str = "{{";
const RIGHT: &str = "}}";

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Piece {
    Text(String),
    Action { line: usize, tokens: Vec<Token> },
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Token {
    pub kind: TokenKind,
    /// Preceded by a space: `.Name .Flags` are two operands, `.Name.Flags` is one.
    pub is_apart: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum TokenKind {
    Word(String),
    /// `.Name`.
    Field(String),
    /// `$name`, without the `$`.
    Variable(String),
    Dot,
    Text(String),
    Integer(i64),
    Float(f64),
    Pipe,
    Comma,
    LeftParenthesis,
    RightParenthesis,
    Declare,
    Assign,
}

/// Splits a template. An error comes with its line.
pub(super) fn pieces(template: &str) -> Result<Vec<Piece>, (usize, String)> {
    let mut pieces = Vec::new();
    let mut rest = template;
    let mut trims_next = false;
    loop {
        let start = rest.find(LEFT);
        let mut text = &rest[..start.unwrap_or(rest.len())];
        if trims_next {
            text = text.trim_start_matches(is_space);
        }
        let Some(start) = start else {
            push_text(&mut pieces, text);
            return Ok(pieces);
        };
        rest = &rest[start + LEFT.len()..];
        if let Some(after) = rest.strip_prefix('-').filter(|after| after.starts_with(is_space)) {
            text = text.trim_end_matches(is_space);
            rest = after;
        }
        push_text(&mut pieces, text);
        let line = template[..template.len() - rest.len()].matches('\n').count() + 1;
        let mut scanner = Scanner { rest };
        let tokens = scanner.action().map_err(|error| (line, error))?;
        trims_next = scanner.rest.starts_with('-');
        rest = scanner.rest.trim_start_matches('-').strip_prefix(RIGHT).unwrap_or_default();
        if let Some(tokens) = tokens {
            pieces.push(Piece::Action { line, tokens });
        }
    }
}

fn push_text(pieces: &mut Vec<Piece>, text: &str) {
    if !text.is_empty() {
        pieces.push(Piece::Text(text.to_owned()));
    }
}

fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n')
}

fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

struct Scanner<'a> {
    rest: &'a str,
}

impl<'a> Scanner<'a> {
    /// The tokens up to the closing `}}` or `-}}`, which is not consumed; `None` for a comment.
    fn action(&mut self) -> Result<Option<Vec<Token>>, String> {
        if let Some(comment) = self.rest.trim_start_matches(is_space).strip_prefix("/*") {
            let end = comment.find("*/").ok_or("unclosed comment")?;
            self.rest = comment[end + 2..].trim_start_matches(is_space);
            return if self.is_at_end() { Ok(None) } else { Err("comment ends before closing delimiter".to_owned()) };
        }
        let mut tokens = Vec::new();
        loop {
            let spaces = self.take_while(is_space);
            // The `-` of a closing ` -}}` has a space before it.
            if self.rest.starts_with(RIGHT) || !spaces.is_empty() && self.is_at_end() {
                return Ok(Some(tokens));
            }
            let kind = self.token()?;
            tokens.push(Token { kind, is_apart: !spaces.is_empty() });
        }
    }

    fn is_at_end(&self) -> bool {
        self.rest.strip_prefix('-').unwrap_or(self.rest).starts_with(RIGHT)
    }

    fn take_while(&mut self, wanted: fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|c| !wanted(c)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }

    fn token(&mut self) -> Result<TokenKind, String> {
        let first = self.rest.chars().next().ok_or("unclosed action")?;
        let after = &self.rest[first.len_utf8()..];
        if first.is_ascii_digit()
            || matches!(first, '+' | '-' | '.') && after.starts_with(|c: char| c.is_ascii_digit() || c == '.')
        {
            return self.number();
        }
        if is_word(first) {
            return Ok(TokenKind::Word(self.take_while(is_word).to_owned()));
        }
        self.rest = after;
        Ok(match first {
            '.' => match self.take_while(is_word) {
                "" => TokenKind::Dot,
                name => TokenKind::Field(name.to_owned()),
            },
            '$' => TokenKind::Variable(self.take_while(is_word).to_owned()),
            '|' => TokenKind::Pipe,
            ',' => TokenKind::Comma,
            '(' => TokenKind::LeftParenthesis,
            ')' => TokenKind::RightParenthesis,
            '=' => TokenKind::Assign,
            ':' => {
                self.rest = after.strip_prefix('=').ok_or("expected :=")?;
                TokenKind::Declare
            }
            '`' => {
                let (text, rest) = after.split_once('`').ok_or("unterminated raw quoted string")?;
                self.rest = rest;
                TokenKind::Text(text.replace('\r', ""))
            }
            '"' => TokenKind::Text(self.quoted('"').ok_or("unterminated quoted string")?),
            '\'' => {
                let text = self.quoted('\'').ok_or("unterminated character constant")?;
                let mut characters = text.chars();
                match (characters.next(), characters.next()) {
                    (Some(c), None) => TokenKind::Integer(i64::from(u32::from(c))),
                    _ => return Err(format!("malformed character constant: '{text}'")),
                }
            }
            other => return Err(format!("unrecognized character in action: {other:?}")),
        })
    }

    /// The rest of a quoted string, with its escapes resolved.
    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        let mut characters = self.rest.char_indices();
        while let Some((at, c)) = characters.next() {
            match c {
                c if c == quote => {
                    self.rest = &self.rest[at + 1..];
                    return Some(text);
                }
                '\n' => return None,
                '\\' => {
                    let (_, escaped) = characters.next()?;
                    let digits = match escaped {
                        'x' => 2,
                        'u' => 4,
                        'U' => 8,
                        _ => 0,
                    };
                    if digits > 0 {
                        let code: String = characters.by_ref().take(digits).map(|(_, digit)| digit).collect();
                        text.push(char::from_u32(u32::from_str_radix(&code, 16).ok()?)?);
                        continue;
                    }
                    text.push(match escaped {
                        'a' => '\x07',
                        'b' => '\x08',
                        'f' => '\x0c',
                        'n' => '\n',
                        'r' => '\r',
                        't' => '\t',
                        'v' => '\x0b',
                        '\\' | '\'' | '"' => escaped,
                        _ => return None,
                    });
                }
                c => text.push(c),
            }
        }
        None
    }

    fn number(&mut self) -> Result<TokenKind, String> {
        let literal = self.take_while(|c| is_word(c) || matches!(c, '.' | '+' | '-'));
        let bad = || format!("bad number syntax: {literal:?}");
        let plain = literal.replace('_', "").to_lowercase();
        let (sign, digits) = match plain.strip_prefix('-') {
            Some(digits) => ("-", digits),
            None => ("", plain.strip_prefix('+').unwrap_or(&plain)),
        };
        for (prefix, radix) in [("0x", 16), ("0b", 2), ("0o", 8)] {
            if let Some(digits) = digits.strip_prefix(prefix) {
                return i64::from_str_radix(&format!("{sign}{digits}"), radix)
                    .map(TokenKind::Integer)
                    .map_err(|_| bad());
            }
        }
        if let Ok(integer) = plain.parse() {
            return Ok(TokenKind::Integer(integer));
        }
        plain.parse().map(TokenKind::Float).map_err(|_| bad())
    }
}
