//! Ranges of stored keys, for compactions. `prefix` is that of a group.

use std::ops::Range;

use covey_state::entity::EntityKey;
use covey_state::key::Table;

use super::encode::entity_start;
use super::tag;

/// The kinds of keys that begin with an entity.
const ENTITY_KINDS: [(Table, u8); 6] = [
    (Table::Latest, tag::LATEST),
    (Table::History, tag::HISTORY),
    (Table::History, tag::REPLACED),
    (Table::History, tag::EVENT),
    (Table::History, tag::REPLACEMENT),
    (Table::Tiles, tag::TILE),
];

/// The kinds of records whose number grows with the traffic of months, in ascending order.
const LARGE_KINDS: [u8; 7] = [
    tag::PREDICTION,
    tag::OUTCOME,
    tag::PREDICTION_AGE,
    tag::SERVED,
    tag::AUDIT,
    tag::RUN_POINT,
    tag::SUPPRESSION,
];

/// Sorts after the byte that follows a prefix or an entity.
const END: u8 = 0xff;

/// The ranges with all keys of an entity, in any view.
pub(crate) fn entity_ranges(prefix: &[u8], entity: &EntityKey) -> Vec<(Table, Range<Vec<u8>>)> {
    let range = |(table, kind): (Table, u8)| {
        let start = entity_start(prefix.to_vec(), kind, entity);
        let end = [start.as_slice(), &[END; 5]].concat();
        (table, start..end)
    };
    ENTITY_KINDS.map(range).to_vec()
}

/// The ranges with all records that are not of a large kind.
pub(crate) fn small_record_ranges(prefix: &[u8]) -> Vec<Range<Vec<u8>>> {
    let first_of = |kind: u8| [prefix, &[kind]].concat();
    let mut ranges = Vec::new();
    let mut next = 0;
    for large in LARGE_KINDS.into_iter().chain([END]) {
        if next < large {
            ranges.push(first_of(next)..first_of(large));
        }
        next = large.saturating_add(1);
    }
    ranges
}
