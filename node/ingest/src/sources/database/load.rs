//! Writes a result to an empty view while it is read, grouped by entity like a bulk push.

use std::hash::{BuildHasher as _, RandomState};

use covey_files::Batch;
use covey_runtime::error::Failure;
use covey_runtime::memory::LeaseOwner;
use covey_state::rows::source::Counts;
use futures::StreamExt as _;
use futures::future::{BoxFuture, join};
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;

use super::result::QueryResult;
use super::{Poll, UNIT};
use crate::sources::files::cursor::Cursor;
use crate::sources::files::follow::compare::COMPARING;
use crate::sources::files::follow::entry::{Entry, Presence};
use crate::sources::files::gathered::{Batches, GatheredRows};
use crate::sources::files::run_file::RunDirectory;
use crate::sources::files::sorter::{Item, SORTER_BYTES, Sorter};
use crate::sources::session::{Delivery, IngestSession, Origin, Written};
use crate::sources::{IngestError, READER};

/// The maximum number of concurrent writes, and the memory that the reader must have for each.
const IN_FLIGHT_MAX: u64 = 4;
const IN_FLIGHT_BYTES: u64 = 64 << 20;

/// The rows of a result that belong in the view.
struct LiveRows<'a, 'b> {
    result: &'a mut QueryResult<'b>,
    first: Option<(Batch, Vec<Entry>)>,
    hasher: RandomState,
    /// The hashes of their keys.
    keys: Sorter<u64>,
    skipped: Counts,
}

impl Item for u64 {
    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}

impl Batches for LiveRows<'_, '_> {
    fn next_batch(&mut self) -> BoxFuture<'_, Result<Option<Batch>, IngestError>> {
        Box::pin(async move {
            let next = match self.first.take() {
                None => self.result.next().await?,
                first => first,
            };
            let Some((mut batch, entries)) = next else {
                return Ok(None);
            };
            let mut keys = Vec::with_capacity(entries.len());
            for entry in &entries {
                match entry.presence {
                    Presence::Live => keys.extend(
                        entry
                            .id
                            .as_ref()
                            .map(|id| self.hasher.hash_one((&id.entity, &id.event))),
                    ),
                    Presence::Expired => self.skipped.skip("beyond retention", 1),
                    Presence::Deleted => self.skipped.skip("marked as deleted", 1),
                }
            }
            batch.retain(|row| entries[row].presence == Presence::Live);
            self.keys.extend(keys).await?;
            Ok(Some(batch))
        })
    }

    fn has_distinct_events(&self) -> bool {
        true
    }
}

impl Poll<'_> {
    /// Returns `None` if the view may differ from the result, because a key occurs twice or a row repeats a deleted one.
    pub(super) async fn load(&mut self, result: &mut QueryResult<'_>) -> Result<Option<Counts>, IngestError> {
        let context = &self.session.context;
        let first = result.next().await?;
        if first.is_none() {
            return Ok(Some(Counts::default()));
        }
        let _memory = context
            .memory
            .requests
            .reserve(LeaseOwner::unique(READER), COMPARING, SORTER_BYTES)?;
        self.announce().await?;
        let live = LiveRows {
            result,
            first,
            hasher: RandomState::new(),
            keys: Sorter::new(RunDirectory::of(context)),
            skipped: Counts::default(),
        };
        let mut gathered = GatheredRows::new(self.session, live)?;
        let (sender, receiver) = mpsc::channel(1);
        let read = async move {
            while let Some(batch) = gathered.next().await? {
                // If a write has failed, its error ends the load.
                if sender.send(batch).await.is_err() {
                    break;
                }
            }
            drop(sender);
            Ok::<_, IngestError>((gathered.rows.keys, gathered.rows.skipped))
        };
        // Writes finish after a failed read too, so that none arrives during the next poll's comparison.
        let (read, written) = join(read, self.write_all(receiver)).await;
        let written = written?;
        let (keys, mut counts) = read?;
        let mut keys = keys.finish().await?;
        let mut previous = None;
        while let Some(key) = keys.next_if(|_| true).await? {
            if previous.replace(key) == Some(key) {
                return Ok(None);
            }
        }
        counts.merge(&written.counts);
        Ok((written.present == 0).then_some(counts))
    }

    async fn write_all(&mut self, mut batches: mpsc::Receiver<Batch>) -> Result<Written, IngestError> {
        let memory = self.session.context.memory.requests.caller_limit();
        let limit = (memory / IN_FLIGHT_BYTES).clamp(1, IN_FLIGHT_MAX) as usize;
        let mut writes = FuturesUnordered::new();
        let mut total = Written::default();
        loop {
            tokio::select! {
                Some(batch) = batches.recv(), if writes.len() < limit => writes.push(write(self.session, &self.cursor, batch)),
                Some(result) = writes.next() => {
                    let result: Result<Written, Failure> = result;
                    let written = result?;
                    total.counts.merge(&written.counts);
                    total.present += written.present;
                    self.refused.extend(written.rejected.iter().map(|it| it.line));
                }
                else => return Ok(total),
            }
        }
    }
}

async fn write(session: &IngestSession, cursor: &Cursor, batch: Batch) -> Result<Written, Failure> {
    cursor.check_unchanged(session).await?;
    session
        .write(
            Origin::File {
                path: UNIT,
                version: "",
            },
            batch,
            Delivery::Distinct,
        )
        .await
}
