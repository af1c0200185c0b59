//! Reads the prediction log of a deployment, ordered by the day of the event time, and within a day by arrival.

use std::collections::{BTreeMap, VecDeque};

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_state::labels::{EffectiveLabel, LabelRule};
use covey_state::monitor::PredictionRecord;
use covey_state::prediction_log::ServedRows;
use covey_state::registry::VersionId;
use covey_state::window::DAY;
use covey_state::{Key, Record, Timestamp};

/// The number of records that are read at once; each has the predictions of at most one flush.
const PAGE_RECORDS: usize = 4;
/// Limit for the size of such a page; a flush has at most 4 MiB.
pub const PAGE_BYTES: u64 = 16 << 20;
/// The number of labels that are looked up at once.
const LABEL_BATCH_SIZE: usize = 1_000;

/// The part of a prediction log to read.
#[derive(Debug, Clone)]
pub struct PredictionLogRange {
    /// The deployment.
    pub deployment: String,
    /// The earliest event time.
    pub from: Timestamp,
    /// The exclusive end of the time range.
    pub until: Timestamp,
    /// The last visible log index, for predictions as well as labels.
    pub through: u64,
    /// The rule that decides each prediction's label.
    pub rule: LabelRule,
}

/// The day, log index and ordinal of a record, by which a log is ordered.
pub(crate) type RecordPosition = (Timestamp, u64, u32);

/// The unread part of a prediction log.
pub struct Reader {
    range: PredictionLogRange,
    /// The key with which the next page begins; `None` after the last page.
    next: Option<Key>,
    buffered: VecDeque<ServedRows>,
    /// The position of each buffered record, and that of the last returned one.
    positions: VecDeque<RecordPosition>,
    position: RecordPosition,
    /// The first record that is not read; `None` for the end of the time range.
    end: Option<RecordPosition>,
    classes: VersionClasses,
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

/// The class names of model versions, each read once.
#[derive(Debug, Default)]
pub struct VersionClasses(BTreeMap<VersionId, Vec<String>>);

impl VersionClasses {
    /// The class names of a version; empty if it has none or was deleted.
    pub async fn load(
        &mut self,
        ctx: &Context,
        caller: &Caller,
        version: &VersionId,
    ) -> Result<&[String], Failure> {
        if !self.0.contains_key(version) {
            let group = ctx.groups.group_of_name(&version.model);
            let key = Key::ModelVersion(version.model.clone(), version.number);
            let classes = match ctx
                .groups
                .get(caller, group, key, Consistency::Linearizable)
                .await?
            {
                Some(Record::ModelVersion(stored)) => stored.spec.classes,
                _ => Vec::new(),
            };
            self.0.insert(version.clone(), classes);
        }
        Ok(self.loaded(version))
    }

    /// The class names of a version that was loaded before.
    pub fn loaded(&self, version: &VersionId) -> &[String] {
        self.0.get(version).map(Vec::as_slice).unwrap_or_default()
    }
}

/// The records of these prediction ids, in the same order.
pub async fn prediction_records(
    ctx: &Context,
    caller: &Caller,
    deployment: &str,
    ids: &[String],
) -> Result<Vec<Option<PredictionRecord>>, Failure> {
    let group = ctx.groups.group_of_name(deployment);
    let mut found = Vec::with_capacity(ids.len());
    for ids in ids.chunks(LABEL_BATCH_SIZE) {
        let keys: Vec<Key> = ids
            .iter()
            .map(|id| Key::Prediction(deployment.to_owned(), id.clone()))
            .collect();
        let records = ctx
            .groups
            .get_many(caller, group, keys, Consistency::Linearizable)
            .await?;
        found.extend(
            records
                .into_iter()
                .map(|record| PredictionRecord::try_from(record?).ok()),
        );
    }
    Ok(found)
}

impl Reader {
    /// Begins with the first day.
    pub fn new(range: PredictionLogRange) -> Self {
        let first = range.from.floor_to(DAY);
        Self {
            next: Some(Key::Served(range.deployment.clone(), first, 0, 0)),
            range,
            buffered: VecDeque::new(),
            positions: VecDeque::new(),
            position: (first, 0, 0),
            end: None,
            classes: VersionClasses::default(),
        }
    }

    /// The class names of a version whose labels have been read.
    pub fn classes(&self, version: &VersionId) -> &[String] {
        self.classes.loaded(version)
    }

    /// Limits a new reader to the records from `start` until before `end`; `None` stands for an end of the time range.
    pub(crate) fn between(mut self, start: Option<RecordPosition>, end: Option<RecordPosition>) -> Self {
        if let Some((day, index, ordinal)) = start {
            self.next = Some(Key::Served(self.range.deployment.clone(), day, index, ordinal));
        }
        self.end = end;
        self
    }

    /// The position of the record with the last returned predictions.
    pub(crate) const fn position(&self) -> RecordPosition {
        self.position
    }

    /// The next predictions, at least one; `None` at the end.
    pub async fn next(&mut self, ctx: &Context, caller: &Caller) -> Result<Option<ServedRows>, Failure> {
        loop {
            if let Some(rows) = self.buffered.pop_front() {
                self.position = self.positions.pop_front().unwrap_or(self.position);
                return Ok(Some(rows));
            }
            let Some(from) = self.next.take() else {
                return Ok(None);
            };
            let group = ctx.groups.group_of_name(&self.range.deployment);
            let page = ctx
                .groups
                .scan(
                    caller,
                    group,
                    from,
                    same_named,
                    PAGE_RECORDS,
                    Consistency::Linearizable,
                )
                .await?;
            self.buffer_page(page);
        }
    }

    /// The next predictions with their labels.
    pub async fn next_labelled(
        &mut self,
        ctx: &Context,
        caller: &Caller,
    ) -> Result<Option<LabelledRows>, Failure> {
        let Some(rows) = self.next(ctx, caller).await? else {
            return Ok(None);
        };
        let records = prediction_records(ctx, caller, &self.range.deployment, &rows.ids).await?;
        let classes = self.classes.load(ctx, caller, &rows.version).await?;
        let (mut labels, mut expires_at) = (Vec::with_capacity(rows.len()), Timestamp::MAX);
        for record in records {
            // Without its record, the prediction has just expired or been erased, and its label is unknown.
            let Some(PredictionRecord::Served(prediction)) = record else {
                labels.push(None);
                expires_at = Timestamp::MIN;
                continue;
            };
            let received = prediction.label_as_of(self.range.through);
            labels.push(self.range.rule.effective(received, prediction.at, classes));
            expires_at = expires_at.min(prediction.until);
        }
        Ok(Some(LabelledRows {
            rows,
            labels,
            expires_at,
        }))
    }

    fn buffer_page(&mut self, page: Vec<(Key, Record)>) {
        let is_last = page.len() < PAGE_RECORDS;
        for (key, record) in page {
            let (Key::Served(name, day, index, ordinal), Record::Served(mut rows)) = (key, record) else {
                continue;
            };
            if day >= self.range.until || self.end.is_some_and(|end| (day, index, ordinal) >= end) {
                self.next = None;
                return;
            }
            self.next = Some(Key::Served(name, day, index, ordinal + 1));
            let in_range = |at: &Timestamp| {
                index <= self.range.through && (self.range.from..self.range.until).contains(at)
            };
            let mask: Vec<bool> = rows.at.iter().map(in_range).collect();
            rows.retain_by_mask(&mask);
            if !rows.is_empty() {
                self.buffered.push_back(rows);
                self.positions.push_back((day, index, ordinal));
            }
        }
        if is_last {
            self.next = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(from: i64, until: i64, through: u64) -> Reader {
        Reader::new(PredictionLogRange {
            deployment: "d".to_owned(),
            from: Timestamp::from_micros(from),
            until: Timestamp::from_micros(until),
            through,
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

    fn ids(reader: &Reader) -> Vec<&str> {
        let rows = reader.buffered.iter();
        rows.flat_map(|rows| rows.ids.iter().map(String::as_str))
            .collect()
    }

    #[test]
    fn only_rows_within_time_range_and_log_index_are_read() {
        let mut bounded = reader(DAY + DAY / 2, 3 * DAY, 7);
        assert_eq!(
            bounded.next,
            Some(Key::Served("d".to_owned(), Timestamp::from_micros(DAY), 0, 0))
        );
        bounded.buffer_page(vec![
            record(1, 5, &[3, 12, 20]),
            record(2, 8, &[1]),
            record(3, 6, &[0]),
        ]);
        assert_eq!(ids(&bounded), ["5-12", "5-20"]);
        assert_eq!(bounded.next, None, "the third day is too late");
    }

    #[test]
    fn a_part_starts_at_its_first_record_and_excludes_its_end() {
        let day = Timestamp::from_micros(DAY);
        let mut part = reader(i64::MIN, i64::MAX, u64::MAX).between(Some((day, 1, 0)), Some((day, 3, 0)));
        assert_eq!(part.next, Some(Key::Served("d".to_owned(), day, 1, 0)));
        part.buffer_page((1..5).map(|index| record(1, index, &[1])).collect());
        assert_eq!((ids(&part), &part.next), (vec!["1-1", "2-1"], &None));
    }

    #[test]
    fn next_page_starts_after_the_last_record_of_a_full_page() {
        let mut all = reader(i64::MIN, i64::MAX, u64::MAX);
        all.buffer_page((0..4).map(|index| record(1, index, &[1])).collect());
        let after = Key::Served("d".to_owned(), Timestamp::from_micros(DAY), 3, 1);
        assert_eq!((all.next.clone(), ids(&all).len()), (Some(after), 4));
        all.buffer_page(vec![record(4, 9, &[1])]);
        assert_eq!(all.next, None, "a page that is not full is the last");
    }
}
