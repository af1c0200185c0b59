//! A zero-copy protobuf reader.
//!
//! A decoder that materializes messages needs up to 70 times the size of a file with millions of empty ones. With this reader,
//! only retained data costs memory.

/// A protobuf decoding error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Malformed(pub(super) &'static str);

const TRUNCATED: Malformed = Malformed("it is truncated or not a protobuf message");

/// Maximum length of a collected list.
const LIST_MAX: usize = 1 << 20;

/// A value on the wire.
#[derive(Debug, Clone, Copy)]
pub(super) enum Value<'a> {
    Varint(u64),
    Fixed64([u8; 8]),
    Bytes(&'a [u8]),
    Fixed32([u8; 4]),
}

/// Iterates over a message's fields and their numbers. Stops after the first error.
#[derive(Debug, Clone)]
pub(super) struct Fields<'a> {
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    pub(super) fn new(message: &'a [u8]) -> Fields<'a> {
        Fields { rest: message }
    }

    fn read(&mut self) -> Result<(u32, Value<'a>), Malformed> {
        let key = varint(&mut self.rest)?;
        let number = u32::try_from(key >> 3).map_err(|_| TRUNCATED)?;
        let value = match key & 7 {
            0 => Value::Varint(varint(&mut self.rest)?),
            1 => Value::Fixed64(*take(&mut self.rest)?),
            2 => {
                let length = usize::try_from(varint(&mut self.rest)?).map_err(|_| TRUNCATED)?;
                let (bytes, rest) = self.rest.split_at_checked(length).ok_or(TRUNCATED)?;
                self.rest = rest;
                Value::Bytes(bytes)
            }
            5 => Value::Fixed32(*take(&mut self.rest)?),
            _ => return Err(TRUNCATED),
        };
        if number == 0 { Err(TRUNCATED) } else { Ok((number, value)) }
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u32, Value<'a>), Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let field = self.read();
        if field.is_err() {
            self.rest = &[];
        }
        Some(field)
    }
}

/// Consumes a varint.
pub(super) fn varint(bytes: &mut &[u8]) -> Result<u64, Malformed> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first().ok_or(TRUNCATED)?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(TRUNCATED)
}

fn take<'a, const N: usize>(bytes: &mut &'a [u8]) -> Result<&'a [u8; N], Malformed> {
    let (head, rest) = bytes.split_first_chunk().ok_or(TRUNCATED)?;
    *bytes = rest;
    Ok(head)
}

/// Lazily iterates over a repeated integer field, packed or not. Stops after the first error.
#[derive(Debug, Clone)]
pub(super) struct Ints<'a> {
    fields: Fields<'a>,
    number: u32,
    packed: &'a [u8],
}

impl<'a> Ints<'a> {
    pub(super) fn new(message: &'a [u8], number: u32) -> Ints<'a> {
        Ints {
            fields: Fields::new(message),
            number,
            packed: &[],
        }
    }
}

impl Iterator for Ints<'_> {
    type Item = Result<i64, Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.packed.is_empty() {
            match self.fields.next()? {
                Ok((number, Value::Bytes(bytes))) if number == self.number => self.packed = bytes,
                Ok((number, Value::Varint(value))) if number == self.number => return Some(Ok(value as i64)),
                Ok(_) => {}
                Err(error) => return Some(Err(error)),
            }
        }
        let value = varint(&mut self.packed);
        if value.is_err() {
            self.packed = &[];
            self.fields = Fields::new(&[]);
        }
        Some(value.map(|value| value as i64))
    }
}

/// Lazily iterates over a repeated string field.
pub(super) fn iter_strings(message: &[u8], number: u32) -> impl Iterator<Item = Result<&str, Malformed>> {
    Fields::new(message).filter_map(move |field| match field {
        Ok((found, Value::Bytes(bytes))) if found == number => Some(text(bytes)),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    })
}

/// Collects a list that may need much more memory than the file.
fn collect<T>(values: impl Iterator<Item = Result<T, Malformed>>) -> Result<Vec<T>, Malformed> {
    let mut list = Vec::new();
    for value in values {
        if list.len() == LIST_MAX {
            return Err(Malformed("it has a list of more than a million entries"));
        }
        list.push(value?);
    }
    Ok(list)
}

/// The values of a repeated `int32` or `int64`, at most [`LIST_MAX`].
pub(super) fn ints(message: &[u8], number: u32) -> Result<Vec<i64>, Malformed> {
    collect(Ints::new(message, number))
}

/// The values of a repeated `string`, at most [`LIST_MAX`].
pub(super) fn strings(message: &[u8], number: u32) -> Result<Vec<&str>, Malformed> {
    collect(iter_strings(message, number))
}

/// The values of a repeated `float`.
pub(super) fn floats(message: &[u8], number: u32) -> Result<Vec<f32>, Malformed> {
    fixed(message, number, f32::from_le_bytes, |value| match value {
        Value::Fixed32(bytes) => Some(bytes),
        _ => None,
    })
}

/// The values of a repeated `double`.
pub(super) fn doubles(message: &[u8], number: u32) -> Result<Vec<f64>, Malformed> {
    fixed(message, number, f64::from_le_bytes, |value| match value {
        Value::Fixed64(bytes) => Some(bytes),
        _ => None,
    })
}

fn fixed<const N: usize, T>(
    message: &[u8],
    number: u32,
    read: fn([u8; N]) -> T,
    single: fn(Value<'_>) -> Option<[u8; N]>,
) -> Result<Vec<T>, Malformed> {
    let mut values = Vec::new();
    for field in Fields::new(message) {
        match field? {
            (found, Value::Bytes(bytes)) if found == number => values.extend(split(bytes, read)?),
            (found, value) if found == number => values.push(read(single(value).ok_or(TRUNCATED)?)),
            _ => {}
        }
    }
    Ok(values)
}

/// Decodes consecutive `N`-byte numbers.
pub(super) fn split<const N: usize, T>(bytes: &[u8], read: fn([u8; N]) -> T) -> Result<Vec<T>, Malformed> {
    let (parts, rest) = bytes.as_chunks();
    if !rest.is_empty() {
        return Err(TRUNCATED);
    }
    Ok(parts.iter().map(|part| read(*part)).collect())
}

/// Decodes a UTF-8 string.
pub(super) fn text(bytes: &[u8]) -> Result<&str, Malformed> {
    std::str::from_utf8(bytes).map_err(|_| Malformed("a name or string in it is not valid UTF-8"))
}
