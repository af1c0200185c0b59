//! Covey's false alarms and detections: its profiles, counts and scores at default settings, on simulated windows.

use std::fmt::Write;

use anyhow::Result;
use covey_ml::{
    Column, ColumnValues, DriftReport, FeatureSpec, Frame, ProfileCounts, ReferenceProfile, StringValues,
    Thresholds, Verdict,
};
use rand::SeedableRng;

use super::column::{Distribution, Random, Shift};
use super::scenarios::{REFERENCE_ROWS, Scenario};

/// The windows of one size and shift, and how many of them were flagged.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Cell {
    pub(super) rows: usize,
    pub(super) shift: Shift,
    pub(super) windows: usize,
    pub(super) alarms: usize,
}

impl Cell {
    pub(super) fn rate(&self) -> f64 {
        self.alarms as f64 / self.windows as f64
    }
}

/// One reference of a scenario, and the source of its windows.
pub(super) struct Simulation {
    scenario: Scenario,
    profile: ReferenceProfile,
    random: Random,
}

impl Simulation {
    /// Draws and profiles a reference. Also returns its values of the column that shifts affect.
    pub(super) fn new(scenario: Scenario, seed: u64) -> Result<(Simulation, Vec<f64>)> {
        let mut random = Random::seed_from_u64(seed);
        let values = scenario
            .distribution
            .draw(Shift::Unchanged, REFERENCE_ROWS, &mut random);
        let (frame, predictions) = complete(&scenario, &values, &mut random)?;
        let spec = |column: &Column| match column.values {
            ColumnValues::Float(_) => FeatureSpec::numeric(column.name.as_str()),
            ColumnValues::Text(_) => FeatureSpec::categorical(column.name.as_str()),
        };
        let features: Vec<FeatureSpec> = frame.columns().iter().map(spec).collect();
        let profile = ReferenceProfile::build(&features, &frame, &predictions)?;
        Ok((
            Simulation {
                scenario,
                profile,
                random,
            },
            values,
        ))
    }

    /// Scores new windows, and passes the affected column of each to `observe`.
    pub(super) fn run(
        &mut self,
        rows: usize,
        shift: Shift,
        windows: usize,
        mut observe: impl FnMut(&[f64]),
    ) -> Result<Cell> {
        let distribution = self.scenario.distribution;
        let mut alarms = 0;
        for _ in 0..windows {
            let values = distribution.draw(shift, rows, &mut self.random);
            observe(&values);
            let (frame, predictions) = complete(&self.scenario, &values, &mut self.random)?;
            let mut counts = ProfileCounts::zero(&self.profile);
            counts.observe(&self.profile, &frame, &predictions)?;
            let report = covey_ml::score(&self.profile, &counts, &Thresholds::default())?;
            alarms += usize::from(is_alarm(&report, distribution, shift));
        }
        Ok(Cell {
            rows,
            shift,
            windows,
            alarms,
        })
    }
}

/// Runs every size and shift of a scenario. Each seed gives one reference, and the references share the windows equally.
pub(super) fn measure(scenario: Scenario, seeds: &[u64]) -> Result<Vec<Cell>> {
    let simulations = seeds.iter().map(|seed| Ok(Simulation::new(scenario, *seed)?.0));
    let mut simulations: Vec<Simulation> = simulations.collect::<Result<_>>()?;
    let mut cells = Vec::new();
    for size in scenario.sizes {
        for shift in [&[Shift::Unchanged][..], scenario.material, scenario.graded].concat() {
            let wanted = if shift == Shift::Unchanged { size.unchanged } else { size.shifted };
            let each = wanted.div_ceil(seeds.len());
            let mut alarms = 0;
            for simulation in &mut simulations {
                alarms += simulation.run(size.rows, shift, each, |_| {})?.alarms;
            }
            cells.push(Cell {
                rows: size.rows,
                shift,
                windows: each * seeds.len(),
                alarms,
            });
        }
    }
    Ok(cells)
}

/// Without a shift, any drifted column is an alarm. With one, only the affected column is.
pub(super) fn is_alarm(report: &DriftReport, distribution: Distribution, shift: Shift) -> bool {
    let has_drifted = if shift == Shift::Unchanged {
        report.prediction.drifted || report.features.iter().any(|feature| feature.drifted)
    } else if distribution.is_score() {
        report.prediction.drifted
    } else {
        report.features[0].drifted
    };
    has_drifted && report.verdict != Verdict::TooFewRows
}

/// The features and predictions of some rows, given the column that shifts affect. The other columns never change.
fn complete(scenario: &Scenario, values: &[f64], random: &mut Random) -> Result<(Frame, Vec<f64>)> {
    let distribution = scenario.distribution;
    let rows = values.len();
    let uniform = Distribution::Uniform.draw(Shift::Unchanged, rows, random);
    let (first, predictions) = if distribution.is_score() {
        (ColumnValues::Float(uniform), values.to_vec())
    } else {
        (column_values(distribution, values)?, uniform)
    };
    let mut columns = vec![Column {
        name: "x0".to_owned(),
        values: first,
    }];
    for position in 1..scenario.features {
        let values = distribution.draw(Shift::Unchanged, rows, random);
        columns.push(Column {
            name: format!("x{position}"),
            values: column_values(distribution, &values)?,
        });
    }
    Ok((Frame::new(columns)?, predictions))
}

fn column_values(distribution: Distribution, values: &[f64]) -> Result<ColumnValues> {
    if !distribution.is_categorical() {
        return Ok(ColumnValues::Float(values.to_vec()));
    }
    let mut names = StringValues::with_capacity(values.len());
    let mut name = String::new();
    for value in values {
        name.clear();
        write!(name, "m{}", *value as u32)?;
        names.push(value.is_finite().then_some(name.as_str()));
    }
    Ok(ColumnValues::Text(names))
}

#[cfg(test)]
mod tests {
    use super::super::scenarios;
    use super::*;

    #[test]
    fn the_blind_spots_are_detected_and_unchanged_windows_are_not_flagged() {
        for (name, shift) in [
            ("zero_inflated", Shift::NonZero(1.0)),
            ("5000_categories", Shift::NewCategories(1.0)),
            ("score_0.2_percent", Shift::Factor(4.0)),
        ] {
            let scenario = scenarios::all().into_iter().find(|it| it.name == name).unwrap();
            let (mut simulation, _) = Simulation::new(scenario, 1).unwrap();
            let mut alarms = |shift| simulation.run(250, shift, 20, |_| {}).unwrap().alarms;
            assert_eq!(alarms(shift), 20, "{name}");
            assert!(alarms(Shift::Unchanged) <= 1, "{name}");
        }
    }
}
