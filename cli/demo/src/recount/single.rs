//! Views that are read back row by row: outcomes, weather and planes.

use std::collections::BTreeMap;

use super::expected::{Cell, ExpectedRow, ExpectedView};
use crate::flights::{Flight, Plane, WEATHER_COLUMNS, Year};
use crate::rows::day_name;

/// The index of the wind speed among the weather's columns, and the view's upper limit for it. The data has one hour with a wind
/// speed of 1,048 miles per hour, which the cluster must reject.
const WIND_SPEED: usize = 3;
const WIND_SPEED_MAX: f64 = 200.0;

/// The expected content of each view.
pub(super) fn expected_views(year: &Year) -> [ExpectedView; 3] {
    [outcomes(year), weather(year), planes(year)]
}

/// Every flight that landed, with its schedule and whether it was late.
fn outcomes(year: &Year) -> ExpectedView {
    let row = |flight: &Flight| {
        let late = flight.late()?;
        Some(ExpectedRow {
            key: flight.id.clone(),
            at: None,
            expected: vec![
                Cell::integer(flight.scheduled),
                Cell::text(&flight.origin),
                Cell::text(&flight.dest),
                Cell::text(&flight.carrier),
                flight.tail.as_deref().map_or(Cell::Null, Cell::text),
                Cell::integer(flight.hour),
                Cell::text(day_name(flight)),
                Cell::number(flight.distance),
                Cell::integer(i64::from(late)),
            ],
        })
    };
    ExpectedView {
        service: "recount_flight",
        key: "flight_id",
        columns: names(
            "flight_outcomes",
            &[
                "scheduled_departure",
                "origin",
                "dest",
                "carrier",
                "tailnum",
                "hour",
                "day_of_week",
                "distance",
                "late",
            ],
        ),
        count_column: None,
        rows: year.flights.iter().filter_map(row).collect(),
    }
}

/// The weather of every hour; the last measurement of an hour wins.
fn weather(year: &Year) -> ExpectedView {
    let accepted = year
        .weather
        .iter()
        .filter(|hour| hour.values[WIND_SPEED].is_none_or(|speed| speed <= WIND_SPEED_MAX));
    let hours: BTreeMap<(&str, i64), &Vec<Option<f64>>> = accepted
        .map(|hour| ((hour.origin.as_str(), hour.at), &hour.values))
        .collect();
    let row = |((origin, at), values): ((&str, i64), &Vec<Option<f64>>)| ExpectedRow {
        key: origin.to_owned(),
        // A measurement can be read from the microsecond after its event time.
        at: Some(at + 1),
        expected: values.iter().copied().map(Cell::optional_number).collect(),
    };
    ExpectedView {
        service: "recount_weather",
        key: "origin",
        columns: names("weather", &WEATHER_COLUMNS),
        count_column: None,
        rows: hours.into_iter().map(row).collect(),
    }
}

/// Every registered plane.
fn planes(year: &Year) -> ExpectedView {
    let row = |plane: &Plane| ExpectedRow {
        key: plane.tail.clone(),
        at: None,
        expected: [plane.built, plane.seats, plane.engines]
            .map(Cell::optional_integer)
            .to_vec(),
    };
    ExpectedView {
        service: "recount_plane",
        key: "tailnum",
        columns: names("planes", &["year", "seats", "engines"]),
        count_column: None,
        rows: year.planes.iter().map(row).collect(),
    }
}

fn names(view: &str, columns: &[&str]) -> Vec<String> {
    columns.iter().map(|column| format!("{view}__{column}")).collect()
}
