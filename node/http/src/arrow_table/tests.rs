//! Tests that Arrow tables match column tables, and that stream metadata is not trusted.

use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{
    DictionaryArray, Int32Array, LargeStringArray, ListArray, StringArray, StringViewArray,
    TimestampNanosecondArray, UInt8Array, UInt64Array,
};
use arrow_ipc::CompressionType;
use arrow_ipc::writer::IpcWriteOptions;
use covey_proto::v1::value::Kind;
use covey_runtime::caller::Caller;
use covey_runtime::error::chain;
use covey_runtime::memory::Budget;

use super::*;

fn table_from_arrays(columns: Vec<(&str, ArrayRef)>) -> v1::Table {
    let arrow = write_ipc(&RecordBatch::try_from_iter(columns).unwrap()).unwrap();
    v1::Table {
        arrow: arrow.into(),
        ..v1::Table::default()
    }
}

/// Converts the table to columns within a 1 MiB budget.
fn unpacked(table: v1::Table) -> Result<v1::Table, String> {
    let budget = Budget::new("requests", 1 << 20, 1 << 20);
    let types = covey_files::ColumnTypes::new();
    let rows = unpack((&budget, &Caller::internal("test")), "rows", Some(table), &types);
    Ok(rows.map_err(|failure| chain(&failure))?.into_wire())
}

/// A column for every kind of value, with a null in each.
fn every_kind() -> v1::Table {
    let floats = || {
        Box::new(v1::Float32List {
            values: vec![0.5, -2.0],
        })
    };
    let int32 = || Box::new(v1::Int32List { values: vec![3, -4] });
    let int64 = || {
        Box::new(v1::Int64List {
            values: vec![1 << 40],
        })
    };
    let kinds = [
        Kind::BoolValue(true),
        Kind::Int64Value(i64::MIN),
        Kind::Float64Value(0.1),
        Kind::StringValue("Zürich".to_owned()),
        Kind::TimestampMicros(-1),
        Kind::Int32Value(-7),
        Kind::Float32Value(0.1),
        Kind::BytesValue(Box::new(v1::Binary {
            value: vec![0, 255].into(),
        })),
        Kind::DateDays(20_000),
        Kind::Vector(floats()),
        Kind::BoolList(Box::new(v1::BoolList {
            values: vec![true, false],
        })),
        Kind::Int64List(int64()),
        Kind::Float64List(Box::default()),
        Kind::StringList(Box::new(v1::StringList {
            values: vec![String::new()],
        })),
        Kind::TimestampList(int64()),
        Kind::Int32List(int32()),
        Kind::Float32List(floats()),
        Kind::BytesList(Box::new(v1::BytesList {
            values: vec![vec![1].into()],
        })),
        Kind::DateList(int32()),
    ];
    let column = |(index, kind): (usize, Option<Kind>)| v1::TableColumn {
        name: format!("c{index}"),
        values: vec![v1::Value::default(), v1::Value { kind }],
    };
    let kinds = kinds.into_iter().map(Some).chain([None]);
    v1::Table {
        columns: kinds.enumerate().map(column).collect(),
        ..v1::Table::default()
    }
}

#[test]
fn every_value_kind_round_trips_through_arrow() {
    let packed = TableFormat::Arrow.encode(Some(every_kind())).unwrap().unwrap();
    assert!(packed.columns.is_empty());
    assert_eq!(unpacked(packed).unwrap(), every_kind());
    assert_eq!(
        TableFormat::Columns.encode(Some(every_kind())).unwrap(),
        Some(every_kind())
    );
}

#[test]
fn data_frame_types_are_converted_to_api_types() {
    let timestamps = TimestampNanosecondArray::from(vec![1_999]).with_timezone("Europe/Zurich");
    let table = unpacked(table_from_arrays(vec![
        ("small", Arc::new(UInt8Array::from(vec![200]))),
        ("text", Arc::new(LargeStringArray::from(vec!["a"]))),
        ("at", Arc::new(timestamps)),
    ]));
    let kinds = table
        .unwrap()
        .columns
        .into_iter()
        .map(|mut column| column.values.remove(0).kind);
    let expected = [
        Kind::Int64Value(200),
        Kind::StringValue("a".to_owned()),
        Kind::TimestampMicros(1),
    ];
    assert!(kinds.eq(expected.map(Some)));
}

fn compressed(array: ArrayRef, codec: CompressionType) -> Vec<u8> {
    let batch = RecordBatch::try_from_iter([("x", array)]).unwrap();
    let options = IpcWriteOptions::default()
        .try_with_compression(Some(codec))
        .unwrap();
    let mut writer = StreamWriter::try_new_with_options(Vec::new(), &batch.schema(), options).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

fn unpacked_bytes(arrow: Vec<u8>) -> Result<v1::Table, String> {
    unpacked(v1::Table {
        arrow: arrow.into(),
        ..v1::Table::default()
    })
}

#[test]
fn dictionaries_views_and_compression_give_the_same_values() {
    let long = "Zürich ".repeat(100);
    let strings = [Some(long.as_str()), None, Some("a"), Some(long.as_str())];
    let plain: ArrayRef = Arc::new(StringArray::from(strings.to_vec()));
    let expected = unpacked(table_from_arrays(vec![("x", Arc::clone(&plain))])).unwrap();
    let views: ArrayRef = Arc::new(StringViewArray::from(strings.to_vec()));
    let keys = Int32Array::from(vec![Some(3), Some(1), Some(2), Some(0)]);
    let arrays: [ArrayRef; 4] = [
        Arc::new(DictionaryArray::<Int32Type>::from_iter(strings)),
        Arc::new(DictionaryArray::new(keys, Arc::clone(&views))),
        views,
        plain,
    ];
    for array in arrays {
        for codec in [CompressionType::LZ4_FRAME, CompressionType::ZSTD] {
            let found = unpacked_bytes(compressed(Arc::clone(&array), codec));
            assert_eq!(
                found.as_ref(),
                Ok(&expected),
                "{} with {codec:?}",
                array.data_type()
            );
        }
    }
}

#[test]
fn decoded_size_is_checked_before_values_are_expanded() {
    let repeated = |rows: usize| -> ArrayRef {
        let values = Arc::new(StringArray::from(vec!["x".repeat(60_000)]));
        Arc::new(DictionaryArray::new(Int32Array::from(vec![0; rows]), values))
    };
    let error = unpacked(table_from_arrays(vec![("x", repeated(2_000))])).unwrap_err();
    assert!(
        error.contains("send smaller batches: this batch of 120000000 decoded bytes"),
        "{error}"
    );
    let error = unpacked(table_from_arrays(vec![("x", repeated(100))])).unwrap_err();
    assert!(error.contains("reading these Arrow rows"), "{error}");

    let wide: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(2_000_000)]));
    let error = unpacked_bytes(compressed(Arc::clone(&wide), CompressionType::ZSTD)).unwrap_err();
    assert!(error.contains("reading these Arrow rows"), "{error}");
    let mut understated = compressed(wide, CompressionType::LZ4_FRAME);
    let stated = 2_000_000_i64.to_le_bytes();
    let prefix = understated.windows(8).rposition(|bytes| bytes == stated).unwrap();
    understated[prefix..prefix + 8].copy_from_slice(&10_i64.to_le_bytes());
    let error = unpacked_bytes(understated).unwrap_err();
    assert!(error.contains("a compressed buffer is malformed"), "{error}");
}

#[test]
fn unsupported_input_is_rejected_with_a_reason() {
    let lists = ListArray::from_iter_primitive::<Int64Type, _, _>([Some(vec![]), Some(vec![None])]);
    let cases: [(ArrayRef, &str); 4] = [
        (
            Arc::new(UInt64Array::from(vec![u64::MAX])),
            "column `x` of row 0: `18446744073709551615` does not fit int64",
        ),
        (Arc::new(lists), "column `x` of row 1: `(list)` contains a null"),
        // A null array takes no bytes, regardless of its length.
        (Arc::new(NullArray::new(1 << 30)), "it has 1073741824 rows"),
        (Arc::new(NullArray::new(100_000)), "reading these Arrow rows"),
    ];
    for (array, reason) in cases {
        let error = unpacked(table_from_arrays(vec![("x", array)])).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    let both = v1::Table {
        arrow: vec![1].into(),
        ..every_kind()
    };
    assert!(unpacked(both).unwrap_err().contains("set only one of them"));
}

#[test]
fn truncated_or_corrupt_stream_never_panics() {
    let intact = TableFormat::Arrow
        .encode(Some(every_kind()))
        .unwrap()
        .unwrap()
        .arrow;
    let is_read = |bytes: Vec<u8>| {
        let table = v1::Table {
            arrow: bytes.into(),
            ..v1::Table::default()
        };
        unpacked(table).is_ok()
    };
    // A stream may end after its schema, and may omit the end-of-stream marker.
    let ends = (1..intact.len()).filter(|end| is_read(intact[..*end].to_vec()));
    assert_eq!(ends.count(), 2);
    let changed = |(index, bits): (usize, u8)| {
        let mut bytes = intact.to_vec();
        bytes[index] ^= bits;
        bytes
    };
    let changes = (0..intact.len()).flat_map(|index| [(index, 0x01), (index, 0x80)]);
    let rejected = changes
        .map(changed)
        .filter(|bytes| !is_read(bytes.clone()))
        .count();
    assert!(rejected > intact.len() / 4, "{rejected} of {}", 2 * intact.len());
}

#[test]
fn null_vectors_are_charged_at_full_size() {
    let kind = DataType::Vector(1_024);
    let missing = vec![Value::Null; 100];
    let weight = packing_bytes(kind, &missing);
    let packed = pack([("vector".to_owned(), Some(kind), missing)].into_iter()).unwrap();
    assert!(
        (400_000..weight / 2).contains(&(packed.arrow.len() as u64)),
        "{weight}"
    );
}
