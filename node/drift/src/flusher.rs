//! An actor that writes this node's counters to the log as numbered deltas, with one in flight per deployment.
//!
//! Invariant: a delta's number and content are fixed until it is committed, so retries count once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::monitor::FlushSource;
use covey_state::prediction_log::{PREDICTION_LOG_RETENTION_MICROS, ServedBatch};
use covey_state::{ClusterVersion, Command};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Tallies;
use super::tally::Delta;

/// How often counters are flushed.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
/// How long one command may take; after that it is sent again with the next flush.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The actor.
pub(super) struct Flusher;

/// The messages of the actor.
pub(super) enum Message {
    /// Flush all counters, and repeat that after a while.
    FlushAll,
    /// Flush the counters of one deployment.
    Flush(String),
    /// Flush the counters of one deployment, or of all without a name, and reply how many rows the log has accepted.
    FlushAndReply(Option<String>, RpcReplyPort<Result<u64, Failure>>),
}

/// The state of the flusher. It outlives the actor, because sequence numbers must not be reused.
pub(super) struct FlusherState {
    context: Context,
    tallies: Tallies,
    source: FlushSource,
    /// The last sequence number per deployment.
    sequences: BTreeMap<String, u64>,
    /// Numbered deltas that are not yet known to be in the log, per deployment.
    pending: BTreeMap<String, (u64, Delta)>,
}

impl Actor for Flusher {
    type Msg = Message;
    type State = Arc<Mutex<FlusherState>>;
    type Arguments = Arc<Mutex<FlusherState>>;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        state: Arc<Mutex<FlusherState>>,
    ) -> Result<Self::State, ActorProcessingErr> {
        myself.send_after(FLUSH_INTERVAL, || Message::FlushAll);
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let mut state = state.lock().await;
        match message {
            Message::FlushAll => {
                state.flush_or_warn(None).await;
                // Scheduled only now: flushes that take longer than their interval would pile up and delay other messages.
                myself.send_after(FLUSH_INTERVAL, || Message::FlushAll);
            }
            Message::Flush(deployment) => state.flush_or_warn(Some(&deployment)).await,
            Message::FlushAndReply(deployment, reply) => {
                let rows = state.flush(deployment.as_deref()).await;
                // An error means that the caller has stopped waiting.
                let _ = reply.send(rows);
            }
        }
        Ok(())
    }
}

impl FlusherState {
    /// The state of a node that has flushed nothing since its start.
    pub(super) fn shared(context: Context, tallies: Tallies) -> Arc<Mutex<Self>> {
        let source = FlushSource {
            node: context.groups.node(),
            incarnation: context.incarnation,
        };
        Arc::new(Mutex::new(Self {
            context,
            tallies,
            source,
            sequences: BTreeMap::new(),
            pending: BTreeMap::new(),
        }))
    }

    async fn flush_or_warn(&mut self, only: Option<&str>) {
        if let Err(error) = self.flush(only).await {
            tracing::warn!(error = chain(&error), "drift counters not flushed; retrying");
        }
    }

    /// Flushes one deployment, or all without a name; if some fail, returns the first failure after all have been tried.
    async fn flush(&mut self, only: Option<&str>) -> Result<u64, Failure> {
        let tallies = self.tallies.all();
        let candidates = tallies
            .iter()
            .map(|(name, _)| name.clone())
            .chain(self.pending.keys().cloned());
        let names: BTreeSet<String> = candidates
            .filter(|name| only.is_none_or(|only| only == name))
            .collect();
        let (mut rows, mut failed) = (0, None);
        for name in names {
            for (_, tally) in tallies.iter().filter(|(served, _)| *served == name) {
                let lost = tally.take_lost();
                if lost > 0 {
                    tracing::error!(
                        deployment = name,
                        lost,
                        "served rows not counted: the counters were full"
                    );
                    self.context
                        .metrics
                        .serving
                        .drift_dropped
                        .with_label_values(&[&name])
                        .inc_by(lost);
                }
            }
            let version = self.context.control.current().version();
            let next = || {
                tallies
                    .iter()
                    .filter(|(served, _)| *served == name)
                    .find_map(|(_, tally)| tally.take(version))
            };
            match self.flush_one(&name, next).await {
                Ok(flushed) => rows += flushed,
                Err(failure) => failed = failed.or(Some(failure)),
            }
        }
        failed.map_or(Ok(rows), Err)
    }

    /// Sends the pending delta, then what has been counted since.
    async fn flush_one(&mut self, name: &str, next: impl Fn() -> Option<Delta>) -> Result<u64, Failure> {
        let mut rows = 0;
        loop {
            if !self.pending.contains_key(name) {
                let Some(delta) = next() else { return Ok(rows) };
                let sequence = self.sequences.entry(name.to_owned()).or_default();
                *sequence += 1;
                self.pending.insert(name.to_owned(), (*sequence, delta));
            }
            rows += self.send(name).await?;
        }
    }

    /// Sends the pending delta. It stays pending until the log has accepted it or permanently rejected it.
    async fn send(&mut self, name: &str) -> Result<u64, Failure> {
        let Some((sequence, delta)) = self.pending.get(name) else {
            return Ok(0);
        };
        let rows = delta.rows;
        let catalog = self.context.control.current();
        let is_recorded = catalog.version() >= ClusterVersion::V2;
        let retention = catalog.deployments.get(name);
        let retention = retention.and_then(|deployment| deployment.spec.log_retention_micros);
        let served = ServedBatch {
            kept_micros: retention.unwrap_or(PREDICTION_LOG_RETENTION_MICROS),
            rows: delta.served.clone(),
        };
        let command = Command::FlushDrift {
            deployment: name.to_owned(),
            source: self.source,
            sequence: *sequence,
            windows: delta.windows.clone(),
            predictions: if is_recorded { Vec::new() } else { delta.logged() },
            served: Some(served).filter(|served| is_recorded && !served.rows.is_empty()),
            details: delta.details.clone(),
        };
        let caller = Caller::internal("drift").with_deadline(Instant::now() + COMMAND_TIMEOUT);
        let groups = &self.context.groups;
        match groups
            .propose_unique(&caller, groups.group_of_name(name), command)
            .await
        {
            Ok(_) => {
                self.pending.remove(name);
                Ok(rows)
            }
            Err(Failure::Rejected(rejection)) => {
                self.pending.remove(name);
                tracing::error!(deployment = name, rows, %rejection, "drift counters rejected; they are lost");
                self.context
                    .metrics
                    .serving
                    .drift_dropped
                    .with_label_values(&[name])
                    .inc_by(rows);
                Ok(0)
            }
            Err(failure) => Err(failure),
        }
    }
}
