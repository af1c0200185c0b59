//! Examples from an uploaded Parquet file, in the order of the file.
//!
//! The file is read as the examples are requested. Only one page of each needed column is in memory. Strings refer to their page
//! until they are converted to values, so a short file that repeats a long string takes little memory.

mod columns;

use std::sync::Arc;

use arrow_array::{BooleanArray, RecordBatch};
use arrow_select::filter::filter_record_batch;
use columns::{Columns, RequiredColumn};
use covey_features::arrays;
use covey_runtime::artifacts::CHUNK_CACHE_BYTES;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose};
use covey_runtime::rows::{TableRows, to_timestamps};
use covey_runtime::service_plan::ServicePlan;
use covey_state::example_hash::ExampleHash;
use covey_state::jobs::dataset::{DatasetPart, DatasetSpec, NegativeSampling, Spine, SpinePosition};
use covey_state::{DataType, Timestamp, Value};

use super::examples::{Census, ExampleSchema, MARKS, ends, not_binary};
use super::inputs::Build;

/// The purpose of the reserved memory, for error messages.
const READING: Purpose = Purpose {
    what: "reading this file of examples",
    hint: "write it with smaller row groups and shorter strings",
};

/// The maximum number of rows that are converted to values at a time, and the usual distance between marks.
const BATCH_ROWS_MAX: usize = 1_024;

/// The unread rows of a part of a file.
pub(super) struct FileSpine {
    pub(super) schema: Arc<ExampleSchema>,
    /// `None` while a batch is being read, and after an error.
    columns: Option<Columns>,
    sampling: Option<NegativeSampling>,
    /// The number of the next row in the file.
    next_row: usize,
    memory: Arc<Lease>,
    /// The memory that the reader needs.
    pages: u64,
}

impl FileSpine {
    /// Opens a part of the file of the specification.
    pub(super) async fn open(build: Build<'_>, part: &DatasetPart) -> Result<Self, Failure> {
        let Build {
            ctx,
            caller,
            spec,
            inputs,
        } = build;
        let Spine::File { artifact, timestamp } = &spec.spine else {
            return Err(Failure::internal("reading a spine", "it is not a file"));
        };
        let [start, end] = ends(part).map(|bound| match bound {
            Some(SpinePosition::File(row)) => usize::try_from(*row).ok(),
            _ => None,
        });
        // The census verifies the whole file, so a part needs to verify only the chunks that it reads.
        let artifacts = ctx.artifacts.of(&spec.name);
        let file = if part.bounds.is_empty() {
            artifacts.open_verified(artifact).await?
        } else {
            artifacts.open_multipart(std::slice::from_ref(artifact)).await?
        };
        let required = required_columns(&inputs.plan, timestamp, spec);
        let next_row = start.unwrap_or(0);
        let end = end.unwrap_or(usize::MAX);
        let mut columns = ctx
            .compute
            .run(move || Columns::open(file, &required, next_row..end))
            .await?;
        columns.converter.set_row_time(timestamp);
        let pages = columns.pages + CHUNK_CACHE_BYTES.min(artifact.bytes);
        let memory = ctx.memory.requests.reserve(caller.holder(), READING, pages)?;
        Ok(Self {
            schema: Arc::new(ExampleSchema {
                columns: columns.typed(),
                keys: key_names(&inputs.plan),
                timestamp: timestamp.clone(),
                label: spec.label.clone(),
                has_features: false,
            }),
            sampling: spec.sampling,
            next_row,
            memory: Arc::new(memory),
            pages,
            columns: Some(columns),
        })
    }

    /// Validates and counts the remaining examples.
    pub(super) async fn census(&mut self, build: Build<'_>) -> Result<Census, Failure> {
        let mut census = Census::default();
        let spacing = build.mark_spacing(BATCH_ROWS_MAX as u64);
        loop {
            let position = SpinePosition::File(self.next_row as u64);
            match self
                .next(build.ctx, spacing.max(census.rows / MARKS) as usize)
                .await?
            {
                Some(examples) => census.add(position, examples.num_rows(), spacing.div_ceil(4)),
                None => break,
            }
        }
        if let Some(columns) = &self.columns {
            census.warnings.extend(columns.converter.infinity_notes());
        }
        Ok(census)
    }

    /// The examples among at most `rows` next rows; `None` at the end.
    pub(super) async fn next(&mut self, ctx: &Context, rows: usize) -> Result<Option<RecordBatch>, Failure> {
        let columns = self.columns.take();
        let mut columns =
            columns.ok_or_else(|| Failure::internal("reading a spine", "an earlier read failed"))?;
        // The strings of the previous examples have been dropped.
        self.memory.shrink_to(self.pages);
        let memory = Arc::clone(&self.memory);
        let schema = Arc::clone(&self.schema);
        let first = self.next_row;
        let sampling = self.sampling;
        let read = move || -> Result<_, Failure> {
            let table = columns.next(rows.min(BATCH_ROWS_MAX), &memory)?;
            Ok((columns, table.len(), examples(&schema, &table, first, sampling)?))
        };
        let (columns, count, batch) = ctx.compute.run(read).await?;
        self.columns = Some(columns);
        self.next_row += count;
        Ok((count > 0).then_some(batch))
    }
}

/// The examples among rows of the file, the first of which has the number `first`. An example is identified by its row number.
fn examples(
    schema: &ExampleSchema,
    table: &TableRows,
    first: usize,
    sampling: Option<NegativeSampling>,
) -> Result<RecordBatch, Failure> {
    let times = table.column(&schema.timestamp).unwrap_or_default();
    if let Some(row) = times.iter().position(Value::is_null) {
        let row = first + row + 1;
        let name = &schema.timestamp;
        let reason = format!("row {row}, column `{name}` is empty; every example needs a timestamp");
        return Err(Failure::invalid("spine.file", reason));
    }
    let at: Vec<Timestamp> = to_timestamps("spine.file", &schema.timestamp, times)?;
    let batch = schema.batch(&at, table.columns(), Vec::new())?;
    let (Some(sampling), Some(name)) = (sampling, &schema.label) else {
        return Ok(batch);
    };
    let keeps = |(label, row): (&Value, u64)| {
        let kept = sampling.keeps(ExampleHash::default().with(row), label);
        kept.ok_or_else(|| not_binary(name, label))
    };
    let labels = table.column(name).unwrap_or_default().iter().zip(first as u64..);
    let mask: Vec<bool> = labels.map(keeps).collect::<Result<_, _>>()?;
    filter_record_batch(&batch, &BooleanArray::from(mask)).map_err(arrays::failed)
}

/// The needed columns, without duplicates: the service's inputs and the time with their declared types, the label and the kept
/// columns with their types in the file.
fn required_columns(plan: &ServicePlan, timestamp: &str, spec: &DatasetSpec) -> Vec<RequiredColumn> {
    let keys = plan.request_keys();
    let keys = keys.map(|key| (key.name.as_str(), Some(key.data_type)));
    let request = plan.request.iter();
    let request = request.map(|feature| (feature.name.as_str(), Some(feature.data_type)));
    let others = [(timestamp, Some(DataType::Timestamp))];
    let all = keys.chain(request).chain(others).chain(
        spec.label
            .iter()
            .chain(&spec.keep)
            .map(|name| (name.as_str(), None)),
    );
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
    for key in plan.request_keys() {
        if !names.contains(&key.name) {
            names.push(key.name.clone());
        }
    }
    names
}
