//! Rearranges the rows of a large input by entity, within the memory budget.

use std::collections::VecDeque;

use covey_files::{Batch, EntityBatcher, LANE_BYTES, Released, TaggedBatch};
use covey_runtime::memory::{Budget, Lease, LeaseOwner, Purpose};
use covey_state::Value;
use futures::future::BoxFuture;

use super::rows::FileRows;
use crate::sources::session::IngestSession;
use crate::sources::{IngestError, READER};

/// The collected rows take about the caller's memory divided by this.
const MEMORY_SHARE: u64 = 4;
const GATHERING: Purpose = Purpose {
    what: "grouping this source's rows by entity",
    hint: "give the nodes more memory",
};

/// An input that is read in batches.
pub(in crate::sources) trait Batches: Send {
    /// The next batch, or `None` at the end.
    fn next_batch(&mut self) -> BoxFuture<'_, Result<Option<Batch>, IngestError>>;

    /// Whether no event is expected to have several rows.
    fn has_distinct_events(&self) -> bool;
}

/// The rows of an input. Those of an entity keep their order.
pub(in crate::sources) struct GatheredRows<R> {
    pub(in crate::sources) rows: R,
    /// `None` if the rows are passed on as they are read.
    batcher: Option<EntityBatcher<()>>,
    ready: VecDeque<Released<()>>,
    /// How the file ended, which is reported after the rows before it.
    end: Option<Result<(), IngestError>>,
    budget: Budget,
    memory: Lease,
}

impl Batches for FileRows {
    fn next_batch(&mut self) -> BoxFuture<'_, Result<Option<Batch>, IngestError>> {
        Box::pin(self.next())
    }

    fn has_distinct_events(&self) -> bool {
        false
    }
}

impl<R: Batches> GatheredRows<R> {
    pub(in crate::sources) fn new(session: &IngestSession, rows: R) -> Result<Self, IngestError> {
        let budget = &session.context.memory.requests;
        let view = &session.view;
        let lanes = (budget.caller_limit() / MEMORY_SHARE) as usize / LANE_BYTES;
        let keys = view.join_keys.iter().map(|key| key.name.clone()).collect();
        // With an event key, the place of a row without a valid join key among the other rows matters for its replay.
        // No other order keeps the rows of every entity of a stream in sequence.
        let may_rearrange = session.has_details()
            && (view.definition.event_key.is_empty() || rows.has_distinct_events())
            && !session.is_stream();
        Ok(Self {
            rows,
            batcher: may_rearrange.then(|| EntityBatcher::new(keys, lanes)),
            ready: VecDeque::new(),
            end: None,
            budget: budget.clone(),
            memory: budget.reserve(LeaseOwner::unique(READER), GATHERING, 0)?,
        })
    }

    /// The next batch, or `None` at the end.
    pub(in crate::sources) async fn next(&mut self) -> Result<Option<Batch>, IngestError> {
        let Some(batcher) = &mut self.batcher else {
            return self.rows.next_batch().await;
        };
        while self.ready.is_empty() {
            if let Some(end) = self.end.take() {
                return end.map(|()| None);
            }
            match self.rows.next_batch().await {
                Ok(Some(batch)) => self.ready.extend(batcher.add(TaggedBatch { batch, tag: () })),
                end => self.end = Some(end.map(drop)),
            }
            let bytes = batcher.bytes() + self.ready.iter().map(released_bytes).sum::<usize>();
            // All sources share one limit, and must leave enough of it to write their rows.
            let has_memory = self.memory.resize(GATHERING, bytes as u64).is_ok()
                && self.budget.used() <= self.budget.caller_limit() / 2;
            if self.end.is_some() || !has_memory {
                self.ready.extend(batcher.drain());
            }
        }
        Ok(self.ready.pop_front().map(|released| match released {
            Released::Unchanged(rows) => rows.batch,
            Released::Lane(_, lane) => lane.into_parts().0,
        }))
    }
}

fn released_bytes(released: &Released<()>) -> usize {
    match released {
        Released::Unchanged(TaggedBatch { batch, .. }) => {
            batch.rows() * batch.columns.len() * size_of::<Value>() + batch.bytes()
        }
        Released::Lane(_, lane) => lane.bytes(),
    }
}
