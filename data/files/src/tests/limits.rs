//! Tests that batches and records are bounded in bytes.

use std::sync::Arc;

use arrow_array::builder::{ListBuilder, StringBuilder};
use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, Encoding};
use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder, WriterVersion};

use super::*;

const ROWS: usize = 200;
const WIDTH: usize = 10_000;

fn write_parquet(column: &ArrayRef, properties: WriterPropertiesBuilder) -> Vec<u8> {
    let batch = RecordBatch::try_from_iter([("x", Arc::clone(column))]).unwrap();
    let properties = properties.set_compression(Compression::SNAPPY).build();
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties)).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

#[test]
fn wide_rows_are_read_in_small_batches_in_every_format_and_encoding() {
    let wide = "x".repeat(WIDTH);
    let strings: ArrayRef = Arc::new(StringArray::from(vec![wide.as_str(); ROWS]));
    let mut lists = ListBuilder::new(StringBuilder::new());
    (0..ROWS).for_each(|_| lists.append_value([Some(&wide)]));
    let lists: ArrayRef = Arc::new(lists.finish());
    let plain = || WriterProperties::builder().set_dictionary_enabled(false);
    let prefixed = plain()
        .set_writer_version(WriterVersion::PARQUET_2_0)
        .set_encoding(Encoding::DELTA_BYTE_ARRAY);
    let csv = format!("n,x\n{}", format!("0,{wide}\n").repeat(ROWS));
    let json = format!("{{\"x\": \"{wide}\"}}\n").repeat(ROWS);
    for (file, column) in [
        (write_parquet(&strings, WriterProperties::builder()), "x:string"),
        (write_parquet(&strings, plain()), "x:string"),
        (write_parquet(&strings, prefixed), "x:string"),
        (
            write_parquet(&lists, WriterProperties::builder()),
            "x:list(string)",
        ),
        (gzip(csv.as_bytes()), "x:string"),
        (json.into_bytes(), "x:string"),
    ] {
        let options = ReadOptions {
            batch_bytes: 8 * WIDTH,
            ..ReadOptions::new(10_000)
        };
        let read = batches(&file, &[column], options);
        assert!(
            read.iter()
                .all(|batch| batch.rows() == 8 && batch.bad_cells.is_empty())
        );
        let positions = read
            .iter()
            .flat_map(|batch| &batch.locations)
            .map(|location| location.row);
        assert!(positions.eq(0..ROWS as u64));
        assert!(rendered(&read, "x").iter().all(|value| value.contains(&wide)));
    }
}

#[test]
fn memory_estimate_includes_the_decompressed_page() {
    let strings: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(6 << 20)]));
    let file = write_parquet(
        &strings,
        WriterProperties::builder().set_dictionary_enabled(false),
    );
    assert!(file.len() < 1 << 20);
    let estimate = open(&file, &["x:string"], options(&[])).unwrap().memory_bytes();
    assert!((12_u64 << 20..24 << 20).contains(&estimate), "{estimate}");
}

#[test]
fn batches_of_narrow_rows_are_full_across_row_groups() {
    let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..250));
    let file = write_parquet(
        &numbers,
        WriterProperties::builder().set_max_row_group_row_count(Some(70)),
    );
    let rows: Vec<usize> = batches(&file, &["x:int64"], options(&[]))
        .iter()
        .map(Batch::rows)
        .collect();
    assert_eq!(rows, [100, 100, 50]);
}

#[test]
fn oversized_line_is_rejected_with_its_number() {
    for line in ["x".repeat(17 << 20), ",".repeat(3 << 20)] {
        let file = format!("n,x\n1,a\n2,{line}\n");
        let error = open(
            file.as_bytes(),
            &["x:string"],
            options(&[("escape", "quote"), ("delimiter", ",")]),
        )
        .unwrap()
        .next_batch()
        .unwrap_err();
        assert!(
            error.message.contains("the row in line 3 has more than"),
            "{error}"
        );
    }
}
