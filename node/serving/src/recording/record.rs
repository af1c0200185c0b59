//! Scores events and records them, in one idempotent call (`docs/internals/design/serving.md`).
//!
//! Features are read as of each event's time, which excludes the event itself, and include the earlier events that had arrived by its
//! created time. The result is committed as a receipt, concurrently with
//! the events, and the first receipt under a request ID is the result of all attempts.
//!
//! Invariants: nothing is written for an invalid request. A reply is sent only after the events and the receipt are durable. Only
//! the attempt that committed the receipt logs its predictions, so a retry cannot restore erased ones.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_features::push::{self, EVENT_TIME, Prepared, Push, PushSummary, RecordedEvents};
use covey_proto::v1;
use covey_registry::{readers, registry};
use covey_runtime::caller::{Caller, DEADLINE_DEFAULT};
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::to_timestamps;
use covey_state::governance::graph::Kind;
use covey_state::governance::residency::Flow;
use covey_state::machine::output::CommandOutput;
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::serving::receipt::{RESULT_BYTES_MAX, Receipt, digest};
use covey_state::slot::slot_of;
use covey_state::{
    ClusterFeature, ClusterVersion, Command, GroupId, Rejection, RequestId, StateReader as _, Value,
};
use futures::future::join;
use tokio::time::Instant;

use crate::recording::{log_entry, receipt_keys};
use crate::replicas::replica_table::ReplicaTable;
use crate::request::query::PredictQuery;
use crate::request::{ensemble, pinned, preparation};

/// The maximum number of events per call.
const EVENTS_MAX: usize = 1_000;
/// The maximum length of a request ID, in bytes.
const REQUEST_ID_BYTES_MAX: usize = 255;

/// One attempt of a call. It owns its parts, so that a write that has begun can outlive the request.
struct Attempt {
    context: Context,
    replica_table: ReplicaTable,
    caller: Caller,
    deployment: String,
    request_id: String,
    /// The group of the receipt. It does not depend on the deployment, because the ID of the events does not.
    group: GroupId,
    /// The ID under which the receipt is committed.
    receipt_id: RequestId,
    /// The digest of the events, their prediction IDs and the deployment's name.
    events: u128,
    /// The entities whose events are recorded; see [`Receipt::key_digests`].
    key_digests: Vec<u64>,
    /// The prediction IDs of the events that the suppression list covers. Logging them would restore erased values.
    suppressed: BTreeSet<String>,
}

/// Scores the rows of a request as events, and writes them to `destination`, a stream or a view.
pub(crate) async fn predict(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    query: &PredictQuery,
    destination: &str,
) -> Result<v1::PredictReply, Failure> {
    let catalog = context.control.current();
    let record = catalog.deployments.get(&query.deployment);
    let record = record.ok_or_else(|| context.control.missing("deployment", &query.deployment))?;
    check_options(query, record, catalog.version())?;
    check_regions(context, caller, &catalog, &query.deployment, destination).await?;
    if record.spec.log_predictions {
        let tally = replica_table.tally(&query.deployment);
        tally
            .wait_for_capacity(&query.deployment, caller.deadline)
            .await?;
    }
    let request_id = match query.request_id() {
        "" => format!("{:032x}", caller.request_id),
        given => given.to_owned(),
    };
    let (mut query, is_simultaneous) = scoring_query(query, &request_id)?;
    let id = digest(&(destination, &request_id));
    let events = RecordedEvents {
        id,
        destination: destination.to_owned(),
        rows: query.rows.clone(),
    };
    let prepared = push::prepare(context, caller, Push::Recorded(events)).await?;
    prepared.reject_invalid_rows(context.clock.now())?;
    let suppressed = prepared.suppressed_rows(context, caller).await;
    let columns: BTreeMap<&String, &Vec<Value>> =
        query.rows.names().iter().zip(query.rows.columns()).collect();
    let attempt = Attempt {
        context: context.clone(),
        replica_table: replica_table.clone(),
        caller: caller.keeping_slot(),
        deployment: query.deployment.clone(),
        group: context
            .groups
            .home(&query.deployment)
            .root_of_slot(slot_of(destination.as_bytes())),
        receipt_id: RequestId::Unique(digest(&(destination, &request_id, "receipt")), 0),
        request_id,
        events: digest(&(columns, &query.ids, &query.deployment)),
        key_digests: receipt_keys::written_by(&catalog, destination, &query.rows),
        suppressed: suppressed
            .into_iter()
            .filter_map(|row| query.ids.get(row).cloned())
            .collect(),
    };
    let scores_first = is_simultaneous && !is_late_correction(context, caller, &query, &prepared).await?;
    if !scores_first {
        query.make_linearizable();
    }
    let (reply, written) = match attempt.earlier_receipt().await? {
        Some(first) => {
            query.mark_counted();
            attempt.replay(&query, prepared, &first).await?
        }
        None if scores_first => attempt.score_first(&query, prepared).await?,
        None => {
            check_readable(context, caller, record, &query).await?;
            attempt.write_first(&query, prepared).await?
        }
    };
    Ok(v1::PredictReply {
        ids: query.ids,
        record_warnings: written.unrecorded(),
        recorded: log_positions(context, written),
        key_digests: Vec::new(),
        ..reply
    })
}

fn log_positions(context: &Context, written: PushSummary) -> Vec<v1::LogPosition> {
    let position = |(group, index): (GroupId, u64)| v1::LogPosition {
        cluster: context.groups.cluster_tag(),
        group: group.get(),
        index,
    };
    written.positions.into_iter().map(position).collect()
}

/// Whether the events have a second cutoff, and may replace stored versions. They would see those unless they are written first.
async fn is_late_correction(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    events: &Prepared,
) -> Result<bool, Failure> {
    let is_late = query
        .arrivals(context)
        .iter()
        .zip(&query.as_of)
        .any(|(arrival, at)| arrival > at);
    Ok(is_late && Box::pin(events.may_correct(context, caller)).await?)
}

/// Rejects a destination whose regions differ from the deployment's, because both store the request's events.
async fn check_regions(
    context: &Context,
    caller: &Caller,
    catalog: &ControlState,
    deployment: &str,
    destination: &str,
) -> Result<(), Failure> {
    if catalog.restricted().next().is_none() {
        return Ok(());
    }
    // All views of a stream have the same regions.
    let in_stream = || catalog.views_fed_by(destination).next();
    let view = catalog.views.get(destination).or_else(in_stream);
    let regions = view.map(|view| catalog.regions_of_group(GroupId::new(view.span.first)));
    if regions == Some(catalog.regions_of(deployment)) {
        return Ok(());
    }
    let flows = Flow::between(
        &Kind::View.named(destination),
        &Kind::Deployment.named(deployment),
    );
    Box::pin(context.groups.check_flows(caller, flows)).await
}

/// Rejects requests that cannot record events.
fn check_options(
    query: &PredictQuery,
    record: &DeploymentRecord,
    version: ClusterVersion,
) -> Result<(), Failure> {
    let rows = query.rows.len();
    let id_bytes = query.request_id().len();
    let (field, reason) = if version.lacks(ClusterFeature::DeploymentOutputs) {
        let reason = "it needs cluster version 3; upgrade every node, then run `covey upgrade finalize`";
        ("record", reason.to_owned())
    } else if record.spec.retrieval.is_some() {
        (
            "record",
            format!(
                "`{}` ranks candidates instead of scoring events",
                query.deployment
            ),
        )
    } else if query.raw {
        ("raw", "recorded rows are events, not model inputs".to_owned())
    } else if query.row_by_row {
        (
            "row_by_row",
            "events are recorded all together or not at all".to_owned(),
        )
    } else if !query.as_of.is_empty() {
        (
            "as_of",
            format!("recorded events are scored as of their `{EVENT_TIME}`"),
        )
    } else if rows > EVENTS_MAX {
        (
            "rows",
            format!("{rows} events to record in one request; give 1 to {EVENTS_MAX}"),
        )
    } else if id_bytes > REQUEST_ID_BYTES_MAX {
        (
            "request_id",
            format!("it has {id_bytes} bytes, the limit is {REQUEST_ID_BYTES_MAX}"),
        )
    } else {
        return Ok(());
    };
    Err(Failure::invalid(field, reason))
}

/// The request that scores the events, and whether they all have the same time, so that none of them sees another.
fn scoring_query(query: &PredictQuery, request_id: &str) -> Result<(PredictQuery, bool), Failure> {
    let column = query.rows.column(EVENT_TIME).ok_or_else(|| {
        let given = query.rows.quoted_names();
        let reason = format!("column `{EVENT_TIME}` of the events to record is missing; given: {given}");
        Failure::invalid("rows", reason)
    })?;
    let times = to_timestamps("rows", EVENT_TIME, column)?;
    let is_simultaneous = times.windows(2).all(|pair| pair[0] == pair[1]);
    let ids = match (query.ids.is_empty(), times.len()) {
        (false, _) => query.ids.clone(),
        (true, 1) => vec![request_id.to_owned()],
        (true, rows) => (0..rows).map(|row| format!("{request_id}/{row}")).collect(),
    };
    let mut query = query.for_events(times, ids);
    if !query.has_consistency() {
        query.make_linearizable();
    }
    Ok((query, is_simultaneous))
}

/// Rejects events whose features cannot be read, for example because a request feature is missing or a model may not use a column.
async fn check_readable(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
    query: &PredictQuery,
) -> Result<(), Failure> {
    let id = pinned::resolve(context, caller, &record.effective_spec().primary()).await?;
    let version = registry::version(context, caller, &id.model, id.number).await?;
    let version = ensemble::public_version(context, caller, record, version).await?;
    let attempt = caller.attempt();
    let read = preparation::fetch_features(context, &attempt, query, &version).await?;
    if let Some(plan) = read.plan {
        readers::check_serving(context, caller, record, &plan).await?;
    }
    Ok(())
}

impl Attempt {
    /// Scores events that cannot see each other, and then commits them and their receipt in one round.
    async fn score_first(
        self,
        query: &PredictQuery,
        events: Prepared,
    ) -> Result<(v1::PredictReply, PushSummary), Failure> {
        let reply = ensemble::predict(&self.context, &self.replica_table, &self.caller, query).await?;
        let receipt = self.receipt(&reply)?;
        let commit = async move {
            let (reply, written) = join(self.settle(receipt, reply), self.write(events)).await;
            written.and_then(|written| self.after_write(reply, written))
        };
        push::run_to_completion(commit).await
    }

    /// Writes events before scoring them, so that each sees the earlier ones.
    async fn write_first(
        self,
        query: &PredictQuery,
        events: Prepared,
    ) -> Result<(v1::PredictReply, PushSummary), Failure> {
        let written = self.write(events).await?;
        let scored = ensemble::predict(&self.context, &self.replica_table, &self.caller, query).await;
        let commit = async move {
            let reply = match scored.and_then(|reply| Ok((self.receipt(&reply)?, reply))) {
                Ok((receipt, reply)) => self.settle(receipt, reply).await,
                Err(failure) => Err(failure),
            };
            self.after_write(reply, written)
        };
        push::run_to_completion(commit).await
    }

    /// Completes the write of an earlier attempt, and returns its result. The events are scored again only for their features
    /// and explanations, so a failure to score them is ignored.
    async fn replay(
        self,
        query: &PredictQuery,
        events: Prepared,
        first: &Receipt,
    ) -> Result<(v1::PredictReply, PushSummary), Failure> {
        let written = self.write(events).await?;
        let scored = ensemble::predict(&self.context, &self.replica_table, &self.caller, query).await;
        let mut reply = scored.unwrap_or_default();
        let result = reply.encode_result();
        reply.replayed = true;
        Ok((self.conclude(first, &result, reply)?, written))
    }

    /// The receipt of an earlier attempt, if the nearest replica has one. Fails if it is erased or for other events.
    async fn earlier_receipt(&self) -> Result<Option<Receipt>, Failure> {
        let groups = &self.context.groups;
        let keys = Receipt::keys(&self.receipt_id, self.context.clock.now());
        let caller = &self.caller;
        let group = self.group;
        let local = Consistency::Local;
        // A thread handoff would take longer than these few point reads. On an error, `get_many` tries other replicas.
        let inline = if groups.serves(group, local) {
            let view = groups.view(group, local, caller.deadline).await;
            view.ok().and_then(|(view, _)| view.get_many(&keys).ok())
        } else {
            None
        };
        let records = match inline {
            Some(records) => records,
            None => groups.get_many(caller, group, keys, local).await?,
        };
        let receipt = records.into_iter().flatten().find_map(Receipt::from_record);
        receipt.map(|it| self.check_events(&it).map(|()| it)).transpose()
    }

    fn check_events(&self, receipt: &Receipt) -> Result<(), Failure> {
        if receipt.is_erased {
            return Err(Failure::Rejected(Rejection::WrongState {
                kind: "request".to_owned(),
                name: self.request_id.clone(),
                state: "erased".to_owned(),
                hint: "its result was erased with one of its entities".to_owned(),
            }));
        }
        if receipt.events == self.events {
            return Ok(());
        }
        let reason = format!(
            "`{}` was used for other events, prediction IDs or another deployment; a retry must repeat them exactly, including `{EVENT_TIME}`",
            self.request_id
        );
        Err(Failure::invalid("request_id", reason))
    }

    fn receipt(&self, reply: &v1::PredictReply) -> Result<Receipt, Failure> {
        let receipt = Receipt {
            events: self.events,
            attempt: rand::random(),
            result: reply.encode_result(),
            deployment: self.deployment.clone(),
            key_digests: self
                .key_digests
                .iter()
                .chain(&reply.key_digests)
                .copied()
                .collect(),
            is_erased: false,
        };
        let bytes = receipt.bytes();
        if bytes > RESULT_BYTES_MAX {
            let reason = format!(
                "their results have {bytes} bytes, the limit is {RESULT_BYTES_MAX}; send fewer events"
            );
            return Err(Failure::invalid("rows", reason));
        }
        Ok(receipt)
    }

    async fn write(&self, events: Prepared) -> Result<PushSummary, Failure> {
        let written = PushSummary::total(push::commit(&self.context, &self.caller, events).await?);
        match written.rejected.first() {
            None => Ok(written),
            // The view has changed since the events were validated.
            Some((row, reason)) => Err(Failure::invalid(
                "rows",
                format!("row {row} became a dead letter: {reason}"),
            )
            .partial(written.accepted, "replay the view's dead letters".to_owned())),
        }
    }

    /// Reports that the events were written if the call failed nevertheless.
    fn after_write(
        &self,
        reply: Result<v1::PredictReply, Failure>,
        written: PushSummary,
    ) -> Result<(v1::PredictReply, PushSummary), Failure> {
        match reply {
            Ok(reply) => Ok((reply, written)),
            Err(failure) => {
                let next = format!("repeat the request with request_id `{}`", self.request_id);
                Err(failure.partial(written.accepted, next))
            }
        }
    }

    /// Commits this attempt's result, and returns that of the first attempt.
    async fn settle(&self, own: Receipt, reply: v1::PredictReply) -> Result<v1::PredictReply, Failure> {
        let groups = &self.context.groups;
        let command = Command::KeepReceipt(own.clone());
        // A short client deadline must not stop the attempt between its receipt and its log rows.
        let deadline = self.caller.deadline.max(Instant::now() + DEADLINE_DEFAULT);
        // The audit log counts the events, and not their receipt.
        let caller = Caller::new(self.caller.request_id, "serving", deadline);
        let applied = groups
            .propose(&caller, self.group, self.receipt_id.clone(), command)
            .await?;
        let CommandOutput::Receipt(first) = applied.response else {
            return Err(Failure::internal("committing a receipt", "unexpected response"));
        };
        self.check_events(&first)?;
        let replayed = first.attempt != own.attempt;
        self.conclude(&first, &own.result, v1::PredictReply { replayed, ..reply })
    }

    /// Returns the result of the `first` receipt, with this attempt's features if its `result` is the same. Logs the predictions
    /// unless the reply is replayed.
    fn conclude(
        &self,
        first: &Receipt,
        result: &[u8],
        mut reply: v1::PredictReply,
    ) -> Result<v1::PredictReply, Failure> {
        if first.result != result {
            // A late event or a new version has changed the result, so this attempt's features do not explain the first one.
            return Ok(v1::PredictReply {
                node: reply.node,
                replayed: reply.replayed,
                ..v1::PredictReply::decode_result(&first.result)?
            });
        }
        let deferred = std::mem::take(&mut reply.deferred_log);
        if reply.replayed {
            return Ok(reply);
        }
        let deferred = ServedRows::decode_all(&deferred);
        let deferred = deferred.map_err(|error| Failure::internal("logging predictions", error))?;
        for mut rows in deferred {
            // A row without an ID is not logged.
            for id in rows.ids.iter_mut().filter(|id| self.suppressed.contains(*id)) {
                id.clear();
            }
            let tally = self.replica_table.tally(&self.deployment);
            log_entry::write(&self.context, &self.deployment, &tally, rows);
        }
        Ok(reply)
    }
}
