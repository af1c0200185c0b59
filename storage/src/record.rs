//! Value encoding for the replicated map: a format byte, a body, and a checksum over both and the key.
//!
//! Rows are numerous, and are packed so that column offsets can be computed. Small, long-lived records use numbered fields
//! (CBOR), so older records decode without the newer fields. Counters and markers use positional fields (postcard), as does
//! everything else at cluster version 1. Format numbers are persisted and never change meaning.

mod in_place;
mod packed_row;

pub(crate) use in_place::{newest_time, read_entry, read_row, read_tile, visit_rows};
pub use packed_row::PackedRow;

use covey_state::rows::block::Block;
use covey_state::rows::tile::{Details, Tile};
use covey_state::{ClusterFeature, ClusterVersion, Record, Timestamp};

use crate::checksum;

/// A record with positional fields, in postcard.
const FORMAT_POSITIONAL: u8 = 1;
/// A row in the layout of [`PackedRow`].
const FORMAT_ROW: u8 = 2;
/// The raw bytes of a plain record.
const FORMAT_PLAIN: u8 = 3;
/// A record with numbered fields, in CBOR.
const FORMAT_NUMBERED: u8 = 4;
/// A tile: when its rows were known (i64, little-endian), then its other fields in postcard.
const FORMAT_TILE: u8 = 5;
/// A tile followed by its details, in postcard.
const FORMAT_DETAILED_TILE: u8 = 6;
/// A tile and its details followed by the state of list aggregates, in postcard.
const FORMAT_LIST_TILE: u8 = 7;
/// A [`Block`] of rows.
const FORMAT_BLOCK: u8 = 8;

/// Initial buffer capacity, enough for a single-column tile.
const TILE_CAPACITY: usize = 128;

/// Why a stored value cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RecordDecodeError {
    /// The value is corrupt.
    Corrupt(String),
    /// The value was written by a newer binary.
    Newer(String),
}

impl From<String> for RecordDecodeError {
    fn from(reason: String) -> Self {
        Self::Corrupt(reason)
    }
}

/// Encodes `record` for storage under `key` at the given cluster version.
pub(crate) fn encode(key: &[u8], record: &Record, version: ClusterVersion) -> Vec<u8> {
    let payload = match record {
        Record::Row(row) => packed_row::pack(&[FORMAT_ROW], row),
        Record::Block(Block(bytes)) => [&[FORMAT_BLOCK], bytes.as_slice()].concat(),
        Record::Plain(bytes) => [&[FORMAT_PLAIN], bytes.as_slice()].concat(),
        Record::Tile(
            tile @ Tile {
                known: Some(known), ..
            },
        ) => pack_tile(tile, *known),
        small if version.supports(ClusterFeature::NumberedFields) && is_extensible(small) => {
            small.encode_numbered(vec![FORMAT_NUMBERED])
        }
        other => other.encode_positional(vec![FORMAT_POSITIONAL]),
    };
    checksum::seal(key, payload)
}

fn pack_tile(tile: &Tile, known: Timestamp) -> Vec<u8> {
    let details = &tile.details;
    let format = match (details.lists.is_empty(), details.is_empty()) {
        (false, _) => FORMAT_LIST_TILE,
        (true, false) => FORMAT_DETAILED_TILE,
        (true, true) => FORMAT_TILE,
    };
    let mut payload = Vec::with_capacity(TILE_CAPACITY);
    payload.push(format);
    payload.extend_from_slice(&known.micros().to_le_bytes());
    let packed = match format {
        FORMAT_LIST_TILE => postcard::to_extend(&(tile, details, &details.lists), payload),
        FORMAT_DETAILED_TILE => postcard::to_extend(&(tile, details), payload),
        _ => postcard::to_extend(tile, payload),
    };
    packed.expect("tiles hold only types that postcard can write")
}

fn unpack_tile(body: &[u8], format: u8) -> Result<Tile, String> {
    let (known, rest) = body.split_first_chunk().ok_or("its tile is truncated")?;
    let unpacked = match format {
        FORMAT_LIST_TILE => {
            postcard::from_bytes(rest).map(|(tile, details, lists)| (tile, Details { lists, ..details }))
        }
        FORMAT_DETAILED_TILE => postcard::from_bytes(rest),
        _ => postcard::from_bytes(rest).map(|tile| (tile, Details::default())),
    };
    let (tile, details): (Tile, Details) =
        unpacked.map_err(|error| format!("its tile cannot be decoded: {error}"))?;
    Ok(Tile {
        known: Some(Timestamp::from_micros(i64::from_le_bytes(*known))),
        details,
        ..tile
    })
}

/// Whether this kind of record can gain fields.
const fn is_extensible(record: &Record) -> bool {
    match record {
        Record::Event(event) => event.has_extensions(),
        Record::Marker
        | Record::Number(_)
        | Record::Time(_)
        | Record::Tile(_)
        | Record::DriftFlush(_)
        | Record::Replacement(_) => false,
        _ => true,
    }
}

/// Whether a string in the value stored under `key` may equal one of `names`. Both general formats store strings verbatim. It is true
/// for a corrupt value, so that decoding reports it.
pub(crate) fn may_mention(key: &[u8], value: &[u8], names: &[&str]) -> bool {
    let Ok([FORMAT_POSITIONAL | FORMAT_NUMBERED, body @ ..]) = checksum::unseal(key, value) else {
        return true;
    };
    names.iter().any(|name| {
        let name = name.as_bytes();
        name.is_empty() || body.windows(name.len()).any(|it| it[0] == name[0] && it == name)
    })
}

/// Decodes the value stored under `key`.
pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Record, RecordDecodeError> {
    let payload = checksum::unseal(key, value)?;
    match payload.split_first() {
        Some((&FORMAT_POSITIONAL, body)) => Record::decode_positional(body)
            .map_err(|error| format!("its record cannot be decoded: {error}").into()),
        Some((&FORMAT_ROW, body)) => {
            let row = PackedRow::new(body).and_then(|row| row.unpack())?;
            Ok(Record::Row(row))
        }
        Some((&FORMAT_BLOCK, body)) => Ok(Record::Block(Block(body.to_vec()))),
        Some((&FORMAT_PLAIN, body)) => Ok(Record::Plain(body.to_vec())),
        Some((&format @ (FORMAT_TILE | FORMAT_DETAILED_TILE | FORMAT_LIST_TILE), body)) => {
            Ok(Record::Tile(unpack_tile(body, format)?))
        }
        Some((&FORMAT_NUMBERED, body)) => Record::decode_numbered(body).map_err(|error| {
            let reason = format!("its record cannot be decoded: {error}");
            if error.is_unknown_variant() {
                RecordDecodeError::Newer(reason)
            } else {
                RecordDecodeError::Corrupt(reason)
            }
        }),
        // The checksum matched, so this is not corruption.
        Some((format, _)) => Err(RecordDecodeError::Newer(format!(
            "its format is {format}, this binary supports {FORMAT_POSITIONAL} to {FORMAT_BLOCK}"
        ))),
        None => Err("it is empty".to_owned().into()),
    }
}

#[cfg(test)]
mod tests {
    use covey_state::catalog::joined_values::JoinedValue;
    use covey_state::catalog::stream::Field;
    use covey_state::partial::{Partial, Writer};
    use covey_state::producer::ProducerId;
    use covey_state::row::RowVersion;
    use covey_state::rows::event::Event;
    use covey_state::rows::event_rules::SourceRow;
    use covey_state::rows::tile::{Distinct, Frequent};
    use covey_state::value::list::{Element, List};
    use covey_state::value::vector::Vector;
    use covey_state::{DataType, Row, Value, ViewId};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_an_intact_value_without_the_name_is_skipped() {
        let record = Record::Service(covey_state::catalog::FeatureService {
            name: "trips".to_owned(),
            ..Default::default()
        });
        for version in [ClusterVersion::V1, ClusterVersion::CURRENT] {
            let mut value = encode(b"key", &record, version);
            assert!(may_mention(b"key", &value, &["trips"]));
            assert!(may_mention(b"key", &value, &[""]));
            assert!(!may_mention(b"key", &value, &["cards"]));
            value[1] ^= 1;
            assert!(may_mention(b"key", &value, &["cards"]));
        }
    }

    #[test]
    fn an_event_keeps_each_of_its_optional_fields_alone() {
        let mut sourced = Event::default();
        sourced.source_row = Some(Box::new(SourceRow::none()));
        let mut joined = Event::default();
        joined.joined.keep(&JoinedValue {
            target: (ViewId::new(1), Field::Key(0)),
            keys: Vec::new(),
            event_time: Timestamp::MIN,
            value: Value::Int64(7),
        });
        for record in [Event::default(), sourced, joined].map(Record::from) {
            let value = encode(b"key", &record, ClusterVersion::CURRENT);
            assert_eq!(decode(b"key", &value).unwrap(), record);
        }
    }

    fn variable_length_value() -> impl Strategy<Value = Value> {
        let element = Element::new(DataType::String).unwrap();
        let list = move |strings: Vec<String>| {
            let values: Vec<Value> = strings.into_iter().map(Value::String).collect();
            List::new(element, &values).map_or(Value::Null, Value::List)
        };
        prop_oneof![
            prop::collection::vec(any::<u8>(), 0..40).prop_map(|bytes| Value::Bytes(bytes.into())),
            prop::collection::vec(-1.0..1.0_f32, 1..40)
                .prop_map(|numbers| Vector::new(&numbers).map_or(Value::Null, Value::Vector)),
            prop::collection::vec(any::<String>(), 0..5).prop_map(list),
        ]
    }

    fn value() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Bool),
            any::<i64>().prop_map(Value::Int64),
            any::<f64>()
                .prop_filter("NaN is rejected at ingestion", |number| !number.is_nan())
                .prop_map(Value::Float64),
            any::<String>().prop_map(Value::String),
            any::<i64>().prop_map(|micros| Value::Timestamp(Timestamp::from_micros(micros))),
            any::<i32>().prop_map(Value::Int32),
            any::<i32>().prop_map(Value::Date),
            (-1.0..1.0_f32).prop_map(Value::Float32),
            variable_length_value(),
        ]
    }

    prop_compose! {
        fn row()(
            schema_version in any::<u32>(),
            times in any::<(i64, i64)>(),
            log_index in any::<u64>(),
            ordinal in any::<u32>(),
            producer in prop::option::of(any::<[u8; 8]>().prop_map(ProducerId)),
            written in prop::option::of(prop::collection::vec(0..40_usize, 0..5)),
            values in prop::collection::vec(value(), 0..40),
        ) -> Row {
            let event_time = Timestamp::from_micros(times.0);
            let created_time = Timestamp::from_micros(times.1);
            let kept = vec![Writer { version: RowVersion::newest_at(created_time), columns: None }];
            let partial = written.map(|it| Box::new(Partial { written: it.into_iter().collect(), is_sparse: true, kept }));
            Row { schema_version, event_time, created_time, log_index, ordinal, values, producer, partial }
        }
    }

    proptest! {
        #[test]
        fn plain_bytes_round_trip(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let record = Record::Plain(bytes);
            prop_assert_eq!(decode(b"key", &encode(b"key", &record, ClusterVersion::CURRENT)), Ok(record));
        }

        #[test]
        fn row_round_trips_exactly(row in row()) {
            let bytes = encode(b"key", &Record::Row(row.clone()), ClusterVersion::CURRENT);
            prop_assert_eq!(decode(b"key", &bytes), Ok(Record::Row(row.clone())));
            let payload = checksum::unseal(b"key", &bytes).unwrap();
            let packed = PackedRow::new(&payload[1..]).unwrap();
            for (column, value) in row.values.iter().enumerate() {
                prop_assert!(packed.column(column).unwrap().unwrap().same_bits(value));
            }
            prop_assert_eq!(packed.column(row.values.len()).unwrap(), None);
        }

        #[test]
        fn corrupt_rows_do_not_panic(row in row(), at in any::<prop::sample::Index>(), bit in 0..8u32) {
            let mut bytes = packed_row::pack(&[], &row);
            let at = at.index(bytes.len());
            bytes[at] ^= 1u8 << bit;
            let _ = PackedRow::new(&bytes).and_then(|row| row.unpack());
            let _ = PackedRow::new(&bytes[..at]).and_then(|row| row.unpack());
        }
    }

    #[test]
    fn value_encoding_is_stable() {
        let row = Row {
            schema_version: 1,
            event_time: Timestamp::default(),
            created_time: Timestamp::default(),
            log_index: 1,
            ordinal: 0,
            producer: None,
            partial: None,
            values: vec![
                Value::Null,
                Value::Bool(true),
                Value::Int64(-1),
                Value::Float64(0.5),
                Value::String("ab".to_owned()),
                Value::Timestamp(Timestamp::from_micros(7)),
            ],
        };
        let bytes = packed_row::pack(&[], &row);
        let slots = [0, 1, u64::MAX, 0.5_f64.to_bits(), 2 << 32, 7].map(u64::to_le_bytes);
        let expected = [&[0x10, 0x32, 0x54], slots.as_flattened(), b"ab"].concat();
        assert!(bytes.ends_with(&expected), "{bytes:x?}");
        assert_eq!(bytes.len(), 37 + expected.len());
    }

    #[test]
    fn a_tile_keeps_its_format_until_it_has_details() {
        let mut tile = Tile {
            known: Some(Timestamp::from_micros(7)),
            rows: 3,
            ..Tile::default()
        };
        for format in [FORMAT_TILE, FORMAT_DETAILED_TILE, FORMAT_LIST_TILE] {
            let record = Record::Tile(tile.clone());
            let bytes = encode(b"key", &record, ClusterVersion::CURRENT);
            assert_eq!(checksum::unseal(b"key", &bytes).unwrap()[0], format);
            assert_eq!(decode(b"key", &bytes), Ok(record));
            if tile.details.is_empty() {
                tile.details.distinct.push(Distinct::default())
            } else {
                tile.details.lists.frequent.push(Frequent::default())
            }
        }
    }

    #[test]
    fn unknown_format_is_reported_as_newer_not_corrupt() {
        let value = checksum::seal(b"key", vec![9, 1, 2, 3]);
        assert_eq!(
            decode(b"key", &value),
            Err(RecordDecodeError::Newer(
                "its format is 9, this binary supports 1 to 8".to_owned()
            ))
        );
    }
}
