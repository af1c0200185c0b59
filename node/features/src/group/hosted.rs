//! Queries to local groups. Small queries and queries for hot entities run inline on the calling thread; the rest are distributed
//! across CPUs.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Instant;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::{Fault, StateReader};
use covey_storage::GroupView;
use futures::future::join_all;

use super::usage::UsageRecorder;
use super::{Query, READING, Reply, Search, ViewRead, execute_query, ownership, traces};

/// Queries for at most this many rows in total run inline, because a thread handoff would take longer.
pub(super) const INLINE_ROWS_MAX: usize = 16;
/// Queries for stored columns whose records are all cached also run inline, up to this many rows and reply bytes (excluding
/// strings).
pub(super) const INLINE_HOT_ROWS_MAX: usize = 512;
pub(super) const INLINE_HOT_BYTES_MAX: u64 = 1 << 20;
/// The minimum number of rows that justifies another CPU.
const ROWS_PER_CPU: usize = 32;

/// A query with a consistent local view of its group.
#[derive(Clone)]
pub(super) struct LocalQuery {
    pub(super) view: GroupView,
    /// The last log index whose rows are visible; `None` for all rows.
    pub(super) through: Option<u64>,
    /// See [`super::Bounds::cuts_through`].
    pub(super) cuts_through: Option<u64>,
    pub(super) query: Arc<Query>,
}

/// Executes the queries and returns the replies in order. Memory for strings is charged to the caller.
pub(super) async fn read(
    ctx: &Context,
    caller: &Caller,
    mut queries: Vec<LocalQuery>,
) -> Vec<Result<Reply, Failure>> {
    let usage = UsageRecorder::new(ctx);
    let reserve = |bytes| {
        caller
            .reserve(&ctx.memory.requests, READING, bytes)
            .map_err(Fault::from)
    };
    let weight: Option<u64> = queries.iter().map(LocalQuery::plain_reply_bytes).sum();
    let rows: Vec<Option<usize>> = queries.iter().map(|hosted| hosted.query.rows()).collect();
    let are_within = |rows: &[Option<usize>], limit| {
        let total: Option<usize> = rows.iter().copied().sum();
        total.is_some_and(|total| total <= limit)
    };
    let mut replies = Vec::with_capacity(queries.len());
    if are_within(&rows, INLINE_HOT_ROWS_MAX) && weight.is_some_and(|weight| weight <= INLINE_HOT_BYTES_MAX) {
        let hot = |hosted: &LocalQuery| hosted.execute(&hosted.view.hot(), &reserve, &usage).ok();
        replies.extend(queries.iter().map_while(hot).map(Ok));
    }
    let cold = queries.split_off(replies.len());
    let rows = &rows[replies.len()..];
    if are_within(rows, INLINE_ROWS_MAX) {
        replies.extend(
            cold.iter()
                .map(|hosted| hosted.execute(&hosted.view.session(), &reserve, &usage)),
        );
    } else {
        replies.extend(Box::pin(read_parallel(ctx, caller, cold, rows, &usage)).await);
    }
    replies
}

/// Executes queries on other threads, given the row count of each.
async fn read_parallel(
    ctx: &Context,
    caller: &Caller,
    queries: Vec<LocalQuery>,
    rows: &[Option<usize>],
    usage: &UsageRecorder,
) -> Vec<Result<Reply, Failure>> {
    let mut queries: Vec<Option<LocalQuery>> = queries.into_iter().map(Some).collect();
    let mut replies: Vec<Option<Result<Reply, Failure>>> = queries.iter().map(|_| None).collect();
    let batches = assign_to_cpus(rows, ctx.compute.slots())
        .into_iter()
        .map(|indexes| {
            let batch: Vec<(usize, LocalQuery)> = indexes
                .into_iter()
                .filter_map(|index| Some((index, queries[index].take()?)))
                .collect();
            let caller = caller.clone();
            let budget = ctx.memory.requests.clone();
            // Online requests must not queue behind jobs, and training set builds are jobs.
            let is_job = batch.iter().any(|(_, hosted)| hosted.through.is_some());
            let usage = usage.clone();
            let ctx_of_work = batch
                .iter()
                .any(|(_, it)| it.search().is_some())
                .then(|| ctx.clone());
            let work = move || {
                let reserve = |bytes| caller.reserve(&budget, READING, bytes).map_err(Fault::from);
                let execute = |hosted: &LocalQuery| match ctx_of_work.as_ref().zip(hosted.search()) {
                    Some((ctx, search)) => hosted.execute_search(ctx, search),
                    None => hosted.execute(&hosted.view.session(), &reserve, &usage),
                };
                let replies = batch.into_iter().map(|(index, hosted)| (index, execute(&hosted)));
                replies.collect::<Vec<_>>()
            };
            async move {
                if is_job {
                    ctx.compute.run(work).await
                } else {
                    ctx.compute.run_now(work).await
                }
            }
        });
    for (index, reply) in join_all(batches).await.into_iter().flatten() {
        replies[index] = Some(reply);
    }
    let reply = |reply: Option<_>| reply.expect("every query is in one batch");
    replies.into_iter().map(reply).collect()
}

impl LocalQuery {
    /// The reply's memory excluding strings, if this is an online read of stored columns only.
    fn plain_reply_bytes(&self) -> Option<u64> {
        let is_plain =
            matches!(&*self.query, Query::Vectors(reads) if !reads.iter().any(ViewRead::has_windows));
        (is_plain && self.through.is_none()).then(|| self.query.reply_bytes())
    }

    fn search(&self) -> Option<&Search> {
        match &*self.query {
            Query::Traces(search) => Some(search),
            _ => None,
        }
    }

    /// Unlike other queries, an erasure's search may write the replica's value index.
    fn execute_search(&self, ctx: &Context, search: &Search) -> Result<Reply, Failure> {
        let state = ctx.groups.statedb().group(self.view.group());
        let found = traces::indexed::search(&state, &self.view, search, &ctx.metrics.maintenance)?;
        Ok(Reply::Traces(found))
    }

    fn execute(
        &self,
        group: &dyn StateReader,
        reserve: super::ReserveMemory<'_>,
        usage: &UsageRecorder,
    ) -> Result<Reply, Failure> {
        fail::fail_point!("features::read", |_| Err(Failure::Storage(
            covey_storage::Error::Injected("features::read")
        )));
        if ownership::has_moved(group, &self.query, self.cuts_through)? {
            return Ok(Reply::Moved);
        }
        let started = Instant::now();
        let reply = execute_query(group, &self.query, self.through, reserve)?;
        usage.record_reply(&self.query, &reply, started.elapsed());
        Ok(reply)
    }
}

/// Assigns queries by row count, largest first, each to the least loaded CPU. A query with an unknown row count is treated as
/// large.
fn assign_to_cpus(rows: &[Option<usize>], cpus: usize) -> Vec<Vec<usize>> {
    let weight = |rows: &Option<usize>| rows.unwrap_or(ROWS_PER_CPU);
    let total: usize = rows.iter().map(weight).sum();
    let mut batches = vec![(0, Vec::new()); (total / ROWS_PER_CPU).clamp(1, cpus)];
    let mut order: Vec<usize> = (0..rows.len()).collect();
    order.sort_by_key(|index| Reverse(weight(&rows[*index])));
    for index in order {
        if let Some((load, batch)) = batches.iter_mut().min_by_key(|(load, _)| *load) {
            *load += weight(&rows[index]).max(1);
            batch.push(index);
        }
    }
    let batches = batches.into_iter().map(|(_, batch)| batch);
    batches.filter(|batch| !batch.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_is_balanced_and_every_query_is_assigned_once() {
        let batches = assign_to_cpus(&[Some(10), Some(40), Some(12), Some(38), Some(0)], 2);
        let rows = [10, 40, 12, 38, 0];
        let sums: Vec<usize> = batches
            .iter()
            .map(|batch| batch.iter().map(|index| rows[*index]).sum())
            .collect();
        assert_eq!(sums, [50, 50]);
        let mut indexes: Vec<usize> = batches.into_iter().flatten().collect();
        indexes.sort_unstable();
        assert_eq!(indexes, [0, 1, 2, 3, 4]);
    }

    #[test]
    fn small_queries_share_one_cpu() {
        assert_eq!(assign_to_cpus(&[Some(9), Some(20)], 8), [[1, 0]]);
        assert_eq!(assign_to_cpus(&[None, None], 8).len(), 2);
    }
}
