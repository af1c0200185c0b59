//! Scores a client's rows with one model version, like a batch prediction.
//!
//! Invariants: the rows bypass the model replicas, the drift counters and the prediction log; online requests have priority.

use std::collections::BTreeSet;

use covey_batch::throttle;
use covey_features::consistency::Freshness;
use covey_features::group::READING;
use covey_proto::flight::{TicketRows, TicketSnapshot};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_serving::{PinnedVersion, PredictQuery, Prediction, ReplicaTable};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::registry::{FeatureKind, VersionId};
use covey_state::{DataType, Timestamp, Value};
use tokio::time::Instant;

use super::command::{Command, Metadata, Plan};
use super::messages::{self, Columns};
use super::{Session, exchange, join, ticket};

/// The columns of every response, named as in a batch prediction. A model's additional outputs follow the first.
const FIXED_COLUMNS: [&str; 3] = ["prediction", "model_version", "reason"];

/// A loaded model version, with the ticket that pins it.
pub(super) struct Scoring {
    ticket: TicketRows,
    model: PinnedVersion,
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
    let (id, default_service) = covey_serving::version_of(ctx, caller, &rows.score).await?;
    let model = PinnedVersion::load(ctx, caller, &id, default_service.as_ref()).await?;
    let service = model.version().spec.pinned_service();
    rows.raw = command.raw.unwrap_or(service.is_none());
    let (metadata, groups): (Metadata, BTreeSet<_>) = match service {
        _ if rows.raw => (raw_metadata(&model, &rows), BTreeSet::new()),
        Some(service) => {
            let plan = covey_features::plan::resolve(ctx, caller, service).await?;
            (join::metadata(&plan, &rows), join::groups(&plan))
        }
        None => {
            return Err(Failure::invalid(
                "raw",
                "it is false, but the model has no feature service",
            ));
        }
    };
    let pinned = ticket::pin(session, groups).await?;
    rows.snapshot = Some(TicketSnapshot {
        version: id.number,
        identity: id.model,
        at_micros: command.as_of_micros.unwrap_or(pinned.at_micros),
        ..pinned
    });
    Ok(Plan {
        schema: messages::table_schema(&columns(model.outputs()))?,
        tickets: vec![(rows, None)],
        metadata,
    })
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
        let (deployed, default_service) = covey_serving::version_of(ctx, caller, &rows.score).await?;
        if id != deployed {
            access.check(Action::Read, Object::named(ObjectKind::Model, &id.model))?;
        }
        let model = PinnedVersion::load(ctx, caller, &id, default_service.as_ref()).await?;
        if let Some(service) = model.version().spec.pinned_service().filter(|_| id != deployed) {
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

    /// The columns of a response.
    pub(super) fn columns(&self) -> Columns {
        columns(self.model.outputs())
    }

    /// The prediction for each row, or the reason why it has none.
    pub(super) async fn respond(
        &self,
        session: &Session,
        step: &Caller,
        rows: TableRows,
    ) -> Result<Vec<Vec<Value>>, Failure> {
        let (ctx, ticket) = (&session.ctx, &self.ticket);
        let mut table = vec![Vec::new(); self.model.outputs().len() + FIXED_COLUMNS.len()];
        let bytes = memory::estimate_table(rows.len(), rows.names().len() + table.len());
        step.reserve(&ctx.memory.requests, READING, bytes)?;
        let times = match ticket.time_column.as_str() {
            "" => vec![self.at; rows.len()],
            column => exchange::row_times(&rows, column)?,
        };
        // An empty batch is one slice too, which reports the errors that would affect every row.
        for first in (0..rows.len().max(1)).step_by(throttle::SLICE_ROWS) {
            let started = Instant::now();
            let slice: Vec<usize> = (first..rows.len()).take(throttle::SLICE_ROWS).collect();
            let (inputs, at) = (rows.select(&slice), times[first..first + slice.len()].to_vec());
            let query =
                PredictQuery::from_rows(&ticket.score, (inputs, ticket.raw), at, self.freshness.clone());
            let attempt = step.attempt();
            let prediction = self.model.predict(ctx, &attempt, &query, &|| true).await?;
            self.append(&mut table, &prediction, slice.len());
            throttle::pause_while_busy(started.elapsed(), || self.replica_table.waiting() > 0).await;
        }
        Ok(table)
    }

    fn append(&self, table: &mut [Vec<Value>], prediction: &Prediction, rows: usize) {
        let (width, scores) = (self.model.outputs().len(), &prediction.scores);
        let version = self
            .ticket
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.version);
        for row in 0..rows {
            let reason = prediction.reasons.get(row).filter(|reason| !reason.is_empty());
            let outputs = (0..width).map(|output| scores.outputs.get(row * width + output));
            let numbers = [scores.predictions.get(row)].into_iter().chain(outputs);
            let numbers = numbers.map(|number| match number {
                Some(number) if reason.is_none() && !number.is_nan() => Value::Float64(*number),
                _ => Value::Null,
            });
            let last = [
                Value::Int64(version.cast_signed()),
                reason.cloned().map_or(Value::Null, Value::String),
            ];
            for (column, value) in table.iter_mut().zip(numbers.chain(last)) {
                column.push(value);
            }
        }
    }
}

fn raw_metadata(model: &PinnedVersion, rows: &TicketRows) -> Metadata {
    let inputs = model.version().spec.signature.iter().map(|field| {
        let data_type = match field.kind {
            FeatureKind::Numeric => DataType::Float64,
            FeatureKind::Categorical => DataType::String,
        };
        (field.name.clone(), data_type.to_string())
    });
    Metadata {
        time_column: rows.time_column.clone(),
        inputs: inputs.collect(),
        ..Metadata::default()
    }
}

fn columns(outputs: &[String]) -> Columns {
    let [prediction, version, reason] = FIXED_COLUMNS.map(str::to_owned);
    let additional = outputs
        .iter()
        .map(|name| match FIXED_COLUMNS.contains(&name.as_str()) {
            true => format!("output_{name}"),
            false => name.clone(),
        });
    let numbers = [prediction].into_iter().chain(additional);
    let numbers = numbers.map(|name| (name, DataType::Float64));
    numbers
        .chain([(version, DataType::Int64), (reason, DataType::String)])
        .collect()
}
