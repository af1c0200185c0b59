//! The number format of each cell style, which decides whether a number is a date, a duration or a zero-padded code.

use std::collections::HashMap;

use jiff::ToSpan as _;
use jiff::civil::date;

use super::archive::Archive;
use super::number_format::{self, NumberFormat};
use super::sheet;
use super::xml::{Scope, Xml};
use crate::FileReadError;

/// The name of the part, in lower case.
pub(super) const PART: &str = "styles.xml";
/// The maximum number of custom formats that are not plain. Excel allows about 250 in total.
const FORMATS_MAX: usize = 16_384;
/// Serial numbers from this one are after the year 9999 in the 1900 date system.
const SERIAL_END: f64 = 2_958_466.0;
const SECONDS_PER_DAY: f64 = 86_400.0;
const MILLIS_PER_DAY: i64 = 86_400_000;

/// The day from which dates are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DateSystem {
    From1900,
    From1904,
}

/// The styles of a workbook.
pub(super) struct Styles {
    dates: DateSystem,
    /// The formats by ID, where they differ from the built-in ones.
    custom: HashMap<u32, NumberFormat>,
    /// The ID of each style's format.
    formats: Vec<u32>,
}

impl Styles {
    pub(super) fn read(archive: &Archive, directory: &str, dates: DateSystem) -> Result<Self, FileReadError> {
        let mut styles = Self {
            dates,
            custom: HashMap::new(),
            formats: Vec::new(),
        };
        let Some(mut xml) = Xml::open(archive, &format!("{directory}{PART}"))? else {
            return Ok(styles);
        };
        while xml.next_in(Scope::DOCUMENT)? {
            // Other lists have elements with the same names, but cells do not refer to them.
            let (list, item) = match xml.name() {
                "numFmts" => (xml.scope(), "numFmt"),
                "cellXfs" => (xml.scope(), "xf"),
                _ => continue,
            };
            while xml.next_in(list)? {
                if xml.name() == item {
                    let [id, code] = xml.attributes(["numFmtId", "formatCode"])?;
                    let id = id.and_then(|id| id.trim().parse().ok()).unwrap_or(0);
                    match item {
                        "xf" => styles.formats.push(id),
                        _ => styles.define(id, &code.unwrap_or_default())?,
                    }
                }
            }
        }
        Ok(styles)
    }

    /// Encodes a number as a cell of an extracted sheet.
    pub(super) fn encode(&self, value: f64, style: Option<usize>) -> Vec<u8> {
        let id = style.and_then(|style| self.formats.get(style)).unwrap_or(&0);
        match self.custom.get(id).unwrap_or(&NumberFormat::built_in(*id)) {
            NumberFormat::Plain => sheet::number(value),
            NumberFormat::Padded(code) => sheet::padded(value, &number_format::show(code, value)),
            NumberFormat::Date => format_date(value, self.dates).into_bytes(),
            NumberFormat::Duration => {
                format!("PT{}S", (value * SECONDS_PER_DAY * 1_000.0).round() / 1_000.0).into_bytes()
            }
        }
    }

    fn define(&mut self, id: u32, code: &str) -> Result<(), FileReadError> {
        let format = NumberFormat::parse(code);
        if format != NumberFormat::built_in(id) {
            self.custom.insert(id, format);
        }
        if self.custom.len() <= FORMATS_MAX {
            Ok(())
        } else {
            Err(FileReadError::new(
                format!("the workbook has more than {FORMATS_MAX} number formats"),
                "open it in a spreadsheet and save it",
            ))
        }
    }
}

/// Formats a date or a time of day as ISO text without a zone, to the millisecond. Only dates can be read as timestamps.
fn format_date(serial: f64, dates: DateSystem) -> String {
    if !(0.0..SERIAL_END).contains(&serial) {
        return format!("(day {serial})");
    }
    let seconds = serial.fract() * SECONDS_PER_DAY;
    let millis = seconds as i64 * 1_000 + (seconds.fract() * 1_000.0).round() as i64;
    let days = serial as i64 + millis / MILLIS_PER_DAY;
    let millis = millis % MILLIS_PER_DAY;
    let hour = millis / 3_600_000;
    let minute = millis / 60_000 % 60;
    let second = millis / 1_000 % 60;
    let time = match millis % 1_000 {
        0 => format!("{hour:02}:{minute:02}:{second:02}"),
        fraction => format!("{hour:02}:{minute:02}:{second:02}.{fraction:03}"),
    };
    if serial < 1.0 {
        return time;
    }
    // The 1900 system has a 29 February 1900, which never existed.
    let epoch = match (dates, days) {
        (DateSystem::From1904, _) => Some(date(1904, 1, 1)),
        (DateSystem::From1900, ..60) => Some(date(1899, 12, 31)),
        (DateSystem::From1900, 60) => None,
        (DateSystem::From1900, _) => Some(date(1899, 12, 30)),
    };
    match (
        epoch.and_then(|epoch| epoch.checked_add(days.days()).ok()),
        millis,
    ) {
        (None, _) => format!("(day {serial})"),
        (Some(day), 0) => day.to_string(),
        (Some(day), _) => format!("{day}T{time}"),
    }
}

#[cfg(test)]
mod tests {
    use calamine::{ExcelDateTime, ExcelDateTimeType};

    use super::*;

    #[test]
    fn dates_equal_those_of_calamine_to_the_millisecond() {
        let edges = [
            1.0,
            59.5,
            61.0,
            365.0,
            366.0,
            367.0,
            45_000.999_999_999,
            2_957_003.0,
        ];
        let spread = (1..20_000).map(|step| f64::from(step) * 147.123_456_789);
        for serial in spread.chain(edges) {
            for dates in [DateSystem::From1900, DateSystem::From1904] {
                let cell =
                    ExcelDateTime::new(serial, ExcelDateTimeType::DateTime, dates == DateSystem::From1904);
                let (year, month, day, hour, minute, second, millis) = cell.to_ymd_hms_milli();
                let expected =
                    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}");
                let expected = expected.trim_end_matches(".000").trim_end_matches("T00:00:00");
                assert_eq!(format_date(serial, dates), expected, "{serial}");
            }
        }
    }

    #[test]
    fn a_day_outside_the_calendar_is_not_a_date() {
        assert_eq!(format_date(0.5, DateSystem::From1900), "12:00:00");
        assert_eq!(format_date(60.0, DateSystem::From1900), "(day 60)");
        assert_eq!(format_date(-1.0, DateSystem::From1900), "(day -1)");
        assert_eq!(format_date(2_958_000.0, DateSystem::From1904), "(day 2958000)");
    }
}
