//! Point-in-time joins of a client's rows, at one service revision and one log index per group.
//!
//! Invariant: the values equal those of a training set built from the same snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_features::lookup::Times;
use covey_features::{completeness, snapshot};
use covey_http::arrow_table;
use covey_proto::flight::{TicketRows, TicketSnapshot};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::revisions;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::revision::ServiceRef;
use covey_state::governance::lineage::Owner;
use covey_state::{GroupId, Timestamp, Value};

use super::command::{Metadata, Plan};
use super::messages::{self, Columns};
use super::{Session, exchange, quorum, ticket};

/// A join at a pinned snapshot.
pub(super) struct Join {
    plan: Arc<ServicePlan>,
    indexes: BTreeMap<GroupId, u64>,
    pinned_at: Timestamp,
    time_column: String,
}

/// Pins the service's revision, and then the log indexes of its views.
pub(super) async fn plan(session: &Session, mut rows: TicketRows) -> Result<Plan, Failure> {
    let Session { ctx, caller, .. } = session;
    session
        .access
        .check(Action::Read, Object::named(ObjectKind::Service, &rows.join))?;
    if rows.time_column.is_empty() {
        return Err(Failure::invalid(
            "as_of",
            "it is missing; name the column with each row's timestamp",
        ));
    }
    let (_, revision) = revisions::pin(ctx, caller, &rows.join).await?;
    let plan = covey_features::plan::resolve(ctx, caller, ServiceRef::pinned(&rows.join, revision)).await?;
    let pin = || quorum::pin_online(session, groups(&plan));
    let indexes = completeness::when_complete(ctx, caller, &completeness::views_of(&plan), pin).await?;
    let pinned = ticket::snapshot_at(session, indexes);
    rows.snapshot = Some(TicketSnapshot {
        version: revision.unwrap_or_default(),
        view_ids: plan.views.iter().map(|read| read.view.id.get()).collect(),
        ..pinned
    });
    Ok(Plan {
        schema: messages::table_schema(&columns(&plan))?,
        metadata: metadata(&plan, &rows),
        tickets: vec![(rows, None)],
    })
}

/// The groups that, with their descendants, store a service's views.
pub(super) fn groups(plan: &ServicePlan) -> BTreeSet<GroupId> {
    plan.views
        .iter()
        .flat_map(|read| read.view.span.roots())
        .collect()
}

/// Describes the columns that a service needs.
pub(super) fn metadata(plan: &ServicePlan, rows: &TicketRows) -> Metadata {
    let keys = plan
        .views
        .first()
        .into_iter()
        .flat_map(|read| read.request_keys());
    let inputs = plan.typed_inputs().into_iter();
    Metadata {
        time_column: rows.time_column.clone(),
        keys: keys.map(|key| key.name.clone()).collect(),
        has_event_key: false,
        inputs: inputs
            .map(|(name, data_type)| (name.to_owned(), data_type.to_string()))
            .collect(),
    }
}

impl Join {
    /// Restores a ticket's snapshot.
    pub(super) async fn open(session: &Session, rows: TicketRows) -> Result<Self, Failure> {
        let snapshot = ticket::snapshot(&rows)?;
        let service = ServiceRef::pinned(&rows.join, Some(snapshot.version));
        let plan = covey_features::plan::resolve(&session.ctx, &session.caller, service).await?;
        for (position, read) in plan.views.iter().enumerate() {
            ticket::check_view(&read.view, snapshot.view_ids.get(position).copied())?;
        }
        if let Some((feature, reason)) = plan.unavailable.first_key_value() {
            return Err(Failure::invalid(
                "join",
                format!("feature `{feature}` is unavailable: {reason}"),
            ));
        }
        Ok(Self {
            plan,
            indexes: ticket::indexes(snapshot),
            pinned_at: Timestamp::from_micros(snapshot.at_micros),
            time_column: rows.time_column,
        })
    }

    /// The types of the columns that it reads.
    pub(super) fn input_types(&self) -> covey_files::ColumnTypes {
        crate::conversion::input_types(&self.plan)
    }

    /// The columns of a response.
    pub(super) fn columns(&self) -> Columns {
        columns(&self.plan)
    }

    /// The features of each row. PII that the caller may not read is null.
    pub(super) async fn respond(
        &self,
        session: &Session,
        step: &Caller,
        rows: TableRows,
    ) -> Result<Vec<Vec<Value>>, Failure> {
        let ctx = &session.ctx;
        let times = exchange::row_times(&rows, &self.time_column)?;
        let features = snapshot::read(ctx, step, &self.plan, &self.indexes, rows, Times::Each(times)).await?;
        completeness::check_since(ctx, &completeness::views_of(&self.plan), self.pinned_at)?;
        let mut table = Vec::new();
        let mut packing_bytes = 0;
        for (position, mut values) in features.into_iter().enumerate() {
            let name = &self.plan.names[position];
            if is_request_feature(&self.plan, name) {
                continue;
            }
            if session.pii_policy.hides(Owner::Service(&self.plan.service), name) {
                values.fill(Value::Null);
            }
            packing_bytes += arrow_table::packing_bytes(self.plan.data_types[position], &values);
            table.push(values);
        }
        step.reserve(&ctx.memory.requests, arrow_table::PACKING, packing_bytes)?;
        Ok(table)
    }
}

/// The stored and computed features. The client already has the request features.
fn columns(plan: &ServicePlan) -> Columns {
    let all = plan.names.iter().cloned().zip(plan.data_types.iter().copied());
    all.filter(|(name, _)| !is_request_feature(plan, name)).collect()
}

fn is_request_feature(plan: &ServicePlan, name: &str) -> bool {
    plan.request.iter().any(|feature| feature.name == name)
}
