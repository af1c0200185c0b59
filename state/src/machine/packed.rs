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

/// The encoding of events, which has further formats for their optional fields.
pub(crate) mod event {
    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder, Write};

    use crate::rows::event::Event;

    /// The postcard-encoded event, followed by its [`Event::derived_from`].
    const DERIVED: u8 = 2;
    /// The postcard-encoded event, followed by its optional [`Event::derived_from`] and its [`Event::uploads`].
    const UPLOADED: u8 = 3;
    /// The postcard-encoded event, followed by both of these as optional values, and its [`Event::notes`].
    const NOTED: u8 = 4;
    /// The postcard-encoded event, followed by all three as optional values, and its [`Event::source_row`].
    const SOURCED: u8 = 5;
    /// The postcard-encoded event, followed by all four as optional values, and its [`Event::joined`].
    const JOINED: u8 = 6;

    /// Writes an event as one byte string.
    pub(crate) fn encode<C, W: Write>(
        event: &Event,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        if !event.joined.is_empty() {
            let fields = (
                event,
                event.derived_from,
                &event.uploads,
                &event.notes,
                &event.source_row,
                &event.joined,
            );
            let bytes = postcard::to_extend(&fields, vec![JOINED]);
            return encoder.bytes(&bytes.map_err(encode::Error::message)?)?.ok();
        }
        if let Some(row) = &event.source_row {
            let fields = (event, event.derived_from, &event.uploads, &event.notes, row);
            let bytes = postcard::to_extend(&fields, vec![SOURCED]);
            return encoder.bytes(&bytes.map_err(encode::Error::message)?)?.ok();
        }
        let bytes = match (event.derived_from, &event.uploads, &event.notes) {
            (None, None, None) => return super::encode(event, encoder, context),
            (Some(state), None, None) => postcard::to_extend(&(event, state), vec![DERIVED]),
            (state, Some(uploads), None) => postcard::to_extend(&(event, state, uploads), vec![UPLOADED]),
            (state, uploads, Some(notes)) => {
                postcard::to_extend(&(event, state, uploads, notes), vec![NOTED])
            }
        };
        encoder.bytes(&bytes.map_err(encode::Error::message)?)?.ok()
    }

    /// Reads an event in any format.
    pub(crate) fn decode<C>(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Event, decode::Error> {
        let bytes = decoder.probe().bytes()?;
        let event = match bytes.split_first() {
            Some((&DERIVED, body)) => {
                let (mut event, state): (Event, _) =
                    postcard::from_bytes(body).map_err(decode::Error::message)?;
                event.derived_from = Some(state);
                event
            }
            Some((&UPLOADED, body)) => {
                let (mut event, state, uploads): (Event, _, _) =
                    postcard::from_bytes(body).map_err(decode::Error::message)?;
                event.derived_from = state;
                event.uploads = Some(uploads);
                event
            }
            Some((&NOTED, body)) => {
                let (mut event, state, uploads, notes): (Event, _, _, _) =
                    postcard::from_bytes(body).map_err(decode::Error::message)?;
                event.derived_from = state;
                event.uploads = uploads;
                event.notes = Some(notes);
                event
            }
            Some((&SOURCED, body)) => {
                let (mut event, state, uploads, notes, row): (Event, _, _, _, _) =
                    postcard::from_bytes(body).map_err(decode::Error::message)?;
                event.derived_from = state;
                event.uploads = uploads;
                event.notes = notes;
                event.source_row = Some(row);
                event
            }
            Some((&JOINED, body)) => {
                let (mut event, state, uploads, notes, row, joined): (Event, _, _, _, _, _) =
                    postcard::from_bytes(body).map_err(decode::Error::message)?;
                event.derived_from = state;
                event.uploads = uploads;
                event.notes = notes;
                event.source_row = row;
                event.joined = joined;
                event
            }
            Some(_) | None => return super::decode(decoder, context),
        };
        decoder.skip()?;
        Ok(event)
    }
}

/// The encoding of rows, which has further formats for a row with a producer and for a partial row.
pub(crate) mod row {
    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder, Write};

    use crate::row::Row;

    /// The postcard-encoded row, followed by its producer.
    const WITH_PRODUCER: u8 = 2;
    /// The same, followed by its [`crate::partial::Partial`].
    const PARTIAL: u8 = 3;

    /// Writes a row as one byte string.
    pub(crate) fn encode<C, W: Write>(
        row: &Row,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        let bytes = match (row.producer, &row.partial) {
            (None, None) => return super::encode(row, encoder, context),
            (producer, None) => postcard::to_extend(&(row, producer), vec![WITH_PRODUCER]),
            (producer, partial) => postcard::to_extend(&(row, producer, partial), vec![PARTIAL]),
        };
        encoder.bytes(&bytes.map_err(encode::Error::message)?)?.ok()
    }

    /// Reads a row in any format.
    pub(crate) fn decode<C>(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Row, decode::Error> {
        let fields = match decoder.probe().bytes()?.split_first() {
            Some((&WITH_PRODUCER, body)) => {
                postcard::from_bytes(body).map(|(row, producer)| (row, producer, None))
            }
            Some((&PARTIAL, body)) => postcard::from_bytes(body),
            _ => return super::decode(decoder, context),
        };
        decoder.skip()?;
        let (row, producer, partial): (Row, _, _) = fields.map_err(decode::Error::message)?;
        Ok(Row {
            producer,
            partial,
            ..row
        })
    }
}
