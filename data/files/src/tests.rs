//! End-to-end tests of file reading.

mod conventions;
mod limits;
mod objects;
mod tables;
mod workbooks;

use std::path::PathBuf;

use covey_values::{DataType, Value};

use crate::parsing::cell;
use crate::*;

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

/// Selects only these columns, each given as `NAME:TYPE` or `NAME:TYPE:SOURCE`.
fn select(columns: &[&str]) -> ColumnSelection {
    let mut selection = ColumnSelection::with_undeclared(ColumnTypes::new());
    selection.undeclared = UndeclaredColumns::Ignore;
    for column in columns {
        let parts: Vec<&str> = column.split(':').collect();
        selection
            .types
            .insert(parts[0].to_owned(), parts[1].parse().unwrap());
        selection.renames.extend(
            parts
                .get(2)
                .map(|&source| (source.to_owned(), parts[0].to_owned())),
        );
    }
    selection
}

fn options(format: &[(&str, &str)]) -> ReadOptions {
    ReadOptions {
        format: FormatOptions::parse(format.iter().copied()).unwrap(),
        ..ReadOptions::new(100)
    }
}

fn temporary(bytes: &[u8]) -> std::fs::File {
    let mut file = tempfile::tempfile().unwrap();
    std::io::Write::write_all(&mut file, bytes).unwrap();
    file
}

/// Opens a file that has no extension.
fn open(bytes: &[u8], columns: &[&str], options: ReadOptions) -> Result<TableFile, FileReadError> {
    TableFile::from_file(temporary(bytes), "rows".as_ref(), select(columns), options)
}

fn batches(bytes: &[u8], columns: &[&str], options: ReadOptions) -> Vec<Batch> {
    let mut file = open(bytes, columns, options).unwrap();
    std::iter::from_fn(|| file.next_batch().unwrap()).collect()
}

/// The values of a column as text, with `-` for an invalid one.
fn rendered(batches: &[Batch], name: &str) -> Vec<String> {
    let mut values = Vec::new();
    for batch in batches {
        for (row, value) in batch.column(name).unwrap().iter().enumerate() {
            let is_invalid = batch
                .bad_cells
                .iter()
                .any(|cell| cell.row == row && cell.column == name);
            values.push(if is_invalid { "-".to_owned() } else { cell::format_value(value) });
        }
    }
    values
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut encoder, bytes).unwrap();
    encoder.finish().unwrap()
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
fn backslash_escapes_are_detected_without_changing_standard_files() {
    let columns = ["id:int64", "text:string"];
    let cases: [(&str, &[&str]); 3] = [
        (
            concat!(
                "0,plain\n",
                r#"1,"a\\b,c""#,
                "\n",
                r#"2,"say \"hi\", \d""#,
                "\n",
                r"3,e\f"
            ),
            &["plain", r"a\b,c", r#"say "hi", \d"#, r"e\f"],
        ),
        (concat!(r#"1,"5\"""#, "\n2,b"), &["5\"", "b"]),
        (
            concat!(r#"1,"C:\dir\""#, "\n", r#"2,"a\\b ""c""""#),
            &[r"C:\dir\", r#"a\\b "c""#],
        ),
    ];
    for (rows, expected) in cases {
        let file = format!("id,text\n{rows}\n");
        for bytes in [gzip(file.as_bytes()), file.into_bytes()] {
            assert_eq!(
                rendered(&batches(&bytes, &columns, options(&[])), "text"),
                expected
            );
        }
    }
    let given = options(&[("format", "csv"), ("escape", "backslash"), ("delimiter", "\u{1}")]);
    let read = batches(b"id\x01text\n1\x01\"a\\\\b\"\n", &columns, given);
    assert_eq!(rendered(&read, "text"), [r"a\b"]);
}

#[test]
fn partition_values_fill_the_rows_that_have_none() {
    let columns = ["shop:string", "id:int64", "event_time:timestamp:day"];
    let partitioned = |path: &str| ReadOptions {
        constants: partition_values(path),
        ..options(&[])
    };
    let file = b"shop,event_time\nown,2020-01-01\n,2020-01-01\n";
    let read = batches(file, &columns, partitioned("shop=a%2Fb/id=007/day=2025-01-02/0"));
    assert_eq!(rendered(&read, "shop"), ["own", "a/b"]);
    assert_eq!(rendered(&read, "id"), ["7", "7"]);
    assert_eq!(rendered(&read, "event_time"), ["2025-01-02T00:00:00Z"; 2]);
    let read = batches(file, &columns, partitioned("event_time=2020-01/0"));
    assert_eq!(rendered(&read, "event_time"), ["2020-01-01T00:00:00Z"; 2]);
    let error = open(file, &columns, partitioned("id=x/0"))
        .unwrap()
        .next_batch()
        .unwrap_err();
    assert!(
        error.message.contains("column `id`: `x` is not a number"),
        "{error}"
    );
}

#[test]
fn unlabeled_files_are_skipped_unless_they_have_a_selected_column() {
    let reason = |bytes: &[u8]| {
        skip_reason(
            &temporary(bytes),
            "a".as_ref(),
            &select(&["id:int64"]),
            &FormatOptions::default(),
        )
    };
    assert_eq!(reason(b"id,x\n1,2\n"), None);
    assert_eq!(reason(b"PAR1\x15 truncated"), None);
    assert!(
        reason(b"Dear reader, hello\n")
            .unwrap()
            .contains("none of the expected columns")
    );
    assert!(reason(b"ORC\x00").unwrap().contains("ORC"));
    assert!(
        skip_reason_by_name("a.csv.bak".as_ref())
            .unwrap()
            .contains("backup")
    );
}

#[test]
fn unsupported_format_is_rejected_with_the_supported_ones() {
    let directory = tempfile::tempdir().unwrap();
    for (name, bytes) in [
        ("rows.xlsx", &b"a"[..]),
        ("rows.csv", b"PK\x03\x04rest"),
        ("rows", b"a"),
    ] {
        let path = directory.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        let opened = TableFile::open(&path, ColumnSelection::with_undeclared(ColumnTypes::new()), 1);
        let error = opened.map(|_| ()).unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
        assert!(error.contains(".parquet"), "{error}");
    }
    let columns = directory.path().join("columns.json");
    std::fs::write(&columns, "{\"shop\":{\"0\":\"a\"},\"visits\":{\"0\":1}}").unwrap();
    let mut file =
        TableFile::open(&columns, ColumnSelection::with_undeclared(ColumnTypes::new()), 1).unwrap();
    assert!(file.next_batch().unwrap_err().to_string().contains("orient"));
}
