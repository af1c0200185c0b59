//! The calendars of windows and grids.

use covey_state::Timestamp;
use covey_state::catalog::calendar::{Calendar, PeriodLength};

use crate::convert::InvalidField;
use crate::v1;
use crate::v1::spine::GridSpine;

impl TryFrom<v1::Calendar> for Calendar {
    type Error = InvalidField;

    fn try_from(wire: v1::Calendar) -> Result<Self, InvalidField> {
        let calendar = Self {
            months: wire.months,
            micros: wire.length_micros,
            time_zone: (!wire.time_zone.is_empty()).then_some(wire.time_zone),
            anchor: wire.anchor_micros.map(Timestamp::from_micros),
        };
        calendar.validate().map_err(invalid)?;
        Ok(calendar)
    }
}

impl From<Calendar> for v1::Calendar {
    fn from(calendar: Calendar) -> Self {
        Self {
            months: calendar.months,
            length_micros: calendar.micros,
            time_zone: calendar.time_zone.unwrap_or_default(),
            anchor_micros: calendar.anchor.map(Timestamp::micros),
        }
    }
}

impl GridSpine {
    /// A grid with only its periods set. They are on a calendar if they are months, or have a time zone or an anchor.
    ///
    /// # Errors
    /// The invalid field and the reason.
    pub fn with_periods(
        period: PeriodLength,
        every: Option<PeriodLength>,
        time_zone: Option<String>,
        anchor: Option<&str>,
    ) -> Result<Self, InvalidField> {
        let every = every.unwrap_or(period);
        if period.months == 0 && every.months == 0 && time_zone.is_none() && anchor.is_none() {
            return Ok(Self {
                every_micros: every.micros,
                period_micros: period.micros,
                ..Self::default()
            });
        }
        let calendar = Calendar::declared(period, time_zone, anchor).map_err(invalid)?;
        let every_periods = every.in_periods(period).ok_or_else(|| {
            InvalidField::new(
                "every",
                format!("{every} is not a multiple of the period, {period}, as it must be on a calendar"),
            )
        })?;
        Ok(Self {
            calendar: Some(calendar.into()),
            every_periods,
            ..Self::default()
        })
    }
}

fn invalid((field, reason): (&str, String)) -> InvalidField {
    InvalidField::new(field, reason)
}
