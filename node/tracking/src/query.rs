//! Paginated run search across all groups, and paginated metric history.

use std::collections::BTreeMap;

use covey_run_search::{Lifecycle, PageMerger, RunSortKey, Search, find};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::tracking::{Point, PointKey, RunContent, RunPart, content};
use covey_state::{GroupId, Key, Timestamp};
use futures::future::{BoxFuture, try_join_all};

use super::{experiments, group, token};

/// The largest page of runs.
pub const PAGE_RUNS_MAX: usize = 50_000;
/// The largest page of points.
pub const PAGE_POINTS_MAX: usize = 25_000;
/// A page ends early when its strings reach about this many bytes.
const PAGE_BYTES: usize = 16 << 20;
/// The number of runs read per batch.
const RUN_BATCH_SIZE: usize = 500;

/// A page of results, and the token for the next page; `None` on the last page.
#[derive(Debug, Clone, PartialEq)]
pub struct Page<T> {
    /// The results in order. There may be fewer than requested even if more exist.
    pub items: Vec<T>,
    /// Where the next page begins.
    pub next: Option<String>,
}

/// A page of at most `limit` runs. `page_token` is from the previous page, or empty; a token from another search is rejected.
pub fn search<'a>(
    context: &'a Context,
    caller: &'a Caller,
    search: &'a Search,
    (limit, page_token): (usize, &'a str),
) -> BoxFuture<'a, Result<Page<RunContent>, Failure>> {
    Box::pin(async move {
        let after: Option<RunSortKey> = token::decode(search, page_token)?;
        let deletions = experiments::deletion_times(context, caller, &search.experiments).await?;
        let scope = scope(search, &deletions);
        let limit = limit.clamp(1, PAGE_RUNS_MAX);
        let (hits, has_more) = gather(context, caller, search, scope, after.as_ref(), limit).await?;
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        for chunk in hits.chunks(RUN_BATCH_SIZE) {
            if bytes >= PAGE_BYTES {
                break;
            }
            for mut run in read_runs(context, caller, chunk).await? {
                let deleted = deletions.get(&run.run.experiment).copied().flatten();
                run.run.deleted_at = run.run.deleted_at.or(deleted);
                bytes += size(&run);
                items.push(run);
            }
            last = chunk.last();
        }
        let is_truncated = last != hits.last();
        let next = match last {
            Some(last) if has_more || is_truncated => Some(token::encode(search, last)),
            _ => None,
        };
        Ok(Page { items, next })
    })
}

/// The experiments to search, each with its lifecycle filter. All runs of a deleted experiment count as deleted.
fn scope(search: &Search, deletions: &BTreeMap<u64, Option<Timestamp>>) -> Vec<(u64, Lifecycle)> {
    let requested = search
        .experiments
        .iter()
        .filter_map(|id| Some((*id, deletions.get(id)?.is_some())));
    let scope = requested.filter_map(|(id, is_deleted)| match (is_deleted, search.lifecycle) {
        (false, lifecycle) => Some((id, lifecycle)),
        (true, Lifecycle::Active) => None,
        (true, Lifecycle::Deleted | Lifecycle::Any) => Some((id, Lifecycle::Any)),
    });
    scope.collect()
}

/// The first matches merged across all groups, and whether there may be more.
async fn gather(
    context: &Context,
    caller: &Caller,
    search: &Search,
    scope: Vec<(u64, Lifecycle)>,
    after: Option<&RunSortKey>,
    limit: usize,
) -> Result<(Vec<RunSortKey>, bool), Failure> {
    let ids: Vec<u64> = scope.iter().map(|(id, _)| *id).collect();
    let groups = experiments::groups_of(context, caller, &ids).await?;
    // Matches are spread unevenly, so request two standard deviations above each group's share. Few then need a second request.
    let mean = limit.div_ceil(groups.len().max(1));
    let share = limit.min(mean + 2 * mean.isqrt() + 1);
    let mut merger = PageMerger::new(groups, after, limit);
    loop {
        let pending = merger.pending_queries();
        if pending.is_empty() {
            return Ok(merger.finish());
        }
        let requests = pending.into_iter().map(async |(group, after)| {
            let search = search.clone();
            let scope = scope.clone();
            let query = move |view: &dyn covey_state::StateReader| {
                find(view, &search, &scope, (after.as_ref(), share))
            };
            let hits = group::read(context, caller, group, query).await?;
            Ok::<_, Failure>((group, hits))
        });
        for (group, hits) in try_join_all(requests).await? {
            merger.add_response(group, hits, share);
        }
    }
}

/// Reads the matched runs in order, omitting any that have since been removed.
async fn read_runs(
    context: &Context,
    caller: &Caller,
    hits: &[RunSortKey],
) -> Result<Vec<RunContent>, Failure> {
    let mut by_group: BTreeMap<GroupId, Vec<(usize, String)>> = BTreeMap::new();
    for (position, hit) in hits.iter().enumerate() {
        let group = context.groups.group_of_run(&hit.run);
        by_group
            .entry(group)
            .or_default()
            .push((position, hit.run.clone()));
    }
    let requests = by_group.into_iter().map(|(group, requested)| {
        let query = move |view: &dyn covey_state::StateReader| {
            let read = |(position, run): &(usize, String)| Ok((*position, content(view, run)?));
            requested.iter().map(read).collect::<Result<Vec<_>, _>>()
        };
        group::read(context, caller, group, query)
    });
    let mut found: Vec<_> = try_join_all(requests).await?.into_iter().flatten().collect();
    found.sort_by_key(|(position, _)| *position);
    Ok(found.into_iter().filter_map(|(_, run)| run).collect())
}

/// The approximate size of a run's strings, in bytes.
fn size(run: &RunContent) -> usize {
    let strings = run
        .params
        .iter()
        .chain(&run.tags)
        .map(|(name, text)| name.len() + text.len());
    let points = run.metrics.iter().map(|point| point.metric.len() + 24);
    let datasets = run.datasets.iter();
    let datasets =
        datasets.map(|dataset| dataset.source.len() + dataset.schema.len() + dataset.profile.len());
    strings.chain(points).chain(datasets).sum()
}

/// A page of at most `limit` points of a metric, by time, step and value.
pub fn history<'a>(
    context: &'a Context,
    caller: &'a Caller,
    (run, metric): (&'a str, &'a str),
    (limit, page_token): (usize, &'a str),
) -> BoxFuture<'a, Result<Page<Point>, Failure>> {
    Box::pin(async move {
        let after: Option<PointKey> = token::decode(&(run, metric), page_token)?;
        let limit = limit.clamp(1, PAGE_POINTS_MAX);
        let run_id = run.to_owned();
        let name = metric.to_owned();
        let query = move |view: &dyn covey_state::StateReader| {
            match view.get(&Key::Run(run_id.clone(), RunPart::Head))? {
                // One extra point shows whether there is a next page.
                Some(_) => {
                    covey_state::registry::tracking::history(view, &run_id, &name, after, limit + 1).map(Some)
                }
                None => Ok(None),
            }
        };
        let found = group::read(context, caller, context.groups.group_of_run(run), query).await?;
        let mut items = found.ok_or_else(|| Failure::not_found("run", run))?;
        let has_more = items.len() > limit;
        items.truncate(limit);
        let next = match items.last() {
            Some(last) if has_more => Some(token::encode(&(run, metric), &last.key())),
            _ => None,
        };
        Ok(Page { items, next })
    })
}
