//! Finds the entities whose vectors are nearest to a given one, over all groups of a view.
//!
//! The local replicas are searched together in this node's index, if it has one. Every other group gets its own query.

mod request;

use std::sync::Arc;

use covey_cluster::{Consistency, ReadPoint};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::nearest::IndexState;
use covey_runtime::service_plan::FeatureSource;
use covey_state::catalog::InstalledView;
use covey_state::catalog::vector_index::{EFFORT_MAX, VectorIndex};
use covey_state::entity::EntityKey;
use covey_state::rows::read::Cutoff;
use covey_state::topology::split::SlotTable;
use covey_state::value::vector::{Similarity, Vector};
use covey_state::{ClusterFeature, ClusterVersion, DataType, GroupId, Key, Record, Rejection, Value};

pub use crate::group::Neighbour;
pub use covey_runtime::nearest::filter;
pub use request::find;

use crate::completeness::{self, Gaps};
use crate::consistency::{Freshness, ReadPoints};
use crate::group::{
    self, Bounds, FilteredNeighbours, FilteredQuery, Nearest, Query, Reply, SCANNED_ROWS_MAX, ViewRead,
    unsettled,
};
use filter::Filter;

/// The maximum number of entities to return.
pub const COUNT_MAX: usize = 1_000;
/// The maximum number of entities to exclude.
pub const EXCLUDED_MAX: usize = 10_000;

/// The query vector of a search.
#[derive(Debug, Clone, PartialEq)]
pub enum Target {
    Vector(Vector),
    /// The vector of an entity in the searched view. The entity is excluded from the results.
    Entity(EntityKey),
}

/// A nearest neighbor search.
#[derive(Debug, Clone)]
pub struct Search<'a> {
    pub view: &'a InstalledView,
    /// The name of its vector column.
    pub column: &'a str,
    /// The query vector.
    pub target: Target,
    /// The metric; `None` for that of the column's index, or else cosine.
    pub similarity: Option<Similarity>,
    /// The number of entities to return, from 1 to [`COUNT_MAX`].
    pub count: usize,
    /// A boolean SQL expression over the view's columns and join keys; empty for none.
    pub filter: &'a str,
    /// Up to [`EXCLUDED_MAX`] entities that must not be returned.
    pub excluded: Vec<EntityKey>,
    /// Whether to compare every vector, even if there is an index.
    pub exact: bool,
    /// The number of candidates that a graph search keeps; 0 for the index's setting.
    pub effort: usize,
    /// The consistency level.
    pub freshness: &'a Freshness,
}

/// The result of a search.
#[derive(Debug, Clone, PartialEq)]
pub struct Found {
    /// Nearest first, with ties in key order.
    pub neighbours: Vec<Neighbour>,
    /// The number of vectors that were scored exactly.
    pub compared: u64,
    /// The log positions that the result includes.
    pub read_point: ReadPoints,
    /// Whether a graph was searched, which may miss neighbors.
    pub is_approximate: bool,
    /// The least ready state of the column's index among the nodes that searched.
    pub index_state: v1::VectorIndexState,
}

/// The results of one or more groups.
type Part = (FilteredNeighbours, Vec<ReadPoint>);

/// Runs a search. The caller must have checked permissions, including those for PII columns.
pub async fn search(ctx: &Context, caller: &Caller, search: Search<'_>) -> Result<Found, Failure> {
    let view = search.view;
    let column = search.column;
    let freshness = search.freshness;
    let query = prepare(ctx, caller, search).await?;
    if completeness::needs_catalog(ctx, freshness, view) {
        ctx.groups.sync_catalog(caller).await?;
    }
    loop {
        let catalog = freshness.catalog(ctx, caller).await?;
        let views = [view.definition.name.as_str()];
        let tightened = completeness::tightened(ctx, &catalog, freshness, views.into_iter());
        let bound = tightened.as_ref().unwrap_or(freshness);
        let found = search_all(ctx, caller, view, column, bound, &query, &catalog.slots).await;
        let Some(mut found) = ctx.groups.unless_moved(caller, &catalog.slots, found).await? else {
            continue;
        };
        if !completeness::is_current(ctx, &catalog) {
            continue;
        }
        let gaps = Gaps::of_views(&catalog, &views);
        if gaps.admit(ctx, caller, freshness, &mut found.read_point).await? {
            return Ok(found);
        }
    }
}

/// Searches the groups that the table lists for the view.
async fn search_all(
    ctx: &Context,
    caller: &Caller,
    view: &InstalledView,
    column: &str,
    freshness: &Freshness,
    query: &FilteredQuery,
    slots: &SlotTable,
) -> Result<Found, Failure> {
    let mut remaining: Vec<(GroupId, Bounds)> = Vec::new();
    for group in slots.groups(view.span) {
        let bounds = Bounds::fresh(freshness.for_group(group)).with_load_of(view, group);
        remaining.push((group, bounds.whole(slots, group)));
    }
    let mut parts: Vec<Part> = Vec::new();
    let mut state = None;
    if index_of(view, column).is_some() {
        let mut local = remaining.clone();
        local.retain(|(group, bounds)| ctx.groups.serves(*group, bounds.consistency));
        match ctx.vector_indexes.search(ctx, caller, query, &local).await? {
            Some(part) => {
                remaining.retain(|(group, _)| local.iter().all(|(searched, _)| searched != group));
                parts.push(part);
            }
            None if local.is_empty() => {}
            None => {
                state = ctx
                    .vector_indexes
                    .state(&query.nearest)
                    .or(Some(IndexState::Building))
            }
        }
    }
    if remaining.is_empty() {
        ctx.metrics
            .usage
            .reads
            .open(&view.definition.name, view.id.get().into())
            .record_request();
    } else {
        parts.extend(Box::pin(search_groups(ctx, caller, query, remaining)).await?);
    }
    let found = merge(ctx, &query.nearest, parts, state);
    caller.record_staleness(found.read_point.staleness);
    Ok(found)
}

/// Validates a filter, and returns the names of the columns and join keys that it reads.
pub fn filter_columns(view: &InstalledView, filter: &str) -> Result<Vec<String>, Failure> {
    if filter.trim().is_empty() {
        return Ok(Vec::new());
    }
    Ok(Filter::new(view, filter)?.names().map(str::to_owned).collect())
}

/// The position and the dimension of a column with vectors.
pub fn vector_column(view: &InstalledView, name: &str) -> Result<(usize, u16), Failure> {
    let definition = &view.definition;
    let found = view
        .column(name)
        .map(|(position, column)| (position, column.data_type));
    match found {
        Some((position, DataType::Vector(dimension))) => Ok((position, dimension)),
        Some((_, other)) => {
            let reason = format!("`{name}` is {other}; only a column of vectors can be searched");
            Err(Failure::invalid("column", reason))
        }
        None => {
            let reason = format!("view `{}` has no column `{name}`", definition.name);
            Err(Failure::invalid("column", reason))
        }
    }
}

fn index_of<'a>(view: &'a InstalledView, column: &str) -> Option<&'a VectorIndex> {
    let (_, column) = view.column(column)?;
    view.definition
        .indexes
        .iter()
        .find(|index| index.column == column.name)
}

/// Validates a search and resolves its names.
async fn prepare(ctx: &Context, caller: &Caller, search: Search<'_>) -> Result<FilteredQuery, Failure> {
    let view = search.view;
    let name = search.column;
    let (column, dimension) = vector_column(view, name)?;
    check_limits(&search)?;
    let filter = Filter::cached(ctx, view, search.filter)?;
    let (vector, but) = match search.target {
        Target::Vector(vector) => (vector, None),
        Target::Entity(entity) => {
            let read = read_stored_vector(ctx, caller, view, column, &entity, search.freshness);
            let vector = Box::pin(read).await?;
            (vector, Some(entity))
        }
    };
    if vector.dimension() != dimension {
        let found = vector.dimension();
        let reason = format!("it has {found} numbers, the vectors of `{name}` have {dimension}");
        return Err(Failure::invalid("vector", reason));
    }
    let mut excluded = search.excluded;
    excluded.extend(but.clone());
    excluded.sort_unstable();
    let index = index_of(view, name);
    let similarity = search.similarity.or(index.map(|index| index.similarity));
    let effort = match index {
        Some(_) if search.exact => None,
        Some(index) if search.effort == 0 => Some(index.effective_search_effort()),
        Some(_) => Some(search.effort),
        None => None,
    };
    let mut nearest = Nearest {
        view: view.id,
        column,
        vector,
        similarity: similarity.unwrap_or(Similarity::Cosine),
        count: search.count,
        since: view
            .definition
            .ttl_micros
            .map(|ttl| ctx.clock.now().plus_micros(-ttl)),
        but,
        now: None,
    };
    nearest.set_time(ctx);
    Ok(FilteredQuery {
        nearest,
        filter,
        excluded,
        effort,
    })
}

fn check_limits(search: &Search<'_>) -> Result<(), Failure> {
    for (field, value, what, limit) in [
        ("count", search.count, "entities requested", COUNT_MAX),
        (
            "exclude",
            search.excluded.len(),
            "entities excluded",
            EXCLUDED_MAX,
        ),
        (
            "effort",
            search.effort,
            "candidates requested",
            EFFORT_MAX as usize,
        ),
    ] {
        if value > limit {
            return Err(Failure::invalid(
                field,
                format!("{value} {what}, the limit is {limit}"),
            ));
        }
    }
    Ok(())
}

/// The vector in the current row of an entity.
async fn read_stored_vector(
    ctx: &Context,
    caller: &Caller,
    view: &InstalledView,
    column: usize,
    entity: &EntityKey,
    freshness: &Freshness,
) -> Result<Vector, Failure> {
    let now = ctx.clock.now();
    let value = loop {
        let catalog = freshness.catalog(ctx, caller).await?;
        let group = catalog.slots.group_of_entity(view.span, entity);
        let read = async {
            // Only the leader is guaranteed to have all rows of a bulk load.
            let consistency = match view.loads.since_version {
                0 => freshness.for_group(group),
                _ => Consistency::Linearizable,
            };
            let keys = vec![
                Key::Latest(entity.clone(), view.id),
                Key::Replacement(entity.clone(), view.id),
            ];
            let mut records = ctx.groups.get_owned(caller, group, keys, consistency).await?;
            let is_settled =
                !matches!(records.pop().flatten(), Some(Record::Replacement(it)) if it.created_time >= now);
            match records.pop().flatten() {
                Some(Record::Row(row)) if is_settled && unsettled::settles_at(&row) < now => {
                    return Ok(row.values.into_iter().nth(column));
                }
                _ => {}
            }
            let rows = vec![(entity.clone(), Cutoff::of(catalog.version()).now(now))];
            let read = ViewRead::from_rows(
                Arc::new(view.clone()),
                [FeatureSource::Column(column)].into(),
                rows,
            );
            let (reply, _) = group::run_query(
                ctx,
                caller,
                group,
                Bounds::fresh(consistency),
                Query::Vectors(vec![read]),
            )
            .await?;
            let Reply::Vectors(mut values) = reply else {
                return Err(Failure::internal(
                    "reading a vector",
                    "unexpected reply type from a group",
                ));
            };
            Ok(values.pop().and_then(|mut it| it.columns.pop()?.pop()))
        };
        if let Some(value) = ctx
            .groups
            .unless_moved(caller, &catalog.slots, read.await)
            .await?
        {
            break value;
        }
    };
    match value {
        Some(Value::Vector(vector)) => Ok(vector),
        _ => Err(Failure::not_found("vector of", entity.to_string())),
    }
}

/// Sends the query to each of these groups.
async fn search_groups(
    ctx: &Context,
    caller: &Caller,
    query: &FilteredQuery,
    groups: Vec<(GroupId, Bounds)>,
) -> Result<Vec<Part>, Failure> {
    let query = for_cluster_version(ctx.control.current().version(), query)?;
    let query_for = |(group, bounds): (GroupId, Bounds)| (group, bounds, query.clone());
    let replies = group::run_queries(ctx, caller, groups.into_iter().map(query_for).collect()).await?;
    let mut parts = Vec::with_capacity(replies.len());
    for (reply, point) in replies {
        let found = match reply {
            Reply::FilteredNearest(found) => found,
            Reply::Nearest(neighbours) => FilteredNeighbours {
                neighbours,
                ..FilteredNeighbours::default()
            },
            _ => {
                return Err(Failure::internal(
                    "searching vectors",
                    "unexpected reply type from a group",
                ));
            }
        };
        if found.neighbours.is_cut {
            let what = format!(
                "rows scanned by a search in group {} (declare an index, or split the group)",
                point.group
            );
            let limit = SCANNED_ROWS_MAX;
            return Err(Failure::Rejected(Rejection::Limit { what, limit }));
        }
        parts.push((found, vec![point]));
    }
    Ok(parts)
}

/// The query in a form that every node of the cluster can decode.
fn for_cluster_version(version: ClusterVersion, query: &FilteredQuery) -> Result<Query, Failure> {
    if version.supports(ClusterFeature::Vectors) {
        return Ok(Query::FilteredNearest(Box::new(query.clone())));
    }
    if query.filter.is_none() && query.excluded == query.nearest.but.as_slice() {
        return Ok(Query::Nearest(query.nearest.clone()));
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "cluster version".to_owned(),
        name: version.to_string(),
        state: "too old for a search with a filter or excluded entities, which needs version 3".to_owned(),
        hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
    }))
}

fn merge(ctx: &Context, query: &Nearest, parts: Vec<Part>, mut state: Option<IndexState>) -> Found {
    let mut neighbours = Vec::new();
    let mut read_point = ReadPoints::new(ctx);
    let mut compared = 0;
    let mut is_approximate = false;
    for (found, points) in parts {
        neighbours.extend(found.neighbours.found);
        compared += found.neighbours.compared;
        is_approximate |= found.is_approximate;
        state = state.max(found.state);
        for point in &points {
            read_point.add(point);
        }
    }
    query.keep_top_k(&mut neighbours);
    Found {
        neighbours,
        compared,
        read_point,
        is_approximate,
        index_state: state.map_or(v1::VectorIndexState::Unspecified, IndexState::into_wire),
    }
}

#[cfg(test)]
mod tests {
    use covey_testkit::sample;

    use super::*;

    #[test]
    fn only_columns_of_vectors_are_searched() {
        let error = vector_column(&sample::weather(), "wind").unwrap_err().to_string();
        assert_eq!(
            error,
            "column is invalid: `wind` is float64; only a column of vectors can be searched"
        );
        assert!(vector_column(&sample::weather(), "map").is_err());
    }
}
