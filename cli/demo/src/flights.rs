//! The data of the demo: every flight that left New York in 2013, the hourly weather and the planes, as events in time.
//!
//! Source: nycflights13 (CC0). `time_hour` is UTC, and the scheduled departure is that hour plus the minute. A flight lands after
//! its departure, its air time and 30 minutes of taxiing. It counts as late if it arrives more than 15 minutes after schedule.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type, TimestampMicrosecondType};
use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_cast::cast;
use arrow_schema::{DataType, TimeUnit};
use arrow_select::concat::concat_batches;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

/// One minute in microseconds.
pub(super) const MINUTE: i64 = 60_000_000;
/// One hour in microseconds.
pub(super) const HOUR: i64 = 60 * MINUTE;
/// One day in microseconds.
pub const DAY: i64 = 24 * HOUR;
/// Minutes between leaving the gate and landing that are not spent in the air.
const TAXI_MINUTES: i64 = 30;
/// Minutes of delay beyond which a flight counts as late.
const LATE_MINUTES: f64 = 15.0;

/// One flight. Times are microseconds since the epoch, delays minutes.
#[derive(Debug, Clone)]
pub(super) struct Flight {
    /// A unique id, composed of carrier, number, origin, day and scheduled time.
    pub(super) id: String,
    pub(super) month: u32,
    pub(super) hour: i64,
    pub(super) day_of_week: i64,
    pub(super) carrier: String,
    pub(super) tail: Option<String>,
    pub(super) origin: String,
    pub(super) dest: String,
    pub(super) distance: f64,
    pub(super) scheduled: i64,
    /// The time and the delay of the departure; `None` if the flight was cancelled.
    pub(super) departed: Option<(i64, f64)>,
    /// The time and the delay of the landing; `None` if the flight was cancelled or diverted.
    pub(super) landed: Option<(i64, f64)>,
}

impl Flight {
    /// Whether the flight arrived late; `None` if it did not arrive.
    pub(super) fn late(&self) -> Option<bool> {
        self.landed.map(|(_, delay)| delay > LATE_MINUTES)
    }
}

/// The weather at an origin in one hour; `None` stands for a missing measurement.
#[derive(Debug, Clone)]
pub(super) struct Weather {
    pub(super) origin: String,
    pub(super) at: i64,
    /// The measurements, in the order of [`WEATHER_COLUMNS`].
    pub(super) values: Vec<Option<f64>>,
}

/// The columns of the weather view.
pub(super) const WEATHER_COLUMNS: [&str; 7] = [
    "temp",
    "dewp",
    "humid",
    "wind_speed",
    "precip",
    "pressure",
    "visib",
];

/// The registered data of a plane.
#[derive(Debug, Clone)]
pub(super) struct Plane {
    pub(super) tail: String,
    pub(super) built: Option<i64>,
    pub(super) seats: Option<i64>,
    pub(super) engines: Option<i64>,
}

/// The data of the whole year.
#[derive(Debug)]
pub(super) struct Year {
    /// Sorted by scheduled departure.
    pub(super) flights: Vec<Flight>,
    /// Sorted by time.
    pub(super) weather: Vec<Weather>,
    pub(super) planes: Vec<Plane>,
}

impl Year {
    /// Reads the data from the Parquet files in a directory.
    pub(super) fn load(directory: &Path) -> Result<Self> {
        let mut flights = read_flights(&ParquetTable::read(&directory.join("flights.parquet"))?)?;
        flights.sort_by(|a, b| (a.scheduled, &a.id).cmp(&(b.scheduled, &b.id)));
        let mut weather = read_weather(&ParquetTable::read(&directory.join("weather.parquet"))?)?;
        weather.sort_by(|a, b| (a.at, &a.origin).cmp(&(b.at, &b.origin)));
        let planes = read_planes(&ParquetTable::read(&directory.join("planes.parquet"))?)?;
        Ok(Self {
            flights,
            weather,
            planes,
        })
    }
}

fn read_flights(table: &ParquetTable) -> Result<Vec<Flight>> {
    let [month, day, number] = ["month", "day", "flight"].map(|name| table.integers(name));
    let month = month?;
    let day = day?;
    let number = number?;
    let hour = table.integers("hour")?;
    let minute = table.integers("minute")?;
    let time = table.times("time_hour")?;
    let carrier = table.strings("carrier")?;
    let tail = table.strings("tailnum")?;
    let origin = table.strings("origin")?;
    let dest = table.strings("dest")?;
    let distance = table.numbers("distance")?;
    let air = table.integers("air_time")?;
    let departure_delay = table.numbers("dep_delay")?;
    let arrival_delay = table.numbers("arr_delay")?;
    let mut flights = Vec::with_capacity(table.rows());
    for row in 0..table.rows() {
        let require =
            |value: &Option<i64>, name: &str| value.ok_or_else(|| anyhow!("row {row} has no {name}"));
        let text = |value: &Option<String>, name: &str| {
            value.clone().ok_or_else(|| anyhow!("row {row} has no {name}"))
        };
        let carrier = text(&carrier[row], "carrier")?;
        let origin = text(&origin[row], "origin")?;
        let month = require(&month[row], "month")?;
        let day = require(&day[row], "day")?;
        let hour = require(&hour[row], "hour")?;
        let minute = require(&minute[row], "minute")?;
        let scheduled = require(&time[row], "time_hour")? + minute * MINUTE;
        let departed = departure_delay[row].map(|delay| (add_minutes(scheduled, delay), delay));
        let landed = match (departed, air[row], arrival_delay[row]) {
            (Some((left, _)), Some(air), Some(delay)) => Some((left + (air + TAXI_MINUTES) * MINUTE, delay)),
            _ => None,
        };
        flights.push(Flight {
            id: format!(
                "{carrier}{}-{origin}-{month:02}{day:02}-{hour:02}{minute:02}",
                require(&number[row], "flight")?
            ),
            month: u32::try_from(month)?,
            hour,
            day_of_week: day_of_week(month, day),
            carrier,
            tail: tail[row].clone(),
            origin,
            dest: text(&dest[row], "dest")?,
            distance: distance[row].ok_or_else(|| anyhow!("row {row} has no distance"))?,
            scheduled,
            departed,
            landed,
        });
    }
    Ok(flights)
}

fn read_weather(table: &ParquetTable) -> Result<Vec<Weather>> {
    let origin = table.strings("origin")?;
    let at = table.times("time_hour")?;
    let columns = WEATHER_COLUMNS
        .iter()
        .map(|name| table.numbers(name))
        .collect::<Result<Vec<_>>>()?;
    let row = |row: usize| {
        let origin = origin[row]
            .clone()
            .ok_or_else(|| anyhow!("row {row} has no origin"))?;
        let at = at[row].ok_or_else(|| anyhow!("row {row} has no time_hour"))?;
        Ok(Weather {
            origin,
            at,
            values: columns.iter().map(|column| column[row]).collect(),
        })
    };
    (0..table.rows()).map(row).collect()
}

fn read_planes(table: &ParquetTable) -> Result<Vec<Plane>> {
    let tail = table.strings("tailnum")?;
    let built = table.integers("year")?;
    let seats = table.integers("seats")?;
    let engines = table.integers("engines")?;
    let row = |row: usize| {
        let tail = tail[row]
            .clone()
            .ok_or_else(|| anyhow!("row {row} has no tailnum"))?;
        Ok(Plane {
            tail,
            built: built[row],
            seats: seats[row],
            engines: engines[row],
        })
    };
    (0..table.rows()).map(row).collect()
}

/// The timestamp `minutes` after `at`. Delays are whole minutes.
#[allow(clippy::cast_possible_truncation)]
fn add_minutes(at: i64, minutes: f64) -> i64 {
    at + minutes as i64 * MINUTE
}

/// Monday is 0. The first of January 2013 was a Tuesday.
fn day_of_week(month: i64, day: i64) -> i64 {
    const DAYS_BEFORE: [i64; 12] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
    let before = usize::try_from(month - 1)
        .ok()
        .and_then(|index| DAYS_BEFORE.get(index))
        .copied()
        .unwrap_or(0);
    (before + day) % 7
}

/// A Parquet file in memory.
pub struct ParquetTable {
    batch: RecordBatch,
}

impl ParquetTable {
    /// Reads a Parquet file.
    pub fn read(path: &Path) -> Result<Self> {
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        let reader = ParquetRecordBatchReaderBuilder::try_new(file)?.build()?;
        let schema = reader.schema();
        let batches = reader.collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            batch: concat_batches(&schema, &batches)?,
        })
    }

    pub fn rows(&self) -> usize {
        self.batch.num_rows()
    }

    fn column(&self, name: &str, data_type: &DataType) -> Result<arrow_array::ArrayRef> {
        let column = self
            .batch
            .column_by_name(name)
            .ok_or_else(|| anyhow!("the file has no column `{name}`"))?;
        Ok(cast(column, data_type)?)
    }

    fn integers(&self, name: &str) -> Result<Vec<Option<i64>>> {
        Ok(self
            .column(name, &DataType::Int64)?
            .as_primitive::<Int64Type>()
            .iter()
            .collect())
    }

    /// A column as floating-point numbers.
    pub fn numbers(&self, name: &str) -> Result<Vec<Option<f64>>> {
        Ok(self
            .column(name, &DataType::Float64)?
            .as_primitive::<Float64Type>()
            .iter()
            .collect())
    }

    /// A column as timestamps in microseconds.
    pub fn times(&self, name: &str) -> Result<Vec<Option<i64>>> {
        let micros = self.column(
            name,
            &DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        )?;
        Ok(micros.as_primitive::<TimestampMicrosecondType>().iter().collect())
    }

    /// A column as strings.
    pub fn strings(&self, name: &str) -> Result<Vec<Option<String>>> {
        let column = self.column(name, &DataType::Utf8)?;
        Ok(column
            .as_string::<i32>()
            .iter()
            .map(|text| text.map(str::to_owned))
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_year_2013_was_a_tuesday() {
        assert_eq!(day_of_week(1, 1), 1);
        assert_eq!(day_of_week(12, 31), 1);
        assert_eq!(day_of_week(7, 4), 3);
    }
}
