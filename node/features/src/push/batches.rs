//! Writes the batches of a `PushStream` or a Flight `DoPut` concurrently.
//!
//! Invariant: a batch waits for the earlier batches that may contain one of its events. Otherwise, a correction could overtake the version
//! that it corrects, and lose to it.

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

use super::prepare::{PUSHING, fanned_out_bytes};
use super::{ClientPush, PushSummary, deferral, reserve};

/// The maximum number of in-flight batches per stream.
const BATCHES_IN_FLIGHT_MAX: usize = 8;

/// The hashes of a batch's event keys; `None` if they are unknown.
type Events = Option<HashSet<u64>>;

/// The batches that may be in flight, oldest first. Each signals once it is written.
#[derive(Default)]
struct InFlight(VecDeque<(Events, watch::Receiver<()>)>);

/// A batch's place in the order.
struct Turn {
    /// The batches to wait for.
    predecessors: Vec<watch::Receiver<()>>,
    /// Signals that this batch is written. Dropping it without a signal fails the batches that wait for it.
    written: watch::Sender<()>,
}

/// Writes many batches, a limited number of them at a time. Each one begins when there is free memory for it. The row numbers in
/// the response span all batches.
pub async fn push_all(
    ctx: &Context,
    caller: &Caller,
    batches: impl Stream<Item = Result<ClientPush, Failure>>,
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

async fn write(
    ctx: &Context,
    caller: &Caller,
    turn: Turn,
    batch: ClientPush,
) -> Result<PushSummary, Failure> {
    for mut predecessor in turn.predecessors {
        // Results are collected in order, so the client sees the earlier batch's error and not this one.
        let written = predecessor.changed().await;
        written.map_err(|_| Failure::unavailable("an earlier batch"))?;
    }
    // Each batch has its own memory lease, so that it can wait for the earlier ones to release theirs.
    let holder = LeaseOwner::unique(&caller.by);
    let budget = &ctx.memory.requests;
    let bytes = fanned_out_bytes(ctx, &batch.destination, &batch.rows);
    let memory = budget
        .reserve_or_wait(holder, PUSHING, bytes, caller.deadline)
        .await?;
    let attempt = caller.attempt();
    attempt.hold(memory);
    let summary = deferral::write(ctx, &attempt, batch).await?;
    drop(attempt);
    // Conclusions outlive their batch, so the whole stream is charged for their memory.
    for conclusion in &summary.conclusions {
        reserve(ctx, caller, &conclusion.push.rows)?;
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

/// The hashes of a batch's event keys, for all views of its destination. They are unknown if the destination is not in this node's
/// catalog yet, or if a column of an event key is missing or has an invalid value.
fn events_of(ctx: &Context, batch: &ClientPush) -> Events {
    let catalog = ctx.control.current();
    let views = catalog.views.values().map(|view| &view.definition);
    let views =
        views.filter(|it| it.name == batch.destination || it.stream.as_ref() == Some(&batch.destination));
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
