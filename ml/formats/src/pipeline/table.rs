//! Functions that are given as tables: category lookups and interpolated curves.

use super::file::{self, Curve};

/// Maps categories to numbers. Entries are sorted by category.
#[derive(Debug, Clone)]
pub(super) struct Lookup {
    pub column: usize,
    strings: Vec<(String, f64)>,
    numbers: Vec<(f64, f64)>,
    missing: f64,
    unknown: f64,
}

impl Lookup {
    /// Sorts the entries and rejects duplicates.
    pub(super) fn new(file: file::Lookup) -> Result<Lookup, String> {
        let or_nan = |value: Option<f64>| value.unwrap_or(f64::NAN);
        let strings = file.strings.into_iter().map(|(key, value)| (key, or_nan(value)));
        let mut strings: Vec<(String, f64)> = strings.collect();
        strings.sort_by(|one, other| one.0.cmp(&other.0));
        // Adding 0 normalizes -0.
        let numbers = file
            .numbers
            .into_iter()
            .map(|(key, value)| (key + 0.0, or_nan(value)));
        let mut numbers: Vec<(f64, f64)> = numbers.collect();
        numbers.sort_by(|one, other| one.0.total_cmp(&other.0));
        check_unique(&strings)?;
        check_unique(&numbers)?;
        Ok(Lookup {
            column: file.column,
            strings,
            numbers,
            missing: or_nan(file.missing),
            unknown: or_nan(file.unknown),
        })
    }

    pub(super) fn string(&self, category: Option<&str>) -> f64 {
        let Some(category) = category else {
            return self.missing;
        };
        let found = self
            .strings
            .binary_search_by(|(key, _)| key.as_str().cmp(category));
        found.map_or(self.unknown, |index| self.strings[index].1)
    }

    pub(super) fn number(&self, category: f64) -> f64 {
        if category.is_nan() {
            return self.missing;
        }
        let found = self
            .numbers
            .binary_search_by(|(key, _)| key.total_cmp(&(category + 0.0)));
        found.map_or(self.unknown, |index| self.numbers[index].1)
    }
}

impl Curve {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.points.is_empty() {
            return Err("`points` is empty".to_owned());
        }
        match self.points.windows(2).find(|pair| pair[0].0 >= pair[1].0) {
            Some(pair) => Err(format!(
                "`points` must ascend, but {} follows {}",
                pair[1].0, pair[0].0
            )),
            None => Ok(()),
        }
    }

    /// Evaluates a curve that passed [`Curve::check`], like `numpy.interp`.
    pub(super) fn at(&self, value: f64) -> f64 {
        if value.is_nan() {
            return value;
        }
        let next = self.points.partition_point(|(x, _)| *x <= value);
        let (x, y) = self.points[next.saturating_sub(1)];
        match self.points.get(next) {
            Some((next_x, next_y)) if value > x => (next_y - y) / (next_x - x) * (value - x) + y,
            _ => y,
        }
    }
}

fn check_unique<K: PartialEq + std::fmt::Debug>(sorted: &[(K, f64)]) -> Result<(), String> {
    match sorted.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        Some(pair) => Err(format!("category {:?} occurs twice", pair[0].0)),
        None => Ok(()),
    }
}
