//! Nearest neighbor queries, and their exact evaluation over the stored rows of one group.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::entity::EntityKey;
use covey_state::value::vector::{Similarity, Vector};
use covey_state::{ClusterFeature, Fault, Key, Record, Row, StateReader, Timestamp, Value, ViewId};
use serde::{Deserialize, Serialize};

use crate::nearest::filter::{Filter, Predicate, Source};
use crate::nearest::index::IndexState;

use super::unsettled;

/// The maximum number of rows scanned, including those of other views. Beyond it, the search fails.
pub const SCANNED_ROWS_MAX: u64 = 2_000_000;

/// A nearest neighbor query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NearestQuery {
    pub view: ViewId,
    /// The position of the column with the vectors.
    pub column: usize,
    /// The query vector, with the column's dimension.
    pub vector: Vector,
    pub similarity: Similarity,
    /// The number of entities to return.
    pub count: usize,
    /// Rows older than this are excluded.
    pub since: Option<Timestamp>,
    /// An entity to exclude.
    pub but: Option<EntityKey>,
    /// Rows that occur or become known at or after this time are not current yet. Each node sets it from its own clock.
    #[serde(skip)]
    pub now: Option<Timestamp>,
}

/// An entity with the similarity of its vector.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Neighbour {
    pub entity: EntityKey,
    /// The exact similarity, or the Euclidean distance.
    pub similarity: f64,
}

/// The nearest entities of a group.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Neighbours {
    /// Nearest first, with ties in key order.
    pub found: Vec<Neighbour>,
    /// How many vectors were compared.
    pub compared: u64,
    /// Whether there were more than [`SCANNED_ROWS_MAX`] rows, in which case the rest were skipped.
    pub is_cut: bool,
}

/// A nearest neighbor query with a filter and exclusions, which an index may serve.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FilteredQuery {
    pub nearest: NearestQuery,
    pub filter: Option<Filter>,
    /// The entities to exclude, sorted. They include [`NearestQuery::but`].
    pub excluded: Vec<EntityKey>,
    /// The number of candidates that a graph search keeps; `None` for an exact search.
    pub effort: Option<usize>,
}

/// The nearest entities, and how they were found.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct FilteredNeighbours {
    pub neighbours: Neighbours,
    /// Whether a graph was searched, which may miss neighbors.
    pub is_approximate: bool,
    /// The state of the column's index on the node that searched; `None` if it has none.
    pub state: Option<IndexState>,
}

/// Collects the nearest of the vectors that are offered to it.
pub struct TopK<'a> {
    query: &'a NearestQuery,
    /// A lower ranking score cannot be among the nearest.
    floor: f64,
    nearest: Neighbours,
}

impl<'a> TopK<'a> {
    pub fn new(query: &'a NearestQuery) -> Self {
        Self {
            query,
            floor: f64::NEG_INFINITY,
            nearest: Neighbours::default(),
        }
    }

    /// Scores an entity's vector.
    pub fn offer(&mut self, vector: &Vector, entity: impl FnOnce() -> EntityKey) {
        let metric = self.query.similarity;
        let found = &mut self.nearest.found;
        let similarity = metric.compute(&self.query.vector, vector);
        self.nearest.compared += 1;
        if metric.ranking_score(similarity) < self.floor {
            return;
        }
        found.push(Neighbour {
            entity: entity(),
            similarity,
        });
        // Sorting periodically is cheaper than maintaining the order on every row.
        if found.len() > 2 * self.query.count {
            self.query.keep_top_k(found);
            self.floor = found
                .last()
                .map_or(self.floor, |last| metric.ranking_score(last.similarity));
        }
    }

    /// Scores a stored row, unless it has expired or has no vector.
    pub fn offer_row(&mut self, entity: &EntityKey, row: &Row) {
        let is_current = self
            .query
            .since
            .is_none_or(|since| since <= row.time_of(self.query.column));
        if is_current && let Some(Value::Vector(vector)) = row.values.get(self.query.column) {
            self.offer(vector, || entity.clone());
        }
    }

    /// The similarity of the neighbor at this zero-based rank so far.
    pub fn similarity_at(&mut self, rank: usize) -> Option<f64> {
        self.query.keep_top_k(&mut self.nearest.found);
        self.nearest.found.get(rank).map(|found| found.similarity)
    }

    pub fn finish(mut self) -> Neighbours {
        self.query.keep_top_k(&mut self.nearest.found);
        self.nearest
    }
}

impl FilteredQuery {
    /// The compiled filter.
    pub fn predicate(&self) -> Result<Option<Predicate<'_>>, Failure> {
        self.filter.as_ref().map(Filter::predicate).transpose()
    }

    /// Whether a stored row passes the exclusions and the [`Self::predicate`].
    pub fn admits(&self, predicate: Option<&Predicate<'_>>, entity: &EntityKey, row: &Row) -> bool {
        let read = |source: Source| (source.value(entity, row), source.time(row));
        self.excluded.binary_search(entity).is_err()
            && predicate.is_none_or(|predicate| predicate.passes_row(self.nearest.since, read))
    }

    /// Compares the vectors of all current rows that pass the filter.
    pub(super) fn search(&self, group: &dyn StateReader) -> Result<FilteredNeighbours, Fault> {
        let predicate = self.predicate()?;
        let admits = |entity: &EntityKey, row: &Row| self.admits(predicate.as_ref(), entity, row);
        Ok(FilteredNeighbours {
            neighbours: self.nearest.scan(group, &admits)?,
            ..FilteredNeighbours::default()
        })
    }
}

impl NearestQuery {
    /// Sets [`Self::now`], except at cluster version 1, where feature reads see future rows too.
    pub(crate) fn set_time(&mut self, ctx: &Context) {
        let is_strict = ctx
            .control
            .current()
            .version()
            .supports(ClusterFeature::StrictAsOf);
        self.now = is_strict.then(|| ctx.clock.now());
    }

    /// Compares the vectors of all current rows.
    pub(super) fn search(&self, group: &dyn StateReader) -> Result<Neighbours, Fault> {
        self.scan(group, &|entity, _| self.but.as_ref() != Some(entity))
    }

    fn scan(
        &self,
        group: &dyn StateReader,
        admits: &dyn Fn(&EntityKey, &Row) -> bool,
    ) -> Result<Neighbours, Fault> {
        let mut nearest = TopK::new(self);
        let mut scanned = 0;
        let now = self.now.unwrap_or(Timestamp::MAX);
        let corrected = unsettled::pending_corrections(group, self.view, now)?.into_iter();
        let mut pending: BTreeSet<EntityKey> = corrected.map(|(entity, _)| entity).collect();
        let from = Key::Latest(EntityKey(Vec::new()), ViewId::new(0));
        group.scan_borrowed(&from, &mut |key, record| {
            let (Key::Latest(entity, row_view), Record::Row(row)) = (key, record) else {
                return ControlFlow::Break(());
            };
            scanned += 1;
            if scanned > SCANNED_ROWS_MAX {
                return ControlFlow::Break(());
            }
            if *row_view != self.view {
                return ControlFlow::Continue(());
            }
            if unsettled::settles_at(row) >= now {
                pending.insert(entity.clone());
            } else if !pending.contains(entity) && admits(entity, row) {
                nearest.offer_row(entity, row);
            }
            ControlFlow::Continue(())
        })?;
        for entity in &pending {
            let row = unsettled::current_row(group, entity, self.view, self.now)?;
            if let Some(row) = row.filter(|row| admits(entity, row)) {
                nearest.offer_row(entity, &row);
            }
        }
        Ok(Neighbours {
            is_cut: scanned > SCANNED_ROWS_MAX,
            ..nearest.finish()
        })
    }

    /// Sorts the neighbors and keeps the nearest.
    pub fn keep_top_k(&self, found: &mut Vec<Neighbour>) {
        let nearness = |neighbour: &Neighbour| self.similarity.ranking_score(neighbour.similarity);
        found.sort_by(|one, other| {
            let by_nearness = nearness(other).total_cmp(&nearness(one));
            by_nearness.then_with(|| one.entity.cmp(&other.entity))
        });
        found.truncate(self.count);
    }
}

#[cfg(test)]
mod tests {
    use covey_state::DataType;
    use covey_testkit::sample;

    use super::*;
    use crate::group::replay::TestGroup;

    #[test]
    fn search_returns_nearest_current_rows_in_order() {
        let mut view = sample::weather();
        view.definition.columns[1].data_type = DataType::Vector(2);
        let mut replay = TestGroup::new(view);
        let vector = |numbers: [f32; 2]| Vector::new(&numbers).unwrap();
        for (entity, at, point) in [
            ("a", 10, [1.0, 0.0]),
            ("b", 20, [3.0, 0.0]),
            ("c", 30, [5.0, 0.0]),
            ("d", 30, [1.0, 0.0]),
            ("a", 40, [2.0, 0.0]),
        ] {
            let values = vec![Value::Float64(0.5), Value::Vector(vector(point))];
            replay.push(Value::String(entity.to_owned()), at, values);
        }
        let mut query = NearestQuery {
            view: ViewId::new(1),
            column: 1,
            vector: vector([0.0, 0.0]),
            similarity: Similarity::Euclidean,
            count: 2,
            since: None,
            but: None,
            now: None,
        };
        let names = |query: &NearestQuery| {
            let found = query.search(&replay.group).unwrap().found;
            let names = found.iter().map(|neighbour| neighbour.entity.to_string());
            names.collect::<Vec<_>>()
        };
        assert_eq!(names(&query), ["d", "a"]);
        query.but = Some(EntityKey::text("d"));
        assert_eq!(names(&query), ["a", "b"]);
        query.since = Some(Timestamp::from_micros(30));
        assert_eq!(names(&query), ["a", "c"]);
        query.similarity = Similarity::DotProduct;
        assert_eq!(names(&query), ["a", "c"], "ties are in key order");
    }
}
