//! Reads a prediction log as record batches with the columns of an export, so that clients can read ranges of it in parallel.

use std::collections::BTreeMap;
use std::time::Duration;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use covey_auth::PiiPolicy;
use covey_features::prediction_log::{PAGE_BYTES, PredictionLogRange, Reader};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{self, Lease};
use covey_state::time_span::DAY;
use covey_state::{DataType, Timestamp};
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::time::Instant;

use super::{Columns, EXPORTING, RowGroup, mask};

/// How long a read waits for memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(60);

/// The columns and the size of a range of a prediction log.
#[derive(Debug)]
pub struct Survey {
    /// The inputs of the requests and the features of all model versions.
    pub inputs: Vec<(String, DataType)>,
    /// The number of predictions by the start of their day.
    pub days: BTreeMap<Timestamp, u64>,
}

/// A read in progress.
struct Batches {
    ctx: Context,
    caller: Caller,
    pii_policy: PiiPolicy,
    deployment: String,
    reader: Reader,
    columns: Columns,
    schema: SchemaRef,
    memory: Lease,
}

/// Reads a range without its labels.
pub async fn survey(ctx: &Context, caller: &Caller, range: PredictionLogRange) -> Result<Survey, Failure> {
    let _memory = reserve_page(ctx, caller).await?;
    let mut columns = Columns::default();
    let mut days = BTreeMap::new();
    let mut reader = Reader::new(range);
    while let Some(rows) = reader.next(ctx, &caller.attempt()).await? {
        columns.merge(&rows.keys);
        columns.merge(&rows.features);
        for at in &rows.at {
            *days.entry(at.floor_to(DAY)).or_insert(0) += 1;
        }
    }
    Ok(Survey {
        inputs: columns.0,
        days,
    })
}

/// The schema of the batches for a survey's inputs.
pub fn schema(inputs: &[(String, DataType)]) -> SchemaRef {
    Columns(inputs.to_vec()).schema()
}

/// Streams a range with the inputs of a survey that covers it, masking hidden PII.
pub async fn read(
    ctx: Context,
    caller: Caller,
    range: PredictionLogRange,
    inputs: Vec<(String, DataType)>,
    pii_policy: PiiPolicy,
) -> Result<BoxStream<'static, Result<RecordBatch, Failure>>, Failure> {
    let memory = reserve_page(&ctx, &caller).await?;
    let batches = Batches {
        ctx,
        caller,
        pii_policy,
        deployment: range.deployment.clone(),
        reader: Reader::new(range),
        schema: schema(&inputs),
        columns: Columns(inputs),
        memory,
    };
    let batches = stream::try_unfold(batches, |mut batches| async move {
        let batch = batches.next_batch().await?;
        Ok::<_, Failure>(batch.map(|batch| (batch, batches)))
    });
    Ok(batches.boxed())
}

impl Batches {
    async fn next_batch(&mut self) -> Result<Option<RecordBatch>, Failure> {
        let mut group = RowGroup::new(&self.columns);
        let mut rows = 0;
        while !group.is_full() {
            let caller = self.caller.attempt();
            let Some(mut found) = self.reader.next_labelled(&self.ctx, &caller).await? else {
                break;
            };
            rows += found.labels.len();
            let values = memory::estimate_table(rows, self.schema.fields().len());
            let strings = memory::STRING_COPIES * group.string_bytes;
            self.memory.resize(EXPORTING, PAGE_BYTES + values + strings)?;
            mask(&self.ctx, &caller, &self.deployment, &self.pii_policy, &mut found).await?;
            group.add(&self.columns, found);
        }
        (!group.is_empty())
            .then(|| group.batch(&self.columns, &self.schema))
            .transpose()
    }
}

async fn reserve_page(ctx: &Context, caller: &Caller) -> Result<Lease, Failure> {
    let until = caller.deadline.min(Instant::now() + MEMORY_TIMEOUT);
    let budget = &ctx.memory.requests;
    budget
        .reserve_or_wait(caller.holder(), EXPORTING, PAGE_BYTES, until)
        .await
}
