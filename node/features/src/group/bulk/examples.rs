//! Scans a view in one group for the examples of a training set: counts them, samples their positions, or returns them as columns.

mod page_builder;

use std::ops::ControlFlow;

use covey_runtime::error::Failure;
use covey_state::entity::EntityKey;
use covey_state::jobs::dataset::{NegativeSampling, ViewPosition};
use covey_state::row::{Columns, RowVersion};
use covey_state::rows::read::{self, AsOf, KeptValues, RowBatch, Scan};
use covey_state::{DataType, Fault, Row, StateReader, Timestamp, Value};
use serde::{Deserialize, Serialize};

use crate::arrays::WireBatch;
use crate::group::spine::{self, SpinePage, SpineRows};
use crate::scan::CREATED_TIME_POSITION;
use page_builder::PageBuilder;

/// A request for a page of examples.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ExampleQuery {
    /// The view, the time range and the columns. Its cursor and `keep_ties` are not used.
    pub page: SpinePage,
    /// Whether all rows that share an entity and event time are examples, instead of only the last.
    pub keep_ties: bool,
    /// The types of the view's join keys.
    pub key_types: Vec<DataType>,
    /// The types of the requested columns.
    pub column_types: Vec<DataType>,
    /// The position of the label column in a row. Rows without a label are not examples.
    pub label: Option<usize>,
    /// Which negative examples are kept.
    pub sampling: Option<NegativeSampling>,
    /// The first position, if the time range alone does not exclude the earlier examples.
    pub start: Option<ViewPosition>,
    /// The exclusive end, likewise.
    pub end: Option<ViewPosition>,
    /// Ascending positions that divide the examples into ranges; see [`ExamplePage::ranges`].
    pub splits: Vec<ViewPosition>,
    /// What to return.
    pub output: ExampleOutput,
    /// The first row to visit; `None` for the first page.
    pub cursor: Option<ScanCursor>,
}

/// What a page has besides its counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExampleOutput {
    /// Nothing.
    Count,
    /// The positions of a pseudorandom sample: one of this many examples.
    Positions(u64),
    /// The examples.
    Rows,
}

/// Where a scan continues.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScanCursor {
    entity: EntityKey,
    version: RowVersion,
    /// See [`ViewPosition::tie`].
    tie: u64,
}

/// A page of examples, by entity and then newest first.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ExamplePage {
    pub count: u64,
    /// The number of rows that were skipped in favor of a later one with the same entity and event time.
    pub skipped_ties: u64,
    /// A label that prevents negative sampling.
    pub non_binary_label: Option<Value>,
    /// See [`ExampleOutput::Positions`].
    pub positions: Vec<ViewPosition>,
    /// See [`ExampleOutput::Rows`]: the time, the join keys, the requested columns and the event time. `None` if there are no rows.
    pub rows: Option<WireBatch>,
    /// For each of these rows, the number of [splits](ExampleQuery::splits) at or before it.
    pub ranges: Vec<u32>,
    /// The start of the next page; `None` on the last page.
    pub next: Option<ScanCursor>,
}

impl ExampleQuery {
    /// Reads a page. Rows after the log index `through` are not visible.
    pub(super) fn scan(&self, group: &dyn StateReader, through: Option<u64>) -> Result<ExamplePage, Fault> {
        let page = &self.page;
        let Some(schema) = spine::newest_schema(group, page.view)? else {
            return Ok(ExamplePage::default());
        };
        let keeps_ties = self.keep_ties || !schema.definition.event_key.is_empty();
        let mut columns: Vec<usize> = Vec::new();
        if self.output == ExampleOutput::Rows {
            columns.extend(
                page.columns
                    .iter()
                    .filter(|position| **position != CREATED_TIME_POSITION),
            );
        }
        columns.extend(page.timestamp);
        columns.extend(self.label);
        let scan = Scan {
            installed: &schema,
            as_of: AsOf {
                through,
                ..AsOf::EVERYTHING
            },
            times: page.event_times(),
            columns: Columns::Only(&columns),
        };
        let mut kept = KeptValues::new(group, &schema, &columns, through);
        let first = self.first_row();
        let mut builder = PageBuilder::new(self);
        let mut outcome = Ok(true);
        read::row_batches(
            group,
            &scan,
            (&first.entity, first.version),
            &mut |entity, rows| {
                outcome = match rows {
                    RowBatch::Single(row) => kept
                        .for_scan(entity, row)
                        .and_then(|row| builder.add(entity, RowBatch::Single(&row), keeps_ties)),
                    RowBatch::Block(..) => builder.add(entity, rows, keeps_ties),
                };
                if matches!(outcome, Ok(true)) {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            },
        )?;
        outcome?;
        Ok(builder.finish()?)
    }

    fn first_row(&self) -> ScanCursor {
        self.cursor.clone().unwrap_or_else(|| ScanCursor {
            entity: EntityKey(Vec::new()),
            version: RowVersion::newest_at(Timestamp::MAX),
            tie: 0,
        })
    }

    /// Whether a partial row only keeps the label of another example.
    fn repeats_label(&self, row: &Row, keeps_ties: bool) -> bool {
        self.label.is_some_and(|label| {
            row.sparse().is_some()
                && !row.writes(label)
                && (keeps_ties || row.time_of(label) < row.event_time)
        })
    }

    /// Converts a page from a cluster below version 3, which has no sampling and no parts.
    pub fn convert(&self, found: SpineRows) -> Result<ExamplePage, Failure> {
        let mut columns = self.page.columns.iter();
        let label = columns.position(|position| Some(*position) == self.label);
        let mut builder = PageBuilder::new(self);
        for row in found.rows {
            if label.is_none_or(|slot| !row.values[slot].is_null()) {
                builder.add_selected(row);
            }
        }
        builder.finish()
    }
}

#[cfg(test)]
mod tests {
    use covey_state::ViewId;
    use covey_testkit::sample;

    use super::*;
    use crate::arrays;
    use crate::group::replay::TestGroup;

    /// Three rows for each of three airports, all at one time, with winds from 0 to 8.
    fn ties() -> TestGroup {
        let mut replay = TestGroup::new(sample::weather());
        for wind in 0..9_u8 {
            let airport = Value::String(["BOS", "JFK", "LGA"][usize::from(wind / 3)].to_owned());
            replay.push(airport, 10, vec![Value::Float64(wind.into()), Value::Null]);
        }
        replay
    }

    fn query(output: ExampleOutput) -> ExampleQuery {
        ExampleQuery {
            page: SpinePage {
                view: ViewId::new(1),
                timestamp: None,
                from: Timestamp::MIN,
                until: Timestamp::MAX,
                columns: vec![0],
                after: None,
                keep_ties: false,
            },
            keep_ties: true,
            key_types: vec![DataType::String],
            column_types: vec![DataType::Float64],
            label: Some(0),
            sampling: None,
            start: None,
            end: None,
            splits: Vec::new(),
            output,
            cursor: None,
        }
    }

    fn winds(replay: &TestGroup, query: &ExampleQuery) -> Vec<Value> {
        let rows = query.scan(&replay.group, None).unwrap().rows;
        let values = |rows: WireBatch| arrays::values(rows.0.column(2), DataType::Float64).unwrap();
        rows.map(values).unwrap_or_default()
    }

    #[test]
    fn every_position_splits_examples_with_one_timestamp_exactly() {
        let replay = ties();
        let rows = query(ExampleOutput::Rows);
        let all = winds(&replay, &rows);
        assert_eq!(
            all,
            [2.0, 1.0, 0.0, 5.0, 4.0, 3.0, 8.0, 7.0, 6.0].map(Value::Float64)
        );
        let sample = query(ExampleOutput::Positions(1))
            .scan(&replay.group, None)
            .unwrap();
        assert_eq!(sample.positions.len(), 9);
        for (index, position) in sample.positions.into_iter().enumerate() {
            let mut before = rows.clone();
            let mut after = rows.clone();
            let mut split = rows.clone();
            split.splits.push(position.clone());
            let expected: Vec<u32> = (0..9).map(|row| u32::from(row >= index)).collect();
            assert_eq!(split.scan(&replay.group, None).unwrap().ranges, expected);
            before.end = Some(position.clone());
            after.start = Some(position);
            assert_eq!(winds(&replay, &before), all[..index]);
            assert_eq!(winds(&replay, &after), all[index..]);
        }
    }

    #[test]
    fn corrected_rows_are_skipped_and_counted() {
        let replay = ties();
        let mut query = query(ExampleOutput::Rows);
        query.keep_ties = false;
        assert_eq!(winds(&replay, &query), [2.0, 5.0, 8.0].map(Value::Float64));
        assert_eq!(query.scan(&replay.group, None).unwrap().skipped_ties, 6);
    }
}
