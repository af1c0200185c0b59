//! Exports the prediction log of a deployment as a Parquet file, in parts.
//!
//! Versions of a model may have different features, so the log is read twice: first to determine the columns, then for the rows.
//! Only one row group is in memory at a time.

pub mod batches;

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{Field, Schema};
use bytes::Bytes;
use covey_auth::PiiPolicy;
use covey_features::prediction_log::{self, LabelledRows, PAGE_BYTES, PredictionLogRange, Reader};
use covey_files::encode::DatasetWriter;
use covey_files::{arrow_array, arrow_type};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Purpose, STRING_COPIES, VALUE_BYTES, string_bytes};
use covey_state::governance::lineage::Owner;
use covey_state::monitoring::prediction_log::ServedColumn;
use covey_state::serving::labels::{EffectiveLabel, LabelRule};
use covey_state::{DataType, Timestamp, Value};
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tracing::Instrument;

/// The purpose of the reserved memory, for error messages.
const EXPORTING: Purpose = Purpose {
    what: "exporting these predictions",
    hint: "export a shorter time range, or retry under less load",
};
/// A row group is written when it has this many values, or this many bytes of text.
const GROUP_VALUES: usize = 1 << 17;
const GROUP_STRING_BYTES: u64 = 4 << 20;
/// The number of parts buffered for the caller.
const BUFFERED_CHUNKS: usize = 4;
/// The first columns of each file.
const FIXED_COLUMNS: [(&str, DataType); 6] = [
    ("id", DataType::String),
    ("event_time", DataType::Timestamp),
    ("model", DataType::String),
    ("version", DataType::Int64),
    ("prediction", DataType::Float64),
    ("label", DataType::Float64),
];
/// The last column, which says where each label came from.
const SOURCE_COLUMN: &str = "label_source";

/// A part of the file.
type ExportChunk = Result<v1::ExportPredictionsReply, Failure>;

/// Starts writing the file, masking hidden PII. A failure is sent as the last part.
pub fn export(
    ctx: &Context,
    caller: Caller,
    request: v1::ExportPredictionsRequest,
    pii_policy: PiiPolicy,
) -> BoxFuture<'_, Result<ReceiverStream<ExportChunk>, Failure>> {
    Box::pin(async move {
        let v1::ExportPredictionsRequest {
            deployment,
            from_micros,
            until_micros,
        } = request;
        let rule = match ctx.control.current().deployments.get(&deployment) {
            Some(record) => LabelRule::new(record.spec.labels.as_ref(), ctx.clock.now()),
            None => return Err(ctx.control.missing("deployment", &deployment)),
        };
        let through = prediction_log::pin(ctx, &caller, &deployment).await?;
        let range = PredictionLogRange {
            deployment,
            from: from_micros.map_or(Timestamp::MIN, Timestamp::from_micros),
            until: until_micros.map_or(Timestamp::MAX, Timestamp::from_micros),
            through,
            rule,
        };
        let (chunks, receiver) = mpsc::channel(BUFFERED_CHUNKS);
        let ctx = ctx.clone();
        let writing = async move {
            if let Err(failure) = write(&ctx, &caller, range, &pii_policy, &chunks).await {
                // An error means that the caller has closed the stream and needs no response.
                let _ = chunks.send(Err(failure)).await;
            }
        };
        tokio::spawn(writing.in_current_span());
        Ok(ReceiverStream::new(receiver))
    })
}

async fn write(
    ctx: &Context,
    caller: &Caller,
    range: PredictionLogRange,
    pii_policy: &PiiPolicy,
    chunks: &mpsc::Sender<ExportChunk>,
) -> Result<(), Failure> {
    let bytes = 2 * GROUP_VALUES as u64 * VALUE_BYTES + STRING_COPIES * GROUP_STRING_BYTES + PAGE_BYTES;
    let _memory = ctx.memory.requests.reserve(caller.holder(), EXPORTING, bytes)?;
    let mut columns = Columns::default();
    let mut reader = Reader::new(range.clone());
    while let Some(rows) = reader.next(ctx, caller).await? {
        columns.merge(&rows.keys);
        columns.merge(&rows.features);
    }
    let schema = columns.schema();
    let mut writer = DatasetWriter::new(Arc::clone(&schema))?;
    let deployment = range.deployment.clone();
    let mut reader = Reader::new(range);
    let mut rows = 0;
    let mut group = RowGroup::new(&columns);
    loop {
        let found = reader.next_labelled(ctx, caller).await?;
        let is_last = found.is_none();
        if let Some(mut found) = found {
            mask(ctx, caller, &deployment, pii_policy, &mut found).await?;
            rows += found.labels.len() as u64;
            group.add(&columns, found);
        }
        if group.is_full() || (is_last && !group.is_empty()) {
            let batch = std::mem::replace(&mut group, RowGroup::new(&columns)).batch(&columns, &schema)?;
            let write = move || writer.write(&batch).map(|data| (writer, data));
            let (returned, data) = ctx.compute.run(write).await?;
            writer = returned;
            if !send_chunk(chunks, data, rows).await {
                return Ok(());
            }
        }
        if is_last {
            send_chunk(chunks, writer.finish()?, rows).await;
            return Ok(());
        }
    }
}

/// Empties the hidden features, outputs and labels. Join keys are not PII.
async fn mask(
    ctx: &Context,
    caller: &Caller,
    deployment: &str,
    pii_policy: &PiiPolicy,
    found: &mut LabelledRows,
) -> Result<(), Failure> {
    if !pii_policy.can_hide() {
        return Ok(());
    }
    let model = Some(found.rows.version.model.as_str());
    let provenance = pii_policy.log_provenance(ctx, caller, deployment, model).await?;
    for column in &mut found.rows.features {
        if pii_policy.hides(Owner::Stored(&provenance), &column.name) {
            column.values.fill(Value::Null);
        }
    }
    if pii_policy.hidden_label(&provenance).is_some() {
        found.labels.fill_with(|| None);
    }
    if pii_policy.hides_event_ids(&provenance) {
        found.rows.ids.fill(String::new());
        for column in &mut found.rows.keys {
            if pii_policy.hides(Owner::Stored(&provenance), &column.name) {
                column.values.fill(Value::Null);
            }
        }
    }
    Ok(())
}

/// Sends a part; returns false if the caller has closed the stream.
async fn send_chunk(chunks: &mpsc::Sender<ExportChunk>, data: Bytes, rows: u64) -> bool {
    let chunk = v1::ExportPredictionsReply { data, rows };
    chunks.send(Ok(chunk)).await.is_ok()
}

/// The columns after the fixed ones: the inputs of the requests, and the features of all versions.
#[derive(Debug, Default)]
struct Columns(Vec<(String, DataType)>);

impl Columns {
    fn merge(&mut self, found: &[ServedColumn]) {
        for column in found {
            match self
                .0
                .iter_mut()
                .find(|(name, _)| name.as_str() == column.export_name())
            {
                Some((_, known)) => *known = known.common(column.data_type),
                None => self.0.push((column.export_name().to_owned(), column.data_type)),
            }
        }
    }

    /// A feature with the same name as a fixed column gets a longer name.
    fn schema(&self) -> Arc<Schema> {
        let fixed = FIXED_COLUMNS
            .iter()
            .map(|(name, data_type)| ((*name).to_owned(), *data_type));
        let others = self.0.iter().map(|(name, data_type)| {
            let is_taken = FIXED_COLUMNS.iter().any(|(fixed, _)| fixed == name);
            let name = if is_taken { format!("asked__{name}") } else { name.clone() };
            (name, *data_type)
        });
        let field = |(name, data_type): (String, DataType)| Field::new(name, arrow_type(data_type), true);
        let all = fixed
            .chain(others)
            .chain([(self.source_name(), DataType::String)]);
        Arc::new(Schema::new(all.map(field).collect::<Vec<_>>()))
    }

    /// The name of the last column. It yields to a feature with the same name, which earlier releases exported unchanged.
    fn source_name(&self) -> String {
        if self.0.iter().any(|(name, _)| name == SOURCE_COLUMN) {
            format!("covey__{SOURCE_COLUMN}")
        } else {
            SOURCE_COLUMN.to_owned()
        }
    }
}

/// The value in the common type of its column, because a feature may change its type between versions.
fn as_common(value: &Value, target: DataType) -> Value {
    let value = value.widened(target);
    match value.data_type() {
        Some(found) if found != target => Value::String(value.to_string()),
        _ => value,
    }
}

/// The rows of the next row group, column by column.
struct RowGroup {
    fixed: [Vec<Value>; FIXED_COLUMNS.len()],
    others: Vec<Vec<Value>>,
    sources: Vec<Value>,
    string_bytes: u64,
}

impl RowGroup {
    fn new(columns: &Columns) -> Self {
        Self {
            fixed: Default::default(),
            others: vec![Vec::new(); columns.0.len()],
            sources: Vec::new(),
            string_bytes: 0,
        }
    }

    fn is_empty(&self) -> bool {
        self.fixed[0].is_empty()
    }

    fn is_full(&self) -> bool {
        let values = self.fixed[0].len() * (FIXED_COLUMNS.len() + self.others.len() + 1);
        values >= GROUP_VALUES || self.string_bytes >= GROUP_STRING_BYTES
    }

    fn add(&mut self, columns: &Columns, LabelledRows { rows, labels, .. }: LabelledRows) {
        let count = rows.len();
        let [ids, times, models, versions, predictions, outcomes] = &mut self.fixed;
        ids.extend(rows.ids.into_iter().map(Value::String));
        times.extend(rows.at.into_iter().map(Value::Timestamp));
        models.extend(vec![Value::String(rows.version.model); count]);
        versions.extend(vec![Value::Int64(rows.version.number.cast_signed()); count]);
        // A model with typed columns may return no score.
        let score = |score: f64| {
            if score.is_nan() { Value::Null } else { Value::Float64(score) }
        };
        predictions.extend(rows.scores.into_iter().map(score));
        for label in labels {
            let values = |it: EffectiveLabel| {
                (
                    Value::Float64(it.number),
                    Value::String(it.source.name().to_owned()),
                )
            };
            let (number, source) = label.map_or((Value::Null, Value::Null), values);
            outcomes.push(number);
            self.sources.push(source);
        }
        let mut found: Vec<ServedColumn> = rows.keys.into_iter().chain(rows.features).collect();
        self.string_bytes += string_bytes(found.iter().flat_map(|column| &column.values));
        for ((name, data_type), values) in columns.0.iter().zip(&mut self.others) {
            match found
                .iter()
                .position(|column| column.export_name() == name.as_str())
            {
                Some(position) => {
                    let column = found.swap_remove(position);
                    values.extend(column.values.iter().map(|value| as_common(value, *data_type)));
                }
                None => values.extend(vec![Value::Null; count]),
            }
        }
    }

    fn batch(&self, columns: &Columns, schema: &Arc<Schema>) -> Result<RecordBatch, Failure> {
        let fixed = FIXED_COLUMNS
            .iter()
            .map(|(name, data_type)| (*name, *data_type))
            .zip(&self.fixed);
        let others = columns
            .0
            .iter()
            .map(|(name, data_type)| (name.as_str(), *data_type));
        let sources = ((SOURCE_COLUMN, DataType::String), &self.sources);
        let all = fixed.chain(others.zip(&self.others)).chain([sources]);
        let arrays = all.map(|((name, data_type), values)| arrow_array(name, data_type, values));
        RecordBatch::try_new(Arc::clone(schema), arrays.collect::<Result<_, _>>()?)
            .map_err(|error| Failure::internal("laying out predictions", error))
    }
}

#[cfg(test)]
mod tests {
    use covey_state::monitoring::prediction_log::ServedRows;
    use covey_state::registry::VersionId;

    use super::*;

    fn served(name: &str, value: Value) -> LabelledRows {
        let data_type = value.data_type().unwrap();
        let column = ServedColumn {
            name: name.to_owned(),
            data_type,
            values: vec![value],
        };
        let rows = ServedRows {
            version: VersionId::default(),
            ids: vec!["a".to_owned()],
            at: vec![Timestamp::from_micros(7)],
            scores: vec![0.5],
            keys: Vec::new(),
            features: vec![column],
            part: None,
        };
        LabelledRows {
            rows,
            labels: vec![None],
            expires_at: Timestamp::MAX,
        }
    }

    #[test]
    fn versions_with_different_features_share_one_file() {
        let all = [
            served("amount", Value::Int64(3)),
            served("amount", Value::Float64(0.5)),
            served("id", Value::Bool(true)),
        ];
        let mut columns = Columns::default();
        all.iter().for_each(|found| columns.merge(&found.rows.features));
        let schema = columns.schema();
        assert_eq!(schema.field(6).name(), "amount");
        assert_eq!(schema.field(7).name(), "asked__id");
        assert_eq!(schema.field(8).name(), "label_source");
        let mut group = RowGroup::new(&columns);
        all.into_iter().for_each(|found| group.add(&columns, found));
        let amounts = [Value::Float64(3.0), Value::Float64(0.5), Value::Null];
        assert_eq!(group.others[0], amounts);
        assert_eq!(group.batch(&columns, &schema).unwrap().num_rows(), 3);
    }
}
