//! Compares a model's typed columns with those of its original.

use covey_runtime::error::Failure;
use covey_state::Value;
use covey_state::registry::typed::OutputField;

use super::invalid;

/// Returns the largest difference. Floats may differ by `tolerance`, relative to their magnitude plus the usual one of their column.
/// Errors omit the values, which may be PII.
pub(super) fn compare(
    declared: &[OutputField],
    served: &[Vec<Value>],
    expected: &[Vec<Value>],
    tolerance: f64,
) -> Result<f64, Failure> {
    let mut largest = 0.0_f64;
    for ((field, served), expected) in declared.iter().zip(served).zip(expected) {
        let scale = usual_magnitude(expected);
        for (row, (served, expected)) in served
            .iter()
            .map(items)
            .zip(expected.iter().map(items))
            .enumerate()
        {
            let mut is_equal = served.len() == expected.len();
            for (served, expected) in served.iter().zip(&expected).filter(|(one, other)| one != other) {
                let Some((served, expected)) = float(served).zip(float(expected)) else {
                    is_equal = false;
                    continue;
                };
                let difference = (served - expected).abs();
                is_equal &= difference.is_finite() && difference <= tolerance * (expected.abs() + scale);
                largest = largest.max(difference);
            }
            if !is_equal {
                return Err(invalid(format!(
                    "row {row}: output `{}` differs from the original's",
                    field.name
                )));
            }
        }
    }
    Ok(largest)
}

/// The 90th percentile of the magnitudes of a column's floats.
fn usual_magnitude(column: &[Value]) -> f64 {
    let floats = column.iter().flat_map(items).filter_map(|item| float(&item));
    let mut magnitudes: Vec<f64> = floats.map(f64::abs).filter(|it| it.is_finite()).collect();
    magnitudes.sort_unstable_by(f64::total_cmp);
    magnitudes.get(magnitudes.len() * 9 / 10).copied().unwrap_or(0.0)
}

fn items(value: &Value) -> Vec<Value> {
    match value {
        Value::List(list) => list.values().collect(),
        scalar => vec![scalar.clone()],
    }
}

fn float(value: &Value) -> Option<f64> {
    if matches!(value, Value::Float32(_) | Value::Float64(_)) {
        value.as_number()
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use covey_state::DataType;

    use super::*;

    #[test]
    fn only_floats_have_a_tolerance() {
        let field = OutputField {
            name: "item".to_owned(),
            data_type: DataType::Int64,
            shape: Vec::new(),
        };
        let compared = |served, expected| {
            compare(
                std::slice::from_ref(&field),
                &[vec![served]],
                &[vec![expected]],
                0.01,
            )
        };
        assert_eq!(
            compared(Value::Float64(101.0), Value::Float64(100.0)).unwrap(),
            1.0
        );
        for (served, expected) in [
            (Value::Float64(103.0), Value::Float64(100.0)),
            (Value::Int64((1 << 60) + 1), Value::Int64(1 << 60)),
            (
                Value::String("1067".to_owned()),
                Value::String("01067".to_owned()),
            ),
            (Value::Null, Value::Float64(0.0)),
        ] {
            let error = compared(served, expected).unwrap_err().to_string();
            assert!(error.contains("row 0: output `item`"), "{error}");
        }
    }
}
