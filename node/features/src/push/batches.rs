//! Writes the batches of a `PushStream` or a Flight `DoPut` concurrently.
//!
//! Invariant: a batch is written only after the earlier ones that may have one of its events, because the later of two versions wins.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::pin::pin;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::LeaseOwner;
use covey_state::Value;
use futures::stream::{Stream, StreamExt as _};
use tokio::sync::watch;

use super::{PUSHING, Push, PushSummary, deferral, reserve};

/// The maximum number of in-flight batches per stream.
const BATCHES_IN_FLIGHT_MAX: usize = 8;

/// The hashes of a batch's event keys; `None` if they are unknown.
type Events = Option<HashSet<u64>>;

/// The batches that may be in flight, oldest first. Each signals once it is written.
#[derive(Default)]
struct InFlight(VecDeque<(Events, watch::Receiver<()>)>);

/// A batch's place in the order.
struct Turn {
    predecessors: Vec<watch::Receiver<()>>,
    written: watch::Sender<()>,
}

/// Writes many batches, a limited number of them at a time. Each one begins when there is free memory for it. The row numbers in
/// the response span all batches.
pub async fn push_all(
    ctx: &Context,
    caller: &Caller,
    batches: impl Stream<Item = Result<Push, Failure>>,
) -> Result<PushSummary, Failure> {
    let mut offset = 0;
    let mut in_flight = InFlight::default();
    let numbered = batches.map(|batch| {
        let start = offset;
        offset += batch.as_ref().map_or(0, |batch| batch.rows.len() as u64);
        batch.map(|batch| (start, in_flight.add(events_of(ctx, &batch)), batch))
    });
    let mut results = pin!(
        numbered
            .map(|batch| async move {
                let (start, turn, batch) = batch?;
                Ok::<_, Failure>((start, write(ctx, caller, turn, batch).await?))
            })
            .buffered(BATCHES_IN_FLIGHT_MAX)
    );
    let mut totals = PushSummary::default();
    while let Some(result) = results.next().await {
        match result {
            Ok((start, summary)) => totals.add(summary, start),
            Err(failure) if totals.is_empty() => return Err(failure),
            Err(failure) => {
                let next = "resend the unacknowledged batches with their original ids";
                return Err(failure.partial(totals.accepted, next.to_owned()));
            }
        }
    }
    deferral::conclude(ctx, caller, &mut totals).await?;
    Ok(totals)
}

async fn write(ctx: &Context, caller: &Caller, turn: Turn, batch: Push) -> Result<PushSummary, Failure> {
    for mut predecessor in turn.predecessors {
        // The caller gets the earlier batch's own error first.
        let written = predecessor.changed().await;
        written.map_err(|_| Failure::unavailable("an earlier batch"))?;
    }
    // Each batch is a separate request, and waits for memory as such.
    let holder = LeaseOwner::unique(&caller.by);
    let budget = &ctx.memory.requests;
    let memory = budget
        .reserve_or_wait(holder, PUSHING, batch.memory_bytes(ctx), caller.deadline)
        .await?;
    let attempt = caller.attempt();
    attempt.hold(memory);
    let summary = deferral::write(ctx, &attempt, batch).await?;
    drop(attempt);
    for conclusion in &summary.conclusions {
        reserve(ctx, caller, &conclusion.rows)?;
    }
    turn.written.send_replace(());
    Ok(summary)
}

impl InFlight {
    fn add(&mut self, events: Events) -> Turn {
        if self.0.len() == BATCHES_IN_FLIGHT_MAX {
            self.0.pop_front();
        }
        let overlapping = self.0.iter().filter(|(earlier, _)| match (earlier, &events) {
            (Some(earlier), Some(events)) => !earlier.is_disjoint(events),
            _ => true,
        });
        let predecessors = overlapping.map(|(_, signal)| signal.clone()).collect();
        let (written, signal) = watch::channel(());
        self.0.push_back((events, signal));
        Turn {
            predecessors,
            written,
        }
    }
}

/// The events are unknown if this node lacks the destination, or if an event key is missing or has another type.
fn events_of(ctx: &Context, batch: &Push) -> Events {
    let catalog = ctx.control.current();
    let views = catalog.views.values().map(|view| &view.definition);
    let views = views.filter(|it| it.name == batch.view || it.stream.as_ref() == Some(&batch.view));
    let keys: BTreeSet<&[String]> = views.map(|view| view.event_key.as_slice()).collect();
    let mut events = HashSet::new();
    for names in keys.iter().filter(|names| !names.is_empty()) {
        let columns: Vec<&[Value]> = names
            .iter()
            .map(|name| batch.rows.column(name))
            .collect::<Option<_>>()?;
        for row in 0..batch.rows.len() {
            let mut hasher = DefaultHasher::new();
            for value in columns.iter().map(|column| &column[row]) {
                value.key_part()?.hash(&mut hasher);
            }
            events.insert(hasher.finish());
        }
    }
    (!keys.is_empty()).then_some(events)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_waits_only_for_those_that_may_share_an_event() {
        let mut in_flight = InFlight::default();
        let batches = [Some([1, 2]), Some([3, 4]), Some([2, 5]), None, Some([6, 7])];
        let waits = batches.map(|events| in_flight.add(events.map(HashSet::from)).predecessors.len());
        assert_eq!(waits, [0, 0, 1, 3, 1]);
    }
}
