//! The rows of one request, and their wire format.

use std::sync::Arc;

use arrow_array::{ArrayRef, NullArray, RecordBatch};
use arrow_ipc::writer::StreamWriter;
use covey_files::{Batch, CompactBatch, arrow_array};
use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::{DataType, Value};

/// A batch as it was read, or the rows of a lane.
pub(super) enum PageRows {
    Values(Batch),
    Compact(CompactBatch),
}

impl PageRows {
    /// The names, locations and errors. It has the values only if they are not compact.
    pub(super) const fn metadata(&self) -> &Batch {
        match self {
            Self::Values(batch) => batch,
            Self::Compact(rows) => &rows.metadata,
        }
    }

    /// See [`Batch::fill_created_times`].
    pub(super) fn with_created_times(self) -> Self {
        let mut batch = self.into_batch();
        batch.fill_created_times();
        Self::Values(batch)
    }

    pub(super) fn into_table(self) -> v1::Table {
        let batch = self.into_batch();
        table::to_wire(batch.names, batch.columns)
    }

    /// The rows of a bulk request: Arrow, which is cheaper to encode and decode, unless a column has lists or mixed types.
    pub(super) fn into_bulk_table(self) -> v1::Table {
        let arrays = match &self {
            Self::Values(batch) => batch.columns.iter().map(|values| array(values)).collect(),
            Self::Compact(rows) => rows.arrays(),
        };
        let arrow = arrays.and_then(|arrays| arrow_stream(&self.metadata().names, arrays));
        match (arrow, self) {
            (Some(arrow), _) => v1::Table {
                arrow: arrow.into(),
                ..v1::Table::default()
            },
            (None, rows) => rows.into_table(),
        }
    }

    fn into_batch(self) -> Batch {
        match self {
            Self::Values(batch) => batch,
            Self::Compact(rows) => rows.into_batch(),
        }
    }
}

fn array(values: &[Value]) -> Option<ArrayRef> {
    match values.iter().find_map(Value::data_type) {
        None => Some(Arc::new(NullArray::new(values.len()))),
        Some(DataType::Vector(_) | DataType::List(_)) => None,
        Some(data_type) => arrow_array("", data_type, values).ok(),
    }
}

fn arrow_stream(names: &[String], arrays: Vec<ArrayRef>) -> Option<Vec<u8>> {
    let columns = names.iter().zip(arrays).map(|(name, array)| (name, array, true));
    let rows = RecordBatch::try_from_iter_with_nullable(columns).ok()?;
    // The margin is for the schema and the validity bitmaps.
    let buffer = Vec::with_capacity(rows.get_array_memory_size() * 9 / 8);
    let mut writer = StreamWriter::try_new(buffer, &rows.schema()).ok()?;
    writer.write(&rows).ok()?;
    writer.into_inner().ok()
}
