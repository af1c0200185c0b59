//! Brute-force nearest neighbor search over the vectors in one group.

use std::ops::ControlFlow;

use covey_state::entity::EntityKey;
use covey_state::value::vector::{Similarity, Vector};
use covey_state::{Fault, Key, Record, StateReader, Timestamp, Value, ViewId};
use serde::{Deserialize, Serialize};

/// The maximum number of rows scanned, including those of other views. Beyond it, the search fails.
pub(crate) const SCANNED_ROWS_MAX: u64 = 2_000_000;

/// A nearest neighbor query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NearestQuery {
    pub view: ViewId,
    /// The position of the column with the vectors.
    pub column: usize,
    /// The query vector, with the column's dimension.
    pub vector: Vector,
    pub(crate) similarity: Similarity,
    /// The number of entities to return.
    pub count: usize,
    /// Rows older than this are excluded.
    pub since: Option<Timestamp>,
    /// An entity to exclude.
    pub(crate) but: Option<EntityKey>,
}

/// An entity with the similarity of its vector.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Neighbour {
    pub entity: EntityKey,
    pub(crate) similarity: f64,
}

/// The nearest entities of a group.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Neighbours {
    /// Nearest first, with ties in key order.
    pub found: Vec<Neighbour>,
    /// How many vectors were compared.
    pub compared: u64,
    /// Whether there were more than [`SCANNED_ROWS_MAX`] rows, in which case the rest were skipped.
    pub(crate) is_cut: bool,
}

impl NearestQuery {
    /// Compares the vectors of all current rows.
    pub(super) fn search(&self, group: &dyn StateReader) -> Result<Neighbours, Fault> {
        let mut nearest = Neighbours::default();
        let mut scanned = 0;
        let from = Key::Latest(EntityKey(Vec::new()), ViewId::new(0));
        group.glance(&from, &mut |key, record| {
            let (Key::Latest(entity, row_view), Record::Row(row)) = (key, record) else {
                return ControlFlow::Break(());
            };
            scanned += 1;
            if scanned > SCANNED_ROWS_MAX {
                nearest.is_cut = true;
                return ControlFlow::Break(());
            }
            let is_candidate = *row_view == self.view
                && self.since.is_none_or(|since| since <= row.event_time)
                && self.but.as_ref() != Some(entity);
            if let Some(Value::Vector(vector)) = row.values.get(self.column).filter(|_| is_candidate) {
                nearest.compared += 1;
                nearest.found.push(Neighbour {
                    entity: entity.clone(),
                    similarity: self.similarity.compute(&self.vector, vector),
                });
                // Sorting periodically is cheaper than maintaining the order on every row.
                if nearest.found.len() > 2 * self.count {
                    self.keep_top_k(&mut nearest.found);
                }
            }
            ControlFlow::Continue(())
        })?;
        self.keep_top_k(&mut nearest.found);
        Ok(nearest)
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
