//! Validates the settings of a monitor, when it is declared or replayed.

use super::{DriftReference, Monitor, SEGMENT_COLUMNS_MAX, STATISTICS};
use crate::catalog::window::WINDOW_MICROS_MAX;
use crate::machine::rejection::Rejection;
use crate::machine::validation::{check_limit, check_text, ensure};
use crate::time_span::{MINUTE, format_time_span};

/// Maximum number of windows retained per deployment.
pub const RETAINED_WINDOWS_MAX: u64 = 10_000;
/// Maximum number of features that a monitor watches by name.
const WATCHED_MAX: usize = 1_000;

impl Monitor {
    /// Validates the thresholds, segments and reference. The window length must be valid.
    pub fn check_comparison(&self) -> Result<(), Rejection> {
        check_limit(self.watch.len(), WATCHED_MAX, "watched features of a monitor")?;
        self.watch
            .iter()
            .try_for_each(|feature| check_text("watch", feature))?;
        for statistic in STATISTICS {
            let Some(threshold) = (statistic.threshold)(self) else {
                continue;
            };
            ensure(threshold.is_finite() && threshold > 0.0, statistic.field, || {
                format!("{threshold} is not above zero")
            })?;
        }
        check_segments(&self.segments)?;
        if let Some(reference) = self.reference {
            check_reference(reference, self.window_micros)?;
        }
        let share = self.drift_share;
        ensure(share > 0.0 && share <= 1.0, "drift_share", || {
            format!("{share} is not above 0 and at most 1")
        })
    }
}

/// Validates a window length.
pub fn check_window(field: &str, micros: i64) -> Result<(), Rejection> {
    ensure((MINUTE..=WINDOW_MICROS_MAX).contains(&micros), field, || {
        format!(
            "{} is not a window from 1m to {}",
            format_time_span(micros),
            format_time_span(WINDOW_MICROS_MAX)
        )
    })
}

fn check_segments(columns: &[String]) -> Result<(), Rejection> {
    check_limit(columns.len(), SEGMENT_COLUMNS_MAX, "segment columns of a monitor")?;
    for (position, column) in columns.iter().enumerate() {
        check_text("segments", column)?;
        ensure(!column.is_empty() && !column.contains('='), "segments", || {
            format!("`{column}` is not a column name; list columns without values, such as `country`")
        })?;
        ensure(!columns[..position].contains(column), "segments", || {
            format!("`{column}` is listed twice")
        })?;
    }
    Ok(())
}

fn check_reference(reference: DriftReference, window_micros: i64) -> Result<(), Rejection> {
    let window = format_time_span(window_micros);
    match reference {
        DriftReference::Period { from, until } => {
            let last = until.floor_to(window_micros);
            ensure(from <= last.plus_micros(-window_micros), "reference", || {
                let from = from.micros();
                let until = until.micros();
                format!(
                    "the period from {from}us until {until}us does not contain a whole window of {window}"
                )
            })
        }
        DriftReference::Previous { offset_micros } => {
            let offset = format_time_span(offset_micros);
            let windows = offset_micros / window_micros;
            ensure(
                windows > 0 && offset_micros % window_micros == 0,
                "reference.previous",
                || format!("{offset} is not a positive multiple of the window, {window}"),
            )?;
            ensure(
                windows.unsigned_abs() < RETAINED_WINDOWS_MAX,
                "reference.previous",
                || {
                    format!(
                        "{offset} is {windows} windows of {window}, but only {RETAINED_WINDOWS_MAX} are retained"
                    )
                },
            )
        }
    }
}
