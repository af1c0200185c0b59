//! Round trips and sizes of column blocks.

use proptest::prelude::*;

use super::*;
use crate::time_span::SECOND;
use crate::value::DataType;
use crate::value::list::{Element, List};
use crate::value::vector::Vector;

fn value() -> impl Strategy<Value = Value> {
    let list = |texts: Vec<String>| {
        let values: Vec<Value> = texts.into_iter().map(Value::String).collect();
        List::new(Element::new(DataType::String).unwrap(), &values).map_or(Value::Null, Value::List)
    };
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Int64),
        any::<f64>().prop_map(Value::Float64),
        any::<f32>().prop_map(Value::Float32),
        (-99_999..99_999).prop_map(|cents| Value::Float64(f64::from(cents) / 100.0)),
        any::<i16>().prop_map(|tenths| Value::Float32(f32::from(tenths) / 10.0)),
        "[a-c]{0,2}".prop_map(Value::String),
        any::<i64>().prop_map(|micros| Value::Timestamp(Timestamp::from_micros(micros))),
        any::<i32>().prop_map(Value::Int32),
        any::<i32>().prop_map(Value::Date),
        prop::collection::vec(any::<u8>(), 0..9).prop_map(|bytes| Value::Bytes(bytes.into())),
        prop::collection::vec(-1.0..1.0_f32, 1..5)
            .prop_map(|it| Vector::new(&it).map_or(Value::Null, Value::Vector)),
        prop::collection::vec("[a-c]", 0..3).prop_map(list),
    ]
}

fn rows() -> impl Strategy<Value = Vec<Row>> {
    let times = prop_oneof![any::<(i64, i64)>(), (0..3_i64, 0..3_i64)];
    let fields = (
        times,
        any::<(u64, u32, u32, Option<[u8; 8]>)>(),
        prop::collection::vec(value(), 0..5),
        prop::option::weighted(0.1, (prop::collection::vec(0..5_usize, 0..3), any::<bool>())),
    );
    let partial = |(written, is_sparse): (Vec<usize>, bool)| Partial {
        written: written.into_iter().collect(),
        is_sparse,
        kept: Vec::new(),
    };
    let row = fields.prop_map(
        move |(times, (log_index, ordinal, schema_version, producer), values, marker)| Row {
            schema_version,
            event_time: Timestamp::from_micros(times.0),
            created_time: Timestamp::from_micros(times.1),
            log_index,
            ordinal,
            values,
            producer: producer.map(ProducerId),
            partial: marker.map(partial).map(Box::new),
        },
    );
    prop::collection::vec(row, 1..20).prop_map(|mut rows| {
        rows.sort_by_key(Row::version);
        rows
    })
}

fn decode(bytes: &[u8]) -> Result<Vec<Row>, MalformedBlock> {
    BlockReader::new(bytes)?.rows()
}

/// What each truncation of a block decodes to, if the reader accepts it.
fn accepted_truncations(bytes: &[u8]) -> Vec<Vec<Row>> {
    let lengths = 0..bytes.len();
    lengths
        .filter_map(|length| decode(&bytes[..length]).ok())
        .collect()
}

proptest! {
    #[test]
    fn rows_round_trip_bit_for_bit(rows in rows()) {
        let decoded = BlockReader::new(&Block::new(&rows).0).unwrap().rows().unwrap();
        // Unlike `==`, the debug output distinguishes -0.0 from 0.0.
        prop_assert_eq!(format!("{decoded:?}"), format!("{rows:?}"));
    }

    #[test]
    fn visit_starts_at_a_version_and_reads_only_requested_columns(rows in rows(), at in any::<prop::sample::Index>()) {
        let block = Block::new(&rows);
        let at = at.index(rows.len());
        let mut visited = Vec::new();
        let selection = (Columns::Only(&[3, usize::MAX, 1]), &mut Row::default());
        let flow = BlockReader::new(&block.0).unwrap().visit(rows[at].version(), selection, &mut |row| {
            visited.insert(0, row.clone());
            ControlFlow::Continue(())
        });
        let mut expected = rows[..=at].to_vec();
        for row in &mut expected {
            row.values.iter_mut().step_by(2).for_each(|value| *value = Value::Null);
        }
        prop_assert_eq!(flow, Ok(ControlFlow::Continue(())));
        prop_assert_eq!(visited, expected);
    }

    #[test]
    fn truncated_block_is_rejected_and_a_changed_byte_does_not_panic(
        rows in rows(),
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let mut bytes = Block::new(&rows).0;
        let has_markers = rows.iter().any(|row| row.partial.is_some());
        let has_columns = rows.iter().any(|row| !row.values.is_empty());
        let mut complete_blocks = Vec::new();
        if has_markers && !has_columns {
            let unmarked = rows.into_iter().map(|row| Row { partial: None, ..row });
            complete_blocks.push(unmarked.collect::<Vec<_>>());
        }
        prop_assert_eq!(accepted_truncations(&bytes), complete_blocks);
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let _ = decode(&bytes);
    }
}

#[test]
fn markers_without_columns_follow_a_complete_block() {
    let marker = Partial {
        written: std::iter::empty().collect(),
        is_sparse: true,
        kept: Vec::new(),
    };
    let rows = vec![Row {
        partial: Some(Box::new(marker)),
        ..Row::default()
    }];
    let bytes = Block::new(&rows).0;
    assert_eq!(decode(&bytes), Ok(rows));
    assert_eq!(accepted_truncations(&bytes), [[Row::default()]]);
}

#[test]
fn payments_take_under_six_bytes_each() {
    let payment = |number: u32| {
        let at = Timestamp::from_micros((1_700_000_000 + i64::from(number * 977)) * SECOND);
        let country = ["DE", "FR", "US"][number as usize % 3].to_owned();
        Row {
            schema_version: 1,
            event_time: at,
            created_time: at,
            log_index: 9,
            ordinal: 40 + number,
            values: vec![
                Value::Float64(f64::from(number * 7_919 % 50_000) / 100.0),
                Value::String(country),
            ],
            producer: None,
            partial: None,
        }
    };
    let rows: Vec<Row> = (0..100).map(payment).collect();
    let block = Block::new(&rows);
    assert!(block.0.len() < 600, "{}", block.0.len());
    assert_eq!(BlockReader::new(&block.0).unwrap().rows(), Ok(rows));
}
