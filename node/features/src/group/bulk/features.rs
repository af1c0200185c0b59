//! Reads the features of a training set's examples into Arrow columns.
//!
//! Invariant: the values equal those of [`vectors::read_values`], which also reads the entities that a [`ColumnarReader`] declines.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::{ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch};
use arrow_select::interleave::interleave_record_batch;
use arrow_select::nullif::nullif;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::service_plan::FeatureSource;
use covey_state::rows::read::{ColumnarReader, KeptValues, RowStatus, VisitCurrent, WindowPlan, row_status};
use covey_state::{DataType, Fault, Row, StateReader, Timestamp, Value};

use super::FeatureRead;
use crate::arrays::{self, ColumnBuilder};
use crate::group::{ReserveMemory, ViewRead, vectors};

/// Memory for strings is reserved in steps of this many bytes.
const RESERVE_STEP_BYTES: u64 = 1 << 20;

/// One column for each feature. Rows after the log index `through` are not visible.
pub(super) fn read(
    group: &dyn StateReader,
    request: &FeatureRead,
    through: Option<u64>,
    reserve: ReserveMemory<'_>,
) -> Result<RecordBatch, Fault> {
    let FeatureRead { read, data_types } = request;
    let by_row = |read: &ViewRead| -> Result<RecordBatch, Fault> {
        let values = vectors::read_values(group, read, through, reserve)?;
        Ok(values.to_batch(&read.view.definition.name, data_types)?)
    };
    let mut columns = Vec::new();
    let mut aggregates = Vec::new();
    for source in read.sources.iter() {
        match source {
            FeatureSource::Column(position) => columns.push(*position),
            FeatureSource::Aggregate(position) => aggregates.push(*position),
            FeatureSource::EventTime => {}
        }
    }
    let plan = WindowPlan::new(group, &read.view, &aggregates, &columns)?;
    // Only a pinned read has checked in advance that its history is retained.
    let (Some(mut reader), Some(_)) = (
        ColumnarReader::new(group, &plan, through, read.rows.len())?,
        through,
    ) else {
        return by_row(read);
    };
    let mut kept = KeptValues::new(group, &read.view, &columns, through);
    let mut stored = StoredColumns::new(request, reserve);
    let mut declined = Vec::new();
    let mut first = 0;
    for rows in read.rows.chunk_by(|one, next| one.0 == next.0) {
        let entity = read.entity(first);
        let current: VisitCurrent<'_> = &mut |indexes, row| {
            rows[indexes].iter().try_for_each(|(_, read_time)| {
                let row = row.map(|row| kept.complete(entity, row, *read_time));
                stored.push(row.transpose()?.as_deref(), read_time.at())
            })
        };
        let current = (aggregates.len() < read.sources.len()).then_some(current);
        if !reader.read(entity, rows.iter().map(|(_, read_time)| *read_time), current)? {
            declined.push(first..first + rows.len());
        }
        first += rows.len();
    }
    let batch = stored.finish(reader.finish())?;
    if declined.is_empty() {
        return Ok(batch);
    }
    if batch.num_rows() == 0 {
        return by_row(read);
    }
    let mut rest = read.clone();
    rest.rows = declined
        .iter()
        .flat_map(|rows| &read.rows[rows.clone()])
        .copied()
        .collect();
    Ok(insert(&batch, &by_row(&rest)?, declined)?)
}

/// The features that come from an entity's current row.
struct StoredColumns<'a> {
    request: &'a FeatureRead,
    /// Each with its position in a row; `None` for the event time.
    columns: Vec<(Option<usize>, ColumnBuilder)>,
    unreserved_bytes: u64,
    reserve: ReserveMemory<'a>,
}

impl<'a> StoredColumns<'a> {
    fn new(request: &'a FeatureRead, reserve: ReserveMemory<'a>) -> Self {
        let mut columns = Vec::new();
        for (source, data_type) in request.read.sources.iter().zip(&request.data_types) {
            let position = match source {
                FeatureSource::Column(position) => Some(*position),
                FeatureSource::EventTime => None,
                FeatureSource::Aggregate(_) => continue,
            };
            columns.push((position, ColumnBuilder::new(*data_type, request.read.rows.len())));
        }
        Self {
            request,
            columns,
            unreserved_bytes: 0,
            reserve,
        }
    }

    /// Appends the values of the row that is current at `at`.
    fn push(&mut self, row: Option<&Row>, at: Timestamp) -> Result<(), Fault> {
        let ttl = self.request.read.view.definition.ttl_micros;
        for (position, column) in &mut self.columns {
            match (row, *position) {
                (Some(row), None) => column.push(&Value::Timestamp(row.event_time)),
                (Some(row), Some(position))
                    if row_status(row.time_of(position), ttl, at) == RowStatus::Present =>
                {
                    self.unreserved_bytes += memory::estimate_strings([row.value(position)]);
                    column.push(row.value(position));
                }
                _ => column.push(&Value::Null),
            }
        }
        if self.unreserved_bytes >= RESERVE_STEP_BYTES {
            (self.reserve)(std::mem::take(&mut self.unreserved_bytes))?;
        }
        Ok(())
    }

    /// All features in their order, given the aggregates.
    fn finish(self, aggregates: Vec<Vec<f64>>) -> Result<RecordBatch, Fault> {
        if self.unreserved_bytes > 0 {
            (self.reserve)(self.unreserved_bytes)?;
        }
        let FeatureRead { read, data_types } = self.request;
        let mut stored = self.columns.into_iter();
        let mut aggregates = aggregates.into_iter();
        let columns = read
            .sources
            .iter()
            .zip(data_types)
            .filter_map(|(source, data_type)| match source {
                FeatureSource::Aggregate(_) => aggregates.next().map(|it| aggregate_column(it, *data_type)),
                FeatureSource::Column(_) | FeatureSource::EventTime => stored
                    .next()
                    .map(|(_, column)| column.finish(&read.view.definition.name)),
            });
        Ok(arrays::batch(columns.collect::<Result<_, Failure>>()?)?)
    }
}

/// Converts counts, or floats with NaN for null, in place.
fn aggregate_column(numbers: Vec<f64>, data_type: DataType) -> Result<ArrayRef, Failure> {
    if data_type == DataType::Int64 {
        let counts: Vec<i64> = numbers.into_iter().map(|count| count as i64).collect();
        return Ok(Arc::new(Int64Array::from(counts)));
    }
    let numbers = Float64Array::from(numbers);
    nullif(&numbers, &BooleanArray::from_unary(&numbers, f64::is_nan)).map_err(arrays::failed)
}

/// Inserts the rows of `others` into `batch`, so that they are at these positions.
fn insert(
    batch: &RecordBatch,
    others: &RecordBatch,
    positions: Vec<Range<usize>>,
) -> Result<RecordBatch, Failure> {
    let mut origins = vec![(0, 0); batch.num_rows() + others.num_rows()];
    let mut next = [0, 0];
    positions.into_iter().for_each(|rows| origins[rows].fill((1, 0)));
    for (origin, row) in &mut origins {
        *row = next[*origin];
        next[*origin] += 1;
    }
    interleave_record_batch(&[batch, others], &origins).map_err(arrays::failed)
}

#[cfg(test)]
mod tests {
    use covey_state::entity::EntityKey;
    use covey_state::rows::read::ReadTime;
    use covey_state::time_span::HOUR;
    use covey_testkit::sample;

    use super::*;
    use crate::group::replay::TestGroup;

    #[test]
    fn columns_equal_row_reads_around_a_declined_entity() {
        let mut replay = TestGroup::new(sample::weather());
        let mut through = None;
        // The sums of JFK need more than 128 bits.
        for (airport, hour, wind) in [
            ("BOS", 1, 0.1),
            ("BOS", 2, 7.0),
            ("JFK", 1, 1e-200),
            ("JFK", 2, 3.0),
            ("LGA", 3, 5.0),
        ] {
            let values = vec![Value::Float64(wind), Value::Null];
            through = Some(replay.push(Value::String(airport.to_owned()), hour * HOUR, values));
        }
        let rows = ["BOS", "EWR", "JFK", "LGA"].into_iter().flat_map(|airport| {
            (0..9).map(move |hour| {
                (
                    EntityKey::text(airport),
                    ReadTime::Before(Timestamp::from_micros(hour * HOUR)),
                )
            })
        });
        let sources = [
            FeatureSource::Column(0),
            FeatureSource::Aggregate(0),
            FeatureSource::EventTime,
        ];
        let request = FeatureRead {
            read: ViewRead::from_rows(Arc::new(sample::weather()), sources.into(), rows.collect()),
            data_types: vec![DataType::Float64, DataType::Float64, DataType::Timestamp],
        };
        let expected = vectors::read_values(&replay.group, &request.read, through, &|_| Ok(())).unwrap();
        assert_eq!(
            read(&replay.group, &request, through, &|_| Ok(())).unwrap(),
            expected.to_batch("weather", &request.data_types).unwrap()
        );
    }
}
