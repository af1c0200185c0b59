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

use super::books::Books;
use super::{Query, READING, Reply, ViewRead, answer};

/// Queries for at most this many rows in total run inline, because a thread handoff would take longer.
const ROWS_AT_ONCE: usize = 16;
/// Queries for stored columns whose records are all cached also run inline, up to this many rows and reply bytes (excluding
/// strings).
const HOT_ROWS_AT_ONCE: usize = 512;
const HOT_BYTES_AT_ONCE: u64 = 1 << 20;
/// The minimum number of rows that justifies another CPU.
const ROWS_PER_PROCESSOR: usize = 32;

/// A query with a consistent local view of its group.
#[derive(Clone)]
pub(super) struct Hosted {
    pub(super) view: GroupView,
    /// The last log index whose rows are visible; `None` for all rows.
    pub(super) through: Option<u64>,
    pub(super) query: Arc<Query>,
}

/// Executes the queries and returns the replies in order. Memory for strings is charged to the caller.
pub(super) async fn read(
    ctx: &Context,
    caller: &Caller,
    mut asked: Vec<Hosted>,
) -> Vec<Result<Reply, Failure>> {
    let books = Books::of(ctx);
    let pay = |bytes| {
        caller
            .take(&ctx.memory.requests, READING, bytes)
            .map_err(Fault::from)
    };
    let weight: Option<u64> = asked.iter().map(Hosted::weight_if_plain).sum();
    let rows: Vec<Option<usize>> = asked.iter().map(|hosted| hosted.query.rows()).collect();
    let are_within = |rows: &[Option<usize>], most| {
        let all: Option<usize> = rows.iter().copied().sum();
        all.is_some_and(|all| all <= most)
    };
    let mut answers = Vec::with_capacity(asked.len());
    if are_within(&rows, HOT_ROWS_AT_ONCE) && weight.is_some_and(|weight| weight <= HOT_BYTES_AT_ONCE) {
        let hot = |hosted: &Hosted| hosted.answer(&hosted.view.hot(), &pay, &books).ok();
        answers.extend(asked.iter().map_while(hot).map(Ok));
    }
    let (cold, rows) = (asked.split_off(answers.len()), &rows[answers.len()..]);
    if are_within(rows, ROWS_AT_ONCE) {
        answers.extend(
            cold.iter()
                .map(|hosted| hosted.answer(&hosted.view.session(), &pay, &books)),
        );
    } else {
        answers.extend(read_apart(ctx, caller, (cold, rows), &books).await);
    }
    answers
}

/// Executes queries on other threads, given the row count of each.
async fn read_apart(
    ctx: &Context,
    caller: &Caller,
    (asked, rows): (Vec<Hosted>, &[Option<usize>]),
    books: &Books,
) -> Vec<Result<Reply, Failure>> {
    let mut asked: Vec<Option<Hosted>> = asked.into_iter().map(Some).collect();
    let mut answers: Vec<Option<Result<Reply, Failure>>> = asked.iter().map(|_| None).collect();
    let shares = deal(rows, ctx.compute.slots()).into_iter().map(|places| {
        let share: Vec<(usize, Hosted)> = places
            .into_iter()
            .filter_map(|place| Some((place, asked[place].take()?)))
            .collect();
        let (caller, budget) = (caller.clone(), ctx.memory.requests.clone());
        // Online requests must not queue behind jobs, and training set builds are jobs.
        let is_job = share.iter().any(|(_, hosted)| hosted.through.is_some());
        let books = books.clone();
        let work = move || {
            let pay = |bytes| caller.take(&budget, READING, bytes).map_err(Fault::from);
            let answers = share
                .into_iter()
                .map(|(place, hosted)| (place, hosted.answer(&hosted.view.session(), &pay, &books)));
            answers.collect::<Vec<_>>()
        };
        async move {
            match is_job {
                true => ctx.compute.run(work).await,
                false => ctx.compute.run_now(work).await,
            }
        }
    });
    for (place, answer) in join_all(shares).await.into_iter().flatten() {
        answers[place] = Some(answer);
    }
    let answer = |answer: Option<_>| answer.expect("every query is in one batch");
    answers.into_iter().map(answer).collect()
}

impl Hosted {
    /// The reply's memory excluding strings, if this is an online read of stored columns only.
    fn weight_if_plain(&self) -> Option<u64> {
        let is_plain =
            matches!(&*self.query, Query::Vectors(reads) if !reads.iter().any(ViewRead::has_windows));
        (is_plain && self.through.is_none()).then(|| self.query.weight())
    }

    fn answer(&self, group: &dyn StateReader, pay: super::Pay<'_>, books: &Books) -> Result<Reply, Failure> {
        fail::fail_point!("features::read", |_| Err(Failure::Storage(
            covey_storage::Error::Injected("features::read")
        )));
        let begun = Instant::now();
        let reply = answer(group, &self.query, self.through, pay)?;
        books.answered(&self.query, &reply, begun.elapsed());
        Ok(reply)
    }
}

/// Assigns queries by row count, largest first, each to the least loaded CPU. A query with an unknown row count is treated as
/// large.
fn deal(rows: &[Option<usize>], processors: usize) -> Vec<Vec<usize>> {
    let weight = |rows: &Option<usize>| rows.unwrap_or(ROWS_PER_PROCESSOR);
    let all: usize = rows.iter().map(weight).sum();
    let mut shares = vec![(0, Vec::new()); (all / ROWS_PER_PROCESSOR).clamp(1, processors)];
    let mut order: Vec<usize> = (0..rows.len()).collect();
    order.sort_by_key(|place| Reverse(weight(&rows[*place])));
    for place in order {
        if let Some((load, share)) = shares.iter_mut().min_by_key(|(load, _)| *load) {
            *load += weight(&rows[place]).max(1);
            share.push(place);
        }
    }
    let shares = shares.into_iter().map(|(_, share)| share);
    shares.filter(|share| !share.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processors_get_equal_shares_and_every_query_is_in_one() {
        let shares = deal(&[Some(10), Some(40), Some(12), Some(38), Some(0)], 2);
        let rows = [10, 40, 12, 38, 0];
        let sums: Vec<usize> = shares
            .iter()
            .map(|share| share.iter().map(|place| rows[*place]).sum())
            .collect();
        assert_eq!(sums, [50, 50]);
        let mut places: Vec<usize> = shares.into_iter().flatten().collect();
        places.sort_unstable();
        assert_eq!(places, [0, 1, 2, 3, 4]);
    }

    #[test]
    fn little_work_stays_together() {
        assert_eq!(deal(&[Some(9), Some(20)], 8), [[1, 0]]);
        assert_eq!(deal(&[None, None], 8).len(), 2);
    }
}
