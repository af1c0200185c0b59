//! Maps a LightGBM objective to its output transform.

use covey_ml::forest::transform::Transform;

use super::text::{Fields, excerpt, unsupported, words};
use crate::error::Result;
use crate::model::OutputSemantics;

/// The maximum length of the line, which has a name and at most two settings.
const LINE_BYTES_MAX: usize = 1_024;

/// Returns the transform from raw scores to predictions. A model trained with a custom objective returns raw scores.
pub(super) fn read(head: &Fields<'_>, outputs: usize) -> Result<(Transform, OutputSemantics)> {
    let line = head.get("objective").unwrap_or("custom");
    if line.len() > LINE_BYTES_MAX {
        return Err(unsupported(format!("the objective {}", excerpt(line))));
    }
    let name = words(line).next().unwrap_or("custom");
    let square = words(line).any(|word| word == "sqrt");
    let (transform, meaning) = match name {
        "regression" | "regression_l1" | "huber" | "quantile" | "fair" | "mape" if square => {
            (Transform::Square, OutputSemantics::Numbers)
        }
        // Others ignore it, but some old versions took the exponential of the square.
        _ if square => {
            return Err(unsupported(format!(
                "`reg_sqrt` and the objective {}",
                excerpt(name)
            )));
        }
        "regression" | "regression_l1" | "huber" | "quantile" | "fair" | "mape" | "lambdarank"
        | "rank_xendcg" | "custom" => (Transform::Identity, OutputSemantics::Numbers),
        "poisson" | "gamma" | "tweedie" => (Transform::Exponential, OutputSemantics::Numbers),
        "binary" => (logistic(head, line)?, OutputSemantics::Probability),
        "cross_entropy" | "xentropy" => (
            Transform::Logistic { steepness: 1.0 },
            OutputSemantics::Probability,
        ),
        "cross_entropy_lambda" | "xentlambda" => (Transform::Softplus, OutputSemantics::Numbers),
        "multiclass" => (Transform::Softmax, OutputSemantics::Classes),
        "multiclassova" => (logistic(head, line)?, OutputSemantics::Classes),
        _ => return Err(unsupported(format!("the objective {}", excerpt(name)))),
    };
    let declared = match name {
        "custom" => outputs,
        "multiclass" | "multiclassova" => {
            let classes = setting(line, "num_class").and_then(|classes| classes.parse().ok());
            classes.ok_or_else(|| head.corrupt("objective", "it has no num_class"))?
        }
        _ => 1,
    };
    if declared != outputs {
        let reason = format!("it has {declared} outputs and the trees have {outputs}");
        return Err(head.corrupt("objective", reason));
    }
    Ok((transform, meaning))
}

/// The logistic function with the `sigmoid` of the objective.
fn logistic(head: &Fields<'_>, line: &str) -> Result<Transform> {
    let steepness = setting(line, "sigmoid").and_then(decimal);
    match steepness {
        Some(steepness) if steepness.is_finite() && steepness > 0.0 => Ok(Transform::Logistic { steepness }),
        _ => Err(head.corrupt("objective", "its sigmoid is not a positive number")),
    }
}

/// The last setting of that name: `binary sigmoid:1`.
fn setting<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let settings = words(line).filter_map(|word| word.split_once(':'));
    let found = settings.filter(|(key, _)| *key == name).last();
    found.map(|(_, value)| value)
}

/// Parses a number digit by digit, as LightGBM does for settings. The result can be one ULP off the nearest float.
fn decimal(text: &str) -> Option<f64> {
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    // LightGBM writes six digits. Up to fifteen, all intermediate values are exact.
    let digits = whole.len() + fraction.len();
    let exponent: i32 = exponent.parse().ok()?;
    if digits > 15 || exponent.abs() > 15 {
        return None;
    }
    let integer = |digits: &str| match digits {
        "" => Some(0.0),
        _ => digits.parse::<u64>().ok().map(|value| value as f64),
    };
    let power = |exponent: usize| (0..exponent).fold(1.0, |power, _| power * 10.0);
    let value = integer(whole)? + integer(fraction)? / power(fraction.len());
    let scale = power(exponent.unsigned_abs() as usize);
    Some(if exponent < 0 { value / scale } else { value * scale })
}
