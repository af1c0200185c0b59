//! The `grid` of a dataset's spine in YAML.

use covey_proto::v1::spine::GridSpine;
use covey_state::TimeSpan;
use covey_state::catalog::calendar::PeriodLength;
use covey_state::jobs::dataset::{self, LabelFunction};
use schemars::JsonSchema;
use serde::Deserialize;

/// The origins, horizons and label of a forecast.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct GridDefinition {
    period: PeriodLength,
    horizons: Vec<u32>,
    every: Option<PeriodLength>,
    /// Makes the periods those of a local calendar.
    time_zone: Option<String>,
    /// A date or a local time at which some period of the calendar begins.
    anchor: Option<String>,
    function: Option<String>,
    delay: Option<TimeSpan>,
    skip_empty: Option<bool>,
    skip_inactive: Option<bool>,
}

impl GridDefinition {
    /// The validated spine over a view and a time range in microseconds.
    pub(super) fn spine(self, view: String, from: i64, until: i64) -> Result<GridSpine, String> {
        let periods =
            GridSpine::with_periods(self.period, self.every, self.time_zone, self.anchor.as_deref());
        let periods = periods.map_err(|error| error.within("grid").within("spine").to_string())?;
        let spine = GridSpine {
            view,
            from_micros: from,
            until_micros: until,
            horizons: self.horizons,
            function: self
                .function
                .unwrap_or_else(|| LabelFunction::Sum.name().to_owned()),
            delay_micros: self.delay.map_or(0, TimeSpan::micros),
            skip_empty: self.skip_empty.unwrap_or_default(),
            skip_inactive: self.skip_inactive.unwrap_or_default(),
            ..periods
        };
        match dataset::GridSpine::try_from(spine.clone()) {
            Ok(_) => Ok(spine),
            Err(error) => Err(error.within("spine").to_string()),
        }
    }
}
