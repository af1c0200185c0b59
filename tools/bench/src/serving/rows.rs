//! Rows to score. Each is derived from its number, so that every call is distinct and all servers get the same rows.

use std::fmt::Write as _;

use covey_client::TableBuilder;
use covey_proto::v1;
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

/// The inputs of the flights example's LightGBM model.
pub(super) const INPUTS: usize = 16;
/// The inputs that are stored features of a place; the last one comes with the request.
pub(super) const FEATURES: usize = INPUTS - 1;
/// The places that have features.
const PLACES: u64 = 1_000;
/// The rows of the training set.
const EXAMPLES: u64 = 200_000;
/// The event time of their features: the beginning of 2024, in microseconds.
const EVENT_TIME: i64 = 1_704_067_200_000_000;

/// The inputs of a row.
pub(super) fn inputs(number: u64) -> [f64; INPUTS] {
    let mut rng = SmallRng::seed_from_u64(number);
    std::array::from_fn(|_| rng.gen_range(0.0..100.0))
}

/// A request's entity key and request-time input. The input is unique, so that no prediction comes from a cache.
pub(super) fn request_row(number: u64) -> (String, f64) {
    #[allow(clippy::cast_precision_loss)] // The count is exact in an f64.
    let distance = 100.0 + number as f64 * 1e-3;
    (name(number % PLACES), distance)
}

fn name(place: u64) -> String {
    format!("place-{place}")
}

/// The name of a stored feature.
pub(super) fn feature(position: usize) -> String {
    format!("m{position}")
}

/// The features of all places, for Covey.
pub(super) fn table() -> v1::Table {
    let rows: Vec<[f64; INPUTS]> = (0..PLACES).map(inputs).collect();
    let names: Vec<String> = (0..PLACES).map(name).collect();
    let mut table = TableBuilder::default().texts("place", names.iter().map(String::as_str));
    for position in 0..FEATURES {
        table = table.numbers(&feature(position), rows.iter().map(|row| Some(row[position])));
    }
    table.times("event_time", rows.iter().map(|_| EVENT_TIME)).build()
}

/// The same as CSV, for Feast.
pub(super) fn csv() -> String {
    let header: Vec<String> = (0..FEATURES).map(feature).collect();
    let mut text = format!("place,{}\n", header.join(","));
    for place in 0..PLACES {
        let values = inputs(place).map(|value| value.to_string());
        let _ = writeln!(text, "{},{}", name(place), values[..FEATURES].join(","));
    }
    text
}

/// Labeled request rows as CSV.
pub(super) fn examples() -> String {
    let mut text = "place,distance,at,late\n".to_owned();
    for number in 0..EXAMPLES {
        let (place, distance) = request_row(number);
        let features = inputs(number % PLACES);
        let noise = inputs(number);
        let is_late = noise[FEATURES] < (features[0] + features[1]) / 4.0;
        let _ = writeln!(
            text,
            "{place},{distance},2024-06-01T00:00:00Z,{}",
            u8::from(is_late)
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_distinct_and_identical_in_both_stores() {
        assert!(inputs(1) != inputs(2) && request_row(0) != request_row(PLACES));
        let csv = csv();
        let line: Vec<&str> = csv.lines().nth(8).unwrap().split(',').collect();
        let (place, _) = request_row(7);
        assert_eq!(line[0], place);
        let column = &table().columns[FEATURES];
        let stored = covey_client::number(&column.values[7]);
        assert_eq!(line[FEATURES].parse().ok(), stored);
    }
}
