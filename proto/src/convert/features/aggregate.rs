//! The aggregates of a feature view.

use covey_state::catalog::window::{Aggregate, Function, LIFETIME_MICROS, Tumbling, condition};

use crate::convert::InvalidField;
use crate::v1;

impl TryFrom<v1::Aggregate> for Aggregate {
    type Error = InvalidField;

    fn try_from(aggregate: v1::Aggregate) -> Result<Self, InvalidField> {
        let function = match v1::AggregateFunction::try_from(aggregate.function) {
            Ok(v1::AggregateFunction::Count) => Function::Count,
            Ok(v1::AggregateFunction::Sum) => Function::Sum,
            Ok(v1::AggregateFunction::Mean) => Function::Mean,
            Ok(v1::AggregateFunction::Min) => Function::Min,
            Ok(v1::AggregateFunction::Max) => Function::Max,
            Ok(v1::AggregateFunction::Last) => Function::Last,
            Ok(v1::AggregateFunction::Variance) => Function::Variance,
            Ok(v1::AggregateFunction::Stddev) => Function::Stddev,
            Ok(v1::AggregateFunction::DistinctCount) => Function::DistinctCount,
            Ok(v1::AggregateFunction::Quantile) => Function::Quantile,
            Ok(v1::AggregateFunction::TopK) => Function::TopK,
            Ok(v1::AggregateFunction::LastN) => Function::LastN,
            Ok(v1::AggregateFunction::First) => Function::First,
            Ok(v1::AggregateFunction::TimeSinceLast) => Function::TimeSinceLast,
            Ok(v1::AggregateFunction::TimeSinceFirst) => Function::TimeSinceFirst,
            Ok(v1::AggregateFunction::FirstN) => Function::FirstN,
            Ok(v1::AggregateFunction::LastNDistinct) => Function::LastNDistinct,
            Ok(v1::AggregateFunction::TopShare) => Function::TopShare,
            Ok(v1::AggregateFunction::DecayedSum) => Function::DecayedSum,
            Ok(v1::AggregateFunction::DecayedMean) => Function::DecayedMean,
            Ok(v1::AggregateFunction::Trend) => Function::Trend,
            Ok(v1::AggregateFunction::Skewness) => Function::Skewness,
            Ok(v1::AggregateFunction::Kurtosis) => Function::Kurtosis,
            Ok(v1::AggregateFunction::Unspecified) => {
                return Err(InvalidField::new("function", "no function is given"));
            }
            Err(_) => {
                let reason = format!("`{}` is not a known function", aggregate.function);
                return Err(InvalidField::new("function", reason));
            }
        };
        let conditions = condition::from_text(&aggregate.condition);
        let window_micros = match (aggregate.lifetime, aggregate.window_micros) {
            (false, micros) => micros,
            (true, 0) => LIFETIME_MICROS,
            (true, micros) => {
                let reason = format!("`{micros}` must be 0 for a lifetime window");
                return Err(InvalidField::new("window_micros", reason));
            }
        };
        let count = u16::try_from(aggregate.count)
            .map_err(|_| InvalidField::new("count", format!("`{}` is too large", aggregate.count)))?;
        // One field holds both, because an earlier release would ignore another one and aggregate all values.
        let (count, last) = if function.yields_list() { (count, 0) } else { (0, count) };
        let tumbling = tumbling(&aggregate)?;
        let sliding = Self {
            column: aggregate.column,
            function,
            window_micros,
            offset_micros: aggregate.offset_micros,
            conditions: conditions.map_err(|reason| InvalidField::new("condition", reason))?,
            quantile_permille: permille(aggregate.quantile)?,
            cleared_in: None,
            step_micros: (aggregate.step_micros != 0).then_some(aggregate.step_micros),
            title: (!aggregate.name.is_empty()).then_some(aggregate.name),
            count,
            last,
            half_life_micros: aggregate.half_life_micros,
            tumbling: None,
            dimension: 0,
        };
        Ok(match tumbling {
            Some(tumbling) => sliding.over(tumbling),
            None => sliding,
        })
    }
}

/// The periods of a window on a calendar.
fn tumbling(aggregate: &v1::Aggregate) -> Result<Option<Tumbling>, InvalidField> {
    let v1::Aggregate { periods, lag, .. } = *aggregate;
    let Some(calendar) = &aggregate.calendar else {
        if periods != 0 || lag != 0 {
            return Err(InvalidField::new(
                "period",
                "it is missing, but `periods` and `lag` count periods",
            ));
        }
        return Ok(None);
    };
    if aggregate.window_micros != 0 || aggregate.lifetime || aggregate.offset_micros != 0 {
        return Err(InvalidField::new(
            "period",
            "it replaces `window` and `offset`; use `periods` and `lag`",
        ));
    }
    if periods == 0 {
        return Err(InvalidField::new("periods", "`0` must be at least 1"));
    }
    let calendar = calendar.clone().try_into()?;
    Ok(Some(Tumbling {
        calendar,
        periods,
        lag,
    }))
}

/// Converts a fraction to thousandths. Rejects finer values instead of silently rounding to a different quantile.
fn permille(fraction: f64) -> Result<u16, InvalidField> {
    let thousandths = (fraction * 1_000.0).round();
    let is_exact = (thousandths / 1_000.0 - fraction).abs() < 1e-9;
    if is_exact && (0.0..1_000.0).contains(&thousandths) {
        // The range was checked above.
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        return Ok(thousandths as u16);
    }
    let reason = format!("`{fraction}` must be from 0.001 to 0.999 in steps of 0.001");
    Err(InvalidField::new("quantile", reason))
}

impl From<Aggregate> for v1::Aggregate {
    fn from(aggregate: Aggregate) -> Self {
        let function = match aggregate.function {
            Function::Count => v1::AggregateFunction::Count,
            Function::Sum => v1::AggregateFunction::Sum,
            Function::Mean => v1::AggregateFunction::Mean,
            Function::Min => v1::AggregateFunction::Min,
            Function::Max => v1::AggregateFunction::Max,
            Function::Last => v1::AggregateFunction::Last,
            Function::Variance => v1::AggregateFunction::Variance,
            Function::Stddev => v1::AggregateFunction::Stddev,
            Function::DistinctCount => v1::AggregateFunction::DistinctCount,
            Function::Quantile => v1::AggregateFunction::Quantile,
            Function::TopK => v1::AggregateFunction::TopK,
            Function::LastN => v1::AggregateFunction::LastN,
            Function::First => v1::AggregateFunction::First,
            Function::TimeSinceLast => v1::AggregateFunction::TimeSinceLast,
            Function::TimeSinceFirst => v1::AggregateFunction::TimeSinceFirst,
            Function::FirstN => v1::AggregateFunction::FirstN,
            Function::LastNDistinct => v1::AggregateFunction::LastNDistinct,
            Function::TopShare => v1::AggregateFunction::TopShare,
            Function::DecayedSum => v1::AggregateFunction::DecayedSum,
            Function::DecayedMean => v1::AggregateFunction::DecayedMean,
            Function::Trend => v1::AggregateFunction::Trend,
            Function::Skewness => v1::AggregateFunction::Skewness,
            Function::Kurtosis => v1::AggregateFunction::Kurtosis,
        };
        let lifetime = aggregate.is_lifetime();
        let tumbling = aggregate.tumbling;
        let has_length = !lifetime && tumbling.is_none();
        Self {
            column: aggregate.column,
            function: function.into(),
            window_micros: if has_length { aggregate.window_micros } else { 0 },
            lifetime,
            offset_micros: if tumbling.is_some() { 0 } else { aggregate.offset_micros },
            periods: tumbling.as_ref().map_or(0, |it| it.periods),
            lag: tumbling.as_ref().map_or(0, |it| it.lag),
            calendar: tumbling.map(|it| it.calendar.into()),
            condition: condition::to_text(&aggregate.conditions),
            quantile: f64::from(aggregate.quantile_permille) / 1_000.0,
            step_micros: aggregate.step_micros.unwrap_or(0),
            name: aggregate.title.unwrap_or_default(),
            count: aggregate.count.max(aggregate.last).into(),
            half_life_micros: aggregate.half_life_micros,
        }
    }
}
