//! Builds the input file of a pipeline's batch prediction. Its `event_time` column is the time as of which features are read.

use std::pin::pin;
use std::time::Duration;

use arrow_array::RecordBatch;
use covey_auth::PiiPolicy;
use covey_datasets::dataset;
use covey_features::push::EVENT_TIME;
use covey_features::scan::{Scan, ScanScope};
use covey_files::chunks::ParquetChunkWriter;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose};
use covey_state::jobs::dataset::Spine;
use covey_state::jobs::pipeline::PredictInput;
use covey_state::registry::Artifact;
use covey_state::{DataType, Timestamp, Value};
use futures::StreamExt as _;
use tokio::time::Instant;

use super::{Run, hidden_error};

/// The time limit for reading all input rows.
const READ_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The purpose of the reserved memory, for error messages.
const COLLECTING: Purpose = Purpose {
    what: "collecting the rows to score",
    hint: "score a view with fewer entities or shorter strings",
};

/// Decides whether a column of the entities' view is needed.
type ColumnFilter<'a> = &'a (dyn Fn(&str) -> bool + Sync);

/// Stores the rows that a run scores as a Parquet file. Also returns the features that it holds.
pub(super) async fn build(
    run: &Run<'_>,
    policy: &PiiPolicy,
    is_wanted: ColumnFilter<'_>,
) -> Result<(Artifact, Vec<String>), Failure> {
    let context = run.context;
    let caller = Caller::internal(&run.author()).with_deadline(Instant::now() + READ_TIMEOUT);
    let mut file = InputFile {
        writer: None,
        sources: Vec::new(),
        memory: context.memory.requests.reserve(caller.holder(), COLLECTING, 0)?,
    };
    match &run.predict.input {
        PredictInput::Entities(view) => {
            context
                .control
                .current()
                .check_shared(&run.record.pipeline.name, [view])?;
            add_entities(run, &caller, view, policy, is_wanted, &mut file).await?
        }
        PredictInput::Replay(_) => return Err(Failure::invalid("predict", "a replay has no input file")),
        PredictInput::Grid(name) => {
            let manifest = dataset::newest_manifest(context, &caller, name).await?;
            let Spine::Grid(grid) = &manifest.spec.spine else {
                return Err(Failure::invalid(
                    "predict.grid",
                    format!("dataset `{name}` has no grid spine"),
                ));
            };
            context.control.current().check_shared(name, [&grid.view])?;
            run.authorize(Some(&manifest.spec)).await?;
            let inputs: Vec<&str> = manifest.columns.iter().map(String::as_str).collect();
            for batch in dataset::grid_rows(context, &caller, grid, &inputs, run.record.as_of).await? {
                file.add(run, batch).await?;
            }
        }
    }
    let writer = file.writer.take();
    let writer = writer.ok_or_else(|| Failure::invalid("predict", "there are no entities to score yet"))?;
    let bytes = context.compute.run(move || writer.finish()).await?;
    let group = context.groups.group_of_name(&run.job_id());
    let stored = context.artifacts.store_in(group, "rows.parquet", bytes).await?;
    Ok((stored, file.sources))
}

/// Adds the join keys and the wanted columns of each entity's newest row.
async fn add_entities(
    run: &Run<'_>,
    caller: &Caller,
    view: &String,
    policy: &PiiPolicy,
    is_wanted: ColumnFilter<'_>,
    file: &mut InputFile,
) -> Result<(), Failure> {
    let rows = (view.as_str(), ScanScope::Newest, Timestamp::MIN..Timestamp::MAX);
    let scan = Scan::begin(run.context, caller, rows, |name: &str| !is_wanted(name)).await?;
    let columns = scan.columns();
    // The join keys precede the event time.
    let keys = columns.iter().take_while(|(name, _)| name != EVENT_TIME).count();
    if let Some((name, _)) = columns[..keys]
        .iter()
        .find(|(name, _)| policy.hides_in_view(view, name))
    {
        return Err(hidden_error(name));
    }
    for (name, _) in columns.iter().skip(keys + 1).filter(|(name, _)| is_wanted(name)) {
        if policy.hides_in_view(view, name) {
            return Err(hidden_error(name));
        }
        file.sources.push(format!("{view}__{name}"));
    }
    let mut tables = pin!(scan.tables());
    while let Some(table) = tables.next().await {
        let mut table = table?;
        table[keys].fill(Value::Timestamp(run.record.as_of));
        let batch = to_batch(&columns, &table, keys, is_wanted)?;
        file.add(run, batch).await?;
    }
    Ok(())
}

/// The `keys` join keys, the event time and the wanted columns of a table.
fn to_batch(
    columns: &[(String, DataType)],
    table: &[Vec<Value>],
    keys: usize,
    is_wanted: ColumnFilter<'_>,
) -> Result<RecordBatch, Failure> {
    let mut arrays = Vec::new();
    for (position, ((name, data_type), values)) in columns.iter().zip(table).enumerate() {
        if position <= keys || is_wanted(name) {
            arrays.push((name, covey_files::arrow_array(name, *data_type, values)?, true));
        }
    }
    RecordBatch::try_from_iter_with_nullable(arrays)
        .map_err(|error| Failure::internal(COLLECTING.what, error))
}

/// A file that is compressed in memory.
struct InputFile {
    /// `None` until there is a row.
    writer: Option<ParquetChunkWriter>,
    /// The features whose values it holds.
    sources: Vec<String>,
    memory: Lease,
}

impl InputFile {
    async fn add(&mut self, run: &Run<'_>, batch: RecordBatch) -> Result<(), Failure> {
        if batch.num_rows() == 0 {
            return Ok(());
        }
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => ParquetChunkWriter::new(batch.schema())?,
        };
        let write = move || writer.write(&batch).map(|()| writer);
        let writer = run.context.compute.run(write).await?;
        self.memory.resize(COLLECTING, writer.memory() as u64)?;
        self.writer = Some(writer);
        Ok(())
    }
}
