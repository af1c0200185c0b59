//! A compact encoding for small values that records hold in large numbers, such as rows and counters: a format byte, then
//! postcard without field numbers. A value in this encoding can never gain a field; a new shape needs a new format byte.

use minicbor::decode::{self, Decoder};
use minicbor::encode::{self, Encoder, Write};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The value's fields in order, encoded with postcard.
const POSITIONAL: u8 = 1;

/// Writes a value as one byte string.
pub(crate) fn encode<C, T: Serialize, W: Write>(
    value: &T,
    encoder: &mut Encoder<W>,
    _: &mut C,
) -> Result<(), encode::Error<W::Error>> {
    let bytes = postcard::to_extend(value, vec![POSITIONAL]).map_err(encode::Error::message)?;
    encoder.bytes(&bytes)?.ok()
}

/// Decodes the output of [`encode`].
pub(crate) fn decode<'b, C, T: DeserializeOwned>(
    decoder: &mut Decoder<'b>,
    _: &mut C,
) -> Result<T, decode::Error> {
    match decoder.bytes()?.split_first() {
        Some((&POSITIONAL, body)) => postcard::from_bytes(body).map_err(decode::Error::message),
        Some((format, _)) => Err(decode::Error::message(format!(
            "its packed values have format {format}, this binary understands {POSITIONAL}"
        ))),
        None => Err(decode::Error::end_of_input()),
    }
}

/// The encoding of rows, which has a second format for a row with a producer.
pub(crate) mod row {
    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder, Write};

    use crate::row::Row;

    /// The postcard-encoded row, followed by its producer.
    const WITH_PRODUCER: u8 = 2;

    /// Writes a row as one byte string.
    pub(crate) fn encode<C, W: Write>(
        row: &Row,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        if row.producer.is_none() {
            return super::encode(row, encoder, context);
        }
        let bytes = postcard::to_extend(&(row, row.producer), vec![WITH_PRODUCER]);
        encoder.bytes(&bytes.map_err(encode::Error::message)?)?.ok()
    }

    /// Reads a row in either format.
    pub(crate) fn decode<C>(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Row, decode::Error> {
        let Some((&WITH_PRODUCER, body)) = decoder.probe().bytes()?.split_first() else {
            return super::decode(decoder, context);
        };
        decoder.skip()?;
        let (row, producer): (Row, _) = postcard::from_bytes(body).map_err(decode::Error::message)?;
        Ok(Row { producer, ..row })
    }
}
