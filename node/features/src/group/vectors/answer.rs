//! Accumulates the values of a view read and reserves memory for their strings.

use covey_runtime::memory;
use covey_runtime::service_plan::FeatureSource;
use covey_state::read::{self, RowStatus};
use covey_state::{Fault, Row, Value};

use super::{FeatureStatus, ViewRead, ViewValues};
use crate::group::Pay;

/// Memory for strings is reserved in steps of this many bytes.
const PAID_BYTES: u64 = 1 << 20;

/// Builds the result of a [`ViewRead`].
pub(super) struct Answer<'a> {
    wanted: &'a ViewRead,
    values: ViewValues,
    /// String memory that is not reserved yet.
    texts: u64,
    pay: Pay<'a>,
}

impl<'a> Answer<'a> {
    /// An empty builder.
    pub(super) fn new(wanted: &'a ViewRead, pay: Pay<'a>) -> Self {
        Self {
            wanted,
            values: ViewValues::not_found(wanted.sources.len(), wanted.rows.len()),
            texts: 0,
            pay,
        }
    }

    /// Sets the values of a request row. `aggregates` holds the requested aggregates in feature order.
    pub(super) fn fill(
        &mut self,
        place: usize,
        found: Option<&Row>,
        aggregates: impl IntoIterator<Item = Value>,
    ) -> Result<(), Fault> {
        let view = &*self.wanted.view;
        let status = found.map(|row| {
            let at = self.wanted.rows[place].1.at();
            read::row_status(row, view.definition.ttl_micros, at)
        });
        let mut aggregates = aggregates.into_iter();
        let lists = self.values.columns.iter_mut().zip(&mut self.values.statuses);
        for (source, (column, statuses)) in self.wanted.sources.iter().zip(lists) {
            let (value, status) = match source {
                FeatureSource::Column(position) => column_value(found.zip(status), *position),
                FeatureSource::Aggregate(_) => with_status(aggregates.next().unwrap_or(Value::Null)),
                FeatureSource::EventTime => match found {
                    Some(row) => (Value::Timestamp(row.event_time), FeatureStatus::Present),
                    None => (Value::Null, FeatureStatus::NotFound),
                },
            };
            self.texts += memory::of_texts([&value]);
            column[place] = value;
            statuses[place] = status;
        }
        self.pay_from(PAID_BYTES)
    }

    /// Copies the values of an identical request row.
    pub(super) fn copy(&mut self, from: usize, to: usize) -> Result<(), Fault> {
        let lists = self.values.columns.iter_mut().zip(&mut self.values.statuses);
        for (column, statuses) in lists {
            column[to] = column[from].clone();
            statuses[to] = statuses[from];
            self.texts += memory::of_texts([&column[to]]);
        }
        self.pay_from(PAID_BYTES)
    }

    /// Reserves the outstanding string memory once it reaches `bytes`.
    fn pay_from(&mut self, bytes: u64) -> Result<(), Fault> {
        match self.texts >= bytes {
            true => (self.pay)(std::mem::take(&mut self.texts)),
            false => Ok(()),
        }
    }

    /// Reserves the remaining string memory and returns the values.
    pub(super) fn finish(mut self) -> Result<ViewValues, Fault> {
        self.pay_from(1)?;
        Ok(self.values)
    }
}

/// The value of a column of a row, if there is one.
#[inline]
fn column_value(row: Option<(&Row, RowStatus)>, position: usize) -> (Value, FeatureStatus) {
    match row {
        None => (Value::Null, FeatureStatus::NotFound),
        Some((_, RowStatus::Expired)) => (Value::Null, FeatureStatus::OutsideMaxAge),
        // A row of an older schema version is shorter and has no value for columns that were added later.
        Some((row, RowStatus::Present)) => match row.values.get(position) {
            Some(Value::Float64(number)) => (Value::Float64(*number), FeatureStatus::Present),
            other => with_status(other.cloned().unwrap_or(Value::Null)),
        },
    }
}

fn with_status(value: Value) -> (Value, FeatureStatus) {
    let status = if value.is_null() {
        FeatureStatus::Null
    } else {
        FeatureStatus::Present
    };
    (value, status)
}
