//! The result of a replay: a Parquet file of its rows, with the report in its metadata.
//!
//! Invariant: a reader gets neither the values nor the counts of a key or feature that is hidden from it.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{Field, Schema, SchemaRef};
use bytes::Bytes;
use covey_auth::{PiiPolicy, Visibility};
use covey_datasets::dataset::source_history::sources_near;
use covey_files::chunks::ParquetChunkWriter;
use covey_files::{arrow_array, arrow_type};
use covey_proto::convert::table;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{BoxError, Failure};
use covey_runtime::memory::{self, Purpose};
use covey_state::access::{Action, ObjectKind};
use covey_state::catalog::rule_features::declared_name;
use covey_state::jobs::job::Job;
use covey_state::jobs::replay::Replay;
use covey_state::machine::validation::wrong_state;
use covey_state::value::list::List;
use covey_state::{DataType, Value};
use futures::future::BoxFuture;
use prost::Message as _;

use super::layout::{Column, FEATURE_NAME, FEATURES, GIVEN, Source};
use super::partition::Tally;
use super::summary;
use crate::row_file::RowFile;

/// The metadata key of the encoded report.
const REPORT_KEY: &str = "covey.replay";
/// The metadata key of the columns' types, one per line.
const TYPES_KEY: &str = "covey.replay.types";
/// The most values in a page of rows.
const PAGE_VALUES_MAX: usize = 100_000;
/// The purpose of the reserved memory, for error messages.
const READING: Purpose = Purpose {
    what: "reading the result of a replay",
    hint: "export the job's file instead",
};

/// Writes the file.
pub(super) struct ResultWriter {
    /// The position, name and type of each column that is kept.
    columns: Vec<(usize, String, DataType)>,
    schema: SchemaRef,
    writer: ParquetChunkWriter,
}

impl ResultWriter {
    /// Leaves out the segment columns that have too many values.
    pub(super) fn new(columns: &[Column], tally: &Tally, report: &v1::ReplayReport) -> Result<Self, Failure> {
        let is_kept = |column: &Column| match column.source {
            Source::Segment(index) => tally.segments.get(index).is_none_or(Option::is_some),
            _ => true,
        };
        let kept = columns.iter().enumerate().filter(|(_, it)| is_kept(it));
        let columns: Vec<_> = kept
            .map(|(position, it)| (position, it.name.clone(), it.data_type))
            .collect();
        let fields: Vec<Field> = columns
            .iter()
            .map(|(_, name, data_type)| Field::new(name, arrow_type(*data_type), true))
            .collect();
        let types: Vec<String> = columns
            .iter()
            .map(|(_, _, data_type)| data_type.to_string())
            .collect();
        let metadata = HashMap::from([
            (REPORT_KEY.to_owned(), hex::encode(report.encode_to_vec())),
            (TYPES_KEY.to_owned(), types.join("\n")),
        ]);
        let schema = Arc::new(Schema::new_with_metadata(fields, metadata));
        Ok(Self {
            columns,
            writer: ParquetChunkWriter::new(Arc::clone(&schema))?,
            schema,
        })
    }

    pub(super) fn write(&mut self, rows: &[Vec<Value>]) -> Result<(), Failure> {
        let mut arrays = Vec::with_capacity(self.columns.len());
        for (position, name, data_type) in &self.columns {
            let values: Vec<Value> = rows.iter().map(|row| row[*position].clone()).collect();
            arrays.push(arrow_array(name, *data_type, &values)?);
        }
        let batch = RecordBatch::try_new(Arc::clone(&self.schema), arrays);
        let batch = batch.map_err(|error| Failure::internal("writing the result of a replay", error))?;
        Ok(self.writer.write(&batch)?)
    }

    /// The current memory usage in bytes.
    pub(super) fn memory(&self) -> u64 {
        self.writer.memory() as u64
    }

    pub(super) fn finish(self) -> Result<Bytes, Failure> {
        Ok(self.writer.finish()?)
    }
}

/// Handles `Training.GetReplay`.
pub fn read<'a>(
    context: &'a Context,
    caller: &'a Caller,
    (visibility, policy): (&'a Visibility, &'a PiiPolicy),
    request: v1::GetReplayRequest,
) -> BoxFuture<'a, Result<v1::GetReplayReply, Failure>> {
    Box::pin(async move {
        let job = covey_training::job(context, caller, &request.id).await?;
        let replay = job.spec.replay();
        let replay =
            replay.ok_or_else(|| Failure::invalid("id", format!("job `{}` is not a replay", job.id)))?;
        let inputs: Vec<_> = replay.inputs().into_iter().map(|it| (Action::Read, it)).collect();
        visibility.require_each(&inputs)?;
        let hidden = policy.hidden_in_replay(context, caller, &job.spec).await?;
        hidden.check()?;
        check_finished(&job)?;
        visibility.audit_reads(&job.spec);
        let is_hidden = |name: &str| {
            hidden
                .shown
                .iter()
                .any(|it| declared_name(it) == declared_name(name))
        };

        let file = RowFile::open(context, &job.id, &job.output).await?;
        let (mut report, types) = metadata(file.schema()).map_err(unreadable)?;
        report.segments.retain(|it| !is_hidden(&it.column));
        report.features.retain(|it| !is_hidden(&it.feature));
        add_sources(context, visibility, replay, &mut report).await?;
        report.summary = summary::lines(&report);

        let names: Vec<String> = file
            .schema()
            .fields()
            .iter()
            .map(|it| it.name().clone())
            .collect();
        let limit = u64::from(request.limit).min((PAGE_VALUES_MAX / names.len()).max(1) as u64);
        let rows = request.offset.min(file.rows())..request.offset.saturating_add(limit).min(file.rows());
        let bytes = memory::estimate_table((rows.end - rows.start) as usize, 2 * names.len());
        caller.reserve(
            &context.memory.requests,
            READING,
            bytes + file.memory_bytes(&(0..0)),
        )?;
        file.fetch(&rows).await?;
        let total_rows = file.rows();
        let page_types = types.clone();
        let page = context.compute.run(move || page(&file, rows, &page_types)).await;
        let mut columns = page.map_err(unreadable)?;
        let mut masked = Vec::new();
        for (name, values) in names.iter().zip(&mut columns) {
            if name == FEATURES && replay.has_current_data {
                values.iter_mut().for_each(|it| remove_features(it, &is_hidden));
            } else if is_hidden(name) || name.strip_prefix(GIVEN).is_some_and(is_hidden) {
                values.fill(Value::Null);
                masked.push(name.clone());
            }
        }
        Ok(v1::GetReplayReply {
            report: Some(report),
            rows: Some(table::to_wire(names, columns)),
            types: types.iter().map(ToString::to_string).collect(),
            total_rows,
            masked,
        })
    })
}

/// The changed and the skipped decisions of a replay that has succeeded.
pub(crate) async fn counts(context: &Context, job: &Job) -> Result<(u64, u64), Failure> {
    check_finished(job)?;
    let file = RowFile::open(context, &job.id, &job.output).await?;
    let (report, _) = metadata(file.schema()).map_err(unreadable)?;
    Ok((report.outcome.map_or(0, |it| it.changed), report.skipped))
}

fn check_finished(job: &Job) -> Result<(), Failure> {
    let (state, hint) = match (job.erased_at, job.output.is_empty(), job.state.is_final()) {
        (Some(_), ..) => ("erased with an entity that it held", "replay again"),
        (None, true, true) => ("without a result", "see `covey job show` for the reason"),
        (None, true, false) => ("still running", "wait for it with `covey job watch`"),
        (None, false, _) => return Ok(()),
    };
    Err(wrong_state("job", &job.id, state, hint).into())
}

fn unreadable(error: BoxError) -> Failure {
    Failure::internal("reading the result of a replay", error)
}

fn metadata(schema: &Schema) -> Result<(v1::ReplayReport, Vec<DataType>), BoxError> {
    let entry = |key: &str| schema.metadata().get(key).ok_or("the file has no report");
    let report = v1::ReplayReport::decode(hex::decode(entry(REPORT_KEY)?)?.as_slice())?;
    let types = entry(TYPES_KEY)?.lines().map(|it| it.parse().ok());
    Ok((
        report,
        types
            .collect::<Option<_>>()
            .ok_or("a column has an unknown type")?,
    ))
}

fn page(file: &RowFile, rows: std::ops::Range<u64>, types: &[DataType]) -> Result<Vec<Vec<Value>>, BoxError> {
    let mut columns = vec![Vec::new(); types.len()];
    if rows.is_empty() {
        return Ok(columns);
    }
    let mut batches = file.read(rows)?;
    while let Some(batch) = batches.next(usize::MAX)? {
        for (position, values) in columns.iter_mut().enumerate() {
            let cells = covey_files::cells(
                batch.schema_ref().field(position),
                batch.column(position),
                Some(types[position]),
            )?;
            let converted: Option<Vec<Value>> = cells.into_iter().map(Result::ok).collect();
            values.extend(converted.ok_or("a value does not have the type of its column")?);
        }
    }
    Ok(columns)
}

fn remove_features(value: &mut Value, is_hidden: &dyn Fn(&str) -> bool) {
    if let Value::List(list) = value {
        let names = list
            .values()
            .filter(|it| !matches!(it, Value::String(name) if is_hidden(name)));
        *value = List::new(FEATURE_NAME, &names.collect::<Vec<_>>()).map_or(Value::Null, Value::List);
    }
}

/// Adds the sources that feed each feature's views, and removes the views that the caller may not describe.
async fn add_sources(
    context: &Context,
    visibility: &Visibility,
    replay: &Replay,
    report: &mut v1::ReplayReport,
) -> Result<(), Failure> {
    let catalog = context.control.current().with_proposal(replay);
    let views = report.features.iter().flat_map(|it| &it.views);
    let views: Vec<_> = views.filter_map(|name| catalog.views.get(name)).collect();
    let sources = sources_near(context, &views).await?;
    for feature in &mut report.features {
        for source in sources.iter().map(|it| &it.source) {
            let mut views = feature.views.iter().filter_map(|name| catalog.views.get(name));
            if views.any(|it| it.definition.is_fed_by(&source.view))
                && visibility.describes_destination(&source.view)
            {
                feature.sources.push(source.name.clone());
            }
        }
        feature
            .views
            .retain(|name| visibility.describes(ObjectKind::View, name));
    }
    Ok(())
}
