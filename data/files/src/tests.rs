//! End-to-end tests of file reading.

use std::path::PathBuf;

use covey_state::{DataType, Value};

use super::*;

/// Reads a file with the declared columns `shop` (string), `visits` (integer) and `at` (timestamp).
fn read(name: &str, bytes: &[u8]) -> (Batch, Vec<String>) {
    let directory = tempfile::tempdir().unwrap();
    let path: PathBuf = directory.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    let types = ColumnTypes::from([
        ("shop".to_owned(), DataType::String),
        ("visits".to_owned(), DataType::Int64),
        ("at".to_owned(), DataType::Timestamp),
    ]);
    let mut file = TableFile::open(&path, ColumnSelection::with_undeclared(types), 100).unwrap();
    let batch = file.next_batch().unwrap().unwrap_or_default();
    assert_eq!(file.next_batch().unwrap(), None);
    (batch, file.notes())
}

fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}

#[test]
fn invalid_cell_stays_a_string_and_reports_its_line() {
    let (batch, _) = read(
        "rows.csv",
        b"shop,visits,at\nJFK,39,2013-01-01T00:00:00Z\n\nEWR,many,\n",
    );
    assert_eq!(batch.names, ["shop", "visits", "at"]);
    assert_eq!(batch.columns[1], [Value::Int64(39), text("many")]);
    assert!(matches!(batch.columns[2][..], [Value::Timestamp(_), Value::Null]));
    assert_eq!(batch.locations[1], RowLocation { row: 1, line: 4 });
    let error = batch.row_error(1).unwrap();
    assert!(
        error.starts_with("column `visits`: `many` is not a number"),
        "{error}"
    );
}

#[test]
fn delimiters_titles_and_totals_are_detected() {
    let expected = [
        vec![text("a"), text("b")],
        vec![Value::Int64(1234), Value::Int64(2)],
    ];
    for (name, file) in [
        ("a.csv", "shop,visits\na,\"1,234\"\nb,2\n"),
        ("a.csv", "shop;visits\r\na;1234\r\nb;2\r\n"),
        ("a.TSV", "Shop\tVisits\na\t1 234\nb\t2"),
        ("a.txt", "shop|visits\na|1234\nb|2\n"),
        ("a.csv", "shop, visits\na, \"1234\"\nb, 2\n"),
        (
            "a.csv",
            "\u{feff}Visits per shop\n\nshop,visits\na,1234\n,\nb,2\nTotal,\n",
        ),
        (
            "a.csv",
            "\"\",\"shop\",\"visits\"\n\"1\",\"a\",1234\n\"2\",\"b\",2\n",
        ),
        (
            "a.json",
            "[{\"shop\":\"a\",\"visits\":1234.0},\n {\"shop\":\"b\",\"visits\":\"2\"}]",
        ),
        (
            "a.json",
            "{\"shop\":\"a\",\"visits\":1234}\n\n{\"shop\":\"b\",\"visits\":2}\n",
        ),
        (
            "a.jsonl",
            "{\n \"shop\": \"a\",\n \"visits\": 1234\n}\n{\"visits\":2,\"shop\":\"b\"}",
        ),
    ] {
        let (batch, notes) = read(name, file.as_bytes());
        assert_eq!(batch.names, ["shop", "visits"], "{file}");
        assert_eq!(batch.columns, expected, "{file}: {notes:?}");
        assert_eq!(batch.bad_rows, [], "{file}");
    }
}

#[test]
fn skipped_lines_are_reported() {
    let (_, notes) = read("a.csv", b"Report\nshop,visits\na,1\n,\nTotal:,\nsource: till\n");
    assert_eq!(
        notes,
        [
            "lines above the header skipped: 1, line 1",
            "blank rows skipped: 1, line 4",
            "totals skipped: 1, line 5",
            "single-cell lines skipped: 1, line 6",
        ]
    );
}

#[test]
fn malformed_row_does_not_affect_other_rows() {
    let (batch, _) = read("a.csv", b"shop,visits\na,1,234\nb,2\n");
    assert_eq!(batch.column("shop"), Some(&[text("b")][..]));
    assert_eq!(batch.bad_rows[0].location.line, 2);
    assert!(
        batch.bad_rows[0].reason.contains("3 cells"),
        "{:?}",
        batch.bad_rows
    );
    let (batch, _) = read(
        "a.json",
        b"{\"shop\":\"a\"}\n{\"shop\":b}\nshop\n{\"shop\":\"c\",\"visits\":NaN}\n",
    );
    assert_eq!(batch.column("shop"), Some(&[text("a"), text("c")][..]));
    assert_eq!(batch.column("visits"), Some(&[Value::Null, Value::Null][..]));
    let lines: Vec<u64> = batch.bad_rows.iter().map(|row| row.location.line).collect();
    assert_eq!(lines, [2, 3]);
}

#[test]
fn unclosed_quote_does_not_silently_swallow_rows() {
    let (batch, _) = read("a.csv", b"shop,visits,at\n\"a,1,2024-01-01\nb,2,2024-01-01\n");
    assert_eq!(batch.rows(), 0);
    assert!(batch.bad_rows[0].reason.contains("quote"), "{:?}", batch.bad_rows);
    assert_eq!(batch.bad_rows[0].location.line, 2);
}

#[test]
fn unsupported_format_is_rejected_with_the_supported_ones() {
    let directory = tempfile::tempdir().unwrap();
    for (name, bytes) in [
        ("rows.xlsx", &b""[..]),
        ("rows.csv", b"PK\x03\x04rest"),
        ("rows", b"a"),
        ("empty.csv", b""),
    ] {
        let path = directory.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        let opened = TableFile::open(&path, ColumnSelection::with_undeclared(ColumnTypes::new()), 1);
        let error = opened.map(|_| ()).unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
        assert!(error.contains(".parquet") || error.contains("empty"), "{error}");
    }
    let columns = directory.path().join("columns.json");
    std::fs::write(&columns, "{\"shop\":{\"0\":\"a\"},\"visits\":{\"0\":1}}").unwrap();
    let mut file =
        TableFile::open(&columns, ColumnSelection::with_undeclared(ColumnTypes::new()), 1).unwrap();
    assert!(file.next_batch().unwrap_err().to_string().contains("orient"));
}
