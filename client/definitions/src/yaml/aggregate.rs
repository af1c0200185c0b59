//! The `aggregates` of a feature view in YAML. An entry with `per` or `series` stands for several.

use covey_proto::v1;
use covey_state::TimeSpan;
use covey_state::catalog::calendar::{Calendar, PeriodLength};
use covey_state::catalog::window::{Aggregate, Function, LIFETIME_MICROS};
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;
use super::schema::aliases;

/// The most categories of `per`, and the most windows of a `series`.
const EXPANDED_MAX: usize = 100;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = aliases("count", &["k", "n", "last"]))]
pub(super) struct AggregateDefinition {
    pub(super) column: String,
    pub(super) function: Function,
    /// Required without `period`.
    window: Option<WindowLength>,
    offset: Option<TimeSpan>,
    /// Makes it a window over periods of a calendar, by default the current one up to the read time.
    period: Option<PeriodLength>,
    time_zone: Option<String>,
    /// A date or a local time at which some period begins.
    anchor: Option<String>,
    /// The number of periods.
    periods: Option<u32>,
    /// By how many periods the last of them precedes the current one.
    lag: Option<u32>,
    #[serde(rename = "where", default, deserialize_with = "empty_is_default")]
    condition: String,
    quantile: Option<f64>,
    #[serde(alias = "k", alias = "n", alias = "last")]
    count: Option<u16>,
    half_life: Option<TimeSpan>,
    step: Option<TimeSpan>,
    #[serde(default, deserialize_with = "empty_is_default")]
    name: String,
    /// Declares one aggregate for each of these values of a column.
    per: Option<Categories>,
    /// Declares this many consecutive windows, the latest first.
    series: Option<u32>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Categories {
    column: String,
    values: Vec<serde_json::Value>,
}

/// A duration or `lifetime`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(extend("pattern" = "^([0-9]+(ms|s|m|h|d|D|w|W)|lifetime)$"))]
struct WindowLength(i64);

impl TryFrom<String> for WindowLength {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.as_str() {
            "lifetime" => Ok(Self(LIFETIME_MICROS)),
            _ => text.parse().map(|span: TimeSpan| Self(span.micros())),
        }
    }
}

impl AggregateDefinition {
    pub(super) fn to_wire(&self) -> Result<Vec<v1::Aggregate>, String> {
        self.expand()
            .map_err(|reason| format!("aggregate over `{}`: {reason}", self.column))
    }

    fn expand(&self) -> Result<Vec<v1::Aggregate>, String> {
        let mut all = vec![self.message()?];
        if let Some(count) = self.series {
            all = series(&all[0], count)?;
        }
        if let Some(categories) = &self.per {
            let each = all.iter().map(|it| categories.expand(it));
            all = each.collect::<Result<Vec<_>, _>>()?.concat();
        }
        // The round trip normalizes the condition, so that it compares equal to the stored one.
        let normalize = |message: &v1::Aggregate| {
            let mut aggregate = parse(message)?;
            aggregate.step_micros = aggregate.step_micros.or(aggregate.fitting_step());
            Ok(aggregate.into())
        };
        all.iter().map(normalize).collect()
    }

    fn message(&self) -> Result<v1::Aggregate, String> {
        let calendar = match (self.period, &self.window) {
            (Some(period), _) => {
                let calendar = Calendar::declared(period, self.time_zone.clone(), self.anchor.as_deref());
                Some(
                    calendar
                        .map_err(|(field, reason)| format!("`{field}` is invalid: {reason}"))?
                        .into(),
                )
            }
            (None, None) => return Err("missing field `window`; give it a `window` or a `period`".to_owned()),
            (None, Some(_)) if self.time_zone.is_some() || self.anchor.is_some() => {
                return Err("`time_zone` and `anchor` need a `period` instead of a `window`".to_owned());
            }
            (None, Some(_)) => None,
        };
        let plain = Aggregate::new(
            &self.column,
            self.function,
            self.window.as_ref().map_or(0, |it| it.0),
        );
        Ok(v1::Aggregate {
            condition: self.condition.clone(),
            quantile: self.quantile.unwrap_or(0.0),
            step_micros: self.step.map_or(0, TimeSpan::micros),
            offset_micros: self.offset.map_or(0, TimeSpan::micros),
            name: self.name.clone(),
            count: self.count.unwrap_or(0).into(),
            half_life_micros: self.half_life.map_or(0, TimeSpan::micros),
            periods: self.periods.unwrap_or(calendar.is_some().into()),
            lag: self.lag.unwrap_or(0),
            calendar,
            ..v1::Aggregate::from(plain)
        })
    }
}

impl Categories {
    /// An aggregate for each value, which follows its name.
    fn expand(&self, all: &v1::Aggregate) -> Result<Vec<v1::Aggregate>, String> {
        check_count("per.values", self.values.len())?;
        let name = parse(all)?.name();
        let column = self.column.replace('"', "\"\"");
        let mut expanded = Vec::new();
        for value in &self.values {
            let (text, literal) = match value {
                serde_json::Value::String(text) => (text.clone(), format!("'{}'", text.replace('\'', "''"))),
                serde_json::Value::Number(_) | serde_json::Value::Bool(_) => {
                    (value.to_string(), value.to_string())
                }
                _ => {
                    return Err(format!(
                        "`{value}` of `per.values` is not a string, a number or a boolean"
                    ));
                }
            };
            let own = format!("\"{column}\" = {literal}");
            expanded.push(v1::Aggregate {
                name: format!("{name}_{text}"),
                condition: if all.condition.is_empty() {
                    own
                } else {
                    format!("{} and {own}", all.condition)
                },
                ..all.clone()
            });
        }
        Ok(expanded)
    }
}

/// Consecutive windows, numbered from 0, of which each ends where the previous one begins.
fn series(latest: &v1::Aggregate, count: u32) -> Result<Vec<v1::Aggregate>, String> {
    check_count("series", count as usize)?;
    if latest.lifetime {
        return Err("a `lifetime` window has no earlier one, so it cannot have a `series`".to_owned());
    }
    let name = parse(latest)?.name();
    let window = |position: u32| v1::Aggregate {
        name: format!("{name}_{position}"),
        offset_micros: latest
            .offset_micros
            .saturating_add(latest.window_micros.saturating_mul(position.into())),
        lag: latest.lag.saturating_add(latest.periods.saturating_mul(position)),
        ..latest.clone()
    };
    Ok((0..count).map(window).collect())
}

fn check_count(field: &str, count: usize) -> Result<(), String> {
    if (1..=EXPANDED_MAX).contains(&count) {
        return Ok(());
    }
    Err(format!(
        "`{field}` declares {count} aggregates, but may declare 1 to {EXPANDED_MAX}"
    ))
}

fn parse(message: &v1::Aggregate) -> Result<Aggregate, String> {
    Aggregate::try_from(message.clone()).map_err(|error| error.to_string())
}
