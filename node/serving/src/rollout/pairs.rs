//! Buffers both versions' scores for rows with a prediction id, and replicates them to the deployment's data group.
//!
//! Invariants: requests never wait for this; the buffer is bounded; the pairs are a sample, so losing some delays a decision but
//! does not bias it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::TEXT_BYTES_MAX;
use covey_state::serving::comparison::{
    PAIRS_MAX, PAIRS_PER_COMMAND_MAX, PairChange, PairCommand, ScorePair,
};
use covey_state::serving::deployment::PREDICTION_LOG_RETENTION_MICROS;
use covey_state::{Command, Timestamp};
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use ractor::{Actor, ActorProcessingErr, ActorRef, cast};
use tokio::time::Instant;

use crate::replicas::replica_table::ReplicaTable;

/// How often the buffer is flushed.
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout for one command. Its pairs are then sent again with the next flush.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of one rollout's buffered pairs. Further ones are dropped.
const BUFFERED_BYTES_MAX: usize = 4 << 20;
/// How long a rollout's pairs are dropped after its store was found full.
const FULL_PAUSE: Duration = Duration::from_secs(60);

/// A deployment's name and the id of one of its rollouts.
pub(super) type RolloutKey = (String, Timestamp);
/// Score pairs, each with its prediction id.
pub(super) type Pairs = Vec<(String, ScorePair)>;

/// This node's unsent pairs. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct PairBuffer {
    queues: Arc<Mutex<BTreeMap<RolloutKey, Queue>>>,
}

#[derive(Default)]
struct Queue {
    pairs: Pairs,
    bytes: usize,
    paused_until: Option<Instant>,
}

/// The actor that flushes the buffer.
pub(crate) struct PairFlusher;

/// The message that triggers a flush.
pub(crate) struct FlushPairs;

impl PairBuffer {
    /// Adds the pairs that can be stored and joined to a label.
    pub(super) fn add(&self, rollout: &RolloutKey, pairs: Pairs) {
        let mut queues = self.lock();
        let queue = queues.entry(rollout.clone()).or_default();
        if queue.paused_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        for (id, pair) in pairs {
            let bytes = queue.bytes + size_of::<(String, ScorePair)>() + id.len();
            let is_valid =
                id.len() <= TEXT_BYTES_MAX && pair.stable.is_finite() && pair.candidate.is_finite();
            if is_valid && bytes <= BUFFERED_BYTES_MAX {
                queue.bytes = bytes;
                queue.pairs.push((id, pair));
            }
        }
    }

    /// Takes the pairs of every rollout that this node has seen and not yet discarded.
    fn take(&self) -> Vec<(RolloutKey, Pairs)> {
        let take = |(rollout, queue): (&RolloutKey, &mut Queue)| {
            queue.bytes = 0;
            (rollout.clone(), std::mem::take(&mut queue.pairs))
        };
        self.lock().iter_mut().map(take).collect()
    }

    /// Stores a rollout's pairs, or discards all of them if it has ended.
    async fn flush(&self, context: &Context, rollout: &RolloutKey, mut pairs: Pairs) -> Result<(), Failure> {
        let Some((retention_micros, days_min)) = settings_if_active(context, rollout) else {
            propose(context, rollout, PairChange::Discard).await?;
            self.lock().remove(rollout);
            return Ok(());
        };
        while !pairs.is_empty() {
            let count = pairs.len().min(PAIRS_PER_COMMAND_MAX);
            let change = PairChange::Add {
                pairs: pairs[..count].to_vec(),
                retention_micros,
                days_min,
            };
            match propose(context, rollout, change).await {
                Ok(CommandOutput::Number(stored)) if stored >= PAIRS_MAX => {
                    let until = Instant::now() + FULL_PAUSE;
                    self.lock().entry(rollout.clone()).or_default().paused_until = Some(until);
                    break;
                }
                Ok(_) => pairs = pairs.split_off(count),
                Err(failure) => {
                    if failure.is_transient() {
                        self.add(rollout, pairs);
                    }
                    return Err(failure);
                }
            }
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RolloutKey, Queue>> {
        self.queues.lock()
    }
}

impl Actor for PairFlusher {
    type Msg = FlushPairs;
    type State = (Context, ReplicaTable);
    type Arguments = (Context, ReplicaTable);

    async fn pre_start(
        &self,
        myself: ActorRef<FlushPairs>,
        state: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        cast!(myself, FlushPairs)?;
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<FlushPairs>,
        _message: FlushPairs,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let context = &state.0;
        let rollouts = state.1.rollouts();
        rollouts.assessments.forget_ended(&context.control.current());
        let flushes = rollouts.pairs.take().into_iter();
        let flushes = flushes.map(|(rollout, pairs)| flush_rollout(context, &rollouts.pairs, rollout, pairs));
        let flushes: Vec<_> = flushes.collect();
        let results = join_all(flushes).await;
        context
            .tasks
            .record("score pair flushing", results.into_iter().collect());
        myself.send_after(FLUSH_INTERVAL, || FlushPairs);
        Ok(())
    }
}

async fn flush_rollout(
    context: &Context,
    buffer: &PairBuffer,
    rollout: RolloutKey,
    pairs: Pairs,
) -> Result<(), Failure> {
    let Err(failure) = buffer.flush(context, &rollout, pairs).await else {
        return Ok(());
    };
    if !failure.is_transient() {
        buffer.lock().remove(&rollout);
    }
    let deployment = rollout.0;
    let error = chain(&failure);
    tracing::warn!(deployment, error, "cannot write the score pairs of a rollout");
    Err(failure)
}

/// The retention of the deployment's prediction log, in microseconds, and the rollout's `days_min`; `None` if it has ended.
fn settings_if_active(context: &Context, (name, id): &RolloutKey) -> Option<(i64, Option<u32>)> {
    let catalog = context.control.current();
    let record = catalog.deployments.get(name)?;
    let current = record.progress.as_ref()?.current.as_ref()?;
    let retention = record
        .spec
        .log_retention_micros
        .unwrap_or(PREDICTION_LOG_RETENTION_MICROS);
    (current.id() == *id).then_some((retention, current.plan.limits.days_min))
}

async fn propose(
    context: &Context,
    rollout: &RolloutKey,
    change: PairChange,
) -> Result<CommandOutput, Failure> {
    let caller = Caller::internal("rollout").with_deadline(Instant::now() + COMMAND_TIMEOUT);
    let command = Command::ScorePairs(PairCommand {
        deployment: rollout.0.clone(),
        rollout: rollout.1,
        change,
    });
    let group = context.groups.group_of_name(&rollout.0);
    Ok(context
        .groups
        .propose_unique(&caller, group, command)
        .await?
        .response)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(id: &str, candidate: f64) -> (String, ScorePair) {
        let pair = ScorePair {
            at: Timestamp::from_micros(1),
            stable: 0.5,
            candidate,
            request: 7,
            entities: None,
        };
        (id.to_owned(), pair)
    }

    #[test]
    fn the_buffer_is_bounded_and_drops_pairs_that_cannot_be_stored() {
        let buffer = PairBuffer::default();
        let rollout = ("live".to_owned(), Timestamp::MIN);
        let long = "x".repeat(TEXT_BYTES_MAX + 1);
        buffer.add(
            &rollout,
            vec![pair("a", 0.1), pair("b", f64::NAN), pair(&long, 0.1)],
        );
        assert_eq!(buffer.take(), [(rollout.clone(), vec![pair("a", 0.1)])]);
        buffer.add(&rollout, vec![pair(&long[1..], 0.1); 2_000]);
        let each = size_of::<(String, ScorePair)>() + TEXT_BYTES_MAX;
        assert_eq!(buffer.take()[0].1.len(), BUFFERED_BYTES_MAX / each);
    }
}
