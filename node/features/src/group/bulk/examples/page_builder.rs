//! Selects the examples among scanned rows and accumulates them as a page, one column of a block at a time.

use std::cmp::Ordering;

use covey_runtime::error::Failure;
use covey_state::entity::EntityKey;
use covey_state::example_hash::ExampleHash;
use covey_state::jobs::dataset::ViewPosition;
use covey_state::rows::read::RowBatch;
use covey_state::{Fault, Timestamp, Value};

use super::{ExampleOutput, ExamplePage, ExampleQuery, ScanCursor};
use crate::arrays::{self, ColumnBuilder, WireBatch};
use crate::group::spine::{PAGE_BYTES_MAX, SpineRow};
use crate::scan::CREATED_TIME_POSITION;

/// A page ends once it has visited this many rows, which bounds its time.
const SCANNED_ROWS_MAX: usize = 1 << 20;

pub(super) struct PageBuilder<'a> {
    query: &'a ExampleQuery,
    /// The times of the query's splits.
    split_times: Vec<Timestamp>,
    page: ExamplePage,
    at: Vec<i64>,
    event_times: Vec<i64>,
    keys: Vec<ColumnBuilder>,
    columns: Vec<ColumnBuilder>,
    /// An upper bound for the memory of the page.
    bytes: usize,
    scanned: usize,
    entity: EntityKey,
    entity_hash: ExampleHash,
    /// The previous row's event time, and the tie number of the entity's next row if it has the same.
    previous: (Timestamp, u64),
    /// The rows of the current batch.
    candidates: Vec<Candidate>,
}

/// A row that may be an example.
struct Candidate {
    index: usize,
    at: Timestamp,
    event_time: Timestamp,
    /// See [`ViewPosition::tie`].
    tie: u64,
    is_example: bool,
}

impl<'a> PageBuilder<'a> {
    pub(super) fn new(query: &'a ExampleQuery) -> Self {
        let first = query.first_row();
        Self {
            query,
            split_times: query.splits.iter().map(|split| split.at).collect(),
            page: ExamplePage::default(),
            at: Vec::new(),
            event_times: Vec::new(),
            keys: query
                .key_types
                .iter()
                .map(|it| ColumnBuilder::new(*it, 0))
                .collect(),
            columns: query
                .column_types
                .iter()
                .map(|it| ColumnBuilder::new(*it, 0))
                .collect(),
            bytes: 0,
            scanned: 0,
            entity_hash: ExampleHash::of_entity(&first.entity),
            entity: first.entity,
            previous: (first.version.event_time, first.tie),
            candidates: Vec::new(),
        }
    }

    /// Adds the examples among the next rows of a scan. Returns `false` instead if the page is full.
    pub(super) fn add(
        &mut self,
        entity: &EntityKey,
        rows: RowBatch<'_, '_>,
        keeps_ties: bool,
    ) -> Result<bool, Fault> {
        if self.entity != *entity {
            self.entity.0.clone_from(&entity.0);
            self.entity_hash = ExampleHash::of_entity(entity);
            self.previous.1 = 0;
        }
        self.candidates.clear();
        rows.for_each_row(|index, event_time| {
            let tie = if self.previous.0 == event_time { self.previous.1 } else { 0 };
            self.previous = (event_time, tie + 1);
            self.candidates.push(Candidate {
                index,
                at: event_time,
                event_time,
                tie,
                is_example: true,
            });
        });
        if self.scanned >= SCANNED_ROWS_MAX || self.bytes >= PAGE_BYTES_MAX {
            self.page.next = Some(ScanCursor {
                entity: entity.clone(),
                version: rows.newest(),
                tie: self.candidates[0].tie,
            });
            return Ok(false);
        }
        self.scanned += self.candidates.len();
        self.select_by_position(rows, keeps_ties)?;
        if matches!(rows, RowBatch::Single(row) if self.query.repeats_label(row, keeps_ties)) {
            return Ok(true);
        }
        self.select_by_label(rows)?;
        self.page.count += self.candidates.len() as u64;
        match self.query.output {
            ExampleOutput::Count => {}
            ExampleOutput::Positions(one_of) => self.sample(one_of),
            ExampleOutput::Rows => {
                self.push_positions();
                self.push_values(rows)?;
            }
        }
        Ok(true)
    }

    /// Adds an example that a node below cluster version 3 has selected.
    pub(super) fn add_selected(&mut self, row: SpineRow) {
        self.candidates.clear();
        self.candidates.push(Candidate {
            index: 0,
            at: row.at,
            event_time: row.event_time,
            tie: 0,
            is_example: true,
        });
        self.entity = row.entity;
        self.page.count += 1;
        self.push_positions();
        self.columns
            .iter_mut()
            .zip(&row.values)
            .for_each(|(column, value)| column.push(value));
    }

    pub(super) fn finish(mut self) -> Result<ExamplePage, Failure> {
        if self.at.is_empty() {
            return Ok(self.page);
        }
        let mut columns = vec![arrays::timestamps(self.at)];
        for column in self.keys.into_iter().chain(self.columns) {
            columns.push(column.finish("spine")?);
        }
        columns.push(arrays::timestamps(self.event_times));
        self.page.rows = Some(WireBatch(arrays::batch(columns)?));
        Ok(self.page)
    }

    /// Drops the candidates that have no time, are outside the query's range or were corrected.
    fn select_by_position(&mut self, rows: RowBatch<'_, '_>, keeps_ties: bool) -> Result<(), Fault> {
        let ExampleQuery { page, start, end, .. } = self.query;
        if let Some(position) = page.timestamp {
            let candidates = self.candidates.iter_mut().map(|it| (it.index, it));
            rows.for_each_value(position, candidates, |candidate, value| match value {
                Value::Timestamp(at) if (page.from..page.until).contains(at) => candidate.at = *at,
                _ => candidate.is_example = false,
            })?;
        }
        self.candidates.retain(|it| {
            let is_corrected = it.tie > 0 && !keeps_ties;
            self.page.skipped_ties += u64::from(it.is_example && is_corrected);
            it.is_example
                && !is_corrected
                && start
                    .as_ref()
                    .is_none_or(|start| it.compare(&self.entity, start).is_ge())
                && end
                    .as_ref()
                    .is_none_or(|end| it.compare(&self.entity, end).is_lt())
        });
        Ok(())
    }

    /// Drops the candidates without a label, and the negatives that are not sampled.
    fn select_by_label(&mut self, rows: RowBatch<'_, '_>) -> Result<(), Fault> {
        let Some(position) = self.query.label else {
            return Ok(());
        };
        let candidates = self.candidates.iter_mut().map(|it| (it.index, it));
        rows.for_each_value(position, candidates, |candidate, label| {
            if label.is_null() {
                candidate.is_example = false;
            } else if let Some(sampling) = self.query.sampling {
                match sampling.keeps(candidate.hash(self.entity_hash), label) {
                    Some(is_kept) => candidate.is_example = is_kept,
                    None => self.page.non_binary_label = Some(label.clone()),
                }
            }
        })?;
        self.candidates.retain(|it| it.is_example);
        Ok(())
    }

    /// Adds the positions of the examples whose hash is a multiple of `one_of`.
    fn sample(&mut self, one_of: u64) {
        for it in &self.candidates {
            if it.hash(self.entity_hash).get().is_multiple_of(one_of) {
                let parts = self.entity.0.iter().map(|part| Value::from(part).content_bytes());
                self.bytes += size_of::<ViewPosition>() + parts.sum::<usize>();
                self.page.positions.push(ViewPosition {
                    at: it.at,
                    entity: self.entity.clone(),
                    event_time: it.event_time,
                    tie: it.tie,
                });
            }
        }
    }

    /// Appends the examples' ranges, times and join keys.
    fn push_positions(&mut self) {
        let examples = &self.candidates;
        self.page.ranges.extend(examples.iter().map(|it| {
            let mut range = self.split_times.partition_point(|time| *time < it.at);
            if self.split_times.get(range) == Some(&it.at) {
                range += self.query.splits[range..]
                    .partition_point(|split| it.compare(&self.entity, split).is_ge());
            }
            range as u32
        }));
        self.at.extend(examples.iter().map(|it| it.at.micros()));
        self.event_times
            .extend(examples.iter().map(|it| it.event_time.micros()));
        for (part, column) in self.keys.iter_mut().enumerate() {
            let key = self.entity.0.get(part).map_or(Value::Null, Value::from);
            self.bytes += examples.len() * (size_of::<Value>() + key.content_bytes());
            examples.iter().for_each(|_| column.push(&key));
        }
    }

    /// Appends the examples' requested columns.
    fn push_values(&mut self, rows: RowBatch<'_, '_>) -> Result<(), Fault> {
        for (column, position) in self.columns.iter_mut().zip(&self.query.page.columns) {
            let examples = self.candidates.iter();
            self.bytes += examples.len() * size_of::<Value>();
            if *position == CREATED_TIME_POSITION {
                examples.for_each(|it| column.push(&Value::Timestamp(rows.created_time(it.index))));
            } else {
                rows.for_each_value(*position, examples.map(|it| (it.index, ())), |(), value| {
                    self.bytes += value.content_bytes();
                    column.push(value);
                })?;
            }
        }
        Ok(())
    }
}

impl Candidate {
    fn compare(&self, entity: &EntityKey, bound: &ViewPosition) -> Ordering {
        (self.at, entity, self.event_time, self.tie).cmp(&(
            bound.at,
            &bound.entity,
            bound.event_time,
            bound.tie,
        ))
    }

    fn hash(&self, entity: ExampleHash) -> ExampleHash {
        entity
            .with(self.event_time.micros().cast_unsigned())
            .with(self.tie)
    }
}
