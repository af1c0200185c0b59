//! Paginated run search across all groups, and paginated metric history.

use std::collections::BTreeMap;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::tracking::{
    Gathering, Lifecycle, Place, Point, PointPlace, RunContent, RunPart, Search, content, find,
};
use covey_state::{GroupId, Key, Timestamp};
use futures::future::try_join_all;

use super::{experiments, group, token};

/// The largest page of runs.
pub const PAGE_RUNS_MAX: usize = 50_000;
/// The largest page of points.
pub const PAGE_POINTS_MAX: usize = 25_000;
/// A page ends early when its strings reach about this many bytes.
const PAGE_BYTES: usize = 16 << 20;
/// The number of runs read per batch.
const RUNS_AT_ONCE: usize = 500;

/// A page of results, and the token for the next page; `None` on the last page.
#[derive(Debug, Clone, PartialEq)]
pub struct Page<T> {
    /// The results in order. There may be fewer than requested even if more exist.
    pub items: Vec<T>,
    /// Where the next page begins.
    pub next: Option<String>,
}

/// A page of at most `limit` runs. `page_token` is from the previous page, or empty; a token from another search is rejected.
pub async fn search(
    context: &Context,
    caller: &Caller,
    search: &Search,
    (limit, page_token): (usize, &str),
) -> Result<Page<RunContent>, Failure> {
    let after: Option<Place> = token::read(search, page_token)?;
    let deletions = experiments::deletions(context, caller, &search.experiments).await?;
    let scope = scope(search, &deletions);
    let limit = limit.clamp(1, PAGE_RUNS_MAX);
    let (places, has_more) = gather(context, caller, (search, scope), (after.as_ref(), limit)).await?;
    let (mut items, mut bytes, mut last) = (Vec::new(), 0, None);
    for some in places.chunks(RUNS_AT_ONCE) {
        if bytes >= PAGE_BYTES {
            break;
        }
        for mut run in contents(context, caller, some).await? {
            let deleted = deletions.get(&run.run.experiment).copied().flatten();
            run.run.deleted_at = run.run.deleted_at.or(deleted);
            bytes += size(&run);
            items.push(run);
        }
        last = some.last();
    }
    let is_cut = last != places.last();
    let next = last
        .filter(|_| has_more || is_cut)
        .map(|last| token::write(search, last));
    Ok(Page { items, next })
}

/// The experiments to search, each with its lifecycle filter. All runs of a deleted experiment count as deleted.
fn scope(search: &Search, deletions: &BTreeMap<u64, Option<Timestamp>>) -> Vec<(u64, Lifecycle)> {
    let wanted = search
        .experiments
        .iter()
        .filter_map(|id| Some((*id, deletions.get(id)?.is_some())));
    let scope = wanted.filter_map(|(id, is_deleted)| match (is_deleted, search.lifecycle) {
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
    (search, scope): (&Search, Vec<(u64, Lifecycle)>),
    (after, limit): (Option<&Place>, usize),
) -> Result<(Vec<Place>, bool), Failure> {
    let groups: Vec<GroupId> = context.groups.data_groups().collect();
    // Matches are spread unevenly, so request two standard deviations above each group's share. Few then need a second request.
    let mean = limit.div_ceil(groups.len().max(1));
    let share = limit.min(mean + 2 * mean.isqrt() + 1);
    let mut gathering = Gathering::new(groups, after, limit);
    loop {
        let wanted = gathering.wanted();
        if wanted.is_empty() {
            return Ok(gathering.finish());
        }
        let asked = wanted.into_iter().map(async |(group, after)| {
            let (search, scope) = (search.clone(), scope.clone());
            let question = move |view: &dyn covey_state::StateReader| {
                find(view, &search, &scope, (after.as_ref(), share))
            };
            let places = group::ask(context, caller, group, question).await?;
            Ok::<_, Failure>((group, places))
        });
        for (group, places) in try_join_all(asked).await? {
            gathering.take(group, places, share);
        }
    }
}

/// Reads the matched runs in order, omitting any that have since been removed.
async fn contents(context: &Context, caller: &Caller, places: &[Place]) -> Result<Vec<RunContent>, Failure> {
    let mut by_group: BTreeMap<GroupId, Vec<(usize, String)>> = BTreeMap::new();
    for (position, place) in places.iter().enumerate() {
        let group = context.groups.group_of_name(&place.run);
        by_group
            .entry(group)
            .or_default()
            .push((position, place.run.clone()));
    }
    let asked = by_group.into_iter().map(|(group, wanted)| {
        let question = move |view: &dyn covey_state::StateReader| {
            let read = |(position, run): &(usize, String)| Ok((*position, content(view, run)?));
            wanted.iter().map(read).collect::<Result<Vec<_>, _>>()
        };
        group::ask(context, caller, group, question)
    });
    let mut found: Vec<_> = try_join_all(asked).await?.into_iter().flatten().collect();
    found.sort_by_key(|(position, _)| *position);
    Ok(found.into_iter().filter_map(|(_, run)| run).collect())
}

/// The approximate size of a run's strings, in bytes.
fn size(run: &RunContent) -> usize {
    let texts = run
        .params
        .iter()
        .chain(&run.tags)
        .map(|(name, text)| name.len() + text.len());
    let points = run.metrics.iter().map(|point| point.metric.len() + 24);
    let datasets = run.datasets.iter();
    let datasets =
        datasets.map(|dataset| dataset.source.len() + dataset.schema.len() + dataset.profile.len());
    texts.chain(points).chain(datasets).sum()
}

/// A page of at most `limit` points of a metric, by time, step and value.
pub async fn history(
    context: &Context,
    caller: &Caller,
    (run, metric): (&str, &str),
    (limit, page_token): (usize, &str),
) -> Result<Page<Point>, Failure> {
    let after: Option<PointPlace> = token::read(&(run, metric), page_token)?;
    let limit = limit.clamp(1, PAGE_POINTS_MAX);
    let (of, name) = (run.to_owned(), metric.to_owned());
    let question = move |view: &dyn covey_state::StateReader| {
        match view.get(&Key::Run(of.clone(), RunPart::Head))? {
            // One extra point shows whether there is a next page.
            Some(_) => covey_state::tracking::history(view, (&of, &name), after, limit + 1).map(Some),
            None => Ok(None),
        }
    };
    let found = group::ask(context, caller, context.groups.group_of_name(run), question).await?;
    let mut items = found.ok_or_else(|| Failure::not_found("run", run))?;
    let has_more = items.len() > limit;
    items.truncate(limit);
    let last = items.last().filter(|_| has_more);
    let next = last.map(|last| token::write(&(run, metric), &last.place()));
    Ok(Page { items, next })
}
