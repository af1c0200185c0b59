//! Derives a source's state from its record. Pure.

use std::time::Duration;

use covey_files::format_timestamp;
use covey_proto::v1::SourceState;
use covey_state::Timestamp;
use covey_state::rows::source::{Lag, LaneStatus, Source, SourceRecord};
use covey_state::time_span::MINUTE;

use super::session::HEARTBEAT_INTERVAL;

/// The default `lag_max`, in microseconds, unless two poll intervals are longer.
const LAG_MAX_DEFAULT_MICROS: i64 = 5 * MINUTE;
/// A reader that misses this many reports counts as stopped.
const MISSED_REPORTS_MAX: i64 = 3;
/// How late a healthy reader's report can be.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(3);

/// The condition of a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Health {
    /// The error of a reader that failed.
    pub(super) error: Option<String>,
    /// The last report of a reader that has stopped reporting.
    pub(super) silent_since: Option<Timestamp>,
    /// The number of files and partitions that cannot be read.
    pub(super) failed: u64,
    /// The lag of all readers: the sum of their unread items, and the age of the oldest.
    pub(super) lag: Lag,
    /// The lag above which the source is lagging, in microseconds.
    pub(super) lag_max_micros: i64,
}

impl Health {
    /// The condition at `now` of a source with this many lanes.
    pub(super) fn of(record: &SourceRecord, lanes: u32, now: Timestamp) -> Self {
        let source = &record.source;
        let status = &record.status;
        let errors = status.lanes.values().map(|lane| &lane.error);
        let error = errors.chain([&record.trouble]).find(|error| !error.is_empty());
        let heartbeat = i64::try_from(HEARTBEAT_INTERVAL.as_micros()).unwrap_or(i64::MAX);
        let timeout = MISSED_REPORTS_MAX.saturating_mul(source.every_micros.max(heartbeat));
        let last_report = |lane: u32| {
            let reported_at = status.lanes.get(&lane).map(|lane| lane.reported_at);
            reported_at.max(status.declared_at)
        };
        let oldest = (0..lanes).filter_map(last_report).min();
        let mut lag = status.lanes.get(&0).map(|lane| lane.lag).unwrap_or_default();
        for other in status.lanes.range(1..).map(|(_, lane)| lane.lag) {
            lag.pending = lag.pending.saturating_add(other.pending);
            lag.micros = lag.micros.max(other.micros);
        }
        let default = LAG_MAX_DEFAULT_MICROS.max(2 * source.every_micros);
        Self {
            error: error.cloned(),
            silent_since: oldest.filter(|at| at.plus_micros(timeout) < now),
            failed: status.failed_marks,
            lag,
            lag_max_micros: source.options.lag_max_micros.unwrap_or(default),
        }
    }

    /// Whether the lag exceeds its limit.
    pub(super) const fn is_lagging(&self) -> bool {
        self.lag.micros > self.lag_max_micros
    }

    /// The age at `now` of the oldest input that is not stored yet. `None` if that is unknown: a reader has failed, or has not seen all input.
    pub(super) fn unread_age(&self, record: &SourceRecord, lanes: u32, now: Timestamp) -> Option<Duration> {
        if self.error.is_some() || self.silent_since.is_some() || self.failed > 0 {
            return None;
        }
        let mut oldest = now;
        for lane in 0..lanes {
            let report = record.status.lanes.get(&lane)?;
            if report.lag.is_lower_bound {
                return None;
            }
            if report.lag.micros > 0 || is_overdue(&record.source, report, now) {
                oldest = oldest.min(report.reported_at.plus_micros(-report.lag.micros));
            }
        }
        Some(Self::age(oldest, now))
    }

    /// The time from `at` to `now`; zero if `at` is later.
    pub(super) fn age(at: Timestamp, now: Timestamp) -> Duration {
        let micros = now.micros().saturating_sub(at.micros());
        Duration::from_micros(u64::try_from(micros).unwrap_or(0))
    }

    /// The most severe state that applies.
    pub(super) const fn state(&self) -> SourceState {
        if self.error.is_some() || self.silent_since.is_some() {
            SourceState::Stopped
        } else if self.failed > 0 {
            SourceState::Degraded
        } else if self.is_lagging() {
            SourceState::Lagging
        } else {
            SourceState::Running
        }
    }

    /// Why the view may differ from its source; empty if there is no known reason.
    pub(super) fn trouble(&self, record: &SourceRecord) -> String {
        if let Some(error) = &self.error {
            return error.clone();
        }
        if let Some(since) = self.silent_since {
            return silence(since);
        }
        let first = record.status.errors.iter().next().map(|(name, error)| {
            let is_partition =
                name.parse::<i32>().is_ok() && record.source.is_topic() && !error.contains("partition");
            if is_partition { format!("partition {name}: {error}") } else { error.clone() }
        });
        match (first, self.failed) {
            (_, 0) => record.status.counts.last_unapplied.clone(),
            (Some(first), 1) => first,
            (Some(first), failed) => format!("{first} (and {} more)", failed - 1),
            (None, failed) => format!("{} cannot be read", parts(record, failed)),
        }
    }
}

/// Whether a reader has missed a report, so that input may have arrived unseen. Only a topic is read between its polls.
pub(super) fn is_overdue(source: &Source, last: &LaneStatus, now: Timestamp) -> bool {
    let pause_micros = if source.is_topic() { 0 } else { source.every_micros };
    let pause = Duration::from_micros(pause_micros.unsigned_abs());
    Health::age(last.reported_at, now) > HEARTBEAT_INTERVAL + pause + REPORT_DELAY_MAX
}

/// Describes a reader that has stopped reporting.
pub(super) fn silence(since: Timestamp) -> String {
    format!(
        "a reader has not reported since {}",
        format_timestamp(since.micros())
    )
}

/// A number of a source's files or partitions, in words.
pub(super) fn parts(record: &SourceRecord, count: u64) -> String {
    let unit = if record.source.is_topic() { "partitions" } else { "files" };
    format!("{count} of its {unit}")
}

#[cfg(test)]
mod tests {
    use covey_state::rows::source::{LagUnit, SourceOptions, SourceStatus};

    use super::*;

    const START: Timestamp = Timestamp::from_micros(1_000 * MINUTE);

    /// A topic whose lanes last reported this many minutes after its declaration, with these minutes of lag.
    fn record(lanes: &[(i64, i64)]) -> SourceRecord {
        let lane = |&(minutes, lag): &(i64, i64)| LaneStatus {
            reported_at: START.plus_micros(minutes * MINUTE),
            error: String::new(),
            lag: Lag {
                pending: 10,
                unit: LagUnit::Messages,
                micros: lag * MINUTE,
                is_lower_bound: false,
            },
        };
        SourceRecord {
            source: Source {
                name: "pay".to_owned(),
                view: "pay".to_owned(),
                from: "kafka://broker:9092/pay".to_owned(),
                rename: Default::default(),
                every_micros: MINUTE,
                skip_lost: false,
                options: SourceOptions::default(),
            },
            id: 1,
            revision: 1,
            rows: 0,
            refused: 0,
            read_at: None,
            trouble: String::new(),
            unreadable: String::new(),
            owner: None,
            status: SourceStatus {
                declared_at: Some(START),
                lanes: (0..).zip(lanes.iter().map(lane)).collect(),
                ..SourceStatus::default()
            },
        }
    }

    fn after(minutes: i64, record: &SourceRecord) -> Health {
        Health::of(record, 2, START.plus_micros(minutes * MINUTE))
    }

    #[test]
    fn source_is_stopped_when_any_lane_misses_three_reports() {
        let one_silent = record(&[(10, 0), (6, 0)]);
        assert_eq!(after(9, &one_silent).state(), SourceState::Running);
        assert_eq!(after(10, &one_silent).state(), SourceState::Stopped);
        let never_started = record(&[(10, 0)]);
        assert_eq!(after(10, &never_started).silent_since, Some(START));
    }

    #[test]
    fn lag_sums_unread_messages_and_takes_the_oldest() {
        let mut record = record(&[(1, 2), (1, 6)]);
        let health = after(1, &record);
        assert_eq!((health.lag.pending, health.lag.micros), (20, 6 * MINUTE));
        assert_eq!(health.state(), SourceState::Lagging);
        record.source.options.lag_max_micros = Some(6 * MINUTE);
        assert_eq!(after(1, &record).state(), SourceState::Running);
    }

    #[test]
    fn unread_input_ages_after_its_report_and_is_unknown_without_one() {
        let age =
            |record: &SourceRecord| after(2, record).unread_age(record, 2, START.plus_micros(2 * MINUTE));
        assert_eq!(age(&record(&[(2, 0), (2, 0)])), Some(Duration::ZERO));
        assert_eq!(age(&record(&[(2, 0), (1, 0)])), Some(Duration::from_secs(60)));
        assert_eq!(age(&record(&[(1, 6), (2, 3)])), Some(Duration::from_secs(420)));
        assert_eq!(age(&record(&[(1, 0)])), None);
    }

    #[test]
    fn failed_partition_degrades_the_source_and_is_named() {
        let mut record = record(&[(1, 0), (1, 0)]);
        record.status.failed_marks = 2;
        record.status.errors = [("3".to_owned(), "offset 7 is gone".to_owned())].into();
        let health = after(1, &record);
        assert_eq!(health.state(), SourceState::Degraded);
        assert_eq!(
            health.trouble(&record),
            "partition 3: offset 7 is gone (and 1 more)"
        );
    }
}
