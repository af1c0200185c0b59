//! `covey predict`: sends entity keys and prints predictions. A row that fails gets a reason and does not affect the others. With
//! `--to`, a batch job scores a file of any size.

mod batch;
mod explanation;
mod importance;
mod inputs;
mod into_view;
pub(crate) mod recommend;
mod record;
mod results;

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Output, print_notice, warn};
use covey_proto::convert::table;
use covey_proto::v1;
use covey_proto::v1::predict_reply::AnsweredBy;
use covey_state::registry::embedding;
use covey_state::registry::typed::PREDICTION;
use covey_state::serving::outputs::{NO_EXPRESSIONS, VERSION_COLUMN};
use covey_state::{Timestamp, Value};
use serde_json::Value as Json;

use super::dataset::VersionedName;
use super::feature::{AsOf, Rows};
use super::job;
use crate::access::Access;
use crate::cell;
use crate::commands::export_table::TableFlags;
use crate::consistency;
pub(crate) use batch::{BatchPrediction, RowSource};
use covey_client::Client;
use covey_files::{Batch, ColumnSelection, ReadOptions};
use results::PredictionResults;

use importance::Importance;
use inputs::Inputs;

/// File rows per request.
const ROWS_PER_REQUEST: usize = 1_000;
/// Rows per request with explanations. A node limits the values per request, and each row has one per input and class.
const ROWS_PER_EXPLAIN_REQUEST: usize = 100;
/// The column with the model that scored each row.
const ANSWERED_BY: &str = "answered_by";

/// Options of `covey predict`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey predict flight-delay --row origin=JFK dest=LAX carrier=UA tailnum=N14228 hour=9 day_of_week=monday distance=2475\n  \
    covey predict flight-delay --file flights.csv --as-of 2013-07-01T12:00:00Z --features --output json\n  \
    covey predict flight-delay --file flights.csv --explain\n  \
    covey predict flight-delay --file flights.csv --importance\n  \
    covey predict flight-delay --file flights.jsonl --id-column flight_id\n  \
    covey predict flight-delay --file year.parquet --as-of scheduled_departure --to scores.parquet\n  \
    covey predict flight-delay --dataset flight_delay@3 --to scores.parquet\n  \
    covey predict flight-delay --file tomorrow.parquet --to-view delay_scores\n\n\
    Each row contains the join keys and request features of the model's feature service. If there is\n\
    an `event_time` column and --as-of is not given, each row is scored as of its event time.\n\n\
    With --explain, each prediction includes a base value and each input's contribution (exact SHAP\n\
    values), largest first. These are in margin space: the raw model output before it is converted to\n\
    a probability.\n\n\
    With --to, a batch job scores a file of any size across the cluster, at a lower priority than\n\
    online requests. The output keeps the input's columns and row order, and adds `prediction`,\n\
    `model_version` and, for failed rows, `reason`. Rerun the command to resume after an interruption,\n\
    or use `covey job cancel` to stop the job.\n\n\
    With --to-view, results are written to a feature view that has a `prediction` column. Each row is\n\
    stored with its own event time or the as-of time of its prediction.")]
#[command(group = clap::ArgGroup::new("batch").multiple(true)
    .conflicts_with_all(["row", "features", "explain", "importance", "id_column", "consistency"]))]
pub struct Predict {
    /// Name of the deployment
    deployment: String,
    #[command(flatten)]
    rows: Rows,
    /// Use the rows directly as model inputs, without reading from the feature store
    #[arg(long)]
    raw: bool,
    /// Inference parameter of an MLflow model, such as threshold=0.9 or 'mode="fast"'. The value is JSON. May be repeated
    #[arg(long = "param", value_name = "NAME=JSON", value_parser = parameter, conflicts_with = "batch")]
    parameters: Vec<(String, String)>,
    /// Include the feature values used for each prediction
    #[arg(long)]
    features: bool,
    /// Include each input's contribution to the prediction (SHAP values, in margin space)
    #[arg(long)]
    explain: bool,
    /// Print each input's mean absolute contribution across all rows instead of the predictions
    #[arg(long, conflicts_with_all = ["explain", "features"])]
    importance: bool,
    /// Column of prediction IDs, used to match labels later if the deployment logs predictions
    #[arg(long, value_name = "COLUMN")]
    id_column: Option<String>,
    /// Also write the rows to this stream or view as events. Each is scored as of its `event_time`
    #[arg(long, value_name = "STREAM", conflicts_with_all = ["batch", "raw", "as_of", "importance"])]
    record: Option<String>,
    /// Idempotency key for --record. Rerunning with the same key and rows writes nothing again [default: generated]
    #[arg(long, value_name = "ID", requires = "record")]
    request_id: Option<String>,
    /// Run batch prediction on this dataset, given as NAME or NAME@VERSION. Requires --to or --to-view
    #[arg(long, conflicts_with_all = ["row", "file"], requires = "batch")]
    dataset: Option<VersionedName>,
    /// Run batch prediction and write the results to this Parquet file
    #[arg(long, value_name = "FILE", group = "batch")]
    to: Option<PathBuf>,
    /// Run batch prediction and write the results to this feature view
    #[arg(long, value_name = "VIEW", group = "batch")]
    to_view: Option<String>,
    /// Run batch prediction and export the result's part files to this empty /PATH on the node or {s3,gs,abfss}://BUCKET/PATH
    #[arg(long, value_name = "LOCATION", group = "batch", conflicts_with_all = ["to", "to_view", "no_wait"])]
    export_to: Option<String>,
    #[command(flatten)]
    table: Box<TableFlags>,
    /// Submit a batch prediction and print its job ID. To get the results later, rerun with --id and --to or --to-view
    #[arg(long, group = "batch", conflicts_with_all = ["to", "to_view"])]
    no_wait: bool,
    /// ID of the batch prediction job. Resubmitting the same job is idempotent [default: generated]
    #[arg(long, requires = "batch")]
    id: Option<String>,
}

impl Predict {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let export_to = self.table.optional_request(self.export_to.as_deref())?;
        let client = access.connect().await?;
        if self.no_wait {
            job::print_submitted(&self.batch()?.start(&client).await?, access.output);
            return Ok(());
        }
        if let Some(destination) = export_to {
            let id = self.batch()?.start(&client).await?;
            job::watch(&client, &id, access.output).await?;
            return super::output_files::export_job(&client, &id, destination).await;
        }
        if self.to.is_some() || self.to_view.is_some() {
            let finished = self.batch()?.run(&client).await?;
            job::card(&finished, access.output).print(access.output);
            return Ok(());
        }
        let ids = self.id_column.as_deref();
        let time = self.rows.time_column();
        let mut inputs = Inputs::for_deployment(&client, &self.deployment, self.raw, ids, time).await?;
        if let Some(destination) = &self.record {
            inputs.add_event_columns(record::column_types(&client, destination).await?);
        }
        let mut results = PredictionResults::new(self.id_column.clone(), self.features);
        results.importance = self.importance.then(Importance::default);
        let Some(path) = &self.rows.file else {
            let batch = self.rows.parse_inline(inputs.types.clone())?;
            self.predict_batch(&client, access.output, &inputs, 0, batch, &mut results)
                .await?;
            return results.print(access.output);
        };
        let rows = if self.explain || self.importance {
            ROWS_PER_EXPLAIN_REQUEST
        } else {
            ROWS_PER_REQUEST
        };
        let columns = ColumnSelection::with_undeclared(inputs.types.clone());
        let mut file = self.rows.format.read(path, columns, ReadOptions::new(rows))?;
        let mut number = 0;
        while let Some(batch) = file.next_batch()? {
            self.predict_batch(&client, access.output, &inputs, number, batch, &mut results)
                .await?;
            number += 1;
        }
        file.notes().iter().for_each(|text| print_notice(text));
        results.print(access.output)
    }

    /// Whether it neither records events nor submits a job.
    pub(super) const fn is_read_only(&self) -> bool {
        let is_batch =
            self.no_wait || self.export_to.is_some() || self.to.is_some() || self.to_view.is_some();
        !is_batch && self.record.is_none()
    }

    /// The options of a batch prediction.
    fn batch(self) -> Result<BatchPrediction, CliError> {
        let rows = match (self.dataset, self.rows.file) {
            (Some(dataset), _) => RowSource::Dataset(dataset),
            (None, Some(file)) => RowSource::File(file, self.rows.format.options()?),
            (None, None) => {
                return Err(CliError::usage(
                    "no rows are given",
                    "pass --file FILE or --dataset NAME",
                ));
            }
        };
        Ok(BatchPrediction {
            id: self.id,
            deployment: self.deployment,
            rows,
            raw: self.raw,
            as_of: self.rows.as_of,
            to: self.to,
            to_view: self.to_view,
        })
    }

    /// Requests predictions for the valid rows of a batch, and notes the reason for each of the others.
    async fn predict_batch(
        &self,
        client: &Client,
        output: Output,
        inputs: &Inputs,
        number: u64,
        mut batch: Batch,
        results: &mut PredictionResults,
    ) -> Result<(), CliError> {
        let has_fixed_time = matches!(self.rows.as_of, Some(AsOf::Fixed(_)));
        inputs.finish(&mut batch, !has_fixed_time);
        match self.record {
            Some(_) => record::reject_invalid_rows(&batch)?,
            None => results.skip_keyless(&mut batch, &inputs.keys),
        }
        let is_valid: Vec<bool> = (0..batch.rows())
            .map(|row| batch.row_error(row).is_none())
            .collect();
        let mut valid = batch.clone();
        valid.retain(|row| is_valid[row]);
        let reply = match valid.rows() {
            0 => v1::PredictReply::default(),
            _ => self.predict(client, inputs, number, valid).await?,
        };
        if !reply.node.is_empty() && results.is_first() {
            let point = reply.read_point.clone().unwrap_or_default();
            let staleness = consistency::staleness(&point);
            print_notice(&format!(
                "{}, served by {}, staleness {staleness}",
                describe_models(&reply),
                reply.node
            ));
        }
        let mut columns = outputs(&reply);
        columns.extend(model_column(&reply));
        if reply.fallback {
            let marks = vec![Value::Bool(true); reply.predictions.len()];
            columns.push((covey_state::serving::outputs::IS_FALLBACK.to_owned(), marks));
        }
        if !reply.ignored_parameters.is_empty() && results.is_first() {
            print_notice(&format!(
                "the model has no parameter `{}`",
                reply.ignored_parameters.join("`, `")
            ));
        }
        reply.record_warnings.iter().for_each(|it| warn(it));
        let predictions = add_output_values(&reply.predictions, reply.output_values, &mut columns)?;
        columns.extend(cell::columns_of(reply.features.unwrap_or_default())?);
        let mut columns = results::cells_of(columns);
        if let Some(explanations) = &reply.explanations {
            match &mut results.importance {
                Some(importance) => importance.add(explanations),
                None => columns.push(explanation::column(explanations, output)),
            }
        }
        results.add(&batch, &predictions, &reply.reasons, &columns);
        Ok(())
    }

    async fn predict(
        &self,
        client: &Client,
        inputs: &Inputs,
        number: u64,
        mut rows: Batch,
    ) -> Result<v1::PredictReply, CliError> {
        let ids = self.ids(inputs, &mut rows)?;
        let times = match &inputs.time {
            Some(_) if self.record.is_some() => None,
            Some(time) if inputs.time_is_input => rows.column(time).map(<[Value]>::to_vec),
            Some(time) => rows.take(time),
            None => None,
        };
        let as_of_micros = match (&self.rows.as_of, times) {
            (Some(AsOf::Fixed(at)), _) => vec![at.micros()],
            (Some(AsOf::Column(name)), None) => {
                return Err(CliError::rejected(
                    format!("the rows have no column `{name}`"),
                    "pass the rows' timestamp column or a timestamp to --as-of",
                ));
            }
            (_, times) => timestamp_micros(&times.unwrap_or_default()),
        };
        let omitted_columns = inputs.keep_declared(&mut rows)?;
        let request = v1::PredictRequest {
            omitted_columns,
            parameters: self.parameters.iter().cloned().collect(),
            deployment: self.deployment.clone(),
            rows: Some(table::to_wire(rows.names, rows.columns)),
            raw: self.raw,
            as_of_micros,
            ids,
            consistency: self.rows.consistency.clone(),
            return_features: self.features,
            explain: self.explain || self.importance,
            row_by_row: self.record.is_none(),
            record: self.record.clone().unwrap_or_default(),
            request_id: record::request_id(self.request_id.as_deref(), number),
            ..v1::PredictRequest::default()
        };
        let reply = client.serving().predict(request).await?.into_inner();
        if self.record.is_some() && reply.ids.is_empty() {
            return Err(CliError::rejected(
                "the node scored the events but cannot record them",
                "upgrade it to 0.3 or later",
            ));
        }
        Ok(reply)
    }

    /// The ids of the rows. The column is removed from the rows unless the model has an input of the same name.
    fn ids(&self, inputs: &Inputs, rows: &mut Batch) -> Result<Vec<String>, CliError> {
        let Some(column) = &self.id_column else {
            return Ok(Vec::new());
        };
        let found = if inputs.id_is_input {
            rows.column(column).map(<[Value]>::to_vec)
        } else {
            rows.take(column)
        };
        let values = found.ok_or_else(|| {
            CliError::rejected(
                format!("the rows have no column `{column}`"),
                "specify the ID column with --id-column",
            )
        })?;
        Ok(values.iter().map(id_text).collect())
    }
}

/// Adds the typed columns and outputs. Returns the predictions: the scores, unless a typed column takes their place.
fn add_output_values(
    scores: &[f64],
    computed: Option<v1::OutputValues>,
    columns: &mut Vec<(String, Vec<Value>)>,
) -> Result<Vec<Json>, CliError> {
    let numbers = scores.iter().copied().map(covey_cli_core::output::number);
    let mut predictions: Vec<Json> = numbers.collect();
    let Some(computed) = computed else {
        return Ok(predictions);
    };
    for (name, values) in cell::columns_of(computed.table.unwrap_or_default())? {
        if name == PREDICTION {
            predictions = values.iter().map(covey_files::to_json).collect();
        } else {
            columns.push((name, values))
        }
    }
    if computed.version != NO_EXPRESSIONS {
        let versions = vec![Value::String(computed.version); scores.len()];
        columns.push((VERSION_COLUMN.to_owned(), versions));
    }
    Ok(predictions)
}

/// Parses `NAME=JSON`.
fn parameter(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=JSON")?;
    serde_json::from_str::<Json>(value)
        .map_err(|_| format!("`{value}` is not JSON; put a string in double quotes"))?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Describes the models that served the request.
fn describe_models(reply: &v1::PredictReply) -> String {
    let models: Vec<String> = reply.answered_by.iter().map(version_text).collect();
    let models = match models.as_slice() {
        [] if reply.model.is_empty() && reply.fallback => "a constant".to_owned(),
        [] if reply.model.is_empty() => "no model".to_owned(),
        [] => format!("model {} version {}", reply.model, reply.version),
        models => format!("models {}", models.join(", ")),
    };
    if reply.fallback {
        format!("fallback prediction from {models}")
    } else {
        models
    }
}

fn version_text(version: &AnsweredBy) -> String {
    format!("{}/{}", version.model, version.version)
}

/// A column with the model of each row, if they differ.
fn model_column(reply: &v1::PredictReply) -> Option<(String, Vec<Value>)> {
    let model = |index: &u32| {
        let version = reply.answered_by.get(*index as usize);
        version.map_or(Value::Null, |version| Value::String(version_text(version)))
    };
    let models: Vec<Value> = reply.answered.iter().map(model).collect();
    (!models.is_empty()).then(|| (ANSWERED_BY.to_owned(), models))
}

/// The column with the most probable class. `OTHER_LABEL` is used if a class has this name.
const LABEL: &str = "label";
const OTHER_LABEL: &str = "predicted_label";

/// One column per output of a multi-output model, or one for a vector. Class probabilities are preceded by the most probable class.
fn outputs(reply: &v1::PredictReply) -> Vec<(String, Vec<Value>)> {
    if let Some(dimension) = embedding::dimension(&reply.outputs) {
        let vectors = embedding::values(&reply.values, dimension);
        return vec![(embedding::NAME.to_owned(), vectors)];
    }
    let width = reply.outputs.len();
    let outputs = reply.outputs.iter().enumerate();
    let label = |row: &[f64]| {
        let greater = |best: usize, class: usize| if row[class] > row[best] { class } else { best };
        if row.iter().any(|probability| probability.is_nan()) {
            Value::Null
        } else {
            Value::String(reply.outputs[(1..width).fold(0, greater)].clone())
        }
    };
    let labels = reply.classes.then(|| {
        let is_taken = reply.outputs.iter().any(|name| name == LABEL);
        let name = if is_taken { OTHER_LABEL } else { LABEL };
        let labels = reply.values.chunks_exact(width.max(1)).map(label);
        (name.to_owned(), labels.collect())
    });
    let column = |index| {
        let values = reply.values.iter().skip(index).step_by(width);
        values.map(|value| Value::Float64(*value)).collect()
    };
    let results = outputs.map(|(index, name)| (name.clone(), column(index)));
    labels.into_iter().chain(results).collect()
}

fn timestamp_micros(column: &[Value]) -> Vec<i64> {
    let micros = |value: &Value| match value {
        Value::Timestamp(at) => Some(Timestamp::micros(*at)),
        _ => None,
    };
    column.iter().filter_map(micros).collect()
}

/// An ID as a string, whatever its type in the file.
pub(crate) fn id_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}
