//! Rows for which the model has no prediction.
//!
//! Invariant: NaN is returned as a prediction only beside typed columns. Otherwise, either the row or the whole request is rejected.

use covey_ml::Frame;
use covey_ml::frame::ColumnValues;
use covey_registry::scorer::ModelScores;
use covey_runtime::error::Failure;
use covey_runtime::metrics::ModelFault;
use covey_runtime::rows::quoted;

use crate::replicas::loaded::LoadedVersion;

/// The maximum number of inputs listed in a reason.
const LISTED_INPUTS_MAX: usize = 5;

/// One reason per row, empty for rows with a prediction; no reasons at all if no row failed. Sets all outputs of a failed row to
/// NaN.
pub(crate) fn reasons(loaded: &LoadedVersion, inputs: &Frame, scores: &mut ModelScores) -> Vec<String> {
    let rows = 0..scores.predictions.len();
    let failed: Vec<usize> = rows
        .filter(|row| !loaded.model.has_prediction(scores, *row))
        .collect();
    if failed.is_empty() {
        return Vec::new();
    }
    let faults = failed.len() as u64;
    loaded.record_faults(ModelFault::NotANumber, faults);
    let width = loaded.model.outputs().len();
    let mut reasons = vec![String::new(); scores.predictions.len()];
    let hint = match loaded.model.algorithm() {
        "pipeline" => " (the original rejects unknown categories or missing values)",
        _ => "",
    };
    for row in failed {
        scores.predictions[row] = f64::NAN;
        scores.outputs[row * width..(row + 1) * width].fill(f64::NAN);
        reasons[row] = reason(&loaded.name(), inputs, row) + hint;
    }
    reasons
}

/// For a model with typed columns, whose prediction may be NaN, whether each row was served. Empty for other models.
pub(crate) fn has_result(scores: &ModelScores, has_succeeded: impl Fn(usize) -> bool) -> Vec<bool> {
    let rows = scores.columns.first().map_or(0, Vec::len);
    (0..rows).map(has_succeeded).collect()
}

/// The number of rows that have a prediction.
pub(crate) fn count_succeeded(rows: usize, reasons: &[String]) -> u64 {
    let rejected = reasons.iter().filter(|reason| !reason.is_empty()).count();
    (rows - rejected) as u64
}

/// The error for a request that is not in row-by-row mode.
pub(crate) fn first_error(reasons: &[String]) -> Option<Failure> {
    let (row, reason) = reasons
        .iter()
        .enumerate()
        .find(|(_, reason)| !reason.is_empty())?;
    Some(Failure::invalid("rows", format!("{reason}, in row {row}")))
}

fn reason(version: &str, inputs: &Frame, row: usize) -> String {
    let is_missing = |values: &ColumnValues| match values {
        ColumnValues::Float(numbers) => numbers[row].is_nan(),
        ColumnValues::Text(strings) => strings.at(row).is_none(),
    };
    let columns = inputs.columns().iter();
    let missing = columns.filter(|column| is_missing(&column.values));
    let missing: Vec<&str> = missing.map(|column| column.name.as_str()).collect();
    match missing.len() {
        0 => format!("{version} returns NaN"),
        few @ ..=LISTED_INPUTS_MAX => format!("{version} returns NaN without {}", quoted(&missing[..few])),
        many => format!(
            "{version} returns NaN without {} and {} more",
            quoted(&missing[..LISTED_INPUTS_MAX]),
            many - LISTED_INPUTS_MAX
        ),
    }
}

#[cfg(test)]
mod tests {
    use covey_ml::frame::Column;

    use super::*;

    #[test]
    fn the_missing_inputs_are_named() {
        let column = |name: &str| Column::float(name, vec![1.0, f64::NAN]);
        let origin = Column::text("origin", vec![None, Some("JFK".to_owned())]);
        let names = ["a", "b", "c", "d", "e", "f"];
        let columns = names.into_iter().map(column).chain([origin]);
        let inputs = Frame::new(columns.collect()).unwrap();
        assert_eq!(reason("it", &inputs, 0), "it returns NaN without `origin`");
        let many = "it returns NaN without `a`, `b`, `c`, `d`, `e` and 1 more";
        assert_eq!(reason("it", &inputs, 1), many);
    }

    #[test]
    fn first_failed_row_rejects_the_request() {
        assert!(first_error(&[String::new(), String::new()]).is_none());
        let error = first_error(&[String::new(), "it returns NaN".to_owned()]).unwrap();
        assert_eq!(error.to_string(), "rows is invalid: it returns NaN, in row 1");
    }
}
