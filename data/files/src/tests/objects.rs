//! Tests for nested fields and extra values of JSON objects.

use serde_json::json;

use super::*;

const LOCATION: RowLocation = RowLocation { row: 0, line: 0 };

#[test]
fn renames_read_nested_fields_and_extra_values_from_bytes_and_from_values() {
    let columns = [
        "id:int64:$key.id",
        "trace:string:$headers.a.b",
        "amount:float64:after.pay.sum",
        "n:int64",
    ];
    let key = json!({"id": 7});
    let headers = json!({"a.b": "t"});
    let extra = [("$key", &key), ("$headers", &headers)];
    let objects = [
        json!({"N": 1, "amount": "ignored", "after": {"pay": {"sum": 2.5, "other": [{}]}}}),
        json!({"after": null, "n": 2}),
        json!({"after.pay.sum": 4, "after": {"pay": {"sum": 5}}}),
        json!([1]),
    ];
    let mut decoder = RowDecoder::new(select(&columns), &FormatOptions::default());
    for object in &objects {
        decoder.push_value(LOCATION, object, &extra);
    }
    let from_values = decoder.finish();
    for object in &objects {
        decoder.push_bytes(LOCATION, object.to_string().as_bytes(), &extra);
    }
    for batch in [from_values, decoder.finish()] {
        assert_eq!(batch.bad_cells, []);
        assert_eq!(batch.bad_rows[0].raw, "[1]");
        let batch = [batch];
        assert_eq!(rendered(&batch, "id"), ["7"; 3]);
        assert_eq!(rendered(&batch, "trace"), ["t"; 3]);
        assert_eq!(rendered(&batch, "amount"), ["2.5", "", "4"]);
        assert_eq!(rendered(&batch, "n"), ["1", "2", ""]);
    }
}

#[test]
fn an_infinite_number_in_a_message_is_missing_and_reported() {
    let mut decoder = RowDecoder::new(select(&["x:float64"]), &FormatOptions::default());
    decoder.push_value(LOCATION, &json!({"x": f64::NEG_INFINITY.to_string()}), &[]);
    let batch = decoder.finish();
    assert_eq!(batch.bad_cells, []);
    assert_eq!(rendered(&[batch], "x"), [""]);
    assert_eq!(
        decoder.choices(),
        ["column `x`: infinite numbers are read as missing"]
    );
}

#[test]
fn unselected_fields_never_cause_an_error() {
    let deep = format!("{}{}", "[".repeat(500), "]".repeat(500));
    let file = format!(
        r#"{{"a": {{"id": 1}}, "b": {{}}}}
        {{"a": {{"huge": 1e999, "deep": {deep}, "id": 2}}, "b": "\ud800", "n": 1, "n": 3}}"#
    );
    let read = batches(file.as_bytes(), &["id:int64:a.id", "n:int64"], options(&[]));
    assert_eq!(read[0].bad_rows, []);
    assert_eq!(rendered(&read, "id"), ["1", "2"]);
    assert_eq!(rendered(&read, "n"), ["", "3"]);
}
