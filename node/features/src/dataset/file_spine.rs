//! Examples from an uploaded Parquet file, in the order of the file.
//!
//! The file is read as the examples are requested. Only one page of each needed column is in memory. Strings refer to their page
//! until they are converted to values, so a short file that repeats a long string takes little memory.

mod columns;

use std::sync::Arc;

use covey_runtime::artifacts::CHUNK_CACHE_BYTES;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose};
use covey_runtime::rows::to_timestamps;
use covey_runtime::service_plan::ServicePlan;
use covey_state::dataset::{DatasetSpec, Spine};
use covey_state::{DataType, Timestamp, Value};

use super::examples::{ExampleColumn, Examples};
use columns::{Columns, RequiredColumn};

/// The purpose of the reserved memory, for error messages.
const READING: Purpose = Purpose {
    what: "reading this file of examples",
    hint: "write it with smaller row groups and shorter strings",
};

/// The unread part of a file.
pub(super) struct FileSpine {
    /// `None` while a batch is being read, and after an error.
    columns: Option<Columns>,
    keys: Vec<ExampleColumn>,
    timestamp: String,
    label: Option<ExampleColumn>,
    rows: usize,
    done: usize,
    memory: Arc<Lease>,
    /// The memory that the reader needs.
    pages: u64,
}

impl FileSpine {
    /// Opens the file of the specification.
    pub(super) async fn open(
        ctx: &Context,
        caller: &Caller,
        spec: &DatasetSpec,
        plan: &ServicePlan,
    ) -> Result<Self, Failure> {
        let Spine::File { artifact, timestamp } = &spec.spine else {
            return Err(Failure::internal("reading a spine", "it is not a file"));
        };
        let file = ctx.artifacts.open_verified(artifact).await?;
        let required = required_columns(plan, timestamp, spec.label.as_deref());
        let columns = ctx.compute.run(move || Columns::open(file, &required)).await?;
        let pages = columns.pages + CHUNK_CACHE_BYTES.min(artifact.bytes);
        let memory = ctx.memory.requests.reserve(caller.holder(), READING, pages)?;
        let column = |name: &String| columns.column(name);
        Ok(Self {
            keys: key_names(plan).iter().map(column).collect(),
            timestamp: timestamp.clone(),
            label: spec.label.as_ref().map(column),
            rows: columns.rows,
            done: 0,
            memory: Arc::new(memory),
            pages,
            columns: Some(columns),
        })
    }

    /// The number of examples in the file.
    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    /// The next examples.
    pub(super) async fn next(&mut self, ctx: &Context, rows: usize) -> Result<Examples, Failure> {
        let columns = self.columns.take();
        let mut columns =
            columns.ok_or_else(|| Failure::internal("reading a spine", "an earlier read failed"))?;
        // The strings of the previous examples have been dropped.
        self.memory.shrink_to(self.pages);
        let memory = Arc::clone(&self.memory);
        let read = move || columns.next(rows, &memory).map(|table| (columns, table));
        let (columns, table) = ctx.compute.run(read).await?;
        self.columns = Some(columns);
        let times = table.column(&self.timestamp).unwrap_or_default();
        if let Some(row) = times.iter().position(Value::is_null) {
            let (row, name) = (self.done + row + 1, &self.timestamp);
            let reason = format!("row {row}, column `{name}` is empty; every example needs a timestamp");
            return Err(Failure::invalid("spine.file", reason));
        }
        let at: Vec<Timestamp> = to_timestamps("spine.file", &self.timestamp, times)?;
        self.done += at.len();
        Ok(Examples {
            table,
            at,
            keys: self.keys.clone(),
            timestamp: self.timestamp.clone(),
            label: self.label.clone(),
            features: None,
        })
    }
}

/// The needed columns, without duplicates: the service's inputs and the time with their declared types, the label with the type
/// in the file.
fn required_columns(plan: &ServicePlan, timestamp: &str, label: Option<&str>) -> Vec<RequiredColumn> {
    let keys = plan.views.iter().flat_map(|plan| &plan.keys);
    let keys = keys.map(|key| (key.name.as_str(), Some(key.data_type)));
    let request = plan.request.iter();
    let request = request.map(|feature| (feature.name.as_str(), Some(feature.data_type)));
    let others = [(timestamp, Some(DataType::Timestamp))];
    let all = keys
        .chain(request)
        .chain(others)
        .chain(label.map(|label| (label, None)));
    let mut required: Vec<RequiredColumn> = Vec::new();
    for (name, data_type) in all {
        if !required.iter().any(|(known, _)| known == name) {
            required.push((name.to_owned(), data_type));
        }
    }
    required
}

/// The join keys of the service's views, without duplicates.
fn key_names(plan: &ServicePlan) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for key in plan.views.iter().flat_map(|plan| &plan.keys) {
        if !names.contains(&key.name) {
            names.push(key.name.clone());
        }
    }
    names
}
