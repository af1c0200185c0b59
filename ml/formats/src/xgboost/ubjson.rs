//! Tokenizes UBJSON. Lengths are checked against the remaining bytes before anything is read.

use std::borrow::Cow;

use super::token::{DEPTH_MAX, DocumentError, Source, Token};

/// A UBJSON document.
pub(super) struct Ubjson<'a> {
    bytes: &'a [u8],
    at: usize,
    open: Vec<OpenContainer>,
}

/// An unclosed array or object.
#[derive(Clone, Copy)]
struct OpenContainer {
    /// An object, else an array.
    object: bool,
    /// The remaining values if the container has a count; otherwise an end marker closes it.
    remaining: Option<usize>,
    /// The element type, for a typed container.
    marker: Option<u8>,
    /// Whether a key was read and its value was not.
    keyed: bool,
}

impl<'a> Ubjson<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Ubjson<'a> {
        Ubjson {
            bytes,
            at: 0,
            open: Vec::new(),
        }
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], DocumentError> {
        let rest = &self.bytes[self.at..];
        if length > rest.len() {
            let remaining = rest.len();
            return Err(DocumentError::new(format!(
                "{length} bytes should follow, there are {remaining}"
            )));
        }
        self.at += length;
        Ok(&rest[..length])
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DocumentError> {
        let bytes = self.take(N)?;
        bytes
            .try_into()
            .map_err(|_| DocumentError::new("the document is truncated"))
    }

    fn marker(&mut self) -> Result<u8, DocumentError> {
        let [marker] = self.array()?;
        Ok(marker)
    }

    /// Consumes `marker` if it is next.
    fn consume(&mut self, marker: u8) -> bool {
        let found = self.bytes.get(self.at) == Some(&marker);
        self.at += usize::from(found);
        found
    }

    fn value(&mut self, marker: u8) -> Result<Token<'a>, DocumentError> {
        Ok(match marker {
            b'Z' => Token::Null,
            b'T' => Token::Bool(true),
            b'F' => Token::Bool(false),
            b'i' => Token::Integer(i8::from_be_bytes(self.array()?).into()),
            b'U' => Token::Integer(u8::from_be_bytes(self.array()?).into()),
            b'I' => Token::Integer(i16::from_be_bytes(self.array()?).into()),
            b'l' => Token::Integer(i32::from_be_bytes(self.array()?).into()),
            b'L' => Token::Integer(i64::from_be_bytes(self.array()?)),
            b'd' => Token::Number(f32::from_be_bytes(self.array()?)),
            b'D' => Token::Number(f64::from_be_bytes(self.array()?) as f32),
            b'S' => Token::Text(self.text()?),
            b'[' => self.begin(false)?,
            b'{' => self.begin(true)?,
            _ => {
                let marker = char::from(marker);
                return Err(DocumentError::new(format!("expected a value, found {marker:?}")));
            }
        })
    }

    fn length(&mut self) -> Result<usize, DocumentError> {
        let marker = self.marker()?;
        if !b"iUIlL".contains(&marker) {
            let marker = char::from(marker);
            return Err(DocumentError::new(format!("expected a length, found {marker:?}")));
        }
        match self.value(marker)? {
            Token::Integer(length) if length >= 0 => Ok(usize::try_from(length).unwrap_or(usize::MAX)),
            other => Err(DocumentError::new(format!("{other:?} is not a valid length"))),
        }
    }

    fn text(&mut self) -> Result<Cow<'a, str>, DocumentError> {
        let length = self.length()?;
        let text = std::str::from_utf8(self.take(length)?);
        text.map(Cow::Borrowed)
            .map_err(|error| DocumentError::new(error.to_string()))
    }

    fn begin(&mut self, object: bool) -> Result<Token<'a>, DocumentError> {
        if self.open.len() == DEPTH_MAX {
            return Err(DocumentError::new(format!("values nest deeper than {DEPTH_MAX}")));
        }
        let marker = if self.consume(b'$') { Some(self.marker()?) } else { None };
        // Typed containers must be numeric, so that each value takes at least one byte.
        if let Some(marker) = marker.filter(|marker| !b"iUIlLdD".contains(marker)) {
            let marker = char::from(marker);
            return Err(DocumentError::new(format!(
                "unsupported typed array of {marker:?}"
            )));
        }
        let remaining = if self.consume(b'#') { Some(self.length()?) } else { None };
        if marker.is_some() && remaining.is_none() {
            return Err(DocumentError::new("a typed array has no length"));
        }
        let rest = self.bytes.len() - self.at;
        if let Some(remaining) = remaining.filter(|remaining| *remaining > rest) {
            return Err(DocumentError::new(format!(
                "{remaining} values should follow in {rest} bytes"
            )));
        }
        self.open.push(OpenContainer {
            object,
            remaining,
            marker,
            keyed: false,
        });
        Ok(if object { Token::Object } else { Token::Array })
    }
}

impl<'a> Source<'a> for Ubjson<'a> {
    fn token(&mut self) -> Result<Token<'a>, DocumentError> {
        let Some(mut open) = self.open.last().copied() else {
            let marker = self.marker()?;
            return self.value(marker);
        };
        let mut key = None;
        if !open.keyed {
            let end = if open.object { b'}' } else { b']' };
            if open.remaining == Some(0) || (open.remaining.is_none() && self.consume(end)) {
                self.open.pop();
                return Ok(Token::End);
            }
            open.remaining = open.remaining.map(|remaining| remaining - 1);
            if open.object {
                key = Some(self.text()?);
            }
        }
        open.keyed = key.is_some();
        if let Some(last) = self.open.last_mut() {
            *last = open;
        }
        if let Some(key) = key {
            return Ok(Token::Text(key));
        }
        let marker = match open.marker {
            Some(marker) => marker,
            None => self.marker()?,
        };
        self.value(marker)
    }

    fn position(&self) -> usize {
        self.at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens(bytes: &[u8]) -> Result<Vec<Token<'_>>, DocumentError> {
        let mut ubjson = Ubjson::new(bytes);
        let mut tokens = vec![ubjson.token()?];
        while !ubjson.open.is_empty() {
            tokens.push(ubjson.token()?);
        }
        Ok(tokens)
    }

    #[test]
    fn document_is_tokenized() {
        let bytes = b"{i\x01a[$d#i\x02\x3f\x00\x00\x00\xbf\x00\x00\x00i\x01b[#i\x02TSi\x01xi\x01c[Z]}";
        let text = |text: &'static str| Token::Text(text.into());
        let number = Token::Number;
        let end = Token::End;
        assert_eq!(
            tokens(bytes).unwrap(),
            [
                Token::Object,
                text("a"),
                Token::Array,
                number(0.5),
                number(-0.5),
                end.clone(),
                text("b"),
                Token::Array,
                Token::Bool(true),
                text("x"),
                end.clone(),
                text("c"),
                Token::Array,
                Token::Null,
                end.clone(),
                end
            ]
        );
    }

    #[test]
    fn oversized_lengths_are_rejected_before_reading() {
        let max_length = b"\x7f\xff\xff\xff\xff\xff\xff\xff";
        for start in [&b"[$d#L"[..], b"[#L", b"SL", b"{L", b"{#L"] {
            let error = tokens(&[start, max_length, b"abc"].concat()).unwrap_err();
            assert!(error.0.contains("should follow"), "{error}");
        }
        assert!(tokens(b"[#i\xff").is_err(), "a negative length");
    }

    #[test]
    fn a_length_is_a_number() {
        let markers = b"S".repeat(1_000_000);
        assert_eq!(tokens(&markers).unwrap_err().0, "expected a length, found 'S'");
    }

    #[test]
    fn typed_arrays_of_zero_size_values_are_rejected() {
        let error = tokens(b"[$Z#l\x3b\x9a\xca\x00").unwrap_err();
        assert!(error.0.contains("unsupported typed array of 'Z'"), "{error}");
    }

    #[test]
    fn invalid_ubjson_is_rejected() {
        let invalid: [&[u8]; 9] = [
            b"",
            b"{",
            b"[",
            b"[i",
            b"l\x00",
            b"[$d",
            b"[$di",
            b"x",
            b"{i\x01aZ",
        ];
        for invalid in invalid {
            assert!(tokens(invalid).is_err(), "{invalid:?}");
        }
    }
}
