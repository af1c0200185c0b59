//! Rows for which the model has no prediction.
//!
//! Invariant: NaN is never returned as a prediction. Depending on the request, either the row or the whole request is rejected.

use covey_ml::Frame;
use covey_ml::frame::ColumnValues;
use covey_registry::scorer::Answers;
use covey_runtime::error::Failure;
use covey_runtime::metrics::ModelFault;
use covey_runtime::rows::quoted;

use super::loaded::Loaded;

/// The maximum number of inputs listed in a reason.
const NAMED_MAX: usize = 5;

/// One reason per row, empty for rows with a prediction; no reasons at all if no row failed. Sets all outputs of a failed row to
/// NaN.
pub(super) fn reasons(loaded: &Loaded, inputs: &Frame, answers: &mut Answers) -> Vec<String> {
    let rows = 0..answers.predictions.len();
    let lacking: Vec<usize> = rows
        .filter(|row| !loaded.model.has_answered(answers, *row))
        .collect();
    if lacking.is_empty() {
        return Vec::new();
    }
    let faults = lacking.len() as u64;
    loaded.count(ModelFault::NotANumber, faults);
    let width = loaded.model.outputs().len();
    let mut reasons = vec![String::new(); answers.predictions.len()];
    for row in lacking {
        answers.predictions[row] = f64::NAN;
        answers.all[row * width..(row + 1) * width].fill(f64::NAN);
        reasons[row] = reason(&loaded.name(), inputs, row);
    }
    reasons
}

/// The number of rows that have a prediction.
pub(super) fn answered(rows: usize, reasons: &[String]) -> u64 {
    let refused = reasons.iter().filter(|reason| !reason.is_empty()).count();
    (rows - refused) as u64
}

/// The error for a request that is not in row-by-row mode.
pub(super) fn refusal(reasons: &[String]) -> Option<Failure> {
    let (row, reason) = reasons
        .iter()
        .enumerate()
        .find(|(_, reason)| !reason.is_empty())?;
    Some(Failure::invalid("rows", format!("{reason}, in row {row}")))
}

fn reason(version: &str, inputs: &Frame, row: usize) -> String {
    let is_missing = |values: &ColumnValues| match values {
        ColumnValues::Float(numbers) => numbers[row].is_nan(),
        ColumnValues::Text(texts) => texts.at(row).is_none(),
    };
    let columns = inputs.columns().iter();
    let missing = columns.filter(|column| is_missing(&column.values));
    let missing: Vec<&str> = missing.map(|column| column.name.as_str()).collect();
    match missing.len() {
        0 => format!("{version} returns NaN"),
        few @ ..=NAMED_MAX => format!("{version} returns NaN without {}", quoted(&missing[..few])),
        many => format!(
            "{version} returns NaN without {} and {} more",
            quoted(&missing[..NAMED_MAX]),
            many - NAMED_MAX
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
    fn the_first_row_without_an_answer_refuses_the_request() {
        assert!(refusal(&[String::new(), String::new()]).is_none());
        let refused = refusal(&[String::new(), "it returns NaN".to_owned()]).unwrap();
        assert_eq!(refused.to_string(), "rows is invalid: it returns NaN, in row 1");
    }
}
