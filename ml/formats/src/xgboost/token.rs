//! Tokens shared by JSON and UBJSON, and a serde deserializer over them.
//!
//! Invariant: containers nest at most [`DEPTH_MAX`] deep, and declared lengths never cause preallocation.

use std::borrow::Cow;
use std::fmt;

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::forward_to_deserialize_any;

/// How deep containers may nest. XGBoost writes nine levels.
pub(super) const DEPTH_MAX: usize = 64;

/// A document token.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token<'a> {
    Null,
    /// A boolean.
    Bool(bool),
    Integer(i64),
    /// A number, rounded to `f32` as XGBoost does.
    Number(f32),
    /// A string or object key.
    Text(Cow<'a, str>),
    /// An array begins.
    Array,
    /// An object begins: keys and values alternate.
    Object,
    /// The innermost array or object ends.
    End,
}

/// A stream of tokens.
pub(super) trait Source<'a> {
    /// The next token.
    fn token(&mut self) -> Result<Token<'a>, DocumentError>;
    /// The number of bytes that were read.
    fn position(&self) -> usize;
}

/// A document parse error.
#[derive(Debug, PartialEq)]
pub(super) struct DocumentError(pub(super) String);

impl DocumentError {
    pub(super) fn new(reason: impl Into<String>) -> DocumentError {
        DocumentError(reason.into())
    }
}

impl fmt::Display for DocumentError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for DocumentError {}

impl de::Error for DocumentError {
    fn custom<T: fmt::Display>(reason: T) -> DocumentError {
        // It may quote a string of any length.
        DocumentError(reason.to_string().chars().take(200).collect())
    }
}

/// A serde deserializer over tokens.
pub(super) struct Reader<'a, S> {
    /// The token stream.
    pub(super) source: S,
    peeked: Option<Token<'a>>,
}

impl<'a, S: Source<'a>> Reader<'a, S> {
    pub(super) fn new(source: S) -> Reader<'a, S> {
        Reader { source, peeked: None }
    }

    fn token(&mut self) -> Result<Token<'a>, DocumentError> {
        match self.peeked.take() {
            Some(token) => Ok(token),
            None => self.source.token(),
        }
    }

    /// Consumes the end of the innermost container, if it is next.
    fn ends(&mut self) -> Result<bool, DocumentError> {
        let token = self.token()?;
        if token == Token::End {
            return Ok(true);
        }
        self.peeked = Some(token);
        Ok(false)
    }

    /// Reads past a value without recursion.
    fn skip(&mut self) -> Result<(), DocumentError> {
        let mut depth = 0_usize;
        loop {
            match self.token()? {
                Token::Array | Token::Object => depth += 1,
                Token::End => {
                    depth = depth
                        .checked_sub(1)
                        .ok_or_else(|| DocumentError::new("a value is missing"))?;
                }
                Token::Null | Token::Bool(_) | Token::Integer(_) | Token::Number(_) | Token::Text(_) => {}
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }
}

impl<'a, S: Source<'a>> de::Deserializer<'a> for &mut Reader<'a, S> {
    type Error = DocumentError;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DocumentError> {
        match self.token()? {
            Token::Null => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Integer(value) => visitor.visit_i64(value),
            Token::Number(value) => visitor.visit_f32(value),
            Token::Text(Cow::Borrowed(text)) => visitor.visit_borrowed_str(text),
            Token::Text(Cow::Owned(text)) => visitor.visit_string(text),
            Token::Array => {
                let mut inner = Container::new(self);
                let value = visitor.visit_seq(&mut inner)?;
                inner.close(value)
            }
            Token::Object => {
                let mut inner = Container::new(self);
                let value = visitor.visit_map(&mut inner)?;
                inner.close(value)
            }
            Token::End => Err(DocumentError::new("a value is missing")),
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DocumentError> {
        match self.token()? {
            Token::Null => visitor.visit_none(),
            token => {
                self.peeked = Some(token);
                visitor.visit_some(self)
            }
        }
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DocumentError> {
        self.skip()?;
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        <V: Visitor<'a>>
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier
    }
}

/// The inside of an array or object.
struct Container<'r, 'a, S> {
    reader: &'r mut Reader<'a, S>,
    ended: bool,
}

impl<'r, 'a, S: Source<'a>> Container<'r, 'a, S> {
    fn new(reader: &'r mut Reader<'a, S>) -> Self {
        Container { reader, ended: false }
    }

    /// Rejects values that the visitor left unread.
    fn close<T>(mut self, value: T) -> Result<T, DocumentError> {
        if self.ends()? {
            return Ok(value);
        }
        Err(DocumentError::new("there are more values than expected"))
    }

    fn ends(&mut self) -> Result<bool, DocumentError> {
        self.ended = self.ended || self.reader.ends()?;
        Ok(self.ended)
    }
}

impl<'a, S: Source<'a>> SeqAccess<'a> for &mut Container<'_, 'a, S> {
    type Error = DocumentError;

    fn next_element_seed<T: DeserializeSeed<'a>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DocumentError> {
        if self.ends()? {
            return Ok(None);
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }
}

impl<'a, S: Source<'a>> MapAccess<'a> for &mut Container<'_, 'a, S> {
    type Error = DocumentError;

    fn next_key_seed<K: DeserializeSeed<'a>>(&mut self, seed: K) -> Result<Option<K::Value>, DocumentError> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, DocumentError> {
        seed.deserialize(&mut *self.reader)
    }
}
