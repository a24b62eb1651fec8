//! Finds the comments of a text. Text that only looks like one, in a string, a heredoc or another comment, is not one.

use std::iter;

use crate::scan::{Scanner, TokenKind};
use crate::{Position, decode, native};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comment {
    pub position: Position,
    /// With its delimiters. Its lines end with `\n` alone.
    pub text: String,
}

/// Returns the comments that begin with `opening`, in order. It reports no syntax errors: [`parse`](crate::parse) does that.
#[must_use]
pub fn comments(text: &str, opening: &str) -> Vec<Comment> {
    let text = native::with_unix_line_ends(decode::without_mark(text));
    let mut scanner = Scanner::new(&text);

    iter::repeat_with(|| scanner.scan_all())
        .take_while(|token| token.kind != TokenKind::Eof)
        .filter(|token| token.kind == TokenKind::Comment && token.text.starts_with(opening))
        .map(|token| Comment { position: token.position, text: token.text.to_owned() })
        .collect()
}
