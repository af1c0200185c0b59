//! The parts that all charts of the report share: the size, the axis of months, and the marks of events.

use std::fmt::Write;

use super::chaos::{DemoEventKind, Event};
use super::period::Period;
use super::tally::FIRST_MONTH;
use super::timeline::{mid_month, month_name, month_start};

/// The size of a chart, in SVG units.
pub(super) const WIDTH: f64 = 960.0;
pub(super) const HEIGHT: f64 = 320.0;
pub(super) const LEFT: f64 = 56.0;
pub(super) const RIGHT: f64 = 16.0;
pub(super) const TOP: f64 = 56.0;
pub(super) const BOTTOM: f64 = 34.0;
/// Marks that are closer together share a line.
const MARK_SPACING_MIN: f64 = 48.0;

/// The horizontal axis from April to the end of the period, with the events in that time.
pub(super) struct Frame {
    marks: Vec<(f64, DemoEventKind)>,
    period: Period,
}

/// A time in the unit of the charts: days since the beginning of the year.
#[allow(clippy::cast_precision_loss)]
pub(super) fn days(at_micros: i64) -> f64 {
    (at_micros - month_start(1)) as f64 / 86_400e6
}

/// The label of an event's mark; empty for events without one.
const fn mark_label(what: DemoEventKind) -> &'static str {
    match what {
        DemoEventKind::Killed => "kill",
        DemoEventKind::Restarted => "restart",
        DemoEventKind::Joined => "join",
        DemoEventKind::Removed => "removal",
        DemoEventKind::Retrained => "retrained",
        DemoEventKind::CaughtUp | DemoEventKind::Leaving => "",
    }
}

impl Frame {
    /// A frame with marks for these events.
    pub(super) fn new(events: &[Event], period: Period) -> Self {
        let marked = events.iter().filter(|event| !mark_label(event.what).is_empty());
        Self {
            marks: marked.map(|event| (days(event.at_micros), event.what)).collect(),
            period,
        }
    }

    /// The horizontal position of a day, clamped to the axis.
    pub(super) fn x(&self, day: f64) -> f64 {
        let from = days(month_start(FIRST_MONTH));
        let until = days(self.period.end());
        LEFT + (day.clamp(from, until) - from) / (until - from) * (WIDTH - LEFT - RIGHT)
    }

    /// The labels of the months below the chart.
    pub(super) fn months(&self) -> String {
        let mut svg = String::new();
        for month in FIRST_MONTH..=self.period.last_month() {
            let _ = write!(
                svg,
                "<text x=\"{:.1}\" y=\"{}\" class=\"tick middle\">{}</text><line x1=\"{left:.1}\" x2=\"{left:.1}\" \
                 y1=\"{TOP}\" y2=\"{}\" class=\"grid\"/>",
                self.x(days(mid_month(month))),
                HEIGHT - 12.0,
                month_name(month),
                HEIGHT - BOTTOM,
                left = self.x(days(month_start(month))),
            );
        }
        svg
    }

    /// The marks: a labelled line for each event in the cluster, a triangle for each retraining.
    pub(super) fn marks(&self) -> String {
        let mut svg = String::new();
        let mut last = f64::NEG_INFINITY;
        for (day, what) in &self.marks {
            let x = self.x(*day);
            let bottom = HEIGHT - BOTTOM;
            if *what == DemoEventKind::Retrained {
                let _ = write!(
                    svg,
                    "<path d=\"M{x:.1} {:.1}l5 9h-10z\" class=\"retrained\"><title>retrained</title></path>",
                    bottom - 9.0
                );
                continue;
            }
            let raised = if x - last < MARK_SPACING_MIN { 13.0 } else { 0.0 };
            last = x;
            let _ = write!(
                svg,
                "<line x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{TOP}\" y2=\"{bottom}\" class=\"mark\"/><text x=\"{x:.1}\" \
                 y=\"{:.1}\" class=\"word middle\">{}</text>",
                TOP - 6.0 - raised,
                mark_label(*what)
            );
        }
        svg
    }
}

/// Escapes text for HTML and SVG.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_marked_on_the_time_axis() {
        let event = |month, what| Event {
            at_micros: mid_month(month),
            what,
            text: String::new(),
        };
        let frame = Frame::new(
            &[
                event(5, DemoEventKind::Killed),
                event(6, DemoEventKind::Restarted),
                event(7, DemoEventKind::CaughtUp),
                event(8, DemoEventKind::Removed),
                event(9, DemoEventKind::Retrained),
            ],
            Period::Full,
        );
        let svg = frame.marks();
        assert_eq!(svg.matches("class=\"mark\"").count(), 3);
        assert_eq!(svg.matches("class=\"retrained\"").count(), 1);
        for word in ["kill", "restart", "removal"] {
            assert!(svg.contains(word), "{word}");
        }
        assert!(frame.x(days(month_start(FIRST_MONTH))) - LEFT < 1e-9);
    }
}
