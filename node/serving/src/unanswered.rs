//! Rows for which the model has no answer.
//!
//! Invariant: NaN is never given as a prediction: its row is refused with a reason, or the whole request, as it asked for.

use covey_ml::Frame;
use covey_ml::frame::ColumnValues;
use covey_registry::scorer::Answers;
use covey_runtime::error::Failure;
use covey_runtime::metrics::ModelFault;
use covey_runtime::rows::quoted;

use super::loaded::Loaded;

/// The most inputs that a reason names.
const NAMED_MAX: usize = 5;

/// For each row the reason why the model has no answer for it, and an empty text for the others; nothing if there are none. All answers
/// for such a row become NaN.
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

/// How many of so many rows have an answer.
pub(super) fn answered(rows: usize, reasons: &[String]) -> u64 {
    let refused = reasons.iter().filter(|reason| !reason.is_empty()).count();
    (rows - refused) as u64
}

/// The refusal of a request that does not want a reason for each row.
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
        0 => format!("{version} answers NaN"),
        few @ ..=NAMED_MAX => format!("{version} answers NaN without {}", quoted(&missing[..few])),
        many => format!(
            "{version} answers NaN without {} and {} more",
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
        assert_eq!(reason("it", &inputs, 0), "it answers NaN without `origin`");
        let many = "it answers NaN without `a`, `b`, `c`, `d`, `e` and 1 more";
        assert_eq!(reason("it", &inputs, 1), many);
    }

    #[test]
    fn the_first_row_without_an_answer_refuses_the_request() {
        assert!(refusal(&[String::new(), String::new()]).is_none());
        let refused = refusal(&[String::new(), "it answers NaN".to_owned()]).unwrap();
        assert_eq!(refused.to_string(), "rows is invalid: it answers NaN, in row 1");
    }
}
