//! Tests for Parquet files that belong to a table: column mapping, deleted rows and row keys.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::{
    Array as _, ArrayRef, BinaryArray, Int32Array, Int64Array, RecordBatch, StringArray, StructArray,
};
use arrow_buffer::NullBuffer;
use arrow_schema::{Field, Schema};
use parquet::arrow::{ArrowWriter, PARQUET_FIELD_ID_META_KEY};

use super::*;

fn stored(name: &str, id: i32, array: &ArrayRef) -> Field {
    let metadata = HashMap::from([(PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string())]);
    Field::new(name, array.data_type().clone(), array.null_count() > 0).with_metadata(metadata)
}

fn write_parquet(columns: Vec<(&str, i32, ArrayRef)>) -> Vec<u8> {
    let fields: Vec<Field> = columns
        .iter()
        .map(|(name, id, array)| stored(name, *id, array))
        .collect();
    let arrays = columns.into_iter().map(|(.., array)| array).collect();
    let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).unwrap();
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

fn by_id(name: &str, id: i32) -> TableField {
    TableField {
        id: Some(id),
        ..TableField::named(name)
    }
}

/// Three rows with a number `a`, and a struct `s` that is null in the second row and has the required fields `unused` and `city`.
fn nested_file() -> Vec<u8> {
    let numbers: ArrayRef = Arc::new(Int64Array::from(vec![10, 11, 12]));
    let cities: ArrayRef = Arc::new(StringArray::from(vec!["Bern", "", "Lyon"]));
    let fields = vec![stored("unused", 3, &numbers), stored("city", 4, &cities)];
    let nulls = NullBuffer::from(vec![true, false, true]);
    let nested: ArrayRef = Arc::new(StructArray::new(
        fields.into(),
        vec![Arc::clone(&numbers), cities],
        Some(nulls),
    ));
    write_parquet(vec![("a", 1, numbers), ("s", 2, nested)])
}

#[test]
fn a_rename_selects_a_struct_field() {
    let read = batches(
        &nested_file(),
        &["city:string:s.city", "n:int64:s.unused"],
        options(&[]),
    );
    assert_eq!(rendered(&read, "city"), ["Bern", "", "Lyon"]);
    assert_eq!(rendered(&read, "n"), ["10", "", "12"]);
}

#[test]
fn columns_are_found_by_id_and_absent_ones_have_their_default() {
    let with_default = |name: &str, id| TableField {
        default: text("5"),
        ..by_id(name, id)
    };
    let place = TableField {
        children: vec![by_id("town", 4), with_default("floor", 8)],
        ..by_id("place", 2)
    };
    let fields = [by_id("renamed", 1), with_default("a", 9), place];
    let options = ReadOptions {
        fields: Some(fields.into()),
        excluded: Some(ExcludedRows::new(|position| position == 0)),
        ..options(&[])
    };
    let columns = [
        "renamed:int64",
        "a:int32",
        "town:string:place.town",
        "floor:int64:place.floor",
    ];
    let read = batches(&nested_file(), &columns, options);
    assert_eq!(rendered(&read, "renamed"), ["11", "12"]);
    assert_eq!(rendered(&read, "a"), ["5", "5"]);
    assert_eq!(rendered(&read, "town"), ["", "Lyon"]);
    assert_eq!(rendered(&read, "floor"), ["", "5"]);
    assert_eq!(read[0].locations[0], RowLocation { row: 1, line: 2 });
}

#[test]
fn row_keys_are_equal_exactly_for_equal_values() {
    let keys = |numbers: ArrayRef, bytes: [&[u8]; 3]| {
        let bytes: ArrayRef = Arc::new(BinaryArray::from(bytes.to_vec()));
        let file = temporary(&write_parquet(vec![("n", 1, numbers), ("b", 2, bytes)]));
        let keys = RowKeys::open(&file, &[by_id("x", 1), by_id("y", 2), by_id("absent", 3)]).unwrap();
        keys.map(Result::unwrap).collect::<Vec<_>>()
    };
    let narrow = keys(
        Arc::new(Int32Array::from(vec![Some(1), None, Some(2)])),
        [b"\xff", b"a", b"\xff"],
    );
    let wide = keys(
        Arc::new(Int64Array::from(vec![Some(1), None, Some(2)])),
        [b"\xff", b"a", b"\xfe"],
    );
    let equal: Vec<bool> = narrow
        .iter()
        .zip(&wide)
        .map(|(one, other)| one == other)
        .collect();
    assert_eq!(equal, [true, true, false]);
}
