//! Splits the rows of a request into commands for one group: of up to 1,000 rows, or 10,000 in a bulk push. Pure.
//!
//! Invariant: the parts depend only on the request, never on the view's schema, the load or shard splits. So a retry is split in the same way,
//! and each group recognizes the parts that it has already applied.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};

use covey_runtime::rows::TableRows;
use covey_state::entity::EntityKey;
use covey_state::row::IncomingRow;
use covey_state::rows::columnar_push::PackedRows;
use covey_state::rows::dead_letter::Provenance;
use covey_state::slot::Span;
use covey_state::value::Content;
use covey_state::{DataType, GroupId, Value};

/// The maximum number of rows in a command.
pub(crate) const COMMAND_ROWS_MAX: usize = 1_000;
/// The maximum number of rows in a command of a bulk push. Like the other limits, it must never change.
const BULK_COMMAND_ROWS_MAX: usize = 10_000;
/// The maximum size of the rows in a command, according to [`row_sizes`]. A larger row is sent alone.
pub(crate) const COMMAND_BYTES_MAX: usize = 1 << 20;

/// The number of recent keys that are found without the hash map, a power of two.
const CACHED_KEYS_MAX: usize = 1 << 10;

/// Rows for one group in one command.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Part {
    /// One of the groups that the view's namespace began with. After splits, its descendants own some of the rows.
    pub group: GroupId,
    /// The number of the part within the request.
    pub number: u32,
    /// For each row its number in the request.
    pub(crate) origins: Vec<usize>,
    /// The rows, unless they are `packed`.
    pub rows: Vec<IncomingRow>,
    /// The rows and their copy numbers, if they were encoded straight from the request.
    pub packed: Option<PackedRows>,
    /// Where the rows come from, unless a client pushed them.
    pub provenance: Option<Provenance>,
}

impl Part {
    /// An empty part. `earlier` is the number of parts before it.
    pub(super) fn new(group: GroupId, earlier: usize) -> Self {
        Self {
            group,
            number: u32::try_from(earlier).expect("the rows and groups of a request are bounded"),
            origins: Vec::new(),
            rows: Vec::new(),
            packed: None,
            provenance: None,
        }
    }

    /// Removes the rows that are flagged by their number in the request. The rows must not be packed.
    pub(super) fn remove(&mut self, flagged: &[bool]) {
        let mut origins = self.origins.iter();
        self.rows
            .retain(|_| origins.next().is_some_and(|origin| !flagged[*origin]));
        self.origins.retain(|origin| !flagged[*origin]);
    }
}

/// The entity key with these values; `None` if they do not have the declared types.
pub fn entity_key<'a>(
    values: impl ExactSizeIterator<Item = &'a Value>,
    data_types: impl Iterator<Item = DataType>,
) -> Option<EntityKey> {
    let mut parts = Vec::with_capacity(values.len());
    for (value, data_type) in values.zip(data_types) {
        parts.push(value.key_part().filter(|part| part.data_type() == data_type)?);
    }
    Some(EntityKey(parts))
}

/// The size of each row in a request, independent of the schema.
pub(crate) fn row_sizes(table: &TableRows) -> Vec<usize> {
    let size = |value: &Value| match value.content() {
        Content::Null => 1,
        Content::Bits(_) if matches!(value, Value::Bool(_)) => 1,
        Content::Bits(_) => 9,
        Content::Text(text) => 5 + text.len(),
        Content::Bytes(bytes) => 5 + bytes.len(),
    };
    let mut sizes = vec![0; table.len()];
    for column in table.columns() {
        sizes
            .iter_mut()
            .zip(column)
            .for_each(|(sum, value)| *sum += size(value));
    }
    sizes
}

/// Encodes what determines the parts of a request besides its join keys. It must never change, because its checksum is stored.
pub(super) fn cutting_inputs(table: &TableRows, bulk: bool) -> Vec<u8> {
    let is_sorted = bulk && table.len() > COMMAND_ROWS_MAX;
    let mut inputs = (table.len() as u64).to_le_bytes().to_vec();
    inputs.push(u8::from(is_sorted));
    // The sizes of the rows matter only if a part can reach the size limit.
    let sizes = row_sizes(table);
    let rows_max = if is_sorted { BULK_COMMAND_ROWS_MAX } else { COMMAND_ROWS_MAX };
    let largest_row = sizes.iter().copied().max().unwrap_or(0);
    let largest_part = (largest_row * rows_max).min(sizes.iter().sum());
    if largest_part > COMMAND_BYTES_MAX {
        inputs.extend(sizes.iter().flat_map(|size| (*size as u64).to_le_bytes()));
    }
    inputs
}

/// Splits rows into parts: group by group in ascending order, with the rows of each group in the order of the request.
///
/// A row whose key is invalid belongs to no group; the group `keyless` stores it as a dead letter.
pub(super) fn split(
    rows: Vec<IncomingRow>,
    sizes: &[usize],
    group_of: impl Fn(&IncomingRow) -> Option<GroupId>,
    keyless: GroupId,
) -> Vec<Part> {
    let groups = rows.iter().map(|row| group_of(row).unwrap_or(keyless));
    let mut routed: Vec<(GroupId, usize)> = groups.zip(0..).collect();
    routed.sort_unstable();
    with_rows(cut(routed.into_iter(), sizes, COMMAND_ROWS_MAX), rows)
}

/// Like [`split`], for a bulk push: a group's rows are sorted by entity, and those of an entity keep their order.
pub(super) fn split_by_entity(
    rows: Vec<IncomingRow>,
    sizes: &[usize],
    (key_types, span): (&[DataType], Span),
    keyless: GroupId,
) -> Vec<Part> {
    if rows.len() <= COMMAND_ROWS_MAX {
        return split(rows, sizes, |row| group_of_row(row, key_types, span), keyless);
    }
    let column = |part: usize| rows.iter().map(|row| row.key[part].clone()).collect();
    let keys: Vec<Vec<Value>> = (0..key_types.len()).map(column).collect();
    let keys: Vec<&[Value]> = keys.iter().map(Vec::as_slice).collect();
    with_rows(parts_by_entity(&keys, sizes, (key_types, span), keyless), rows)
}

/// The parts of a bulk push of more than [`COMMAND_ROWS_MAX`] rows with these join key columns, without their rows.
pub(super) fn parts_by_entity(
    keys: &[&[Value]],
    sizes: &[usize],
    (key_types, span): (&[DataType], Span),
    keyless: GroupId,
) -> Vec<Part> {
    // A counting sort, so that only the distinct keys are compared. First, find each entity's group, key, number and row count.
    let mut entities: Vec<(GroupId, Option<EntityKey>, usize, usize)> = Vec::new();
    let mut numbers = HashMap::new();
    let mut entity_of = Vec::with_capacity(sizes.len());
    let mut cache: Vec<Option<(ByKey<'_>, usize)>> = vec![None; CACHED_KEYS_MAX];
    for row in 0..sizes.len() {
        let add = || {
            let key = entity_key(keys.iter().map(|column| &column[row]), key_types.iter().copied());
            let group = key.as_ref().map_or(keyless, |key| span.root_of_entity(key));
            entities.push((group, key, entities.len(), 0));
            entities.len() - 1
        };
        let key = ByKey(keys, row);
        let number = match &mut cache[key.cache_index()] {
            Some((known, number)) if *known == key => *number,
            cached => cached.insert((key, *numbers.entry(key).or_insert_with(add))).1,
        };
        entities[number].3 += 1;
        entity_of.push(number);
    }
    // Then give each entity its range of the result, and fill the ranges in the order of the request.
    entities.sort_unstable();
    let mut next = vec![0; entities.len()];
    let mut routed = Vec::with_capacity(sizes.len());
    for (group, _, number, rows) in entities {
        next[number] = routed.len();
        routed.resize(routed.len() + rows, (group, 0));
    }
    for (row, number) in entity_of.into_iter().enumerate() {
        routed[next[number]].1 = row;
        next[number] += 1;
    }
    cut(routed.into_iter(), sizes, BULK_COMMAND_ROWS_MAX)
}

/// A row of join key columns, which is hashed and compared by its values.
#[derive(Clone, Copy)]
struct ByKey<'a>(&'a [&'a [Value]], usize);

impl ByKey<'_> {
    /// A cheap hash. A collision costs only a lookup in the hash map.
    fn cache_index(self) -> usize {
        let hash = self.0.iter().fold(0_u64, |hash, column| {
            let bits = match &column[self.1] {
                Value::Int64(number) => number.cast_unsigned(),
                Value::String(text) => text
                    .bytes()
                    .rev()
                    .take(8)
                    .fold(0, |bits, byte| (bits << 8) | u64::from(byte)),
                _ => 0,
            };
            (hash ^ bits).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        });
        (hash >> (u64::BITS - CACHED_KEYS_MAX.ilog2())) as usize
    }
}

impl Hash for ByKey<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for column in self.0 {
            match &column[self.1] {
                Value::Int64(number) => number.hash(state),
                other => other.content().hash(state),
            }
        }
    }
}

impl PartialEq for ByKey<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0
            .iter()
            .all(|column| column[self.1].same_bits(&column[other.1]))
    }
}

impl Eq for ByKey<'_> {}

/// Cuts row numbers, each with its group, into parts. They must be sorted by group.
fn cut(routed: impl Iterator<Item = (GroupId, usize)>, sizes: &[usize], rows_max: usize) -> Vec<Part> {
    let mut parts: Vec<Part> = Vec::new();
    let mut bytes = 0;
    for (group, origin) in routed {
        let fits = |part: &Part| {
            part.group == group && part.origins.len() < rows_max && bytes + sizes[origin] <= COMMAND_BYTES_MAX
        };
        if !parts.last().is_some_and(fits) {
            parts.push(Part::new(group, parts.len()));
            bytes = 0;
        }
        bytes += sizes[origin];
        parts
            .last_mut()
            .expect("a part exists for the row")
            .origins
            .push(origin);
    }
    parts
}

/// Moves the rows of a request into their parts.
fn with_rows(mut parts: Vec<Part>, mut rows: Vec<IncomingRow>) -> Vec<Part> {
    let mut take = |origin: &usize| {
        let row = &mut rows[*origin];
        let key = std::mem::take(&mut row.key);
        let values = std::mem::take(&mut row.values);
        IncomingRow { key, values, ..*row }
    };
    for part in &mut parts {
        part.rows = part.origins.iter().map(&mut take).collect();
    }
    parts
}

/// Collects the parts of each group into a sequence. Sequences may be written concurrently, but the parts of one must be written in
/// order: a later row wins over an earlier one with equal times, and a row's second copy must follow its first.
pub(super) fn sequences(parts: Vec<Part>) -> Vec<Vec<Part>> {
    let mut sequences: Vec<Vec<Part>> = Vec::new();
    for part in parts {
        match sequences.last_mut() {
            Some(sequence) if sequence[0].group == part.group => sequence.push(part),
            _ => sequences.push(vec![part]),
        }
    }
    sequences
}

/// The group of a row's entity within `span`; `None` if the key is invalid.
pub(crate) fn group_of_row(row: &IncomingRow, data_types: &[DataType], span: Span) -> Option<GroupId> {
    let key = entity_key(row.key.iter(), data_types.iter().copied())?;
    Some(span.root_of_entity(&key))
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;
    use covey_state::entity::KeyPart;

    use super::*;

    fn row(key: i64) -> IncomingRow {
        let at = Timestamp::from_micros(key);
        IncomingRow {
            key: vec![Value::Int64(key)],
            event_time: at,
            created_time: at,
            values: Vec::new(),
        }
    }

    fn by_parity(row: &IncomingRow) -> Option<GroupId> {
        match row.key[0] {
            Value::Int64(number) => Some(GroupId::new(if number % 2 == 0 { 1 } else { 2 })),
            _ => None,
        }
    }

    #[test]
    fn rows_are_split_by_group_in_order() {
        let parts = split((0..5).map(row).collect(), &[1; 5], by_parity, GroupId::new(9));
        let shape: Vec<_> = parts
            .iter()
            .map(|part| (part.group.get(), part.number, part.origins.clone()))
            .collect();
        assert_eq!(shape, [(1, 0, vec![0, 2, 4]), (2, 1, vec![1, 3])]);
    }

    #[test]
    fn a_part_is_bounded_in_rows_and_in_bytes() {
        let many = split(
            (0..2_500).map(|n| row(n * 2)).collect(),
            &[1; 2_500],
            by_parity,
            GroupId::new(9),
        );
        assert_eq!(
            many.iter().map(|part| part.rows.len()).collect::<Vec<_>>(),
            [1_000, 1_000, 500]
        );
        let heavy = split(
            (0..3).map(|n| row(n * 2)).collect(),
            &[COMMAND_BYTES_MAX; 3],
            by_parity,
            GroupId::new(9),
        );
        assert_eq!(
            heavy.iter().map(|part| part.number).collect::<Vec<_>>(),
            [0, 1, 2]
        );
    }

    #[test]
    fn bulk_rows_are_sorted_by_entity_and_keep_their_order_within_it() {
        let numbered = |number: i64| IncomingRow {
            key: vec![Value::Int64(2 - number % 3)],
            ..row(number)
        };
        let keys: (&[DataType], Span) = (&[DataType::Int64], Span::initial(1));
        let rows = (0..12_000).map(numbered).collect();
        let parts = split_by_entity(rows, &vec![1; 12_000], keys, GroupId::new(1));
        let shape: Vec<_> = parts.iter().map(|part| (part.number, part.rows.len())).collect();
        assert_eq!(shape, [(0, 10_000), (1, 2_000)]);
        let expected = [2, 1, 0].into_iter().flat_map(|first| (first..12_000).step_by(3));
        let found = parts.iter().flat_map(|part| part.origins.iter().zip(&part.rows));
        for ((origin, row), number) in found.zip(expected) {
            assert_eq!((*origin as i64, row), (number, &numbered(number)));
        }
    }

    #[test]
    fn parts_of_a_group_form_one_sequence() {
        let sizes = [COMMAND_BYTES_MAX; 3];
        let parts = split((0..3).map(row).collect(), &sizes, by_parity, GroupId::new(9));
        let numbers = |sequence: Vec<Part>| sequence.iter().map(|part| part.number).collect();
        let found: Vec<Vec<u32>> = sequences(parts).into_iter().map(numbers).collect();
        assert_eq!(found, [vec![0, 1], vec![2]]);
    }

    #[test]
    fn retry_is_split_identically_after_schema_change() {
        let grown = |key| IncomingRow {
            values: vec![Value::Null; 40],
            ..row(key)
        };
        let sizes = vec![700; 2_000];
        let boundaries = |parts: Vec<Part>| -> Vec<_> {
            parts
                .into_iter()
                .map(|part| (part.group, part.number, part.origins))
                .collect()
        };
        let first = split((0..2_000).map(row).collect(), &sizes, by_parity, GroupId::new(9));
        let retry = split(
            (0..2_000).map(grown).collect(),
            &sizes,
            by_parity,
            GroupId::new(9),
        );
        assert_eq!(boundaries(first), boundaries(retry));
    }

    #[test]
    fn row_without_key_goes_to_fallback_group() {
        let keyless = IncomingRow {
            key: vec![Value::Null],
            ..row(1)
        };
        let parts = split(vec![keyless], &[1], by_parity, GroupId::new(9));
        assert_eq!(parts[0].group, GroupId::new(9));
    }

    #[test]
    fn a_key_needs_the_declared_types() {
        let values = [Value::Int64(1), Value::String("x".into())];
        let key = entity_key(values.iter(), [DataType::Int64, DataType::String].into_iter());
        assert_eq!(
            key,
            Some(EntityKey(vec![KeyPart::Int64(1), KeyPart::String("x".into())]))
        );
        assert_eq!(entity_key(values.iter(), [DataType::String; 2].into_iter()), None);
    }
}
