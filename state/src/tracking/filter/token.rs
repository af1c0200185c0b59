//! Tokenizes a filter into words, names, strings, numbers and operators.

use std::iter::Peekable;
use std::str::CharIndices;

use crate::tracking::Comparison;

/// A filter token.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token {
    /// A bare word without a dot: an attribute or a keyword.
    Word(String),
    /// An entity, if one is given, and a key.
    Name(Option<String>, String),
    /// A string in single or double quotes.
    Text(String),
    /// A number.
    Number(f64),
    /// A comparison operator.
    Comparison(Comparison),
    /// `(`
    Open,
    /// `)`
    Close,
    /// `,`
    Comma,
}

/// A token's start and end byte offsets.
pub(super) type Span = (usize, usize);

/// Returns the tokens with their spans, or the offset and reason of the first error.
pub(super) fn tokens(text: &str) -> Result<Vec<(Span, Token)>, (usize, String)> {
    let mut cutter = Cutter {
        text,
        left: text.char_indices().peekable(),
    };
    let mut tokens = Vec::new();
    while let Some((at, first)) = cutter.left.peek().copied() {
        if first.is_whitespace() {
            cutter.left.next();
            continue;
        }
        let token = cutter.token(first).map_err(|reason| (at, reason))?;
        tokens.push(((at, cutter.place()), token));
    }
    Ok(tokens)
}

struct Cutter<'t> {
    text: &'t str,
    left: Peekable<CharIndices<'t>>,
}

/// Whether a character can be in a name without quotes.
fn is_bare(letter: char) -> bool {
    letter.is_alphanumeric() || "_.-/:@".contains(letter)
}

impl Cutter<'_> {
    fn token(&mut self, first: char) -> Result<Token, String> {
        match first {
            '(' => Ok(self.single(Token::Open)),
            ')' => Ok(self.single(Token::Close)),
            ',' => Ok(self.single(Token::Comma)),
            '=' | '!' | '<' | '>' => self.comparison(),
            '\'' | '"' => self.quoted().map(Token::Text),
            '`' => self.name(None),
            '0'..='9' | '+' | '-' | '.' => self.number(),
            letter if is_bare(letter) => {
                let word = self.take_while(is_bare);
                match (word.split_once('.'), self.left.peek()) {
                    (Some((entity, "")), Some((_, '`' | '"'))) => self.name(Some(entity.to_owned())),
                    (Some((entity, key)), _) => Ok(Token::Name(Some(entity.to_owned()), key.to_owned())),
                    (None, _) => Ok(Token::Word(word)),
                }
            }
            other => Err(format!("`{other}` has no meaning here")),
        }
    }

    /// A quoted key, or a quoted entity and its key.
    fn name(&mut self, entity: Option<String>) -> Result<Token, String> {
        let quoted = self.quoted()?;
        if entity.is_some() || self.left.next_if(|(_, next)| *next == '.').is_none() {
            return Ok(Token::Name(entity, quoted));
        }
        match self.left.peek() {
            Some((_, '`' | '"')) => Ok(Token::Name(Some(quoted), self.quoted()?)),
            _ => Ok(Token::Name(Some(quoted), self.take_while(is_bare))),
        }
    }

    /// Reads a quoted string. A doubled quote is an escaped quote.
    fn quoted(&mut self) -> Result<String, String> {
        let Some((_, quote)) = self.left.next() else {
            return Ok(String::new());
        };
        let mut text = String::new();
        while let Some((_, letter)) = self.left.next() {
            if letter == quote && self.left.next_if(|(_, next)| *next == quote).is_none() {
                return Ok(text);
            }
            text.push(letter);
        }
        Err(format!("the quote {quote} is not closed"))
    }

    fn number(&mut self) -> Result<Token, String> {
        let mut last = ' ';
        let number = self.take_while(|next| {
            let goes_on =
                next.is_alphanumeric() || next == '.' || "+-".contains(next) && " eE".contains(last);
            last = next;
            goes_on
        });
        let is_plain = number
            .chars()
            .all(|digit| digit.is_ascii_digit() || "+-.eE".contains(digit));
        let parsed = number.parse().ok().filter(|_| is_plain);
        parsed
            .map(Token::Number)
            .ok_or_else(|| format!("`{number}` is not a number"))
    }

    fn comparison(&mut self) -> Result<Token, String> {
        let sign = self.take_while(|next| "=!<>".contains(next));
        let comparison = match sign.as_str() {
            "=" => Comparison::Equal,
            "!=" | "<>" => Comparison::Unequal,
            "<" => Comparison::Less,
            "<=" => Comparison::AtMost,
            ">" => Comparison::More,
            ">=" => Comparison::AtLeast,
            other => {
                return Err(format!(
                    "Invalid comparator '{other}'; there are =, !=, <, <=, > and >="
                ));
            }
        };
        Ok(Token::Comparison(comparison))
    }

    fn single(&mut self, token: Token) -> Token {
        self.left.next();
        token
    }

    fn take_while(&mut self, mut takes: impl FnMut(char) -> bool) -> String {
        let mut taken = String::new();
        while let Some((_, letter)) = self.left.next_if(|(_, next)| takes(*next)) {
            taken.push(letter);
        }
        taken
    }

    /// The current byte offset.
    fn place(&mut self) -> usize {
        self.left.peek().map_or(self.text.len(), |(at, _)| *at)
    }
}
