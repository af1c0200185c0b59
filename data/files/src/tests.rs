//! End-to-end tests of file reading.

use std::path::PathBuf;

use covey_state::{DataType, Value};

use super::*;

/// Reads a file with the declared columns `shop` (string), `visits` (integer) and `at` (timestamp).
fn read(name: &str, bytes: &[u8]) -> (Batch, Vec<String>) {
    let folder = tempfile::tempdir().unwrap();
    let path: PathBuf = folder.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    let types = Types::from([
        ("shop".to_owned(), DataType::String),
        ("visits".to_owned(), DataType::Int64),
        ("at".to_owned(), DataType::Timestamp),
    ]);
    let mut file = TableFile::open(&path, Wanted::with_others(types), 100).unwrap();
    let batch = file.next_batch().unwrap().unwrap_or_default();
    assert_eq!(file.next_batch().unwrap(), None);
    (batch, file.remarks())
}

fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}

#[test]
fn a_bad_cell_stays_a_text_and_names_its_line_and_the_others_are_typed() {
    let (batch, _) = read(
        "rows.csv",
        b"shop,visits,at\nJFK,39,2013-01-01T00:00:00Z\n\nEWR,many,\n",
    );
    assert_eq!(batch.names, ["shop", "visits", "at"]);
    assert_eq!(batch.columns[1], [Value::Int64(39), text("many")]);
    assert!(matches!(batch.columns[2][..], [Value::Timestamp(_), Value::Null]));
    assert_eq!(batch.places[1], Place { row: 1, line: 4 });
    let trouble = batch.trouble(1).unwrap();
    assert!(
        trouble.starts_with("column `visits`: `many` is not a number"),
        "{trouble}"
    );
}

#[test]
fn marks_and_what_reports_put_around_their_rows_are_recognized() {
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
        let (batch, remarks) = read(name, file.as_bytes());
        assert_eq!(batch.names, ["shop", "visits"], "{file}");
        assert_eq!(batch.columns, expected, "{file}: {remarks:?}");
        assert_eq!(batch.bad_rows, [], "{file}");
    }
}

#[test]
fn what_is_passed_over_is_said() {
    let (_, remarks) = read("a.csv", b"Report\nshop,visits\na,1\n,\nTotal:,\nsource: till\n");
    assert_eq!(
        remarks,
        [
            "lines above the header skipped: 1, line 1",
            "blank rows skipped: 1, line 4",
            "totals skipped: 1, line 5",
            "single-cell lines skipped: 1, line 6",
        ]
    );
}

#[test]
fn a_row_of_another_shape_costs_only_itself() {
    let (batch, _) = read("a.csv", b"shop,visits\na,1,234\nb,2\n");
    assert_eq!(batch.column("shop"), Some(&[text("b")][..]));
    assert_eq!(batch.bad_rows[0].place.line, 2);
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
    let lines: Vec<u64> = batch.bad_rows.iter().map(|row| row.place.line).collect();
    assert_eq!(lines, [2, 3]);
}

#[test]
fn an_open_quote_does_not_swallow_rows_in_silence() {
    let (batch, _) = read("a.csv", b"shop,visits,at\n\"a,1,2024-01-01\nb,2,2024-01-01\n");
    assert_eq!(batch.rows(), 0);
    assert!(batch.bad_rows[0].reason.contains("quote"), "{:?}", batch.bad_rows);
    assert_eq!(batch.bad_rows[0].place.line, 2);
}

#[test]
fn a_file_of_another_kind_is_refused_with_the_known_ones() {
    let folder = tempfile::tempdir().unwrap();
    for (name, bytes) in [
        ("rows.xlsx", &b""[..]),
        ("rows.csv", b"PK\x03\x04rest"),
        ("rows", b"a"),
        ("empty.csv", b""),
    ] {
        let path = folder.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        let opened = TableFile::open(&path, Wanted::with_others(Types::new()), 1);
        let refused = opened.map(|_| ()).unwrap_err().to_string();
        assert!(refused.contains(name), "{refused}");
        assert!(
            refused.contains(".parquet") || refused.contains("empty"),
            "{refused}"
        );
    }
    let columns = folder.path().join("columns.json");
    std::fs::write(&columns, "{\"shop\":{\"0\":\"a\"},\"visits\":{\"0\":1}}").unwrap();
    let mut file = TableFile::open(&columns, Wanted::with_others(Types::new()), 1).unwrap();
    assert!(file.next_batch().unwrap_err().to_string().contains("orient"));
}
