//! The demo's year of flights as a data set: features known before departure, labeled by late arrival.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, ensure};
use covey_demo::example;
use covey_demo::flights::{DAY, Sheet};

use super::rows::{INPUTS, Rows};

/// Numeric flight columns.
const NUMBERS: [&str; 7] = [
    "hour",
    "minute",
    "sched_dep_time",
    "sched_arr_time",
    "distance",
    "flight",
    "month",
];
/// String columns, ordinal-encoded in sort order.
const TEXTS: [&str; 3] = ["carrier", "origin", "dest"];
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
const LATE: f64 = 15.0;
/// One in this many days is held out for testing.
const MEASURED: i64 = 5;

/// The flights that arrived, split by day.
pub(super) fn rows(folder: &Path) -> Result<[Rows; 2]> {
    let data = example::folder(folder)?.join("data");
    let flights = Sheet::read(&data.join("flights.parquet"))?;
    let delays = flights.numbers("arr_delay")?;
    let arrived: Vec<usize> = (0..flights.rows()).filter(|row| delays[*row].is_some()).collect();
    let times = flights.times("time_hour")?;
    let days: Vec<i64> = arrived.iter().map(|row| times[*row].unwrap_or(0) / DAY).collect();
    let mut columns = Vec::with_capacity(INPUTS + 1);
    for name in NUMBERS {
        columns.push(picked(&flights.numbers(name)?, arrived.iter().copied().map(Some)));
    }
    for name in TEXTS {
        let texts = flights.texts(name)?;
        let known: BTreeSet<&String> = texts.iter().flatten().collect();
        let numbers: BTreeMap<&String, f64> = known.into_iter().zip((0_u32..).map(f64::from)).collect();
        let number = |row: &usize| texts[*row].as_ref().and_then(|text| numbers.get(text));
        columns.push(
            arrived
                .iter()
                .map(|row| number(row).copied().unwrap_or(f64::NAN))
                .collect(),
        );
    }
    columns.push(days.iter().map(|day| (day % 7) as f64).collect());
    let weather = Sheet::read(&data.join("weather.parquet"))?;
    let hours = weather
        .texts("origin")?
        .into_iter()
        .zip(weather.times("time_hour")?);
    let hours: BTreeMap<_, usize> = hours.zip(0..).collect();
    let origins = flights.texts("origin")?.into_iter().zip(times);
    let origins: Vec<_> = origins.map(|hour| hours.get(&hour).copied()).collect();
    for name in WEATHER {
        columns.push(picked(
            &weather.numbers(name)?,
            arrived.iter().map(|row| origins[*row]),
        ));
    }
    let planes = Sheet::read(&data.join("planes.parquet"))?;
    let tails: BTreeMap<_, usize> = planes.texts("tailnum")?.into_iter().zip(0..).collect();
    let tailnums = flights.texts("tailnum")?;
    for name in PLANES {
        let rows = arrived.iter().map(|row| tails.get(&tailnums[*row]).copied());
        columns.push(picked(&planes.numbers(name)?, rows));
    }
    ensure!(columns.len() == INPUTS, "{} inputs were found", columns.len());
    let late = |row: &usize| f64::from(u8::from(delays[*row].is_some_and(|delay| delay > LATE)));
    columns.push(arrived.iter().map(late).collect());
    Ok(Rows(columns).divided(|row| days[row] % MEASURED != 0))
}

/// The values at these rows, NaN where there is none.
fn picked(values: &[Option<f64>], rows: impl Iterator<Item = Option<usize>>) -> Vec<f64> {
    rows.map(|row| row.and_then(|row| values[row]).unwrap_or(f64::NAN))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarter_of_the_flights_that_arrived_was_late() {
        let folder = tempfile::tempdir().unwrap();
        let [learnt, measured] = rows(folder.path()).unwrap();
        let count = learnt.0[INPUTS].len() + measured.0[INPUTS].len();
        assert_eq!(count, 327_346);
        let late: f64 = learnt.0[INPUTS].iter().sum();
        assert!(
            (late / learnt.0[INPUTS].len() as f64 - 0.237).abs() < 0.01,
            "{late}"
        );
        for column in learnt.0 {
            assert!(
                column.iter().any(|value| *value != column[0]),
                "a column is constant"
            );
        }
    }
}
