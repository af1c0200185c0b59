//! Queries for training sets, whose replies are Arrow batches of bounded size. They need cluster version 3.

mod examples;
mod features;
mod grid;

use std::cell::Cell;
use std::sync::Arc;

use arrow_array::RecordBatch;
use bytes::Bytes;
use covey_files::arrow_array;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::FeatureSource;
use covey_runtime::{group_client, memory};
use covey_state::entity::EntityKey;
use covey_state::jobs::dataset::{GridCalendar, GridOptions};
use covey_state::rows::read::ReadTime;
use covey_state::{DataType, Fault, Record, StateReader, ViewId};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{ReserveMemory, ViewRead, ViewValues, spine};
use crate::arrays::{self, WireBatch};
pub use examples::{ExampleOutput, ExamplePage, ExampleQuery, ScanCursor};
pub use grid::{GridPage, GridQuery, GridSeries};

/// The limit for the memory of the strings in a feature read of more than one row.
const STRING_BYTES_MAX: u64 = 6 << 20;

/// A query of a training set build.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BulkQuery {
    /// A page of the examples in a view.
    Examples(Box<ExampleQuery>),
    /// The values of features.
    Features(FeatureRead),
    /// A page of the examples in a grid.
    Grid(Box<GridQuery>),
    /// Since cluster version 4: like [`Self::Grid`], but a period with only null labels has no sum.
    StrictGrid(Box<GridQuery>, GridOptions),
    /// Since cluster version 5: like [`Self::StrictGrid`], on the calendar that the encoding of a grid omits.
    CalendarGrid(Box<GridQuery>, GridOptions, Box<GridCalendar>),
}

/// The reply to a [`BulkQuery`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BulkReply {
    /// See [`BulkQuery::Examples`].
    Examples(Box<ExamplePage>),
    /// One column for each feature; `None` if their strings are too long, and fewer rows must be requested.
    Features(Option<WireBatch>),
    /// See [`BulkQuery::Grid`].
    Grid(GridPage),
}

/// A read of at least one feature of a view. On the wire, each entity key occurs once.
#[derive(Debug, Clone, PartialEq)]
pub struct FeatureRead {
    /// The features and rows.
    pub read: ViewRead,
    pub data_types: Vec<DataType>,
}

impl BulkQuery {
    /// The view that is read.
    pub(super) fn view(&self) -> ViewId {
        match self {
            Self::Examples(query) => query.page.view,
            Self::Features(features) => features.read.view.id,
            Self::Grid(query) | Self::StrictGrid(query, _) | Self::CalendarGrid(query, ..) => query.view,
        }
    }

    /// An upper bound on the reply's memory, excluding the strings of features.
    pub(super) fn reply_bytes(&self) -> u64 {
        match self {
            Self::Examples(_) | Self::Grid(_) | Self::StrictGrid(..) | Self::CalendarGrid(..) => {
                spine::PAGE_BYTES_MAX as u64
            }
            Self::Features(FeatureRead { read, .. }) => {
                memory::estimate_table(read.rows.len(), read.sources.len())
            }
        }
    }

    /// Executes the query. Rows after the log index `through` are not visible.
    pub(super) fn execute(
        &self,
        group: &dyn StateReader,
        through: Option<u64>,
        reserve: ReserveMemory<'_>,
    ) -> Result<BulkReply, Fault> {
        Ok(match self {
            Self::Examples(query) => BulkReply::Examples(Box::new(query.scan(group, through)?)),
            Self::Features(read) => BulkReply::Features(read.execute(group, through, reserve)?),
            Self::Grid(query) => BulkReply::Grid(query.scan(group, None, through, reserve)?),
            Self::StrictGrid(query, options) => {
                BulkReply::Grid(query.scan(group, Some(*options), through, reserve)?)
            }
            Self::CalendarGrid(query, options, calendar) => {
                let mut query = query.clone();
                query.grid.calendar = Some(calendar.clone());
                BulkReply::Grid(query.scan(group, Some(*options), through, reserve)?)
            }
        })
    }
}

impl BulkReply {
    /// The size of the returned values.
    pub(super) fn bytes(&self) -> u64 {
        let batch = match self {
            Self::Examples(page) => &page.rows,
            Self::Features(batch) => batch,
            Self::Grid(page) => return page.series.iter().map(GridSeries::bytes).sum(),
        };
        batch.as_ref().map_or(0, |batch| arrays::bytes(batch.0.columns()))
    }
}

impl FeatureRead {
    fn execute(
        &self,
        group: &dyn StateReader,
        through: Option<u64>,
        reserve: ReserveMemory<'_>,
    ) -> Result<Option<WireBatch>, Fault> {
        let string_bytes = Cell::new(0_u64);
        let is_too_large = || string_bytes.get() > STRING_BYTES_MAX && self.read.rows.len() > 1;
        let limited = |bytes: u64| {
            string_bytes.set(string_bytes.get() + bytes);
            if is_too_large() {
                Err(Fault::from(Failure::internal(
                    "reading features",
                    "too many strings",
                )))
            } else {
                reserve(bytes)
            }
        };
        let batch = features::read(group, self, through, &limited);
        if is_too_large() {
            return Ok(None);
        }
        Ok(Some(WireBatch(batch?)))
    }
}

impl ViewValues {
    /// The values as columns of these types. `view` is for the error.
    pub fn to_batch(&self, view: &str, data_types: &[DataType]) -> Result<RecordBatch, Failure> {
        let columns = self.columns.iter().zip(data_types);
        let columns = columns.map(|(values, data_type)| arrow_array(view, *data_type, values));
        arrays::batch(columns.collect::<Result<_, _>>()?)
    }
}

/// The schema as a record with numbered fields, the features with their types, the entities and the rows.
type WireRead = (
    Bytes,
    Arc<[FeatureSource]>,
    Vec<DataType>,
    Vec<EntityKey>,
    Vec<(usize, ReadTime)>,
);

impl Serialize for FeatureRead {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let read = &self.read;
        let schema = group_client::encode_record(&Record::from((*read.view).clone()), true);
        (
            schema,
            &read.sources,
            &self.data_types,
            &read.entities,
            &read.rows,
        )
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for FeatureRead {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (schema, sources, data_types, entities, rows): WireRead = Deserialize::deserialize(deserializer)?;
        let Ok(Record::View(view)) = group_client::decode_record(&schema) else {
            return Err(de::Error::custom("a feature read has no schema"));
        };
        if rows.iter().any(|(entity, _)| *entity >= entities.len()) {
            return Err(de::Error::custom("a row of a feature read has no entity"));
        }
        let read = ViewRead {
            view: view.into(),
            sources,
            entities,
            rows,
        };
        Ok(Self { read, data_types })
    }
}
