//! The accepted notations of values, in each file format and on the command line, and the values that are stored.

use std::fmt::Write as _;
use std::io::Write as _;

use covey_testkit::terminal::Terminal;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

const THINGS: &str = "\
kind: Entity
name: thing
join_keys: [{name: id, type: int64}]
---
kind: FeatureView
name: things
entity: thing
columns:
  - {name: flag, type: bool, nullable: true}
  - {name: count, type: int64, nullable: true}
  - {name: amount, type: float64, nullable: true}
  - {name: code, type: string, nullable: true}
  - {name: seen, type: timestamp, nullable: true}
---
kind: FeatureService
name: things
views: [{view: things}]
---
kind: FeatureService
name: given
request:
  - {name: flag, type: bool}
  - {name: count, type: int64}
  - {name: amount, type: float64}
  - {name: code, type: string}
  - {name: seen, type: timestamp}
";

/// The column, the notation, and the value that it means; `None` if it must be rejected.
fn notations() -> Vec<(&'static str, &'static str, Option<Value>)> {
    let noon = Some(json!("2024-06-03T12:00:00Z"));
    vec![
        ("flag", "TRUE", Some(json!(true))),
        ("flag", "f", Some(json!(false))),
        ("flag", "yes", Some(json!(true))),
        ("flag", "0.0", Some(json!(false))),
        ("flag", "NULL", Some(Value::Null)),
        ("flag", "maybe", None),
        ("count", "12.0", Some(json!(12))),
        ("count", "1,234", Some(json!(1234))),
        ("count", "1 234 567", Some(json!(1_234_567))),
        ("count", "NaN", Some(Value::Null)),
        ("count", "12.5", None),
        ("count", "18446744073709551615", None),
        ("count", "n/a", None),
        ("amount", "12.50", Some(json!(12.5))),
        ("amount", "1.234,50", Some(json!(1234.5))),
        ("amount", "1e3", Some(json!(1000.0))),
        ("amount", "N/A", Some(Value::Null)),
        ("amount", "1,234", None),
        ("amount", "12 EUR", None),
        ("code", "007", Some(json!("007"))),
        ("code", "NA", Some(json!("NA"))),
        ("seen", "2024-06-03 12:00", noon.clone()),
        ("seen", "2024-06-03T14:00:00+0200", noon.clone()),
        ("seen", "2024-06-03T14:00:00 Europe/Berlin", noon.clone()),
        ("seen", "03-Jun-2024 12:00:00", noon.clone()),
        ("seen", "1717416000", noon),
        ("seen", "None", Some(Value::Null)),
        ("seen", "03/04/2024", None),
        ("seen", "2024-02-30", None),
    ]
}

/// A text file with one row for each notation, in which `delimiter` separates the cells.
fn delimited(cases: &[(&str, &str, Option<Value>)], delimiter: char) -> String {
    let mut text = format!(
        "id{delimiter}event_time{delimiter}flag{delimiter}count{delimiter}amount{delimiter}code{delimiter}seen\n"
    );
    for (id, (column, notation, _)) in cases.iter().enumerate() {
        write!(text, "{id}{delimiter}2024-06-01").unwrap();
        for name in ["flag", "count", "amount", "code", "seen"] {
            let cell = if name == *column { notation } else { "" };
            write!(text, "{delimiter}\"{cell}\"").unwrap();
        }
        text.push('\n');
    }
    text
}

fn objects(cases: &[(&str, &str, Option<Value>)]) -> Vec<Value> {
    let cases = cases.iter().enumerate();
    cases
        .map(|(id, (column, notation, _))| json!({"id": id, "event_time": "2024-06-01", (*column): notation}))
        .collect()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn utf16(text: &str) -> Vec<u8> {
    "\u{feff}"
        .encode_utf16()
        .chain(text.encode_utf16())
        .flat_map(u16::to_le_bytes)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_notation_is_misread_in_any_file_format() {
    let (_nodes, terminal) = Terminal::start(THINGS).await;
    let cases = notations();
    let objects = objects(&cases);
    let lines: Vec<String> = objects.iter().map(Value::to_string).collect();
    let files = [
        ("commas.csv", delimited(&cases, ',').into_bytes()),
        ("semicolons.csv", delimited(&cases, ';').into_bytes()),
        ("tabs.TSV", delimited(&cases, '\t').into_bytes()),
        ("utf16.txt", utf16(&delimited(&cases, '\t'))),
        ("packed.csv.gz", gzip(&delimited(&cases, ','))),
        (
            "array.json",
            Value::Array(objects.clone()).to_string().into_bytes(),
        ),
        ("lines.jsonl", lines.join("\n").into_bytes()),
    ];
    let expected = cases.iter().filter(|(.., value)| value.is_some()).count() as u64;
    let ids: Vec<Value> = (0..cases.len()).map(|id| json!({"id": id})).collect();
    let ids = terminal.file("ids.json", Value::Array(ids).to_string().as_bytes());
    for (name, bytes) in files {
        let (accepted, rejected, output) = terminal.push("things", &terminal.file(name, &bytes));
        assert_eq!(
            (accepted, rejected),
            (expected, cases.len() as u64 - expected),
            "{name}: {output}"
        );
        let get = [
            "feature",
            "get",
            "things",
            "--file",
            &ids,
            "--consistency",
            "linearizable",
        ];
        let stored = terminal.json(&get);
        for (id, (column, notation, value)) in cases.iter().enumerate() {
            let found = &stored[id][format!("things__{column}")];
            assert_eq!(
                found,
                &value.clone().unwrap_or_default(),
                "{name}: `{notation}` as {column}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_on_the_command_line_is_read_as_in_a_file() {
    let (_nodes, terminal) = Terminal::start(THINGS).await;
    for (column, notation, value) in notations() {
        let mut row = ["flag", "count", "amount", "code", "seen"].map(|name| format!("{name}="));
        row.iter_mut()
            .filter(|pair| **pair == format!("{column}="))
            .for_each(|pair| pair.push_str(notation));
        let mut get = vec!["feature", "get", "given", "--row"];
        get.extend(row.iter().map(String::as_str));
        match value {
            Some(value) => {
                let found = terminal.json(&get);
                let mut features = found.as_array().unwrap().iter();
                let found = features.find(|found| found["feature"] == column).unwrap();
                assert_eq!(found["value"], value, "`{notation}` as {column}");
            }
            None => {
                let output = terminal.fails(&get);
                assert!(
                    output.contains(&format!("`{column}`")) && output.contains(&format!("`{notation}`")),
                    "{output}"
                );
            }
        }
    }
}
