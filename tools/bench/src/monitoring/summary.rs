//! Turns the counts of alarms and decisions into named results.

use anyhow::{Context, Result, ensure};

use super::column::Shift;
use super::decisions::Decisions;
use super::drift::Cell;
use super::peers::{self, Job};
use super::scenarios::Scenario;

/// Results by name.
pub(super) type Results = Vec<(String, f64)>;
/// Covey's results in one scenario.
pub(super) type Measured = (Scenario, Vec<Cell>);

/// The worst scenario's rates, followed by those of each scenario, shift and size.
pub(super) fn drift(measured: &[Measured]) -> Results {
    let mut false_alarms = 0.0_f64;
    let mut detection = 1.0_f64;
    let mut detection_min = 1.0_f64;
    let mut details = Results::new();
    for (scenario, cells) in measured {
        let name = scenario.name;
        let required = cells
            .iter()
            .filter(|cell| scenario.must_detect(cell.shift, cell.rows));
        let required: Vec<f64> = required.map(Cell::rate).collect();
        let worst_size = worst_false_alarm_rate(cells);
        let detected = mean(&required);
        false_alarms = false_alarms.max(worst_size);
        detection = detection.min(detected);
        detection_min = required.into_iter().fold(detection_min, f64::min);
        details.push((format!("{name}_false_alarm_rate"), worst_size));
        details.push((format!("{name}_detection_rate"), detected));
        let named = |cell: &Cell| (format!("{name}_{}_rows_{}", cell.shift, cell.rows), cell.rate());
        details.extend(cells.iter().map(named));
    }
    let headline = crate::with_owned_names(vec![
        ("false_alarm_rate", false_alarms),
        ("detection_rate", detection),
        ("detection_rate_worst_shift_and_size", detection_min),
    ]);
    [headline, details].concat()
}

/// The worst scenario's rates, followed by the rates and labels of each scenario.
pub(super) fn decisions(decisions: &Decisions) -> Results {
    let mut results = crate::with_owned_names(vec![
        ("equal_model_rollback_rate", decisions.equal_model_rollback_rate),
        ("equal_model_promotion_rate", decisions.equal_model_promotion_rate),
        ("worse_model_promotion_rate", decisions.worse_model_promotion_rate),
    ]);
    for scenario in &decisions.scenarios {
        let prefix = format!(
            "{}_model_{}_percent",
            scenario.candidate.name(),
            scenario.positive_share * 100.0
        );
        for (name, value) in [
            ("promotion_rate", Some(scenario.promotion_rate)),
            ("rollback_rate", Some(scenario.rollback_rate)),
            ("fixed_sample_labels", Some(scenario.fixed_sample_labels as f64)),
            ("labels_p50", scenario.labels_p50.map(|labels| labels as f64)),
            ("labels_p90", scenario.labels_p90.map(|labels| labels as f64)),
        ] {
            results.extend(value.map(|value| (format!("{prefix}_{name}"), value)));
        }
    }
    results
}

/// Covey's rates on the windows that the libraries score.
pub(super) fn shared_windows(jobs: &[Job]) -> Results {
    let cells: Vec<Vec<Cell>> = jobs.iter().map(|job| job.cells.clone()).collect();
    let mut results = detection_rates("covey_shared", jobs, &cells);
    results.push((
        "covey_shared_false_alarm_rate_mean".to_owned(),
        mean_false_alarm_rate(&cells),
    ));
    results
}

/// A library's rates at default settings and at an equal false-alarm rate, given its scores for each job.
pub(super) fn library(
    name: &str,
    jobs: &[Job],
    scores: &[Vec<(f64, bool)>],
    covey: &[Measured],
) -> Result<Results> {
    ensure!(
        scores.len() == jobs.len(),
        "{name} scored {} of {} jobs",
        scores.len(),
        jobs.len()
    );
    let mut default = Vec::new();
    let mut calibrated = Vec::new();
    for (job, scores) in jobs.iter().zip(scores) {
        let same_scenario = covey.iter().filter(|(scenario, _)| scenario.name == job.scenario);
        let unchanged = same_scenario
            .flat_map(|(_, cells)| cells)
            .find(|cell| cell.shift == Shift::Unchanged && cell.rows == job.rows)
            .with_context(|| format!("{} has no windows of {} rows", job.scenario, job.rows))?;
        let result =
            peers::evaluate(&job.cells, scores, unchanged.rate()).with_context(|| name.to_owned())?;
        default.push(result.default);
        calibrated.push(result.calibrated);
    }
    let mut results = vec![
        (
            format!("{name}_default_false_alarm_rate"),
            worst_false_alarm_rate(&default.concat()),
        ),
        (
            format!("{name}_default_false_alarm_rate_mean"),
            mean_false_alarm_rate(&default),
        ),
    ];
    results.extend(detection_rates(&format!("{name}_default"), jobs, &default));
    results.extend(detection_rates(&format!("{name}_calibrated"), jobs, &calibrated));
    Ok(results)
}

/// The detection rate of each scenario and of the worst one, and their mean. The jobs of a scenario are adjacent.
fn detection_rates(prefix: &str, jobs: &[Job], cells: &[Vec<Cell>]) -> Results {
    let pairs: Vec<(&Job, &Vec<Cell>)> = jobs.iter().zip(cells).collect();
    let mut results = Results::new();
    for scenario in pairs.chunk_by(|one, next| one.0.scenario == next.0.scenario) {
        let rates: Vec<f64> = scenario
            .iter()
            .flat_map(|(_, cells)| &cells[1..])
            .map(Cell::rate)
            .collect();
        if !rates.is_empty() {
            results.push((
                format!("{prefix}_{}_detection_rate", scenario[0].0.scenario),
                mean(&rates),
            ));
        }
    }
    let rates: Vec<f64> = results.iter().map(|(_, rate)| *rate).collect();
    results.push((format!("{prefix}_detection_rate_mean"), mean(&rates)));
    results.push((
        format!("{prefix}_detection_rate"),
        rates.into_iter().fold(1.0, f64::min),
    ));
    results
}

fn worst_false_alarm_rate(cells: &[Cell]) -> f64 {
    let unchanged = cells.iter().filter(|cell| cell.shift == Shift::Unchanged);
    unchanged.map(Cell::rate).fold(0.0, f64::max)
}

fn mean_false_alarm_rate(jobs: &[Vec<Cell>]) -> f64 {
    mean(&jobs.iter().map(|cells| cells[0].rate()).collect::<Vec<_>>())
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

#[cfg(test)]
mod tests {
    use super::super::scenarios;
    use super::*;

    #[test]
    fn headline_rates_are_those_of_the_worst_scenario_and_ignore_small_shifts() {
        let cell = |rows, shift, alarms| Cell {
            rows,
            shift,
            windows: 8,
            alarms,
        };
        let unchanged = Shift::Unchanged;
        let half = Shift::Mean(0.5);
        let first = vec![
            cell(250, unchanged, 1),
            cell(1_000, unchanged, 0),
            cell(250, half, 4),
            cell(1_000, half, 8),
            cell(250, Shift::Mean(0.1), 0),
        ];
        let all = scenarios::all();
        let results = drift(&[
            (all[0], first),
            (all[1], vec![cell(250, unchanged, 0), cell(250, half, 8)]),
        ]);
        let headline: Vec<f64> = results[..3].iter().map(|(_, value)| *value).collect();
        assert_eq!(headline, [0.125, 0.75, 0.5]);
        assert!(results.contains(&("continuous_mean_0.1_rows_250".to_owned(), 0.0)));
    }
}
