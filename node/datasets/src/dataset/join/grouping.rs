//! Orders examples by group, entity and time for reading one view. Pure.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{Array, ArrayRef, StringArray, UInt32Array};
use arrow_select::take::take;
use covey_features::arrays;
use covey_features::group::ViewRead;
use covey_features::push::entity_key;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ViewPlan;
use covey_state::entity::EntityKey;
use covey_state::rows::read::Cutoff;
use covey_state::topology::split::SlotTable;
use covey_state::{DataType, GroupId, Timestamp, Value};

use crate::dataset::prefix::Prefix;

/// The examples that have an entity, in reading order.
pub(super) struct Grouping {
    plan: ViewPlan,
    /// The distinct entities in key order within each group.
    entities: Vec<GroupedEntity>,
    /// The time of each grouped row, ascending within an entity.
    times: Vec<i64>,
    /// The arrival time of each grouped row; empty for reads with one cutoff.
    pub(super) arrivals: Vec<i64>,
}

struct GroupedEntity {
    group: GroupId,
    key: EntityKey,
    rows: Range<usize>,
}

impl Grouping {
    /// Groups examples by their join key columns, which are given with their types. `at` holds their times. Also returns the
    /// example of each grouped row.
    pub(super) fn new(
        plan: ViewPlan,
        keys: &[(ArrayRef, DataType)],
        at: ArrayRef,
        slots: &SlotTable,
    ) -> Result<(Self, Vec<u32>), Failure> {
        let at = arrays::micros(&at);
        let mut ids = vec![0_u32; at.len()];
        let mut first_rows = vec![0_u32];
        for (array, data_type) in keys {
            first_rows = match data_type {
                DataType::Int64 if keys.len() == 1 && array.null_count() == 0 => {
                    number_integers(&mut ids, array.as_primitive::<Int64Type>().values())
                }
                DataType::Int64 => refine(&mut ids, array.as_primitive::<Int64Type>().iter()),
                DataType::String => refine_strings(&mut ids, array.as_string::<i32>()),
                _ => refine(
                    &mut ids,
                    arrays::values(array, *data_type)?.iter().map(Value::content),
                ),
            };
        }
        let mut counts = vec![0_usize; first_rows.len()];
        ids.iter().for_each(|id| counts[*id as usize] += 1);
        // For each ID, the next free grouped row; `None` if the ID has no entity.
        let mut next: Vec<Option<u32>> = vec![None; first_rows.len()];
        let mut entities = Vec::with_capacity(first_rows.len());
        let mut total = 0;
        for (group, key, id) in sorted_entities(&plan, keys, first_rows, slots)? {
            next[id] = Some(total as u32);
            let rows = total..total + counts[id];
            total = rows.end;
            entities.push(GroupedEntity { group, key, rows });
        }
        let mut order = vec![0_u32; total];
        for (row, id) in ids.iter().enumerate() {
            if let Some(position) = &mut next[*id as usize] {
                order[*position as usize] = row as u32;
                *position += 1;
            }
        }
        // The examples of a view are already in time order.
        if !at.is_sorted() {
            for entity in &entities {
                order[entity.rows.clone()].sort_unstable_by_key(|row| (at[*row as usize], *row));
            }
        }
        let times = order.iter().map(|row| at[*row as usize]).collect();
        Ok((
            Self {
                plan,
                entities,
                times,
                arrivals: Vec::new(),
            },
            order,
        ))
    }

    /// Splits the grouped rows into ranges of one group with at most `rows_max` rows.
    pub(super) fn chunks(&self, rows_max: usize) -> Vec<(GroupId, Range<usize>)> {
        let mut chunks = Vec::new();
        for entities in self.entities.chunk_by(|one, other| one.group == other.group) {
            let first = &entities[0];
            let end = entities[entities.len() - 1].rows.end;
            let starts = (first.rows.start..end).step_by(rows_max);
            chunks.extend(starts.map(|start| (first.group, start..end.min(start + rows_max))));
        }
        chunks
    }

    /// The read for a range of grouped rows.
    pub(super) fn read(&self, rows: Range<usize>, cutoff: Cutoff) -> ViewRead {
        let mut read = ViewRead {
            view: Arc::clone(&self.plan.view),
            sources: Arc::clone(&self.plan.sources),
            entities: Vec::new(),
            rows: Vec::with_capacity(rows.len()),
        };
        let first = self
            .entities
            .partition_point(|entity| entity.rows.end <= rows.start);
        let entities = self.entities[first..]
            .iter()
            .take_while(|entity| entity.rows.start < rows.end);
        for (index, entity) in entities.enumerate() {
            let times = &self.times[entity.rows.start.max(rows.start)..entity.rows.end.min(rows.end)];
            read.entities.push(entity.key.clone());
            read.rows.extend(
                times
                    .iter()
                    .map(|at| (index, cutoff.as_of(Timestamp::from_micros(*at)))),
            );
        }
        for ((_, read_time), arrival) in read
            .rows
            .iter_mut()
            .zip(self.arrivals.get(rows).unwrap_or_default())
        {
            *read_time = read_time.arriving_at(Timestamp::from_micros(*arrival));
        }
        read
    }
}

/// A randomly seeded hash that takes one multiplication per word. The default one would take most of the time of grouping.
#[derive(Clone, Copy)]
struct KeyHasher(u64);

impl BuildHasher for KeyHasher {
    type Hasher = Self;

    fn build_hasher(&self) -> Self {
        *self
    }
}

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(size_of::<u64>()) {
            let word = chunk
                .iter()
                .fold(0_u64, |word, byte| (word << 8) | u64::from(*byte));
            self.write_u64(word);
        }
    }

    fn write_u64(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15;
        self.0 = (product as u64) ^ ((product >> 64) as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Renumbers rows so that two have the same ID only if they also have the same value. Returns the first row of each ID.
fn refine<T: Hash + Eq>(ids: &mut [u32], values: impl Iterator<Item = T>) -> Vec<u32> {
    let hasher = KeyHasher(RandomState::new().hash_one(ids.len()));
    let mut seen = HashMap::with_hasher(hasher);
    let mut first_rows = Vec::new();
    for (row, (id, value)) in ids.iter_mut().zip(values).enumerate() {
        *id = *seen.entry((*id, value)).or_insert_with(|| {
            first_rows.push(row as u32);
            first_rows.len() as u32 - 1
        });
    }
    first_rows
}

/// Like [`refine`]. Short strings are hashed and compared as integers.
fn refine_strings(ids: &mut [u32], strings: &StringArray) -> Vec<u32> {
    if strings.null_count() == 0 && Prefix::of_each(strings).all(Prefix::is_complete) {
        refine(ids, Prefix::of_each(strings))
    } else {
        refine(ids, strings.iter())
    }
}

/// Like [`refine`] for a single key. Integers in a narrow range, as serial IDs are, index a table and need no hash.
fn number_integers(ids: &mut [u32], keys: &[i64]) -> Vec<u32> {
    let (min, max) = keys.iter().fold((i64::MAX, i64::MIN), |(min, max), key| {
        (min.min(*key), max.max(*key))
    });
    if max.abs_diff(min) > keys.len() as u64 {
        return refine(ids, keys.iter().copied());
    }
    let mut seen = vec![None; max.abs_diff(min) as usize + 1];
    let mut first_rows = Vec::new();
    for (row, (id, key)) in ids.iter_mut().zip(keys).enumerate() {
        *id = *seen[(key - min) as usize].get_or_insert_with(|| {
            first_rows.push(row as u32);
            first_rows.len() as u32 - 1
        });
    }
    first_rows
}

/// The group, entity and ID of each distinct key, sorted. A key with a null has no entity.
fn sorted_entities(
    plan: &ViewPlan,
    keys: &[(ArrayRef, DataType)],
    first_rows: Vec<u32>,
    slots: &SlotTable,
) -> Result<Vec<(GroupId, EntityKey, usize)>, Failure> {
    let count = first_rows.len();
    let first_rows = UInt32Array::from(first_rows);
    let mut columns = Vec::with_capacity(keys.len());
    for ((array, found), key) in keys.iter().zip(&plan.keys) {
        let distinct = take(array.as_ref(), &first_rows, None).map_err(arrays::failed)?;
        let values = arrays::values(&distinct, *found)?;
        let is_mistyped = |value: &Value| {
            !value.is_null()
                && value
                    .key_part()
                    .is_none_or(|part| part.data_type() != key.data_type)
        };
        if *found != key.data_type
            && let Some(id) = values.iter().position(is_mistyped)
        {
            let name = &key.name;
            let row = first_rows.value(id);
            let data_type = key.data_type;
            let reason = format!("join key `{name}` of row {row} must be {data_type} and is {found}");
            return Err(Failure::invalid("entities", reason));
        }
        columns.push(values);
    }
    let entity = |id: usize| {
        let values = columns.iter().map(|column| &column[id]);
        let key = entity_key(values, plan.keys.iter().map(|key| key.data_type))?;
        Some((slots.group_of_entity(plan.view.span, &key), key, id))
    };
    let mut entities: Vec<_> = (0..count).filter_map(entity).collect();
    entities.sort_unstable();
    Ok(entities)
}

#[cfg(test)]
mod tests {
    use arrow_array::Int64Array;
    use covey_runtime::service_plan::FeatureSource;
    use covey_testkit::sample;

    use super::*;

    fn plan() -> ViewPlan {
        let view = Arc::new(sample::weather());
        ViewPlan {
            keys: view.join_keys.clone(),
            computed_keys: Vec::new(),
            element: None,
            view,
            sources: [FeatureSource::Column(0)].into(),
            first: 0,
            stage: 0,
        }
    }

    #[test]
    fn every_example_finds_its_entity_and_time_in_chunks_of_any_size() {
        let origins = [
            Some("LGA"),
            Some("JFK"),
            None,
            Some("LGA"),
            Some("BOS"),
            Some("LGA"),
        ];
        let times = [9_i64, 8, 7, 2, 5, 9];
        let keys = [(
            Arc::new(StringArray::from(origins.to_vec())) as ArrayRef,
            DataType::String,
        )];
        let (grouping, order) = Grouping::new(
            plan(),
            &keys,
            arrays::timestamps(times.to_vec()),
            &SlotTable::default(),
        )
        .unwrap();
        for rows_max in 1..7 {
            let mut grouped = Vec::new();
            for (group, rows) in grouping.chunks(rows_max) {
                let read = grouping.read(rows, Cutoff::Before);
                assert!(read.rows.len() <= rows_max);
                assert!(
                    read.entities
                        .iter()
                        .all(|key| read.view.span.root_of_entity(key) == group)
                );
                let row = |row| (read.entity(row).clone(), read.rows[row].1.at().micros());
                grouped.extend((0..read.rows.len()).map(row));
            }
            for (row, (origin, at)) in origins.into_iter().zip(times).enumerate() {
                let position = order.iter().position(|example| *example as usize == row);
                let found = position.map(|position| grouped[position].clone());
                assert_eq!(found, origin.map(|origin| (EntityKey::text(origin), at)));
            }
        }
    }

    #[test]
    fn integers_are_numbered_by_first_occurrence_in_narrow_and_wide_ranges() {
        for (low, high) in [(-2, 1), (i64::MIN, i64::MAX)] {
            let mut ids = [0; 5];
            assert_eq!(number_integers(&mut ids, &[high, low, high, 0, low]), [0, 1, 3]);
            assert_eq!(ids, [0, 1, 0, 2, 1]);
        }
    }

    #[test]
    fn similar_strings_and_nulls_get_different_numbers() {
        for (one, other) in [
            (Some("a"), Some("a\0")),
            (Some("customer1"), Some("customer2")),
            (Some(""), None),
        ] {
            let mut ids = [0; 3];
            assert_eq!(
                refine_strings(&mut ids, &StringArray::from(vec![one, other, one])),
                [0, 1]
            );
            assert_eq!(ids, [0, 1, 0]);
        }
    }

    #[test]
    fn mistyped_join_key_is_rejected() {
        let keys = [(
            Arc::new(Int64Array::from(vec![None, Some(3)])) as ArrayRef,
            DataType::Int64,
        )];
        let error = Grouping::new(
            plan(),
            &keys,
            arrays::timestamps(vec![1, 2]),
            &SlotTable::default(),
        )
        .err()
        .unwrap();
        let expected = "entities is invalid: join key `origin` of row 1 must be string and is int64";
        assert_eq!(error.to_string(), expected);
    }
}
