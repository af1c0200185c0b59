//! Rollouts: two model versions serve one deployment while the candidate is evaluated. `covey_state::rollout` makes the
//! decisions; this module splits traffic and gathers evidence, which the control group's leader proposes to the log.
//!
//! The new version has an entry of its own in the replica table, so it has the queue, the cache and the metrics of a deployment.
//!
//! Invariants:
//! - a row's version is determined by its entity, the step and the rollout number, identically on every node;
//! - a request ends with the version that it began with;
//! - the candidate's shadow predictions are compared, but never returned or counted as served.

mod driver;
mod evidence;
mod pair;
mod split;

use std::sync::Arc;

use covey_features::consistency::ReadPoints;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Answering;
use covey_runtime::rows::TableRows;
use covey_state::registry::VersionId;
use covey_state::rollout::{Order, RolloutChange};
use covey_state::{Command, GroupId, Value};
use futures::future::try_join;

use super::ask_reports;
use super::ensemble::gather;
use super::query::{PredictQuery, Prediction};
use super::replica_table::ServedDeployment;
use super::route::judged;
use super::seat::Seat;

pub(super) use driver::Driver;
pub(super) use evidence::status;
pub(super) use split::{Split, renew};

/// One of the two versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    /// The version that served before the rollout.
    Before,
    /// The version being evaluated.
    New,
}

impl Side {
    const fn other(self) -> Self {
        match self {
            Self::Before => Self::New,
            Self::New => Self::Before,
        }
    }
}

/// A request to a deployment with two versions.
#[derive(Clone, Copy)]
struct Asked<'a> {
    context: &'a Context,
    caller: &'a Caller,
    local: &'a Arc<ServedDeployment>,
    split: &'a Arc<Split>,
}

/// Predicts each row with the version that its entity is assigned to.
pub(super) async fn answer(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    (local, split): (&Arc<ServedDeployment>, &Arc<Split>),
) -> Result<Prediction, Failure> {
    let asked = Asked {
        context,
        caller,
        local,
        split,
    };
    let (before, new) = split.deal(query);
    if new.is_empty() {
        return asked.answer(Side::Before, query).await;
    }
    if before.is_empty() {
        return asked.answer(Side::New, query).await;
    }
    let (of_before, of_new) = (query.select(&before), query.select(&new));
    let answers = try_join(
        asked.answer(Side::Before, &of_before),
        asked.answer(Side::New, &of_new),
    );
    let (by_before, by_new) = answers.await?;
    Ok(joined(query.rows.len(), [(before, by_before), (new, by_new)]))
}

impl Asked<'_> {
    /// Predicts with one version, and compares it with the other if a comparison is due.
    async fn answer(self, side: Side, query: &PredictQuery) -> Result<Prediction, Failure> {
        match self.split.pair(side, query) {
            Some(pair) => pair.answer(self, query).await,
            None => self.ask(side, query).await,
        }
    }

    /// Predicts with one version, without a comparison.
    async fn ask(self, side: Side, query: &PredictQuery) -> Result<Prediction, Failure> {
        let Self { context, caller, .. } = self;
        let (name, local) = self.split.named(side, self.local);
        let seat = Seat::take(context, (name, local), query)?;
        let answering = Answering::begin(&seat.meter);
        let answer = judged(context, caller, query, (local, seat)).await;
        answering.ended(&answer, context.clock.now());
        answer
    }
}

/// Merges the results of both versions, each of which scored the rows at the given indexes.
fn joined(rows: usize, parts: [(Vec<usize>, Prediction); 2]) -> Prediction {
    let width = parts[0].1.outputs.len();
    let given = parts.iter().map(|(places, of)| (places.as_slice(), &of.answers));
    let answers = gather((rows, width), given);
    let (mut reasons, mut answered) = (Vec::new(), vec![0; rows]);
    let mut read_point = ReadPoints::default();
    for (number, (places, of)) in (0..).zip(&parts) {
        if !of.reasons.is_empty() {
            reasons.resize(rows, String::new());
        }
        for (place, reason) in places.iter().zip(&of.reasons) {
            reasons[*place].clone_from(reason);
        }
        places.iter().for_each(|place| answered[*place] = number);
        read_point.positions.extend(&of.read_point.positions);
        read_point.staleness = read_point.staleness.max(of.read_point.staleness);
    }
    let by = parts.iter().map(|(_, of)| VersionId {
        model: of.model.clone(),
        number: of.version,
    });
    let (answered_by, cached) = (by.collect(), parts.iter().map(|(_, of)| of.cached).sum());
    let features = joined_features(rows, &parts);
    let [(_, before), _] = parts;
    Prediction {
        answers,
        reasons,
        answered_by,
        answered,
        read_point,
        cached,
        features,
        ..before
    }
}

/// Merges the features of both versions, if requested. A feature that only one reads is null in the other's rows.
fn joined_features(rows: usize, parts: &[(Vec<usize>, Prediction); 2]) -> Option<TableRows> {
    let mut names: Vec<String> = Vec::new();
    for (_, of) in parts {
        let new = of.features.as_ref()?.names().iter();
        let new: Vec<String> = new.filter(|name| !names.contains(name)).cloned().collect();
        names.extend(new);
    }
    let column = |name: &String| {
        let mut column = vec![Value::Null; rows];
        for (places, of) in parts {
            let values = of.features.as_ref().and_then(|features| features.column(name));
            for (place, value) in places.iter().zip(values.unwrap_or_default()) {
                column[*place] = value.clone();
            }
        }
        column
    };
    let columns = names.iter().map(column).collect();
    TableRows::new("features", names, columns).ok()
}

/// Applies a manual action to a deployment's rollout, and returns the resulting status.
pub async fn steer(
    context: &Context,
    caller: &Caller,
    name: &str,
    (order, reason): (Order, String),
) -> Result<v1::RolloutStatus, Failure> {
    let catalog = context.control.current();
    let record = catalog.deployments.get(name);
    let record = record.ok_or_else(|| context.control.missing("deployment", name))?;
    let reports = ask_reports(context, caller, std::slice::from_ref(record)).await;
    let change = RolloutChange::Steer {
        order,
        reason,
        evidence: evidence::gather(context, caller, record, &reports).await?,
    };
    let command = Command::Rollout(name.to_owned(), change);
    let answered = context
        .groups
        .ask_unique(caller, GroupId::CONTROL, command)
        .await?;
    let has_come = |catalog: &ControlState| catalog.index >= answered.position.index;
    let catalog = context.control.wait_for(has_come, caller.deadline).await?;
    let progress = catalog
        .deployments
        .get(name)
        .and_then(|record| record.progress.clone());
    Ok(progress.map(v1::RolloutStatus::from).unwrap_or_default())
}
