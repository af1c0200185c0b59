//! Accumulates the values of a view read and reserves memory for their strings.

use covey_runtime::memory;
use covey_runtime::service_plan::FeatureSource;
use covey_state::catalog::InstalledView;
use covey_state::rows::read::{self, RowStatus};
use covey_state::{DataType, Fault, Row, Timestamp, Value};

use super::{FeatureStatus, ViewRead, ViewValues};
use crate::group::{ReserveMemory, column_pool};

/// Memory for strings is reserved in steps of this many bytes.
const RESERVE_STEP_BYTES: u64 = 1 << 20;

/// Builds the result of a [`ViewRead`].
pub(super) struct ViewValuesBuilder<'a> {
    request: &'a ViewRead,
    /// Features that need rows from before this time have incomplete history. Training sets check that in advance instead.
    kept_since: Option<Timestamp>,
    values: ViewValues,
    /// String memory that is not reserved yet.
    unreserved_bytes: u64,
    reserve: ReserveMemory<'a>,
}

impl<'a> ViewValuesBuilder<'a> {
    /// An empty builder.
    pub(super) fn new(
        request: &'a ViewRead,
        kept_since: Option<Timestamp>,
        reserve: ReserveMemory<'a>,
    ) -> Self {
        Self {
            request,
            kept_since,
            values: column_pool::not_found(request.sources.len(), request.rows.len()),
            unreserved_bytes: 0,
            reserve,
        }
    }

    /// Sets the values of a request row. `aggregates` holds the requested aggregates in feature order.
    pub(super) fn fill(
        &mut self,
        index: usize,
        stored_row: Option<&Row>,
        aggregates: impl IntoIterator<Item = Value>,
    ) -> Result<(), Fault> {
        let view = &*self.request.view;
        let at = self.request.rows[index].1.at();
        let columns = &view.stored().columns;
        let ttl = view.definition.ttl_micros;
        let mut aggregates = aggregates.into_iter();
        // All values of such a row are current.
        let current = stored_row.filter(|row| {
            self.kept_since.is_none()
                && row.partial.is_none()
                && read::row_status(row.event_time, ttl, at) == RowStatus::Present
        });
        let lists = self.values.columns.iter_mut().zip(&mut self.values.statuses);
        for (source, (column, statuses)) in self.request.sources.iter().zip(lists) {
            if let (Some(row), FeatureSource::Column(position)) = (current, source)
                && copy_number(
                    row.values.get(*position),
                    columns[*position].data_type,
                    &mut column[index],
                )
            {
                statuses[index] = FeatureStatus::Present;
                continue;
            }
            let (mut value, mut status) = match source {
                FeatureSource::Column(position) => {
                    let status = stored_row.map(|row| read::row_status(row.time_of(*position), ttl, at));
                    column_value(stored_row.zip(status), *position, columns[*position].data_type)
                }
                FeatureSource::Aggregate(_) => with_status(aggregates.next().unwrap_or(Value::Null)),
                FeatureSource::EventTime => match stored_row {
                    Some(row) => (Value::Timestamp(row.event_time), FeatureStatus::Present),
                    None => (Value::Null, FeatureStatus::NotFound),
                },
            };
            if self
                .kept_since
                .is_some_and(|since| lacks_history(view, since, *source, at, stored_row))
            {
                value = Value::Null;
                status = FeatureStatus::IncompleteHistory;
            }
            self.unreserved_bytes += memory::estimate_strings([&value]);
            column[index] = value;
            statuses[index] = status;
        }
        self.reserve_if_at_least(RESERVE_STEP_BYTES)
    }

    /// Copies the values of an identical request row.
    pub(super) fn copy(&mut self, from: usize, to: usize) -> Result<(), Fault> {
        let lists = self.values.columns.iter_mut().zip(&mut self.values.statuses);
        for (column, statuses) in lists {
            column[to] = column[from].clone();
            statuses[to] = statuses[from];
            self.unreserved_bytes += memory::estimate_strings([&column[to]]);
        }
        self.reserve_if_at_least(RESERVE_STEP_BYTES)
    }

    /// Reserves the outstanding string memory once it reaches `bytes`.
    fn reserve_if_at_least(&mut self, bytes: u64) -> Result<(), Fault> {
        if self.unreserved_bytes >= bytes {
            (self.reserve)(std::mem::take(&mut self.unreserved_bytes))
        } else {
            Ok(())
        }
    }

    /// Reserves the remaining string memory and returns the values.
    pub(super) fn finish(mut self) -> Result<ViewValues, Fault> {
        self.reserve_if_at_least(1)?;
        Ok(self.values)
    }
}

/// Copies a number that has its column's type over a null, and returns whether it did. This is much faster than assigning a clone.
#[inline(always)]
fn copy_number(value: Option<&Value>, data_type: DataType, target: &mut Value) -> bool {
    // The assignments then have nothing to drop.
    if !matches!(target, Value::Null) {
        return false;
    }
    match (value, data_type) {
        (Some(Value::Bool(flag)), DataType::Bool) => *target = Value::Bool(*flag),
        (Some(Value::Float64(number)), DataType::Float64) => *target = Value::Float64(*number),
        (Some(Value::Float32(number)), DataType::Float32) => *target = Value::Float32(*number),
        (Some(Value::Int64(number)), DataType::Int64) => *target = Value::Int64(*number),
        _ => return false,
    }
    true
}

/// The value of a column of a row, if there is one.
#[inline]
fn column_value(
    row: Option<(&Row, RowStatus)>,
    position: usize,
    data_type: DataType,
) -> (Value, FeatureStatus) {
    match row {
        None => (Value::Null, FeatureStatus::NotFound),
        Some((_, RowStatus::Expired)) => (Value::Null, FeatureStatus::OutsideMaxAge),
        // A row of an older schema version is shorter and has no value for columns that were added later.
        Some((row, RowStatus::Present)) => with_status(row.value(position).clone().read_as(data_type)),
    }
}

fn with_status(value: Value) -> (Value, FeatureStatus) {
    let status = if value.is_null() { FeatureStatus::Null } else { FeatureStatus::Present };
    (value, status)
}

/// Whether a feature's value at `at` depends on rows from before `since`.
fn lacks_history(
    view: &InstalledView,
    since: Timestamp,
    source: FeatureSource,
    at: Timestamp,
    newest: Option<&Row>,
) -> bool {
    let is_retained = |position| newest?.writer_of(position).filter(|it| it.event_time >= since);
    let has_row = matches!(source, FeatureSource::Column(position) if is_retained(position).is_some());
    !has_row
        && source
            .lookback_micros(view)
            .is_some_and(|lookback| at < since.plus_micros(lookback))
}
