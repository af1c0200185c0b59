//! Scores a client's rows with fixed versions of a deployment's models, like a batch prediction.
//!
//! Invariants: the rows bypass the model replicas, the drift counters and the prediction log; online requests have priority.

use std::collections::BTreeSet;

use covey_batch::throttle;
use covey_features::completeness;
use covey_features::consistency::Freshness;
use covey_features::group::READING;
use covey_files::ColumnTypes;
use covey_http::arrow_table::Unpacked;
use covey_proto::flight::{TicketRows, TicketSnapshot};
use covey_registry::{readers, registry};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_serving::{ModelSelection, PinnedDeployment, PredictQuery, Prediction, ReplicaTable};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::governance::lineage::{Owner, Provenance};
use covey_state::registry::{VersionId, component, embedding};
use covey_state::serving::outputs;
use covey_state::value::FeatureKind;
use covey_state::{DataType, Digest, Timestamp, Value};
use tokio::time::Instant;

use super::command::{Command, Metadata, Plan};
use super::messages::{self, Columns};
use super::{Session, exchange, join, quorum, ticket};
use crate::conversion;

/// The columns of every response, named as in a batch prediction. Additional outputs follow the first.
const FIXED_COLUMNS: [&str; 3] = ["prediction", "model_version", "reason"];

/// Loaded models, with the ticket that pins them.
pub(super) struct Scoring {
    ticket: TicketRows,
    model: PinnedDeployment,
    freshness: Freshness,
    /// The time for rows without their own.
    at: Timestamp,
    replica_table: ReplicaTable,
}

/// Pins the version that the deployment serves, and the log indexes that its features must include.
pub(super) async fn plan(
    session: &Session,
    command: &Command,
    mut rows: TicketRows,
) -> Result<Plan, Failure> {
    let Session { ctx, caller, .. } = session;
    session.access.check(
        Action::Predict,
        Object::named(ObjectKind::Deployment, &rows.score),
    )?;
    let selection = covey_serving::select_models(ctx, caller, &rows.score).await?;
    let model = PinnedDeployment::load(ctx, caller, &selection).await?;
    let service = model.version().spec.pinned_service();
    rows.raw = command.raw.unwrap_or(service.is_none());
    let (metadata, groups): (Metadata, BTreeSet<_>) = match service {
        _ if rows.raw => (raw_metadata(&model, &rows), BTreeSet::new()),
        Some(service) => {
            let plan = covey_features::plan::resolve(ctx, caller, service).await?;
            completeness::wait(ctx, caller, &completeness::views_of(&plan)).await?;
            (join::metadata(&plan, &rows), join::groups(&plan))
        }
        None => {
            return Err(Failure::invalid(
                "raw",
                "it is false, but the model has no feature service",
            ));
        }
    };
    let pinned = ticket::snapshot_at(session, quorum::pin_online(session, groups).await?);
    rows.snapshot = Some(TicketSnapshot {
        definition: definition_hash(&selection),
        version: selection.primary.number,
        identity: selection.primary.model,
        at_micros: command.as_of_micros.unwrap_or(pinned.at_micros),
        ..pinned
    });
    Ok(Plan {
        schema: messages::table_schema(&columns(&model))?,
        tickets: vec![(rows, None)],
        metadata,
    })
}

/// Identifies a deployment's outputs and the models of its ensemble; empty if it has neither. A client can edit its ticket, so the
/// ticket cannot carry the definitions themselves.
fn definition_hash(selection: &ModelSelection) -> String {
    let Some(spec) = &selection.deployment else {
        return String::new();
    };
    let ensemble = spec.ensemble.as_ref().filter(|it| !it.members().is_empty());
    let models = ensemble.map(|ensemble| (ensemble, &selection.primary, &selection.service));
    let rules = spec
        .rules_service
        .as_ref()
        .map(|it| format!(" {it:?}"))
        .unwrap_or_default();
    let text = format!("{models:?} {}{rules}", outputs::version(&spec.outputs));
    Digest::of(text.as_bytes()).to_string()
}

impl Scoring {
    /// Loads a ticket's model version. The permission to predict covers only the version that is deployed. Any other needs the
    /// permissions with which the caller could download the model and read its features.
    pub(super) async fn open(session: &Session, rows: TicketRows) -> Result<Self, Failure> {
        let Session {
            ctx, caller, access, ..
        } = session;
        let snapshot = ticket::snapshot(&rows)?;
        let id = VersionId {
            model: snapshot.identity.clone(),
            number: snapshot.version,
        };
        let mut selection = covey_serving::select_models(ctx, caller, &rows.score).await?;
        if definition_hash(&selection) != snapshot.definition {
            return Err(ticket::replaced("deployment", &rows.score));
        }
        let deployed = std::mem::replace(&mut selection.primary, id.clone());
        if id != deployed {
            access.check(Action::Read, Object::named(ObjectKind::Model, &id.model))?;
            let record = ctx.control.current().deployments.get(&rows.score).cloned();
            let record = record.ok_or_else(|| ctx.control.missing("deployment", &rows.score))?;
            let version = registry::version(ctx, caller, &id.model, id.number).await?;
            readers::check_version(ctx, caller, &record, &version).await?;
        }
        let model = PinnedDeployment::load(ctx, caller, &selection).await?;
        if let Some(service) = model.version().spec.pinned_service()
            && id != deployed
        {
            access.check_read_service(service.name)?;
        }
        Ok(Self {
            model,
            freshness: Freshness::AtLeast(ticket::indexes(snapshot)),
            at: Timestamp::from_micros(snapshot.at_micros),
            replica_table: covey_serving::replica_table(ctx).await?,
            ticket: rows,
        })
    }

    /// Whether the rows are the model's own inputs, instead of the keys of a service.
    pub(super) fn is_raw(&self) -> bool {
        self.ticket.raw || self.model.version().spec.pinned_service().is_none()
    }

    /// The types of the columns that it reads.
    pub(super) async fn input_types(&self, session: &Session) -> Result<ColumnTypes, Failure> {
        let ctx = &session.ctx;
        let version = self.model.version();
        match version.spec.pinned_service() {
            Some(service) if !self.ticket.raw => {
                let plan = covey_features::plan::resolve(ctx, &session.caller, service).await?;
                Ok(conversion::input_types(&plan))
            }
            _ => {
                // A date input may also be given as its number of days, so it keeps its own type.
                let mut types = covey_batch::raw_input_types(ctx, version);
                types.retain(|_, data_type| *data_type != DataType::Date);
                Ok(types)
            }
        }
    }

    /// The columns of a response.
    pub(super) fn columns(&self) -> Columns {
        columns(&self.model)
    }

    /// The prediction for each row, or the reason why it has none.
    pub(super) async fn respond(
        &self,
        session: &Session,
        step: &Caller,
        rows: Unpacked,
    ) -> Result<Vec<Vec<Value>>, Failure> {
        let untimed = untimed_rows(&rows, &self.ticket.time_column);
        let (rows, bad_cells) = rows.into_scorable();
        let ctx = &session.ctx;
        let ticket = &self.ticket;
        let mut table = vec![Vec::new(); self.columns().len()];
        let bytes = memory::estimate_table(
            rows.len(),
            rows.names().len() + table.len() + self.model.outputs().len(),
        );
        step.reserve(&ctx.memory.requests, READING, bytes)?;
        let count = rows.len();
        let rows = if untimed.is_empty() {
            rows
        } else {
            rows.select(
                &(0..count)
                    .filter(|row| !untimed.contains(row))
                    .collect::<Vec<_>>(),
            )
        };
        let times = match ticket.time_column.as_str() {
            "" => vec![self.at; rows.len()],
            column => exchange::row_times(&rows, column)?,
        };
        // An empty batch is one slice too, which reports the errors that would affect every row.
        for first in (0..rows.len().max(1)).step_by(throttle::SLICE_ROWS) {
            let started = Instant::now();
            let slice: Vec<usize> = (first..rows.len()).take(throttle::SLICE_ROWS).collect();
            let inputs = rows.select(&slice);
            let at = times[first..first + slice.len()].to_vec();
            let query =
                PredictQuery::from_rows(&ticket.score, (inputs, ticket.raw), at, self.freshness.clone());
            let attempt = step.attempt();
            let prediction = self.model.predict(ctx, &attempt, &query, &|| true).await?;
            completeness::require_complete(&prediction.read_point)?;
            let columns = self.to_columns(session, prediction, slice.len());
            for (column, values) in table.iter_mut().zip(columns) {
                column.extend(values);
            }
            throttle::pause_while_busy(started.elapsed(), || self.replica_table.waiting() > 0).await;
        }
        if !untimed.is_empty() {
            self.insert_untimed(&mut table, &untimed, count);
        }
        let reasons = table.last_mut().expect("the last column has the reasons");
        for cell in bad_cells.iter().rev() {
            if let Value::String(reason) = &mut reasons[cell.row] {
                *reason = format!("column `{}`: {}", cell.column, cell.reason);
            }
        }
        Ok(table)
    }

    /// Extends the results to `count` rows. Those without a timestamp have only the version and a reason.
    fn insert_untimed(&self, table: &mut [Vec<Value>], untimed: &BTreeSet<usize>, count: usize) {
        let version = self.ticket.snapshot.as_ref().map_or(0, |it| it.version);
        let reason = format!(
            "column `{}`: it is empty; a timestamp is required",
            self.ticket.time_column
        );
        let last = [Value::String(reason), Value::Int64(version.cast_signed())];
        let fillers = last.into_iter().chain(std::iter::repeat(Value::Null));
        for (column, filler) in table.iter_mut().rev().zip(fillers) {
            let mut scored = std::mem::take(column).into_iter();
            let value = |row: usize| {
                if untimed.contains(&row) {
                    filler.clone()
                } else {
                    scored.next().unwrap_or(Value::Null)
                }
            };
            column.extend((0..count).map(value));
        }
    }

    /// The values of [`Self::columns`]. Outputs that derive from PII which the caller may not read are null.
    fn to_columns(&self, session: &Session, mut prediction: Prediction, rows: usize) -> Vec<Vec<Value>> {
        let computed = prediction.take_columns();
        let width = self.model.outputs().len();
        let scores = &prediction.scores;
        let numbers = |values: &[f64], first: usize, step: usize| -> Vec<Value> {
            let value = |number: &f64| if number.is_nan() { Value::Null } else { Value::Float64(*number) };
            values.iter().skip(first).step_by(step).map(value).collect()
        };
        let mut columns = Vec::new();
        if has_score(&self.model) {
            columns.push(numbers(&scores.predictions, 0, 1));
        }
        match embedding::dimension(self.model.outputs()) {
            Some(dimension) => columns.push(embedding::values(&scores.outputs, dimension)),
            None => columns.extend((0..width).map(|output| numbers(&scores.outputs, output, width))),
        }
        let reader = self.model.version();
        let provenance = Provenance::of_read(&reader.model, reader.spec.pinned_service());
        let owner = Owner::Response(&provenance);
        for (index, output) in self.model.output_columns().iter().enumerate() {
            let is_hidden = output
                .sources
                .iter()
                .any(|it| session.pii_policy.hides(owner, it));
            let visible = if is_hidden { None } else { computed.as_ref() };
            let values = visible.and_then(|outputs| outputs.values.get(index));
            columns.push(values.cloned().unwrap_or_default());
        }
        let reason = |row: usize| prediction.reasons.get(row).filter(|reason| !reason.is_empty());
        for column in &mut columns {
            column.resize(rows, Value::Null);
            for row in (0..rows).filter(|row| reason(*row).is_some()) {
                column[row] = Value::Null;
            }
        }
        let version = self.ticket.snapshot.as_ref().map_or(0, |it| it.version);
        columns.push(vec![Value::Int64(version.cast_signed()); rows]);
        let filtered = |mut reason: String| {
            session.errors.apply(&mut reason);
            Value::String(reason)
        };
        let reasons = (0..rows).map(|row| reason(row).cloned().map_or(Value::Null, filtered));
        columns.push(reasons.collect());
        columns
    }
}

/// The rows whose value in the time column is null or was rejected.
fn untimed_rows(unpacked: &Unpacked, column: &str) -> BTreeSet<usize> {
    let times = if column.is_empty() { None } else { unpacked.rows.column(column) };
    let times = times.unwrap_or_default();
    let nulls = (0..times.len()).filter(|row| times[*row].is_null());
    let rejected = unpacked.bad_cells.iter().filter(|cell| cell.column == column);
    nulls.chain(rejected.map(|cell| cell.row)).collect()
}

fn raw_metadata(model: &PinnedDeployment, rows: &TicketRows) -> Metadata {
    let signature = &model.version().spec.signature;
    let vectors = component::vectors_of(signature).into_iter();
    let vectors = vectors.map(|(name, dimension)| (name, DataType::Vector(dimension).to_string()));
    let inputs = signature.iter().map(|field| {
        let data_type = match field.kind {
            FeatureKind::Numeric => DataType::Float64,
            FeatureKind::Categorical => DataType::String,
        };
        (field.name.clone(), data_type.to_string())
    });
    Metadata {
        time_column: rows.time_column.clone(),
        inputs: inputs.chain(vectors).collect(),
        ..Metadata::default()
    }
}

/// Whether `prediction` is the score, and not a typed column of the model.
fn has_score(model: &PinnedDeployment) -> bool {
    let [prediction, ..] = FIXED_COLUMNS;
    model
        .version()
        .spec
        .columns()
        .iter()
        .all(|it| it.name != prediction)
}

fn columns(model: &PinnedDeployment) -> Columns {
    let [prediction, version, reason] = FIXED_COLUMNS.map(str::to_owned);
    let names = model.outputs();
    let scores: Columns = match embedding::dimension(names) {
        Some(dimension) => vec![(embedding::NAME.to_owned(), DataType::Vector(dimension))],
        None => names.iter().map(|it| (it.clone(), DataType::Float64)).collect(),
    };
    let expressions = model
        .output_columns()
        .into_iter()
        .map(|it| (it.name, it.data_type));
    let mut taken = BTreeSet::from([version.clone(), reason.clone()]);
    let mut columns = Vec::new();
    if has_score(model) {
        taken.insert(prediction.clone());
        columns.push((prediction, DataType::Float64));
    }
    for (mut name, data_type) in scores.into_iter().chain(expressions) {
        while !taken.insert(name.clone()) {
            name = format!("output_{name}");
        }
        columns.push((name, data_type));
    }
    columns.extend([(version, DataType::Int64), (reason, DataType::String)]);
    columns
}
