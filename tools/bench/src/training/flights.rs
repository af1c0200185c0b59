//! The demo's year of flights as a data set: features known before departure, labeled by late arrival.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, ensure};
use covey_demo::example;
use covey_demo::flights::{DAY, ParquetTable};

use super::rows::{INPUTS, Rows};

/// Numeric flight columns.
const NUMERIC_COLUMNS: [&str; 7] = [
    "hour",
    "minute",
    "sched_dep_time",
    "sched_arr_time",
    "distance",
    "flight",
    "month",
];
/// String columns, ordinal-encoded in sort order.
const STRING_COLUMNS: [&str; 3] = ["carrier", "origin", "dest"];
/// Columns of the weather at the origin.
const WEATHER: [&str; 9] = [
    "temp",
    "dewp",
    "humid",
    "wind_dir",
    "wind_speed",
    "wind_gust",
    "precip",
    "pressure",
    "visib",
];
/// Columns of the plane.
const PLANES: [&str; 2] = ["year", "seats"];
/// Minutes of delay beyond which a flight counts as late.
const LATE_MINUTES: f64 = 15.0;
/// One in this many days is held out for testing.
const TEST_DAY_INTERVAL: i64 = 5;

/// The flights that arrived, split by day.
pub(super) fn rows(directory: &Path) -> Result<[Rows; 2]> {
    let data = example::locate_or_extract(directory)?.join("data");
    let flights = ParquetTable::read(&data.join("flights.parquet"))?;
    let delays = flights.numbers("arr_delay")?;
    let arrived: Vec<usize> = (0..flights.rows()).filter(|row| delays[*row].is_some()).collect();
    let times = flights.times("time_hour")?;
    let days: Vec<i64> = arrived.iter().map(|row| times[*row].unwrap_or(0) / DAY).collect();
    let mut columns = Vec::with_capacity(INPUTS + 1);
    for name in NUMERIC_COLUMNS {
        columns.push(gather(&flights.numbers(name)?, arrived.iter().copied().map(Some)));
    }
    for name in STRING_COLUMNS {
        let strings = flights.strings(name)?;
        let distinct: BTreeSet<&String> = strings.iter().flatten().collect();
        let numbers: BTreeMap<&String, f64> = distinct.into_iter().zip((0_u32..).map(f64::from)).collect();
        let number = |row: &usize| strings[*row].as_ref().and_then(|text| numbers.get(text));
        columns.push(
            arrived
                .iter()
                .map(|row| number(row).copied().unwrap_or(f64::NAN))
                .collect(),
        );
    }
    columns.push(days.iter().map(|day| (day % 7) as f64).collect());
    let weather = ParquetTable::read(&data.join("weather.parquet"))?;
    let hours = weather
        .strings("origin")?
        .into_iter()
        .zip(weather.times("time_hour")?);
    let hours: BTreeMap<_, usize> = hours.zip(0..).collect();
    let origins = flights.strings("origin")?.into_iter().zip(times);
    let origins: Vec<_> = origins.map(|hour| hours.get(&hour).copied()).collect();
    for name in WEATHER {
        columns.push(gather(
            &weather.numbers(name)?,
            arrived.iter().map(|row| origins[*row]),
        ));
    }
    let planes = ParquetTable::read(&data.join("planes.parquet"))?;
    let tails: BTreeMap<_, usize> = planes.strings("tailnum")?.into_iter().zip(0..).collect();
    let tailnums = flights.strings("tailnum")?;
    for name in PLANES {
        let rows = arrived.iter().map(|row| tails.get(&tailnums[*row]).copied());
        columns.push(gather(&planes.numbers(name)?, rows));
    }
    ensure!(columns.len() == INPUTS, "{} inputs were found", columns.len());
    let late = |row: &usize| f64::from(u8::from(delays[*row].is_some_and(|delay| delay > LATE_MINUTES)));
    columns.push(arrived.iter().map(late).collect());
    Ok(Rows(columns).split(|row| days[row] % TEST_DAY_INTERVAL != 0))
}

/// The values at these rows, NaN where there is none.
fn gather(values: &[Option<f64>], rows: impl Iterator<Item = Option<usize>>) -> Vec<f64> {
    rows.map(|row| row.and_then(|row| values[row]).unwrap_or(f64::NAN))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarter_of_arrivals_are_late() {
        let directory = tempfile::tempdir().unwrap();
        let [train, test] = rows(directory.path()).unwrap();
        let count = train.0[INPUTS].len() + test.0[INPUTS].len();
        assert_eq!(count, 327_346);
        let late: f64 = train.0[INPUTS].iter().sum();
        assert!(
            (late / train.0[INPUTS].len() as f64 - 0.237).abs() < 0.01,
            "{late}"
        );
        for column in train.0 {
            assert!(
                column.iter().any(|value| *value != column[0]),
                "a column is constant"
            );
        }
    }
}
