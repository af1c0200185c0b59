//! Prints command results as tables or JSON.
//!
//! Invariant: control characters are escaped in everything that is printed here.

use std::io::{IsTerminal, Write};

use comfy_table::{ContentArrangement, Table, presets};
use covey_files::format_timestamp;
use serde_json::{Map, Value as Json};

use crate::escape;

/// How results are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Output {
    /// Human-readable table.
    #[default]
    Table,
    /// Machine-readable JSON.
    Json,
}

/// A table: rows under named columns.
#[derive(Debug, Clone)]
pub struct Listing {
    /// Column names in JSON.
    keys: Vec<String>,
    /// Column names in tables.
    titles: Vec<String>,
    rows: Vec<Vec<Json>>,
    /// The column whose cells may span several lines.
    multiline: Option<String>,
}

impl Listing {
    /// An empty table with these column titles; the JSON names are derived from them.
    pub fn new(headers: &[&str]) -> Self {
        let keys = headers.iter().map(|header| key(header)).collect();
        let titles = headers.iter().map(|header| header.to_uppercase()).collect();
        Self {
            keys,
            titles,
            rows: Vec::new(),
            multiline: None,
        }
    }

    /// An empty table whose column names come from the user and are kept as they are.
    pub fn with_headers(headers: Vec<String>) -> Self {
        Self {
            keys: headers.clone(),
            titles: headers,
            rows: Vec::new(),
            multiline: None,
        }
    }

    /// Keeps the line breaks in the column with this JSON name. In other columns, they are escaped.
    #[must_use]
    pub fn with_line_breaks(mut self, name: &str) -> Self {
        self.multiline = Some(name.to_owned());
        self
    }

    /// The position of the column with this name, as the user wrote it. An unknown name is appended as an empty column.
    pub fn column(&mut self, name: &str) -> usize {
        if let Some(index) = self.keys.iter().position(|existing| existing == name) {
            return index;
        }
        self.keys.push(name.to_owned());
        self.titles.push(name.to_owned());
        for row in &mut self.rows {
            row.push(Json::Null);
        }
        self.keys.len() - 1
    }

    /// The number of columns.
    pub fn width(&self) -> usize {
        self.keys.len()
    }

    /// Adds a row: one value per header.
    pub fn row(&mut self, values: impl IntoIterator<Item = Json>) {
        self.rows.push(values.into_iter().collect());
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Prints the rows. A table without rows prints `no results`.
    pub fn print(&self, output: Output) {
        match output {
            Output::Table if self.rows.is_empty() => print_line("no results"),
            Output::Table => print_line(&self.table()),
            Output::Json => print_json(&self.json()),
        }
    }

    /// The rows as an array of objects.
    pub fn json(&self) -> Json {
        let object =
            |row: &Vec<Json>| Json::Object(self.keys.iter().cloned().zip(row.iter().cloned()).collect());
        Json::Array(self.rows.iter().map(object).collect())
    }

    /// The rows as a table.
    pub fn table(&self) -> String {
        let mut table = plain_table();
        table.set_header(self.titles.iter().map(|title| escape::inline(title).into_owned()));
        let multiline = self
            .keys
            .iter()
            .position(|key| Some(key) == self.multiline.as_ref());
        // Escaping comes first, because it changes the widths.
        let escaped = |(index, value): (usize, &Json)| {
            if Some(index) == multiline {
                escape::multiline(&cell(value)).into_owned()
            } else {
                escape::inline(&cell(value)).into_owned()
            }
        };
        for row in &self.rows {
            table.add_row(row.iter().enumerate().map(escaped));
        }
        trimmed(table)
    }
}

/// The named fields of one object.
#[derive(Debug, Clone, Default)]
pub struct Card(Map<String, Json>);

impl Card {
    /// Adds a field.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Json>) -> Self {
        self.0.insert(name.to_owned(), value.into());
        self
    }

    /// The fields as a JSON object, with underscores in the keys.
    fn json(&self) -> Json {
        let field = |(name, value): (&String, &Json)| (key(name), value.clone());
        Json::Object(self.0.iter().map(field).collect())
    }

    /// Prints the fields.
    pub fn print(&self, output: Output) {
        match output {
            Output::Table => {
                let mut table = plain_table();
                for (name, value) in &self.0 {
                    let text = escape::multiline(&cell(value)).into_owned();
                    table.add_row([format!("{}:", escape::inline(name)), text]);
                }
                print_line(&trimmed(table));
            }
            Output::Json => print_json(&self.json()),
        }
    }
}

/// Turns a column title into a JSON name.
fn key(name: &str) -> String {
    name.replace(' ', "_")
}

fn plain_table() -> Table {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING);
    // A terminal without a size, as under `script` or `docker exec -t`, reports a width of 0.
    if std::io::stdout().is_terminal() && table.width() != Some(0) {
        table.set_content_arrangement(ContentArrangement::Dynamic);
    }
    table
}

/// Removes the padding at both edges of the table.
fn trimmed(mut table: Table) -> String {
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let text = table.to_string();
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    lines.join("\n")
}

/// Formats a JSON value for a table cell.
fn cell(value: &Json) -> String {
    match value {
        Json::Null => "-".to_owned(),
        Json::String(text) if text.is_empty() => "-".to_owned(),
        Json::String(text) => text.clone(),
        Json::Bool(flag) => if *flag { "yes" } else { "no" }.to_owned(),
        Json::Number(number) => number.to_string(),
        Json::Array(items) if items.is_empty() => "-".to_owned(),
        Json::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(", "),
        Json::Object(items) if items.is_empty() => "-".to_owned(),
        Json::Object(items) => {
            let pairs = items
                .iter()
                .map(|(name, value)| format!("{name}={}", cell(value)));
            pairs.collect::<Vec<_>>().join(", ")
        }
    }
}

/// Prints a line on standard output. Write errors are ignored, because the reader may have closed the pipe.
pub fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{}", escape::multiline(line));
}

/// Prints JSON on standard output.
pub fn print_json(value: &Json) {
    print_line(&serde_json::to_string_pretty(value).expect("JSON values always serialize"));
}

/// Prints a line on standard error: progress and notices, never results.
pub fn print_notice(line: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{}", escape::multiline(line));
}

/// Prints a warning on standard error: the command continues, but its result is probably not the intended one.
pub fn warn(message: &str) {
    print_notice(&format!("WARNING: {message}"));
}

/// A timestamp in RFC 3339; null for 0, which means "none" in the protocol.
pub fn timestamp_json(micros: i64) -> Json {
    if micros == 0 { Json::Null } else { Json::String(format_timestamp(micros)) }
}

/// A number; null for NaN and infinities, which JSON cannot express.
pub fn number(value: f64) -> Json {
    serde_json::Number::from_f64(value).map_or(Json::Null, Json::Number)
}

/// A measured value: rounded in tables, in full precision in JSON.
pub fn metric_json(value: f64, output: Output) -> Json {
    match output {
        Output::Table if value.is_finite() => Json::String(format!("{value:.4}")),
        Output::Table | Output::Json => number(value),
    }
}

/// A version number; null for 0, which means "none" in the protocol.
pub fn version(number: u64) -> Json {
    if number == 0 { Json::Null } else { number.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_column_is_null_in_earlier_rows() {
        let mut listing = Listing::with_headers(vec!["prediction".to_owned()]);
        assert_eq!(listing.column("a"), 1);
        listing.row([1.into(), "x".into()]);
        assert_eq!(
            (listing.column("b"), listing.column("a"), listing.width()),
            (2, 1, 3)
        );
        listing.row([2.into(), Json::Null, "y".into()]);
        let expected = serde_json::json!([
            {"prediction": 1, "a": "x", "b": null},
            {"prediction": 2, "a": null, "b": "y"}
        ]);
        assert_eq!(listing.json(), expected);
    }

    #[test]
    fn rows_become_a_table_and_an_array_of_objects() {
        let mut listing = Listing::new(&["name", "rows", "at time"]);
        listing.row(["a".into(), 3.into(), timestamp_json(1_000_000)]);
        assert_eq!(listing.table().lines().count(), 2);
        assert!(listing.table().contains("1970-01-01T00:00:01Z"));
        assert_eq!(listing.json()[0]["at_time"], "1970-01-01T00:00:01Z");
    }

    #[test]
    fn control_characters_are_escaped_in_tables_only() {
        let mut listing = Listing::with_headers(vec!["a\r".to_owned(), "b".to_owned()]);
        listing.row(["\x1b\n".into(), "x\ny".into()]);
        let table = listing.table();
        assert!(table.contains(r"a\r") && table.contains(r"\u001b\n"), "{table}");
        assert_eq!(table.lines().count(), 2);
        assert_eq!(listing.json()[0]["a\r"], "\x1b\n");
        assert_eq!(listing.with_line_breaks("b").table().lines().count(), 3);
    }

    #[test]
    fn listings_and_cards_use_the_same_key_style() {
        assert_eq!(Card::default().with("log index", 7).json()["log_index"], 7);
        let mut listing = Listing::new(&["log index"]);
        listing.row([7.into()]);
        assert_eq!(listing.json()[0]["log_index"], 7);
    }

    #[test]
    fn missing_value_is_a_dash_in_tables_and_null_in_json() {
        assert_eq!(cell(&version(0)), "-");
        assert_eq!(number(f64::NAN), Json::Null);
    }
}
