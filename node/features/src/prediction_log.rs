//! Reads the prediction log of a deployment, ordered by the day of the event time, and within a day by arrival.
//!
//! A flush has a record with the same key in each group that got some of its rows. The reader scans all groups and merges them.

mod freshness;
mod lookup;
mod versions;

use std::collections::{BTreeMap, VecDeque};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_state::monitoring::monitor::PredictionRecord;
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::registry::{VersionId, VersionSpec};
use covey_state::serving::labels::{EffectiveLabel, LabelRule};
use covey_state::time_span::DAY;
use covey_state::{GroupId, Key, Record, Timestamp};
use futures::future::{BoxFuture, try_join_all};

use self::freshness::Freshness;
pub use self::lookup::{fresh_layout, layout, pin, prediction_records, records_in};
pub use self::versions::LoggedVersions;

/// The number of records that are read from a group at once; each has a part of one flush.
const PAGE_RECORDS: usize = 4;
/// Limit for the size of the pages of all groups; a flush has at most 4 MiB.
pub const PAGE_BYTES: u64 = 16 << 20;
/// How the warning about a training set from a sampled log begins.
pub const SAMPLED_LOG_WARNING: &str = "the prediction log is a sample";
/// Begins the warning about features that some predictions of a training set have not logged.
pub const UNLOGGED_WARNING: &str = "some predictions lack features";

/// The part of a prediction log to read.
#[derive(Debug, Clone)]
pub struct PredictionLogRange {
    pub deployment: String,
    /// The earliest event time.
    pub from: Timestamp,
    /// The exclusive end of the time range.
    pub until: Timestamp,
    /// The groups to read, each with its last visible log index, for predictions as well as labels.
    pub through: BTreeMap<GroupId, u64>,
    /// The rule that decides each prediction's label.
    pub rule: LabelRule,
}

/// The day, flush number and ordinal of a record, by which a log is ordered. Before a log is spread, the number is a log index.
pub(crate) type RecordPosition = (Timestamp, u64, u32);

/// The unread part of a prediction log.
pub struct Reader {
    keeps_fingerprints: bool,
    range: PredictionLogRange,
    cursors: Vec<Cursor>,
    /// The position of the last returned record.
    position: RecordPosition,
    /// The first record that is not read; `None` for the end of the time range.
    end: Option<RecordPosition>,
    versions: LoggedVersions,
    freshness: Freshness,
}

/// The unread records of one group.
struct Cursor {
    group: GroupId,
    /// The last visible log index.
    through: u64,
    /// Where the next page begins; `None` after the last page.
    next: Option<RecordPosition>,
    buffered: VecDeque<(RecordPosition, ServedRows)>,
}

/// Predictions with their labels.
#[derive(Debug, Clone, PartialEq)]
pub struct LabelledRows {
    /// The predictions.
    pub rows: ServedRows,
    /// For each prediction its label, if it is known.
    pub labels: Vec<Option<EffectiveLabel>>,
    /// When the first of them expires.
    pub expires_at: Timestamp,
}

impl Reader {
    /// Begins with the first day.
    pub fn new(range: PredictionLogRange) -> Self {
        let first = (range.from.floor_to(DAY), 0, 0);
        let cursor = |(group, through): (&GroupId, &u64)| Cursor {
            group: *group,
            through: *through,
            next: Some(first),
            buffered: VecDeque::new(),
        };
        Self {
            keeps_fingerprints: false,
            cursors: range.through.iter().map(cursor).collect(),
            range,
            position: first,
            end: None,
            versions: LoggedVersions::default(),
            freshness: Freshness::default(),
        }
    }

    /// The class names of a version whose labels have been read.
    pub fn classes(&self, version: &VersionId) -> &[String] {
        self.versions.classes(version)
    }

    /// A version whose labels have been read; `None` if it was deleted.
    pub fn version(&self, version: &VersionId) -> Option<&VersionSpec> {
        self.versions.get(version)
    }

    /// Limits a new reader to the records from `start` until before `end`; `None` stands for an end of the time range.
    pub fn between(mut self, start: Option<RecordPosition>, end: Option<RecordPosition>) -> Self {
        for cursor in &mut self.cursors {
            cursor.next = start.or(cursor.next);
        }
        self.end = end;
        self
    }

    /// The position of the record with the last returned predictions.
    pub const fn position(&self) -> RecordPosition {
        self.position
    }

    /// Also returns the column with the fingerprints, which users do not see.
    #[must_use]
    pub const fn with_fingerprints(mut self) -> Self {
        self.keeps_fingerprints = true;
        self
    }

    /// The next predictions, at least one; `None` at the end.
    pub async fn next(&mut self, ctx: &Context, caller: &Caller) -> Result<Option<ServedRows>, Failure> {
        Ok(self.next_located(ctx, caller).await?.map(|(rows, _)| rows))
    }

    /// The next predictions with their labels.
    pub fn next_labelled<'a>(
        &'a mut self,
        ctx: &'a Context,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<Option<LabelledRows>, Failure>> {
        Box::pin(async move {
            let Some((rows, groups)) = self.next_located(ctx, caller).await? else {
                return Ok(None);
            };
            let deployment = &self.range.deployment;
            let records =
                lookup::read_located(ctx, caller, deployment, &rows.ids, &groups, &self.freshness).await?;
            let classes = self.versions.load_classes(ctx, caller, &rows.version).await?;
            let mut labels = Vec::with_capacity(rows.len());
            let mut expires_at = Timestamp::MAX;
            for (record, group) in records.into_iter().zip(&groups) {
                // Without its record, the prediction has just expired or been erased, and its label is unknown.
                let Some(PredictionRecord::Served(prediction)) = record else {
                    labels.push(None);
                    expires_at = Timestamp::MIN;
                    continue;
                };
                let received = prediction.label_as_of(self.range.through[group]);
                labels.push(self.range.rule.effective(received, prediction.at, classes));
                expires_at = expires_at.min(prediction.until);
            }
            Ok(Some(LabelledRows {
                rows,
                labels,
                expires_at,
            }))
        })
    }

    /// The next predictions, with the group of each.
    async fn next_located(
        &mut self,
        ctx: &Context,
        caller: &Caller,
    ) -> Result<Option<(ServedRows, Vec<GroupId>)>, Failure> {
        let mut fills = Vec::new();
        for cursor in &mut self.cursors {
            if cursor.needs_page() {
                fills.push(cursor.fill(ctx, caller, &self.range, self.end, &self.freshness));
            }
        }
        try_join_all(fills).await?;
        let mut next = self.merge_first()?;
        if !self.keeps_fingerprints
            && let Some((rows, _)) = &mut next
        {
            rows.remove_fingerprints();
        }
        Ok(next)
    }

    /// Removes and merges the parts of the first buffered record. Every cursor must have a record or be at its end.
    fn merge_first(&mut self) -> Result<Option<(ServedRows, Vec<GroupId>)>, Failure> {
        let Some(position) = self.cursors.iter().filter_map(Cursor::first).min() else {
            return Ok(None);
        };
        self.position = position;
        let mut parts = Vec::new();
        for cursor in &mut self.cursors {
            if cursor.first() == Some(position)
                && let Some((_, rows)) = cursor.buffered.pop_front()
            {
                parts.push((cursor.group, rows));
            }
        }
        ServedRows::gather(parts).map(Some).ok_or_else(|| {
            let reason = format!("the parts of record {position:?} have different columns");
            Failure::internal("reading a prediction log", reason)
        })
    }
}

impl Cursor {
    fn first(&self) -> Option<RecordPosition> {
        self.buffered.front().map(|(position, _)| *position)
    }

    fn needs_page(&self) -> bool {
        self.buffered.is_empty() && self.next.is_some()
    }

    /// Reads pages until one has visible rows, or none is left.
    async fn fill(
        &mut self,
        ctx: &Context,
        caller: &Caller,
        range: &PredictionLogRange,
        end: Option<RecordPosition>,
        freshness: &Freshness,
    ) -> Result<(), Failure> {
        while self.buffered.is_empty()
            && let Some((day, number, ordinal)) = self.next
        {
            let from = Key::Served(range.deployment.clone(), day, number, ordinal);
            let fresh = freshness.next(caller, self.group);
            let page = ctx
                .groups
                .scan(caller, self.group, from, same_named, PAGE_RECORDS, fresh)
                .await?;
            self.buffer_page(page, range, end);
        }
        Ok(())
    }

    fn buffer_page(
        &mut self,
        page: Vec<(Key, Record)>,
        range: &PredictionLogRange,
        end: Option<RecordPosition>,
    ) {
        let is_last = page.len() < PAGE_RECORDS;
        self.next = None;
        for (key, record) in page {
            let (Key::Served(_, day, number, ordinal), Record::Served(mut rows)) = (key, record) else {
                continue;
            };
            if day >= range.until || end.is_some_and(|end| (day, number, ordinal) >= end) {
                self.next = None;
                return;
            }
            self.next = (!is_last).then_some((day, number, ordinal.saturating_add(1)));
            let is_visible = rows.part.as_ref().map_or(number, |part| part.log_index) <= self.through;
            let in_range = |at: &Timestamp| is_visible && (range.from..range.until).contains(at);
            let mask: Vec<bool> = rows.at.iter().map(in_range).collect();
            rows.retain_by_mask(&mask);
            if !rows.is_empty() {
                self.buffered.push_back(((day, number, ordinal), rows));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader of groups 1 and up, with the last visible index of each.
    fn reader(from: i64, until: i64, through: &[u64]) -> Reader {
        Reader::new(PredictionLogRange {
            deployment: "d".to_owned(),
            from: Timestamp::from_micros(from),
            until: Timestamp::from_micros(until),
            through: (1..).map(GroupId::new).zip(through.iter().copied()).collect(),
            rule: LabelRule::NONE,
        })
    }

    fn record(day: i64, index: u64, hours: &[i64]) -> (Key, Record) {
        let day = Timestamp::from_micros(day * DAY);
        let mut rows = ServedRows::empty_like(VersionId::default(), &[], &[]);
        for hour in hours {
            rows.ids.push(format!("{index}-{hour}"));
            rows.at.push(day.plus_micros(hour * DAY / 24));
            rows.scores.push(0.5);
        }
        (Key::Served("d".to_owned(), day, index, 0), Record::Served(rows))
    }

    /// The parts of a flush of three rows in groups 1 and 2, stored at these log indexes.
    fn parts(flush: u64, indexes: [u64; 2]) -> Vec<(Key, Record)> {
        let (key, record) = record(1, flush, &[1, 2, 3]);
        let parts = ServedRows::try_from(record)
            .unwrap()
            .scatter(&[2, 1, 2].map(GroupId::new));
        let stored = |(mut rows, index): (ServedRows, u64)| {
            rows.part.as_mut().unwrap().log_index = index;
            (key.clone(), Record::Served(rows))
        };
        parts.into_values().zip(indexes).map(stored).collect()
    }

    fn buffer(reader: &mut Reader, cursor: usize, page: Vec<(Key, Record)>) {
        reader.cursors[cursor].buffer_page(page, &reader.range, reader.end);
    }

    fn ids(reader: &mut Reader) -> Vec<String> {
        let records = std::iter::from_fn(|| reader.merge_first().unwrap());
        records.flat_map(|(rows, _)| rows.ids).collect()
    }

    #[test]
    fn only_rows_within_time_range_and_log_index_are_read() {
        let mut bounded = reader(DAY + DAY / 2, 3 * DAY, &[7]);
        assert_eq!(bounded.cursors[0].next, Some((Timestamp::from_micros(DAY), 0, 0)));
        let page = vec![record(1, 5, &[3, 12, 20]), record(2, 8, &[1]), record(3, 6, &[0])];
        buffer(&mut bounded, 0, page);
        assert_eq!(ids(&mut bounded), ["5-12", "5-20"]);
        assert_eq!(bounded.cursors[0].next, None, "the third day is too late");
    }

    #[test]
    fn a_part_starts_at_its_first_record_and_excludes_its_end() {
        let day = Timestamp::from_micros(DAY);
        let mut part = reader(i64::MIN, i64::MAX, &[u64::MAX]).between(Some((day, 1, 0)), Some((day, 3, 0)));
        assert_eq!(part.cursors[0].next, Some((day, 1, 0)));
        buffer(&mut part, 0, (1..5).map(|index| record(1, index, &[1])).collect());
        assert_eq!(ids(&mut part), ["1-1", "2-1"]);
        assert_eq!(part.cursors[0].next, None);
    }

    #[test]
    fn next_page_starts_after_the_last_record_of_a_full_page() {
        let mut all = reader(i64::MIN, i64::MAX, &[u64::MAX]);
        buffer(&mut all, 0, (0..4).map(|index| record(1, index, &[1])).collect());
        let after = (Timestamp::from_micros(DAY), 3, 1);
        assert_eq!((all.cursors[0].next, ids(&mut all).len()), (Some(after), 4));
        buffer(&mut all, 0, vec![record(4, 9, &[1])]);
        assert_eq!(all.cursors[0].next, None, "a page that is not full is the last");
    }

    #[test]
    fn groups_are_merged_in_arrival_order_and_each_has_its_own_log_index() {
        let mut merged = reader(i64::MIN, i64::MAX, &[20, 5]);
        let first = parts(900, [19, 5]);
        let second = parts(901, [20, 6]);
        let earlier = record(1, 7, &[9]);
        buffer(&mut merged, 0, vec![earlier, first[0].clone(), second[0].clone()]);
        buffer(&mut merged, 1, vec![first[1].clone(), second[1].clone()]);
        assert_eq!(ids(&mut merged), ["7-9", "900-1", "900-2", "900-3", "901-2"]);
    }
}
