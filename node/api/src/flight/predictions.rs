//! Reads of a prediction log, with one endpoint per range of days.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_flight::FlightData;
use arrow_schema::{Schema, SchemaRef};
use covey_batch::export::batches;
use covey_features::prediction_log::{PredictionLogRange, layout};
use covey_features::push::EVENT_TIME;
use covey_proto::flight::{TicketRows, TicketSnapshot};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::serving::labels::LabelRule;
use covey_state::{DataType, Timestamp};
use futures::StreamExt as _;

use super::command::{Command, Metadata, Plan};
use super::{Replies, Session, messages, ticket};

/// Reads the log once to find its columns, which differ between model versions, and its rows per day.
pub(super) async fn plan(session: &Session, command: &Command, shared: TicketRows) -> Result<Plan, Failure> {
    let Session { ctx, caller, .. } = session;
    let deployment = Object::named(ObjectKind::Deployment, &shared.predictions);
    session.access.check(Action::Read, deployment)?;
    let group = ctx.groups.group_of_name(&shared.predictions);
    let groups = layout(ctx, &shared.predictions).all();
    let mut snapshot = ticket::pin(session, groups).await?;
    let survey = batches::survey(ctx, caller, log_range(ctx, &shared, &snapshot)?).await?;
    let (_, schema) = project(&shared, &batches::schema(&survey.inputs))?;
    let encode = |(name, data_type): &(String, DataType)| format!("{data_type} {name}");
    snapshot.inputs = survey.inputs.iter().map(encode).collect();
    let cuts = cuts(&survey.days, command.endpoint_rows());
    let tickets = (0..=cuts.len()).map(|number| {
        let mut rows = shared.clone();
        rows.snapshot = Some(snapshot.clone());
        rows.from_micros
            .extend(number.checked_sub(1).map(|previous| cuts[previous]));
        rows.until_micros.extend(cuts.get(number).copied());
        (rows, Some(group))
    });
    Ok(Plan {
        schema: messages::batch_schema(&schema)?,
        tickets: tickets.collect(),
        metadata: Metadata {
            time_column: EVENT_TIME.to_owned(),
            ..Metadata::default()
        },
    })
}

/// Streams a ticket's predictions with their labels, masking PII that the caller may not read.
pub(super) async fn read(session: Session, rows: &TicketRows) -> Result<Replies<FlightData>, Failure> {
    let snapshot = ticket::snapshot(rows)?;
    let decode = |input: &String| -> Result<(String, DataType), Failure> {
        let (data_type, name) = input.split_once(' ').unwrap_or_default();
        let invalid = |_| Failure::invalid("ticket", format!("`{input}` is not a type and a name"));
        Ok((name.to_owned(), data_type.parse::<DataType>().map_err(invalid)?))
    };
    let inputs = snapshot
        .inputs
        .iter()
        .map(decode)
        .collect::<Result<Vec<_>, _>>()?;
    let (positions, schema) = project(rows, &batches::schema(&inputs))?;
    let range = log_range(&session.ctx, rows, snapshot)?;
    let all = batches::read(session.ctx, session.caller, range, inputs, session.pii_policy).await?;
    let projected = all.map(move |batch| batch?.project(&positions).map_err(projection_error));
    Ok(messages::batches(schema, projected))
}

fn log_range(
    ctx: &Context,
    rows: &TicketRows,
    snapshot: &TicketSnapshot,
) -> Result<PredictionLogRange, Failure> {
    let catalog = ctx.control.current();
    let deployment = &rows.predictions;
    let record = catalog.deployments.get(deployment);
    let record = record.ok_or_else(|| ctx.control.missing("deployment", deployment))?;
    // A later time would apply the default label to predictions that are not mature.
    let at = Timestamp::from_micros(snapshot.at_micros).min(ctx.clock.now());
    let times = ticket::times(rows);
    Ok(PredictionLogRange {
        deployment: deployment.clone(),
        from: times.start,
        until: times.end,
        through: ticket::indexes(snapshot),
        rule: LabelRule::new(record.spec.labels.as_ref(), at),
    })
}

/// The ticket's columns, with their positions in `all`.
fn project(rows: &TicketRows, all: &Schema) -> Result<(Vec<usize>, SchemaRef), Failure> {
    let names: Vec<&str> = all.fields().iter().map(|field| field.name().as_str()).collect();
    let positions = ticket::projection(rows, &names)?;
    let schema = all.project(&positions).map_err(projection_error)?;
    Ok((positions, Arc::new(schema)))
}

fn projection_error(error: arrow_schema::ArrowError) -> Failure {
    Failure::internal("selecting columns", error)
}

/// The days at which a new endpoint starts, because the previous one has `endpoint_rows` rows.
fn cuts(days: &BTreeMap<Timestamp, u64>, endpoint_rows: u64) -> Vec<i64> {
    let mut cuts = Vec::new();
    let mut rows = 0;
    for (day, count) in days {
        if rows >= endpoint_rows {
            cuts.push(day.micros());
            rows = 0;
        }
        rows += count;
    }
    cuts
}
