//! A request for features of one view, and its wire encoding.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_runtime::service_plan::FeatureSource;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::read::ReadTime;
use covey_state::{Fault, Key, Record, StateReader};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A request for features of one view, for some entities of the group.
#[derive(Debug, Clone, PartialEq)]
pub struct ViewRead {
    /// The view with the schema version to read.
    pub view: Arc<InstalledView>,
    /// The features.
    pub sources: Arc<[FeatureSource]>,
    /// The distinct entities.
    pub entities: Vec<EntityKey>,
    /// For each row, the index of its entity and its as-of timestamp.
    pub rows: Vec<(usize, ReadTime)>,
}

impl ViewRead {
    /// Builds a request from rows that each carry their entity key.
    pub fn from_rows(
        view: Arc<InstalledView>,
        sources: Arc<[FeatureSource]>,
        rows: Vec<(EntityKey, ReadTime)>,
    ) -> Self {
        let mut entities = Vec::new();
        let mut indexes = BTreeMap::new();
        let numbered = rows.into_iter().map(|(entity, read_time)| {
            let index = indexes.entry(entity).or_insert_with_key(|entity| {
                entities.push(entity.clone());
                entities.len() - 1
            });
            (*index, read_time)
        });
        let rows = numbered.collect();
        Self {
            view,
            sources,
            entities,
            rows,
        }
    }

    /// The entity of the row at this index.
    pub fn entity(&self, row: usize) -> &EntityKey {
        &self.entities[self.rows[row].0]
    }

    /// Row indexes grouped by entity, oldest first within each, so that adjacent records are read together. Uses a counting sort.
    pub(super) fn reading_order(&self) -> Vec<usize> {
        let rows = &self.rows;
        let mut next = vec![0; self.entities.len()];
        rows.iter().for_each(|(entity, _)| next[*entity] += 1);
        let mut offset = 0;
        for count in &mut next {
            offset += std::mem::replace(count, offset);
        }
        let mut order = vec![0; rows.len()];
        for (index, (entity, _)) in rows.iter().enumerate() {
            order[next[*entity]] = index;
            next[*entity] += 1;
        }
        for indexes in order.chunk_by_mut(|one, other| rows[*one].0 == rows[*other].0) {
            indexes.sort_by_key(|index| rows[*index].1);
        }
        order
    }

    /// Whether all timestamps are within `micros` of each other.
    pub(super) fn is_within(&self, micros: i64) -> bool {
        let times = self.rows.iter().map(|(_, read_time)| read_time.at());
        let ends = times.clone().min().zip(times.max());
        ends.is_none_or(|(first, last)| last <= first.plus_micros(micros))
    }

    /// Whether one of the features is a window.
    pub(crate) fn has_windows(&self) -> bool {
        let mut sources = self.sources.iter();
        sources.any(|source| matches!(source, FeatureSource::Aggregate(_)))
    }

    /// Replaces the schema with the group's copy: the schema from another node lacks fields that later releases have added.
    pub(in crate::group) fn use_schema_of(&mut self, group: &dyn StateReader) -> Result<(), Fault> {
        let schema = Key::Schema(self.view.id, self.view.schema_version);
        if let Some(Record::View(mut schema)) = group.get(&schema)? {
            // The read may have a tolerance.
            schema.definition.ttl_micros = self.view.definition.ttl_micros;
            self.view = schema.into();
        }
        Ok(())
    }
}

/// On the wire every row carries its entity key, a format that all releases can decode.
impl Serialize for ViewRead {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let rows = self.rows.iter();
        let rows: Vec<_> = rows
            .map(|(entity, read_time)| (&self.entities[*entity], read_time))
            .collect();
        (&self.view, &self.sources, rows).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ViewRead {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (view, sources, rows) = Deserialize::deserialize(deserializer)?;
        Ok(Self::from_rows(view, sources, rows))
    }
}

#[cfg(test)]
mod tests {
    use covey_runtime::group_client::{decode, encode};
    use covey_state::Timestamp;
    use covey_testkit::sample;

    use super::*;

    #[test]
    fn time_span_covers_all_entities() {
        let row =
            |(name, at): (&str, i64)| (EntityKey::text(name), ReadTime::AsOf(Timestamp::from_micros(at)));
        let rows = [("JFK", 5), ("LGA", 9), ("BOS", 2)].map(row).into();
        let read = ViewRead::from_rows(Arc::new(sample::weather()), [].into(), rows);
        assert!(read.is_within(7) && !read.is_within(6));
    }

    #[test]
    fn wire_format_matches_release_0_1() {
        #[derive(Serialize)]
        struct LegacyViewRead {
            view: InstalledView,
            sources: Vec<FeatureSource>,
            rows: Vec<(EntityKey, ReadTime)>,
        }
        let row =
            |(name, at): (&str, i64)| (EntityKey::text(name), ReadTime::AsOf(Timestamp::from_micros(at)));
        let released = LegacyViewRead {
            view: sample::weather(),
            sources: vec![FeatureSource::Column(1)],
            rows: [("JFK", 1), ("LGA", 2), ("JFK", 3)].map(row).into(),
        };
        let read: ViewRead = decode(&encode(&released)).unwrap();
        assert_eq!((read.entities.len(), read.entity(2)), (2, &released.rows[2].0));
        assert_eq!(encode(&read), encode(&released));
    }
}
