//! Options for reading a file. Command-line flags and sources share their names and values.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_values::Value;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::parsing::conventions::is_read_by;
use crate::parsing::timestamp;
use crate::readers::selection::ColumnTypes;
use crate::readers::table_layout::{ExcludedRows, TableField};

/// The maximum length of `timestamp_format`, which the reason of each rejected value quotes.
const FORMAT_BYTES_MAX: usize = 128;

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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DateOrder {
    /// As in `25.12.2025`.
    DayFirst,
    /// As in `12/25/2025`.
    MonthFirst,
}

/// What a number means in a timestamp or date column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampUnit {
    /// Days since 1970.
    Days,
    /// Unix time in seconds.
    Seconds,
    /// Unix time in milliseconds.
    Milliseconds,
    /// Unix time in microseconds.
    Microseconds,
    /// Unix time in nanoseconds.
    Nanoseconds,
    /// A date without separators, optionally with a time, as in `20240304` and `20240304083000`.
    Compact,
}

impl TimestampUnit {
    const ALL: [Self; 6] = [
        Self::Days,
        Self::Seconds,
        Self::Milliseconds,
        Self::Microseconds,
        Self::Nanoseconds,
        Self::Compact,
    ];

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|unit| unit.name() == name)
    }

    /// Its value in the option `timestamp_unit`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Days => "d",
            Self::Seconds => "s",
            Self::Milliseconds => "ms",
            Self::Microseconds => "us",
            Self::Nanoseconds => "ns",
            Self::Compact => "yyyymmdd",
        }
    }

    pub(crate) const fn description(self) -> &'static str {
        match self {
            Self::Days => "days since 1970",
            Self::Seconds => "seconds since 1970",
            Self::Milliseconds => "milliseconds since 1970",
            Self::Microseconds => "microseconds since 1970",
            Self::Nanoseconds => "nanoseconds since 1970",
            Self::Compact => "dates without separators",
        }
    }
}

/// How a quoted CSV cell contains a quote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Escape {
    /// Doubled, as in RFC 4180.
    Quote,
    /// After a backslash, as Spark writes it.
    Backslash,
}

/// How the numbers and times of a column are written. Each option that is not set is inferred from the column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ValueOptions {
    /// The decimal separator of numbers that are written as text.
    pub decimal_separator: Option<DecimalSeparator>,
    /// The order of day and month.
    pub date_order: Option<DateOrder>,
    /// The unit of numeric timestamps.
    pub timestamp_unit: Option<TimestampUnit>,
    /// The format of timestamps, in `strptime` notation.
    pub timestamp_format: Option<Arc<str>>,
    /// The zone of times that have none. The default is UTC.
    pub timezone: Option<TimeZone>,
}

impl ValueOptions {
    /// The option names.
    pub const KEYS: [&'static str; 5] = [
        "decimal_separator",
        "date_order",
        "timestamp_unit",
        "timestamp_format",
        "timezone",
    ];

    /// How far local times are ahead of UTC at a time, in microseconds; `None` without a `timezone`.
    pub fn utc_offset_micros(&self, at: covey_values::Timestamp) -> Option<i64> {
        let at = jiff::Timestamp::from_microsecond(at.micros()).ok()?;
        let offset = self.timezone.as_ref()?.to_offset(at);
        Some(i64::from(offset.seconds()) * 1_000_000)
    }

    /// Sets one of [`Self::KEYS`]. The error describes the valid values.
    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match (name, value) {
            ("decimal_separator", "dot" | ".") => self.decimal_separator = Some(DecimalSeparator::Dot),
            ("decimal_separator", "comma" | ",") => self.decimal_separator = Some(DecimalSeparator::Comma),
            ("decimal_separator", _) => return Err("dot or comma".to_owned()),
            ("date_order", "dmy") => self.date_order = Some(DateOrder::DayFirst),
            ("date_order", "mdy") => self.date_order = Some(DateOrder::MonthFirst),
            ("date_order", _) => return Err("dmy or mdy".to_owned()),
            ("timestamp_unit", _) => {
                let unit = TimestampUnit::from_name(value);
                self.timestamp_unit = Some(unit.ok_or("d, s, ms, us, ns or yyyymmdd")?);
            }
            ("timestamp_format", _) if value.len() > FORMAT_BYTES_MAX => {
                return Err(format!("a format of at most {FORMAT_BYTES_MAX} bytes"));
            }
            ("timestamp_format", _) => {
                let expected =
                    "a `strptime` format with a complete date and without %Z, such as %d.%m.%Y %H:%M";
                timestamp::check_format(value).map_err(|_| expected)?;
                self.timestamp_format = Some(value.into());
            }
            _ => {
                let expected = "a zone such as Europe/Berlin or UTC, or an offset such as +01:00";
                self.timezone = Some(timestamp::parse_zone(value).ok_or(expected)?);
            }
        }
        Ok(())
    }
}

/// How a file is written. Each option that is not set is detected from the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FormatOptions {
    /// A column that has event times under another name, such as the time of a spine. No option sets it.
    pub row_time: Option<String>,
    pub format: Option<FileFormat>,
    /// The options for all columns.
    pub values: ValueOptions,
    /// The options that single columns have instead, by their declared names.
    pub columns: BTreeMap<String, ValueOptions>,
    /// The CSV delimiter, an ASCII character.
    pub delimiter: Option<u8>,
    /// The CSV quote escape.
    pub escape: Option<Escape>,
    /// The name of a workbook's sheet.
    pub sheet: Option<String>,
    /// The names and values that `values` and `columns` were parsed from.
    value_pairs: Vec<(String, String)>,
}

impl FormatOptions {
    /// The names of the options that are not [`ValueOptions`].
    pub const KEYS: [&'static str; 4] = ["format", "delimiter", "escape", "sheet"];

    /// Parses pairs of name and value. One of the [`ValueOptions`] applies to a single column if it is named `OPTION.COLUMN`.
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

    /// The names and values of the [`ValueOptions`] that are set.
    pub fn value_pairs(&self) -> &[(String, String)] {
        &self.value_pairs
    }

    /// Whether any column has a `timezone`.
    pub fn has_timezone(&self) -> bool {
        let mut all = self.columns.values().chain([&self.values]);
        all.any(|options| options.timezone.is_some())
    }

    /// Rejects an option for a column that does not exist, or whose type it does not apply to.
    pub fn check_columns(&self, types: &ColumnTypes) -> Result<(), String> {
        for (name, _) in &self.value_pairs {
            let Some((option, column)) = name.split_once('.') else {
                continue;
            };
            if !is_read_by(option, types.get(column).copied()) {
                let valid = types.iter().filter(|(_, kind)| is_read_by(option, Some(**kind)));
                let valid: Vec<String> = valid.map(|(name, _)| format!("`{name}`")).collect();
                let valid = if valid.is_empty() { "none".to_owned() } else { valid.join(", ") };
                return Err(format!(
                    "`{option}` is set for column `{column}`; the columns that it applies to are: {valid}"
                ));
            }
        }
        Ok(())
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let invalid = |expected: &str| Err(format!("`{name}` is `{value}`; use {expected}"));
        let (option, column) = name.split_once('.').unzip();
        let option = option.unwrap_or(name);
        if ValueOptions::KEYS.contains(&option) {
            self.value_pairs.push((name.to_owned(), value.to_owned()));
            let options = match column {
                Some(column) => self.columns.entry(column.to_owned()).or_default(),
                None => &mut self.values,
            };
            return options.set(option, value).or_else(|expected| invalid(&expected));
        }
        match (name, value) {
            ("format", "parquet") => self.format = Some(FileFormat::Parquet),
            ("format", "csv") => self.format = Some(FileFormat::Csv),
            ("format", "json") => self.format = Some(FileFormat::Json),
            ("format", "xlsx") => self.format = Some(FileFormat::Xlsx),
            ("format", _) => return invalid("parquet, csv, json or xlsx"),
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
                let known = [&Self::KEYS[..1], &ValueOptions::KEYS, &Self::KEYS[1..]]
                    .concat()
                    .join(", ");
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
            (options.delimiter, options.values.date_order),
            (Some(b'\t'), Some(DateOrder::MonthFirst))
        );
        for (pairs, expected) in [
            (vec![("format", "orc")], "`format` is `orc`; use parquet"),
            (vec![("decimal", "comma")], "use format, decimal_separator"),
            (
                vec![("timestamp_unit.born", "min")],
                "`timestamp_unit.born` is `min`; use d, s",
            ),
            (vec![("timestamp_format", "%H:%M")], "with a complete date"),
            (vec![("timestamp_format", "dd.MM.yyyy")], "a `strptime` format"),
            (vec![("timezone", "Mars/Base")], "`timezone` is `Mars/Base`"),
            (vec![("sheet.a", "b")], "`sheet.a` is not a format option"),
            (vec![("delimiter", "§")], "one ASCII character"),
            (vec![("sheet", "a"), ("format", "csv")], "only to the format xlsx"),
        ] {
            let error = FormatOptions::parse(pairs).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
