//! Tests that number and date conventions are decided over the whole file.

use arrow_array::{ArrayRef, RecordBatch, StringArray};

use super::*;

/// The same cells of a column `x` as CSV, gzip, JSON and Parquet.
fn in_every_format(cells: &[&str]) -> [Vec<u8>; 4] {
    let csv: String = cells.iter().map(|cell| ["0;", cell, "\n"].concat()).collect();
    let csv = format!("n;x\n{csv}").into_bytes();
    let objects: serde_json::Value = cells.iter().map(|cell| serde_json::json!({"x": cell})).collect();
    let strings: ArrayRef = std::sync::Arc::new(StringArray::from(cells.to_vec()));
    let parquet = encode::parquet(&[RecordBatch::try_from_iter([("x", strings)]).unwrap()]).unwrap();
    [
        gzip(&csv),
        csv,
        objects.to_string().into_bytes(),
        parquet.to_vec(),
    ]
}

/// Checks the cells in both orders, in every format and with two batch sizes.
fn check(data_type: &str, format: &[(&str, &str)], cases: &[(&str, &str)]) {
    let column = format!("x:{data_type}");
    for cases in [cases.to_vec(), cases.iter().rev().copied().collect()] {
        let (cells, expected): (Vec<&str>, Vec<&str>) = cases.into_iter().unzip();
        for file in in_every_format(&cells) {
            for batch_rows in [1, 100] {
                let options = ReadOptions {
                    batch_rows,
                    ..options(format)
                };
                let found = rendered(&batches(&file, &[column.as_str()], options), "x");
                assert_eq!(found, expected, "{cells:?} as {data_type}");
            }
        }
    }
}

#[test]
fn other_cells_of_the_column_settle_an_ambiguous_number() {
    check(
        "float64",
        &[],
        &[("45.000", "45000"), ("1,250", "1.25"), ("1.234,50", "1234.5")],
    );
    check(
        "float64",
        &[],
        &[("45.000", "45"), ("1,250", "1250"), ("12.5", "12.5")],
    );
    check(
        "float64",
        &[],
        &[("45.000", "45"), ("1.250", "1.25"), ("a,b", "-")],
    );
    check(
        "float64",
        &[],
        &[("45.000", "-"), ("12,5", "12.5"), ("12.5", "12.5")],
    );
    check("int64", &[], &[("1.000", "1000"), ("1.000.000", "1000000")]);
    check("int64", &[], &[("1.000", "1"), ("1,000", "1000"), ("12.0", "12")]);
    check(
        "int64",
        &[],
        &[("12.000", "12"), ("1234.000", "1234"), ("1.250", "-")],
    );
    check("int64", &[], &[("1,000", "-"), ("12,0", "12")]);
    check("int32", &[], &[("1.000", "-"), ("2", "2")]);
}

#[test]
fn an_undecided_column_with_both_separators_rejects_every_ambiguous_number() {
    for data_type in ["float64", "float32", "int64", "int32"] {
        check(data_type, &[], &[("45.000", "-"), ("7", "7"), ("1,500", "-")]);
    }
    for (other, expected) in [
        ("12.5", ["-", "-"]),
        ("12,5", ["-", "-"]),
        ("1.234,50", ["45000", "1.5"]),
    ] {
        let file = format!("a;b\n{other};45.000\n1;1,500\n");
        let read = batches(file.as_bytes(), &["a:float64", "b:float64"], options(&[]));
        assert_eq!(rendered(&read, "b"), expected, "{other}");
    }
}

#[test]
fn other_cells_of_the_column_settle_an_ambiguous_date() {
    check(
        "date",
        &[],
        &[("02.01.2025", "2025-01-02"), ("13.01.2025", "2025-01-13")],
    );
    check(
        "date",
        &[],
        &[("02/01/2025", "2025-02-01"), ("01/13/2025", "2025-01-13")],
    );
    check(
        "date",
        &[],
        &[
            ("02/01/2025", "-"),
            ("13.01.2025", "2025-01-13"),
            ("99/01/2025", "-"),
        ],
    );
    let conflicting = [
        ("02/01/2025", "-"),
        ("13/01/2025", "2025-01-13"),
        ("01/14/2025", "2025-01-14"),
    ];
    check("date", &[], &conflicting);
}

#[test]
fn options_settle_ambiguous_cells_and_reject_contradicting_ones() {
    let dot = [("decimal_separator", "dot")];
    let comma = [("decimal_separator", "comma")];
    check("int64", &dot, &[("1.000", "1"), ("1,000", "1000")]);
    check("float64", &comma, &[("45.000", "45000"), ("12.5", "-")]);
    check(
        "date",
        &[("date_order", "mdy")],
        &[("02.01.2025", "2025-02-01"), ("13.01.2025", "-")],
    );
    let read = batches(b"n;d\n1.000;02.01.2025\n", &["n:int64", "d:date"], options(&[]));
    let error = read[0].row_error(0).unwrap();
    assert!(
        error.contains("--decimal-separator") && error.contains("--date-order"),
        "{error}"
    );
}

#[test]
fn a_json_number_that_has_lost_digits_is_rejected_only_as_an_integer() {
    let file = br#"{"Id": 4.11111E+15, "x": 4.11111E+15}
        {"Id": 4111110000000000.0, "x": 1e3}
        {"Id": 1.2345678901E11, "x": 1}"#;
    for id in ["id:int64", "id:int64:Id"] {
        let read = batches(file, &[id, "x:float64"], options(&[]));
        assert_eq!(rendered(&read, "id"), ["-", "4111110000000000", "123456789010"]);
        assert_eq!(rendered(&read, "x"), ["4111110000000000", "1000", "1"]);
    }
}

#[test]
fn a_column_without_evidence_follows_the_other_columns() {
    let columns = ["a:float64", "b:float64", "c:int64"];
    for (first, expected) in [
        ("1.234,50", ["45000", "45000"]),
        ("12,5", ["-", "45000"]),
        ("12.5", ["45", "45"]),
    ] {
        let file = format!("a;b;c\n{first};45.000;45.000\n");
        let read = batches(file.as_bytes(), &columns, options(&[]));
        assert_eq!(
            [rendered(&read, "b"), rendered(&read, "c")].concat(),
            expected,
            "{first}"
        );
    }
}

#[test]
fn a_rejected_row_is_replayed_with_its_settled_values_and_unselected_cells() {
    let csv = "amount;event_time;paid;note\n45.000;never;2025-01-02;\n1.234,50;2025-01-01;;\n";
    let json = r#"{"amount": "45.000", "event_time": "never", "paid": "2025-01-02"}
        {"amount": "1.234,50", "event_time": "2025-01-01"}"#;
    for file in [csv, json] {
        let options = ReadOptions {
            keep_raw: true,
            constants: partition_values("shop=a/0"),
            ..options(&[])
        };
        let batch = batches(
            file.as_bytes(),
            &["amount:float64", "event_time:timestamp"],
            options,
        )
        .remove(0);
        let rejected = IngestFilter::new(Vec::new(), None).apply(batch).rejected;
        assert_eq!(rejected.len(), 1);
        let fixed = select(&["amount:float64", "event_time:timestamp:paid", "shop:string"]);
        let mut decoder = RowDecoder::for_replay(fixed, &FormatOptions::default());
        decoder.push_bytes(rejected[0].location, rejected[0].raw.as_bytes(), &[]);
        decoder.push_bytes(rejected[0].location, br#"{"amount": "45.000"}"#, &[]);
        let replayed = [decoder.finish()];
        assert_eq!(rendered(&replayed, "amount"), ["45000", "-"]);
        assert_eq!(rendered(&replayed, "event_time")[0], "2025-01-02T00:00:00Z");
        assert_eq!(rendered(&replayed, "shop")[0], "a");
    }
}

#[test]
fn an_assumed_decimal_point_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.csv");
    for (other, is_reported) in [("7", true), ("7.5", false)] {
        std::fs::write(&path, format!("n;x\n1;45.000\n2;{other}\n")).unwrap();
        let mut file = TableFile::open(&path, select(&["x:float64"]), 100).unwrap();
        assert!(file.next_batch().unwrap().is_some());
        assert_eq!(
            file.notes().iter().any(|it| it.contains("decimal point")),
            is_reported
        );
    }
}
