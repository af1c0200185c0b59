//! Tokenizes XGBoost's JSON dialect, which allows `NaN` and `Infinity`.

use std::borrow::Cow;

use super::token::{DEPTH_MAX, DocumentError, Source, Token};

/// A JSON document.
pub(super) struct Json<'a> {
    bytes: &'a [u8],
    at: usize,
    open: Vec<OpenContainer>,
}

/// An unclosed array or object.
struct OpenContainer {
    end: u8,
    expected: Expect,
}

/// What comes next in a container.
#[derive(PartialEq)]
enum Expect {
    First,
    /// The value of a key.
    Value,
    /// A comma or the end.
    Separator,
}

impl<'a> Json<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Json<'a> {
        Json {
            bytes,
            at: 0,
            open: Vec::new(),
        }
    }

    /// The next non-whitespace byte.
    fn peek(&mut self) -> Result<u8, DocumentError> {
        loop {
            match self.bytes.get(self.at) {
                Some(b' ' | b'\t' | b'\r' | b'\n') => self.at += 1,
                Some(byte) => return Ok(*byte),
                None => return Err(DocumentError::new("the document is truncated")),
            }
        }
    }

    fn expect(&mut self, expected: u8) -> Result<(), DocumentError> {
        let byte = self.peek()?;
        if byte != expected {
            let expected = char::from(expected);
            let byte = char::from(byte);
            return Err(DocumentError::new(format!(
                "expected {expected:?}, found {byte:?}"
            )));
        }
        self.at += 1;
        Ok(())
    }

    fn begin(&mut self, end: u8, token: Token<'a>) -> Result<Token<'a>, DocumentError> {
        if self.open.len() == DEPTH_MAX {
            return Err(DocumentError::new(format!("values nest deeper than {DEPTH_MAX}")));
        }
        self.at += 1;
        let expected = Expect::First;
        self.open.push(OpenContainer { end, expected });
        Ok(token)
    }

    fn value(&mut self) -> Result<Token<'a>, DocumentError> {
        match self.peek()? {
            b'{' => self.begin(b'}', Token::Object),
            b'[' => self.begin(b']', Token::Array),
            b'"' => self.text().map(Token::Text),
            _ => self.word(),
        }
    }

    /// Reads a quoted string, delegating escapes to `serde_json`.
    fn text(&mut self) -> Result<Cow<'a, str>, DocumentError> {
        self.expect(b'"')?;
        let first = self.at;
        let mut escaped = false;
        loop {
            match self.bytes.get(self.at) {
                Some(b'"') => break,
                Some(b'\\') => {
                    escaped = true;
                    self.at += 2;
                }
                Some(_) => self.at += 1,
                None => return Err(DocumentError::new("unterminated string")),
            }
        }
        self.at += 1;
        if escaped {
            let text = serde_json::from_slice(&self.bytes[first - 1..self.at]);
            return text
                .map(Cow::Owned)
                .map_err(|error| DocumentError::new(error.to_string()));
        }
        let text = std::str::from_utf8(&self.bytes[first..self.at - 1]);
        text.map(Cow::Borrowed)
            .map_err(|error| DocumentError::new(error.to_string()))
    }

    /// A number or a name without quotes.
    fn word(&mut self) -> Result<Token<'a>, DocumentError> {
        let rest = &self.bytes[self.at..];
        let is_word_byte = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        let length = rest
            .iter()
            .position(|byte| !is_word_byte(byte))
            .unwrap_or(rest.len());
        let word = std::str::from_utf8(&rest[..length]).unwrap_or_default();
        let token = match word {
            "null" => Token::Null,
            "true" => Token::Bool(true),
            "false" => Token::Bool(false),
            "NaN" => Token::Number(f32::NAN),
            "Infinity" => Token::Number(f32::INFINITY),
            "-Infinity" => Token::Number(f32::NEG_INFINITY),
            _ => self.number(word, rest)?,
        };
        self.at += length;
        Ok(token)
    }

    /// Parses floats directly to `f32` to avoid double rounding.
    fn number(&self, word: &str, rest: &[u8]) -> Result<Token<'a>, DocumentError> {
        let digits = word.strip_prefix('-').unwrap_or(word);
        if digits.starts_with(|first: char| first.is_ascii_digit()) {
            if let Ok(value) = word.parse() {
                return Ok(Token::Integer(value));
            }
            if let Ok(value) = word.parse() {
                return Ok(Token::Number(value));
            }
        }
        let start = String::from_utf8_lossy(&rest[..rest.len().min(16)]);
        Err(DocumentError::new(format!("expected a value, found {start:?}")))
    }
}

impl<'a> Source<'a> for Json<'a> {
    fn token(&mut self) -> Result<Token<'a>, DocumentError> {
        let Some(OpenContainer { end, expected }) = self.open.last_mut() else {
            return self.value();
        };
        let end = *end;
        let expected = std::mem::replace(expected, Expect::Separator);
        if expected == Expect::Value {
            return self.value();
        }
        if self.peek()? == end {
            self.at += 1;
            self.open.pop();
            return Ok(Token::End);
        }
        if expected == Expect::Separator {
            self.expect(b',')?;
        }
        if end == b']' {
            return self.value();
        }
        let key = self.text()?;
        self.expect(b':')?;
        if let Some(open) = self.open.last_mut() {
            open.expected = Expect::Value;
        }
        Ok(Token::Text(key))
    }

    fn position(&self) -> usize {
        self.at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens(text: &str) -> Result<Vec<Token<'_>>, DocumentError> {
        let mut json = Json::new(text.as_bytes());
        let mut tokens = vec![json.token()?];
        while !json.open.is_empty() {
            tokens.push(json.token()?);
        }
        Ok(tokens)
    }

    #[test]
    fn document_is_tokenized() {
        let text = |text: &'static str| Token::Text(text.into());
        let number = Token::Number;
        let end = Token::End;
        assert_eq!(
            tokens(" {\"a\" : [1, -2.5E-1,Infinity ], \"b\\n\":{} }").unwrap(),
            [
                Token::Object,
                text("a"),
                Token::Array,
                Token::Integer(1),
                number(-0.25),
                number(f32::INFINITY),
                end.clone(),
                text("b\n"),
                Token::Object,
                end.clone(),
                end
            ]
        );
    }

    #[test]
    fn a_number_is_rounded_once_from_its_digits() {
        // Rounded to `f64` first, it would become the even neighbour.
        let between = "1.00000017881393432617187500000000001";
        assert_eq!(tokens(between).unwrap(), [Token::Number(1.000_000_2)]);
        assert_eq!(tokens("3.4028236E39").unwrap(), [Token::Number(f32::INFINITY)]);
    }

    #[test]
    fn invalid_json_is_rejected() {
        for invalid in [
            "",
            "{",
            "[1",
            "[1,]",
            "[1 2]",
            "{\"a\"}",
            "{\"a\":}",
            "{1:2}",
            "{\"a\":1,}",
            "inf",
            "nan",
            "-inf",
            "+1",
            "\"\\",
            "\"\\x\"",
            "}",
            "[}",
            "-",
            "1-1",
            "\"\u{1}",
        ] {
            assert!(tokens(invalid).is_err(), "{invalid}");
        }
    }
}
