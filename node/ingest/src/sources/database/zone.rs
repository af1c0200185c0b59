//! Relates the timestamps that have no zone to UTC. Pure.

use arrow_schema::{DataType as ArrowType, Field};
use covey_files::{ColumnTypes, FormatOptions, ValueOptions};
use covey_state::time_span::HOUR;
use covey_state::{DataType, Timestamp};

use super::statement::Statement;

/// How long before clocks are put back a cursor stops following them, in microseconds.
const LOOKAHEAD_MICROS: i64 = 2 * HOUR;

/// The least and the most that local times can be ahead of UTC, in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Offsets {
    pub(super) min: i64,
    pub(super) max: i64,
}

impl Offsets {
    pub(super) fn spanning(offsets: &[i64]) -> Self {
        Self {
            min: offsets.iter().copied().min().unwrap_or_default(),
            max: offsets.iter().copied().max().unwrap_or_default(),
        }
    }

    /// Those of the values that a cursor can still commit at `now`. Without a `timezone`, they may be in UTC or in the `database`'s zone.
    pub(super) fn of_cursor(
        options: &ValueOptions,
        database: Self,
        now: Timestamp,
        overlap_micros: i64,
    ) -> Self {
        let times = [-overlap_micros, 0, LOOKAHEAD_MICROS].map(|micros| now.plus_micros(micros));
        let offsets: Option<Vec<i64>> = times
            .into_iter()
            .map(|at| options.utc_offset_micros(at))
            .collect();
        Self::spanning(&offsets.unwrap_or_else(|| vec![0, database.min, database.max]))
    }
}

/// The options that give the zone of a column of the view, or with `None` of another one.
pub(super) fn options_of<'a>(options: &'a FormatOptions, column: Option<&str>) -> &'a ValueOptions {
    let own = column.and_then(|name| options.columns.get(name));
    own.filter(|it| it.timezone.is_some()).unwrap_or(&options.values)
}

pub(super) fn is_local(field: &Field) -> bool {
    match field.data_type() {
        ArrowType::List(item) => is_local(item),
        other => matches!(other, ArrowType::Timestamp(_, None) | ArrowType::Date32),
    }
}

/// Warns of the local times that have no `timezone`, for a database whose zone is not UTC.
pub(super) fn warning(statement: &Statement, types: &ColumnTypes, options: &FormatOptions) -> Option<String> {
    let is_instant = |name: &str| match types.get(name) {
        Some(DataType::List(item)) => item.data_type() == DataType::Timestamp,
        other => other == Some(&DataType::Timestamp),
    };
    let instants = statement.columns.iter().filter(|(name, _)| is_instant(name));
    let columns = instants.map(|(name, field)| (Some(name.as_str()), field));
    let cursor = statement.cursor().map(|field| (statement.cursor_column(), field));
    let is_unknown = |(name, field): &(Option<&str>, &Field)| {
        is_local(field) && options_of(options, *name).timezone.is_none()
    };
    let (_, field) = columns.chain(cursor).find(is_unknown)?;
    Some(format!(
        "column `{}` has no time zone and is read as UTC, but the database is in another zone; set `timezone` in `file_options`, to UTC \
         if that is right",
        field.name()
    ))
}

#[cfg(test)]
mod tests {
    use covey_files::parse_timestamp;
    use covey_state::time_span::MINUTE;

    use super::*;

    fn hours(zone: Option<&str>, now: &str) -> (i64, i64) {
        let options = FormatOptions::parse(zone.map(|zone| ("timezone", zone))).unwrap();
        let tokyo = Offsets::spanning(&[9 * HOUR]);
        let found = Offsets::of_cursor(&options.values, tokyo, parse_timestamp(now).unwrap(), 5 * MINUTE);
        (found.min / HOUR, found.max / HOUR)
    }

    #[test]
    fn cursor_keeps_the_earlier_local_time_while_clocks_change() {
        // Berlin's clocks changed at 01:00 UTC on these days.
        let berlin = |now| hours(Some("Europe/Berlin"), now);
        assert_eq!(berlin("2025-10-25T22:00:00Z"), (2, 2));
        assert_eq!(berlin("2025-10-26T00:30:00Z"), (1, 2));
        assert_eq!(berlin("2025-03-30T01:04:00Z"), (1, 2));
        assert_eq!(berlin("2025-03-30T01:06:00Z"), (2, 2));
        assert_eq!(hours(None, "2025-03-30T01:06:00Z"), (0, 9));
    }
}
