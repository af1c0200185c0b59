//! Options for reading a file. Command-line flags and sources share their names and values.

use std::sync::Arc;

use covey_state::Value;

use crate::table_layout::{ExcludedRows, TableField};

/// The default payload of a batch.
const BATCH_BYTES: usize = 4 << 20;
/// Excel's limit for a sheet name is 31 characters, and other writers allow more.
const SHEET_BYTES_MAX: usize = 255;

/// A supported file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileFormat {
    /// Apache Parquet.
    Parquet,
    /// Text with any delimiter.
    Csv,
    /// JSON objects.
    Json,
    /// An Excel workbook.
    Xlsx,
}

/// The character before the fractional digits of a number. The other one groups digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecimalSeparator {
    /// As in `1,234.5`.
    Dot,
    /// As in `1.234,5`.
    Comma,
}

/// The field order of dates that end with the year.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DateOrder {
    /// As in `25.12.2025`.
    DayFirst,
    /// As in `12/25/2025`.
    MonthFirst,
}

/// How a quoted CSV cell contains a quote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Escape {
    /// Doubled, as in RFC 4180.
    Quote,
    /// After a backslash, as Spark writes it.
    Backslash,
}

/// How a file is written. Each option that is not set is detected from the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FormatOptions {
    /// The file format.
    pub format: Option<FileFormat>,
    /// The decimal separator of numbers that are written as text.
    pub decimal_separator: Option<DecimalSeparator>,
    /// The order of day and month.
    pub date_order: Option<DateOrder>,
    /// The CSV delimiter, an ASCII character.
    pub delimiter: Option<u8>,
    /// The CSV quote escape.
    pub escape: Option<Escape>,
    /// The name of a workbook's sheet.
    pub sheet: Option<String>,
}

impl FormatOptions {
    /// The option names.
    pub const KEYS: [&'static str; 6] = [
        "format",
        "decimal_separator",
        "date_order",
        "delimiter",
        "escape",
        "sheet",
    ];

    /// Parses pairs of name and value.
    ///
    /// # Errors
    /// If a name or value is invalid, or an option does not apply to the given format.
    pub fn parse(
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<Self, String> {
        let mut options = Self::default();
        for (name, value) in pairs {
            options.set(name.as_ref(), value.as_ref())?;
        }
        let specific = [
            ("delimiter", options.delimiter.is_some(), FileFormat::Csv, "csv"),
            ("escape", options.escape.is_some(), FileFormat::Csv, "csv"),
            ("sheet", options.sheet.is_some(), FileFormat::Xlsx, "xlsx"),
        ];
        for (name, is_set, format, format_name) in specific {
            if is_set && options.format.is_some_and(|given| given != format) {
                return Err(format!("`{name}` applies only to the format {format_name}"));
            }
        }
        Ok(options)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let invalid = |expected: &str| Err(format!("`{name}` is `{value}`; use {expected}"));
        match (name, value) {
            ("format", "parquet") => self.format = Some(FileFormat::Parquet),
            ("format", "csv") => self.format = Some(FileFormat::Csv),
            ("format", "json") => self.format = Some(FileFormat::Json),
            ("format", "xlsx") => self.format = Some(FileFormat::Xlsx),
            ("format", _) => return invalid("parquet, csv, json or xlsx"),
            ("decimal_separator", "dot" | ".") => self.decimal_separator = Some(DecimalSeparator::Dot),
            ("decimal_separator", "comma" | ",") => self.decimal_separator = Some(DecimalSeparator::Comma),
            ("decimal_separator", _) => return invalid("dot or comma"),
            ("date_order", "dmy") => self.date_order = Some(DateOrder::DayFirst),
            ("date_order", "mdy") => self.date_order = Some(DateOrder::MonthFirst),
            ("date_order", _) => return invalid("dmy or mdy"),
            ("delimiter", "tab" | "\\t") => self.delimiter = Some(b'\t'),
            ("delimiter", _) => match value.as_bytes() {
                [byte] if !byte.is_ascii_alphanumeric() && !b"\"\\\r\n".contains(byte) => {
                    self.delimiter = Some(*byte);
                }
                _ => {
                    return invalid("`tab` or one ASCII character, but no letter, digit, quote or backslash");
                }
            },
            ("escape", "quote" | "\"") => self.escape = Some(Escape::Quote),
            ("escape", "backslash" | "\\") => self.escape = Some(Escape::Backslash),
            ("escape", _) => return invalid("quote or backslash"),
            ("sheet", _) if (1..=SHEET_BYTES_MAX).contains(&value.len()) => {
                self.sheet = Some(value.to_owned())
            }
            ("sheet", _) => return invalid(&format!("a name of 1 to {SHEET_BYTES_MAX} bytes")),
            _ => {
                let known = Self::KEYS.join(", ");
                return Err(format!("`{name}` is not a format option; use {known}"));
            }
        }
        Ok(())
    }
}

/// How to read one file.
#[derive(Debug, Clone)]
pub struct ReadOptions {
    /// How the file is written.
    pub format: FormatOptions,
    /// The maximum number of rows in a batch.
    pub batch_rows: usize,
    /// A batch ends with the row that brings its strings, bytes and lists to this size.
    pub batch_bytes: usize,
    /// Values for rows that have none in the file, such as Hive partition values. Strings are parsed as the column's type.
    pub constants: Vec<(String, Value)>,
    /// The schema of the table that a Parquet file belongs to. Without it, columns have their names from the file.
    pub fields: Option<Arc<[TableField]>>,
    /// The deleted rows of a Parquet file.
    pub excluded: Option<ExcludedRows>,
    /// Whether [`crate::Batch::raw`] includes the unselected cells of invalid rows.
    pub keep_raw: bool,
}

impl ReadOptions {
    /// The defaults, with at most `batch_rows` rows per batch.
    pub fn new(batch_rows: usize) -> Self {
        Self {
            format: FormatOptions::default(),
            batch_rows,
            batch_bytes: BATCH_BYTES,
            constants: Vec::new(),
            fields: None,
            excluded: None,
            keep_raw: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_options_are_rejected_with_the_valid_values() {
        let options = FormatOptions::parse([("delimiter", "tab"), ("date_order", "mdy")]).unwrap();
        assert_eq!(
            (options.delimiter, options.date_order),
            (Some(b'\t'), Some(DateOrder::MonthFirst))
        );
        for (pairs, expected) in [
            (vec![("format", "orc")], "`format` is `orc`; use parquet"),
            (vec![("decimal", "comma")], "use format, decimal_separator"),
            (vec![("delimiter", "§")], "one ASCII character"),
            (vec![("sheet", "a"), ("format", "csv")], "only to the format xlsx"),
        ] {
            let error = FormatOptions::parse(pairs).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
