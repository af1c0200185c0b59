//! The exact evaluation of nearest neighbor queries over the stored rows of one group.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use covey_runtime::nearest::{FilteredNeighbours, FilteredQuery, NearestQuery, Neighbour, Neighbours};
use covey_state::entity::EntityKey;
use covey_state::value::vector::Vector;
use covey_state::{Fault, Key, Record, Row, StateReader, Timestamp, Value, ViewId};

use super::unsettled;

/// The maximum number of rows scanned, including those of other views. Beyond it, the search fails.
pub const SCANNED_ROWS_MAX: u64 = 2_000_000;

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

/// Compares the vectors of all current rows that pass the filter.
pub(super) fn search_filtered(
    query: &FilteredQuery,
    group: &dyn StateReader,
) -> Result<FilteredNeighbours, Fault> {
    let predicate = query.predicate()?;
    let admits = |entity: &EntityKey, row: &Row| query.admits(predicate.as_ref(), entity, row);
    Ok(FilteredNeighbours {
        neighbours: scan(&query.nearest, group, &admits)?,
        ..FilteredNeighbours::default()
    })
}

/// Compares the vectors of all current rows.
pub(super) fn search(query: &NearestQuery, group: &dyn StateReader) -> Result<Neighbours, Fault> {
    scan(query, group, &|entity, _| query.but.as_ref() != Some(entity))
}

fn scan(
    query: &NearestQuery,
    group: &dyn StateReader,
    admits: &dyn Fn(&EntityKey, &Row) -> bool,
) -> Result<Neighbours, Fault> {
    let mut nearest = TopK::new(query);
    let mut scanned = 0;
    let now = query.now.unwrap_or(Timestamp::MAX);
    let corrected = unsettled::pending_corrections(group, query.view, now)?.into_iter();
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
        if *row_view != query.view {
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
        let row = unsettled::current_row(group, entity, query.view, query.now)?;
        if let Some(row) = row.filter(|row| admits(entity, row)) {
            nearest.offer_row(entity, &row);
        }
    }
    Ok(Neighbours {
        is_cut: scanned > SCANNED_ROWS_MAX,
        ..nearest.finish()
    })
}

#[cfg(test)]
mod tests {
    use covey_state::DataType;
    use covey_state::value::vector::Similarity;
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
            let found = search(query, &replay.group).unwrap().found;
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
