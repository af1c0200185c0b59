//! The entities of a group whose vectors are nearest to a given one, by comparing all of them.

use std::ops::ControlFlow;

use covey_state::entity::EntityKey;
use covey_state::value::vector::{Similarity, Vector};
use covey_state::{Fault, Key, Record, StateReader, Timestamp, Value, ViewId};
use serde::{Deserialize, Serialize};

/// How many rows are looked at, those of other views included. With more there is no answer.
pub(crate) const LOOKED_AT_MAX: u64 = 2_000_000;

/// What is searched for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Wanted {
    pub view: ViewId,
    /// The position of the column with the vectors.
    pub column: usize,
    /// What these are compared with, of the same dimension.
    pub vector: Vector,
    pub(crate) similarity: Similarity,
    /// How many entities are wanted.
    pub count: usize,
    /// Rows from before this are left out.
    pub since: Option<Timestamp>,
    /// An entity that is left out.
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
    /// The nearest first, and equally near ones in the order of their keys.
    pub found: Vec<Neighbour>,
    /// How many vectors were compared.
    pub compared: u64,
    /// Whether there were more than [`LOOKED_AT_MAX`] rows; then the others are missing.
    pub(crate) is_cut: bool,
}

impl Wanted {
    /// Compares the vectors of all current rows.
    pub(super) fn search(&self, group: &dyn StateReader) -> Result<Neighbours, Fault> {
        let mut nearest = Neighbours::default();
        let mut looked_at = 0;
        let from = Key::Latest(EntityKey(Vec::new()), ViewId::new(0));
        group.glance(&from, &mut |key, record| {
            let (Key::Latest(entity, of), Record::Row(row)) = (key, record) else {
                return ControlFlow::Break(());
            };
            looked_at += 1;
            if looked_at > LOOKED_AT_MAX {
                nearest.is_cut = true;
                return ControlFlow::Break(());
            }
            let is_meant = *of == self.view
                && self.since.is_none_or(|since| since <= row.event_time)
                && self.but.as_ref() != Some(entity);
            if let Some(Value::Vector(vector)) = row.values.get(self.column).filter(|_| is_meant) {
                nearest.compared += 1;
                nearest.found.push(Neighbour {
                    entity: entity.clone(),
                    similarity: self.similarity.of(&self.vector, vector),
                });
                // Sorting now and then costs less than keeping the order with every row.
                if nearest.found.len() > 2 * self.count {
                    self.shorten(&mut nearest.found);
                }
            }
            ControlFlow::Continue(())
        })?;
        self.shorten(&mut nearest.found);
        Ok(nearest)
    }

    /// Keeps the nearest ones, in their order.
    pub fn shorten(&self, found: &mut Vec<Neighbour>) {
        let nearness = |neighbour: &Neighbour| self.similarity.nearness(neighbour.similarity);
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
    use crate::group::replay::Replay;

    #[test]
    fn the_nearest_are_found_among_current_rows_and_in_order() {
        let mut view = sample::weather();
        view.definition.columns[1].data_type = DataType::Vector(2);
        let mut replay = Replay::of(view);
        let vector = |numbers: [f32; 2]| Vector::new(&numbers).unwrap();
        for (entity, at, place) in [
            ("a", 10, [1.0, 0.0]),
            ("b", 20, [3.0, 0.0]),
            ("c", 30, [5.0, 0.0]),
            ("d", 30, [1.0, 0.0]),
            ("a", 40, [2.0, 0.0]),
        ] {
            let values = vec![Value::Float64(0.5), Value::Vector(vector(place))];
            replay.push(Value::String(entity.to_owned()), at, values);
        }
        let mut wanted = Wanted {
            view: ViewId::new(1),
            column: 1,
            vector: vector([0.0, 0.0]),
            similarity: Similarity::Euclidean,
            count: 2,
            since: None,
            but: None,
        };
        let names = |wanted: &Wanted| {
            let found = wanted.search(&replay.group).unwrap().found;
            let names = found.iter().map(|neighbour| neighbour.entity.to_string());
            names.collect::<Vec<_>>()
        };
        assert_eq!(names(&wanted), ["d", "a"]);
        wanted.but = Some(EntityKey::text("d"));
        assert_eq!(names(&wanted), ["a", "b"]);
        wanted.since = Some(Timestamp::from_micros(30));
        assert_eq!(names(&wanted), ["a", "c"]);
        wanted.similarity = Similarity::DotProduct;
        assert_eq!(
            names(&wanted),
            ["a", "c"],
            "equally near ones are in the order of their keys"
        );
    }
}
