//! Writes the result of a pipeline's batch prediction to a view.
//!
//! Invariant: the rows and their request ids follow from the run and the job, and only missing rows are written. So a repetition
//! adds nothing, even after the request ids have expired. Each run has its own created time, so its rows are never mistaken for
//! those of an earlier run.

use arrow_array::{Array as _, RecordBatch};
use arrow_schema::Schema;
use covey_features::push::{self, ClientPush, Copies, EVENT_TIME, PushId};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::LeaseOwner;
use covey_runtime::pipeline_trigger::deterministic_caller;
use covey_runtime::rows::{TableRows, quoted};
use covey_state::catalog::InstalledView;
use covey_state::jobs::job::Job;
use covey_state::registry::embedding;
use covey_state::{DataType, Timestamp, Value};

use super::Run;
use crate::layout::{PREDICTION, REASON, VERSION};
use crate::partition::READING;
use crate::row_file::{RowFile, unreadable};

/// The column with the time at which a prediction became known.
const CREATED_TIME: &str = "created_time";

/// A column of the view with its position in the result.
#[derive(Clone)]
struct Mapping {
    name: String,
    data_type: DataType,
    position: usize,
}

/// The type of a join key or column of a view.
pub(super) fn column_type(view: &InstalledView, name: &str) -> Option<DataType> {
    let columns = covey_features::scan::columns(view);
    columns
        .into_iter()
        .find(|(known, _)| known == name)
        .map(|(_, data_type)| data_type)
}

/// Pushes the rows that have a prediction. Returns the numbers of written and of skipped rows.
pub(super) async fn write(run: &Run<'_>, job: &Job) -> Result<(u64, u64), Failure> {
    let context = run.context;
    let into = &run.predict.into;
    if job.erased_at.is_some() {
        return Err(Failure::invalid(
            "predict",
            format!("the result of job `{}` was erased; start a new run", job.id),
        ));
    }
    let view = covey_features::schema::usable(context, &Caller::internal(&run.author()), into).await?;
    let file = RowFile::open(context, &job.id, &job.output).await?;
    let mappings = map_columns(&view, file.schema())?;
    let mut written = 0;
    let mut read = 0;
    while read < file.rows() {
        let range = read..file.rows().min(read + file.partition_rows());
        let budget = &context.memory.requests;
        let _memory = budget.reserve(
            LeaseOwner::unique(crate::NAME),
            READING,
            file.memory_bytes(&range),
        )?;
        file.fetch(&range).await?;
        let shared = file.clone();
        let step = file.step_rows();
        let end = range.end;
        let mut reader = context.compute.run(move || shared.read(range)).await?;
        while read < end {
            let next = move || {
                let batch = reader.next(step);
                (reader, batch)
            };
            let (rest, batch) = context.compute.run(next).await;
            reader = rest;
            let batch = batch.map_err(|error| unreadable(&error))?;
            let batch =
                batch.ok_or_else(|| Failure::internal("writing predictions", "the result lacks rows"))?;
            let first = read;
            let mappings = mappings.clone();
            let created = created_time(run);
            read += batch.num_rows() as u64;
            let rows = context
                .compute
                .run(move || to_rows(&batch, &mappings, created))
                .await?;
            written += push_rows(run, rows, first).await?;
        }
    }
    Ok((written, file.rows() - written))
}

/// The run's time plus its number in microseconds, so that it supersedes earlier runs with the same time.
fn created_time(run: &Run<'_>) -> Timestamp {
    run.record.as_of.plus_micros(run.record.number.cast_signed())
}

/// Pushes the rows from position `first` of the result, and returns how many of them the view has.
async fn push_rows(run: &Run<'_>, rows: TableRows, first: u64) -> Result<u64, Failure> {
    if rows.is_empty() {
        return Ok(0);
    }
    let started = run.record.started_at.micros();
    let operation = format!("job {} of a run at {started}us, rows from {first}", run.job_id());
    let caller = deterministic_caller(&operation, &run.author());
    let push = ClientPush {
        copies: Copies::Rows(vec![1; rows.len()]),
        ..ClientPush::new(PushId::Unique(caller.request_id), run.predict.into.clone(), rows)
    };
    let summary = push::push(run.context, &caller, push).await?;
    Ok(summary.accepted + summary.present)
}

/// Matches the view's columns with those of the result by name. A vector output also matches the view's only vector column.
fn map_columns(view: &InstalledView, result: &Schema) -> Result<Vec<Mapping>, Failure> {
    let columns = covey_features::scan::columns(view);
    let is_vector = |data_type: &DataType| matches!(data_type, DataType::Vector(_));
    let vectors = columns
        .iter()
        .filter(|(_, data_type)| is_vector(data_type))
        .count();
    let is_output = |position: &usize| result.index_of(PREDICTION).is_ok_and(|first| first < *position);
    let vector_output = result.index_of(embedding::NAME).ok().filter(is_output);
    let mut mappings = Vec::new();
    for (name, data_type) in columns {
        let vector = if vectors == 1 && is_vector(&data_type) { vector_output } else { None };
        if let Some(position) = vector.or(result.index_of(&name).ok()) {
            mappings.push(Mapping {
                name,
                data_type,
                position,
            });
        }
    }
    // The input columns precede the prediction.
    let outputs = result
        .fields()
        .iter()
        .enumerate()
        .skip_while(|(_, field)| field.name() != PREDICTION);
    let outputs: Vec<(usize, &String)> = outputs
        .map(|(position, field)| (position, field.name()))
        .filter(|(_, name)| ![REASON, VERSION].contains(&name.as_str()))
        .collect();
    if mappings
        .iter()
        .any(|mapping| outputs.iter().any(|(position, _)| *position == mapping.position))
    {
        return Ok(mappings);
    }
    let names: Vec<&String> = outputs.into_iter().map(|(_, name)| name).collect();
    let reason = format!(
        "view `{}` has none of the result columns {}",
        view.definition.name,
        quoted(&names)
    );
    Err(Failure::invalid("predict.into", reason))
}

/// The rows of a batch that have a prediction, with the columns and types of the view.
fn to_rows(batch: &RecordBatch, mappings: &[Mapping], created: Timestamp) -> Result<TableRows, Failure> {
    let reasons = batch.column_by_name(REASON);
    let is_predicted = |row: &usize| reasons.is_none_or(|reasons| reasons.is_null(*row));
    let predicted: Vec<usize> = (0..batch.num_rows()).filter(is_predicted).collect();
    let mut names = vec![CREATED_TIME.to_owned()];
    let mut columns = vec![vec![Value::Timestamp(created); batch.num_rows()]];
    for Mapping {
        name,
        data_type,
        position,
    } in mappings
    {
        // The reason is omitted, because it quotes the value.
        let mismatch = || {
            Failure::invalid(
                "predict.into",
                format!("the values for column `{name}` are not {data_type}"),
            )
        };
        let cells = covey_files::cells(
            batch.schema_ref().field(*position),
            batch.column(*position),
            Some(*data_type),
        )
        .map_err(|_| mismatch())?;
        let values: Result<Vec<Value>, _> = cells.into_iter().collect();
        names.push(name.clone());
        columns.push(values.map_err(|_| mismatch())?);
    }
    debug_assert!(
        names.iter().any(|name| name == EVENT_TIME),
        "the input has an event time"
    );
    Ok(TableRows::new("predictions", names, columns)?.select(&predicted))
}
