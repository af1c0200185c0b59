//! Tokenizes a filter into words, names, strings, numbers and operators.

use std::iter::Peekable;
use std::str::CharIndices;

use crate::Comparison;

/// A filter token.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token {
    /// A bare word without a dot: an attribute or a keyword.
    Word(String),
    /// An entity, if one is given, and a key.
    Name(Option<String>, String),
    /// A string in single or double quotes.
    Text(String),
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
pub(super) fn tokenize(text: &str) -> Result<Vec<(Span, Token)>, (usize, String)> {
    let mut lexer = Lexer {
        text,
        chars: text.char_indices().peekable(),
    };
    let mut tokens = Vec::new();
    while let Some((at, first)) = lexer.chars.peek().copied() {
        if first.is_whitespace() {
            lexer.chars.next();
            continue;
        }
        let token = lexer.token(first).map_err(|reason| (at, reason))?;
        tokens.push(((at, lexer.offset()), token));
    }
    Ok(tokens)
}

struct Lexer<'t> {
    text: &'t str,
    chars: Peekable<CharIndices<'t>>,
}

/// Whether a character can be in a name without quotes.
fn is_bare(ch: char) -> bool {
    ch.is_alphanumeric() || "_.-/:@".contains(ch)
}

impl Lexer<'_> {
    fn token(&mut self, first: char) -> Result<Token, String> {
        match first {
            '(' => Ok(self.single(Token::Open)),
            ')' => Ok(self.single(Token::Close)),
            ',' => Ok(self.single(Token::Comma)),
            '=' | '!' | '<' | '>' => self.comparison(),
            '\'' | '"' => self.quoted().map(Token::Text),
            '`' => self.name(None),
            '0'..='9' | '+' | '-' | '.' => self.number(),
            ch if is_bare(ch) => {
                let word = self.take_while(is_bare);
                match (word.split_once('.'), self.chars.peek()) {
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
        if entity.is_some() || self.chars.next_if(|(_, next)| *next == '.').is_none() {
            return Ok(Token::Name(entity, quoted));
        }
        match self.chars.peek() {
            Some((_, '`' | '"')) => Ok(Token::Name(Some(quoted), self.quoted()?)),
            _ => Ok(Token::Name(Some(quoted), self.take_while(is_bare))),
        }
    }

    /// Reads a quoted string. A doubled quote is an escaped quote.
    fn quoted(&mut self) -> Result<String, String> {
        let Some((_, quote)) = self.chars.next() else {
            return Ok(String::new());
        };
        let mut text = String::new();
        while let Some((_, ch)) = self.chars.next() {
            if ch == quote && self.chars.next_if(|(_, next)| *next == quote).is_none() {
                return Ok(text);
            }
            text.push(ch);
        }
        Err(format!("the quote {quote} is not closed"))
    }

    fn number(&mut self) -> Result<Token, String> {
        let mut last = ' ';
        let number = self.take_while(|next| {
            let continues =
                next.is_alphanumeric() || next == '.' || "+-".contains(next) && " eE".contains(last);
            last = next;
            continues
        });
        let is_plain = number
            .chars()
            .all(|digit| digit.is_ascii_digit() || "+-.eE".contains(digit));
        match number.parse() {
            Ok(parsed) if is_plain => Ok(Token::Number(parsed)),
            _ => Err(format!("`{number}` is not a number")),
        }
    }

    fn comparison(&mut self) -> Result<Token, String> {
        let operator = self.take_while(|next| "=!<>".contains(next));
        let comparison = match operator.as_str() {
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
        self.chars.next();
        token
    }

    fn take_while(&mut self, mut predicate: impl FnMut(char) -> bool) -> String {
        let mut taken = String::new();
        while let Some((_, ch)) = self.chars.next_if(|(_, next)| predicate(*next)) {
            taken.push(ch);
        }
        taken
    }

    /// The current byte offset.
    fn offset(&mut self) -> usize {
        self.chars.peek().map_or(self.text.len(), |(at, _)| *at)
    }
}
